//! The settings of one integration: read, save and delete.

use axum::Extension;
use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode};
use holdfast_node_api::rights::{ADMIN, VIEWER};
use holdfast_node_channel::query::AccessError;
use holdfast_node_channel::query::access_answer::AccessAnswer;
use holdfast_node_integration::assignment::IntegrationRole;
use holdfast_node_integration::failure::InvalidSetting;
use holdfast_node_integration::row::IntegrationRow;
use holdfast_node_integration::sealing::{MASK, mask, origin, setting_with_file};
use holdfast_node_state::access::{AccessChange, AccessOutcome, Author};
use serde::Serialize;
use serde_json::{Map, Value};
use utoipa::ToSchema;

use super::files::has_file;
use super::rows::{
    AddedFields, KIND, NewSettings, StoredIntegration, check_name, existing, facts, find, outbound,
};
use super::schemas::Integration;
use crate::auth::changes::{document_change, expected_version};
use crate::auth::requester::Requester;
use crate::auth::routes::Routes;
use crate::context::input::{Body, Id, Shared, checked_body, checked_id};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::http::typed::{Preconditions, Verbatim, Versioned};
use crate::openapi::Operation;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        get,
        Operation::new(Method::GET, "/api/v1/integrations/{name}", VIEWER)
            .named("integration", "The settings of an integration, with its version as ETag.")
            .fails(404, "No such integration."),
    );
    routes.add(
        put,
        Operation::new(Method::PUT, "/api/v1/integrations/{name}", ADMIN)
            .named("putIntegration", "Creates an integration, or changes it and keeps its cursor.")
            .fails(409, "The integration is defined in a file (`in_file`), there are too many, or a node runs an earlier release."),
    );
    routes.add(
        delete,
        Operation::new(Method::DELETE, "/api/v1/integrations/{name}", ADMIN)
            .named("removeIntegration", "Removes an integration and its cursor.")
            .fails(404, "No such integration.")
            .fails(409, "The integration is defined in a file (`in_file`), there are too many, or a node runs an earlier release."),
    );
}

/// An integration, without its secrets.
#[derive(Serialize, ToSchema)]
#[schema(as = StoredIntegration)]
pub(super) struct ShownIntegration {
    #[serde(flatten)]
    #[schema(value_type = Integration)]
    settings: Map<String, Value>,
    #[serde(flatten)]
    added: AddedFields,
}

async fn get(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    id: Id,
) -> Result<Versioned<ShownIntegration>, Problem> {
    let stored = existing(&api, &checked_id(id)?).await?;
    let mut shown = stored.row.settings.clone();
    mask(&mut shown);
    if !ADMIN.is_met_by(requester.rights) {
        mask_possible_keys(&mut shown);
    }
    Ok(Versioned::new(stored.version, ShownIntegration { settings: shown, added: stored.added_fields() }))
}

/// Hides the places in which operators often write a key of an API.
fn mask_possible_keys(settings: &mut Map<String, Value>) {
    if let Some(Value::Object(headers)) = settings.get_mut("headers") {
        headers.values_mut().for_each(|value| *value = MASK.into());
    }
    let mask_url =
        |url: &mut Value| *url = format!("{}/{MASK}", origin(url.as_str().unwrap_or_default())).into();
    settings.get_mut("url").into_iter().for_each(mask_url);
    settings.get_mut("auth").and_then(|auth| auth.get_mut("token_url")).into_iter().for_each(mask_url);
    settings.entry("template").and_modify(|template| *template = MASK.into());
}

async fn put(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    Preconditions(headers): Preconditions,
    body: Body<Verbatim<Integration, Map<String, Value>>>,
) -> Result<AccessAnswer, Problem> {
    let (name, body) = (checked_id(id)?, checked_body(body)?.json);
    check_name(&name)?;
    let old = find(&api, &name).await?;
    let version = changeable_version(&api, &name, old.as_ref(), &headers).await?;
    let new = NewSettings::of_request(&api, body, old.as_ref())?;
    if !outbound(&api)?.has_secrets_dir()
        && let Some(field) = setting_with_file(&new.document)
    {
        return Err(
            InvalidSetting::new(field, "it names a file; set `access.secrets_dir` on all nodes").into()
        );
    }
    IntegrationRole::of(&name, &new.parsed, facts(&api).await?.policy)
        .map_err(|reason| InvalidSetting::new("role", reason))?;
    let row = IntegrationRow { in_file: false, ..new.into_row(&api, old.as_ref()).await? };
    api.change(Some(&author), vec![document_change(KIND, &name, &row).expecting(Some(version))]).await
}

async fn delete(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    Preconditions(headers): Preconditions,
) -> Result<AccessAnswer, Problem> {
    let old = existing(&api, &checked_id(id)?).await?;
    let version = changeable_version(&api, &old.name, Some(&old), &headers).await?;
    api.change(Some(&author), vec![AccessChange::new(KIND, old.name, None).expecting(Some(version))]).await
}

/// The version that a request may replace; 0: there is no row.
async fn changeable_version(
    api: &ApiState,
    name: &str,
    old: Option<&StoredIntegration>,
    headers: &HeaderMap,
) -> Result<u64, Problem> {
    if old.is_some_and(|old| old.row.in_file) && has_file(api, name).await? {
        let detail =
            format!("{name}.toml in `integrations.dir` has this integration; change or remove the file");
        return Err(Problem::new(StatusCode::CONFLICT, detail).with_code("in_file"));
    }
    let found = old.map(|old| old.version);
    if expected_version(headers)?.is_some_and(|expected| expected != found.unwrap_or(0)) {
        return Err(AccessError::Refused(AccessOutcome::OtherVersion { name: name.to_owned(), found }).into());
    }
    Ok(found.unwrap_or(0))
}
