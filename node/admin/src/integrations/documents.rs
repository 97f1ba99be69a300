//! The settings of one integration: read, save and delete.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode};
use holdfast_node_access::{Policy, Stored, StoredDocument};
use holdfast_node_api::resources::ResourceKind;
use holdfast_node_api::rights::{ADMIN, VIEWER};
use holdfast_node_channel::query::access_answer::AccessAnswer;
use holdfast_node_channel::query::{AccessDocument, AccessError};
use holdfast_node_integration::assignment::IntegrationRole;
use holdfast_node_integration::failure::InvalidSetting;
use holdfast_node_integration::row::{IntegrationRow, PauseCause};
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
use crate::access::resource::{NamedResource, without_nulls};
use crate::access::roles::Roles;
use crate::auth::changes::expected_version;
use crate::auth::requester::Requester;
use crate::auth::routes::Routes;
use crate::context::input::{Body, Id, Shared, checked_body, checked_id};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::http::typed::{Preconditions, Verbatim, Versioned};
use crate::openapi::{Operation, RouteHarm};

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
            .harm(RouteHarm::Resource(ResourceKind::Integrations))
            .named("putIntegration", "Creates an integration, or changes it and keeps its cursor.")
            .fails(409, "The integration is defined in a file (`in_file`), or there are too many."),
    );
    routes.add(
        delete,
        Operation::new(Method::DELETE, "/api/v1/integrations/{name}", ADMIN)
            .harm(RouteHarm::Resource(ResourceKind::Integrations))
            .named("removeIntegration", "Removes an integration and its cursor.")
            .fails(404, "No such integration.")
            .fails(409, "The integration is defined in a file (`in_file`), or there are too many."),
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
    for field in ["template", "action"] {
        settings.entry(field).and_modify(|template| *template = MASK.into());
    }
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
    let text = checked_row(&api, &name, body, old.as_ref(), &Map::new()).await?;
    api.save(&author, vec![AccessChange::new(KIND, name, Some(text)).expecting(Some(version))]).await
}

/// The row to store for these settings in place of `stored`. `planned_roles` count as if they were stored.
pub(crate) async fn stored_form(
    api: &ApiState,
    name: &str,
    body: Map<String, Value>,
    stored: Option<AccessDocument>,
    planned_roles: &Map<String, Value>,
) -> Result<String, Problem> {
    check_name(name)?;
    let old = stored.map(StoredIntegration::from);
    changeable_version(api, name, old.as_ref(), &HeaderMap::new()).await?;
    checked_row(api, name, body, old.as_ref(), planned_roles).await
}

async fn checked_row(
    api: &ApiState,
    name: &str,
    body: Map<String, Value>,
    old: Option<&StoredIntegration>,
    planned_roles: &Map<String, Value>,
) -> Result<String, Problem> {
    let new = NewSettings::of_request(api, body, old)?;
    if !outbound(api)?.has_secrets_dir()
        && let Some(field) = setting_with_file(&new.document)
    {
        return Err(
            InvalidSetting::new(field, "it names a file; set `access.secrets_dir` on all nodes").into()
        );
    }
    let policy = match new.parsed.role.as_deref().and_then(|role| planned_roles.get_key_value(role)) {
        Some((role, document)) => Some(policy_with_role(api, role, document).await?),
        None => facts(api).await?.policy,
    };
    IntegrationRole::of(name, &new.parsed, policy).map_err(|reason| InvalidSetting::new("role", reason))?;
    let settings = |document: &Map<String, Value>| without_nulls(document.clone().into());
    let row = match old {
        // A new row would end the run, and have other starts.
        Some(old) if !old.row.in_file && settings(&old.row.settings) == settings(&new.document) => {
            old.row.clone()
        }
        _ => {
            let row = new.into_row(api, old).await?;
            // It needs no file any more. The pause stays until an operator resumes it.
            let paused_by = row.paused_by.filter(|cause| *cause != PauseCause::MissingFile);
            IntegrationRow { in_file: false, paused_by, ..row }
        }
    };
    Ok(serde_json::to_string(&row).expect("a row has only texts and numbers as keys"))
}

/// A policy that has only this role. The rights of an integration depend on nothing else.
async fn policy_with_role(api: &ApiState, name: &str, document: &Value) -> Result<Arc<Policy>, Problem> {
    let text = Roles::stored_form(api, name, &document.to_string(), None).await;
    let text = text.map_err(|_| InvalidSetting::new("role", format!("the role \"{name}\" is invalid")))?;
    let mut stored = Stored::default();
    stored.set_roles([StoredDocument { name, version: 1, document: &text }].into_iter());
    Ok(Arc::new(Policy::new(Arc::default(), stored)))
}

async fn delete(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    Preconditions(headers): Preconditions,
) -> Result<AccessAnswer, Problem> {
    let name = checked_id(id)?;
    let old = match existing(&api, &name).await {
        Err(missing) if missing.status() == StatusCode::NOT_FOUND => {
            return api.removed_already(KIND, &name, missing).await;
        }
        found => found?,
    };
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
