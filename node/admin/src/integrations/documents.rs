//! The settings of one integration: read, save and delete.

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use holdfast_node_api::rights::ADMIN;
use holdfast_node_channel::query::AccessError;
use holdfast_node_channel::query::access_answer::{AccessAnswer, etag};
use holdfast_node_integration::assignment::IntegrationRole;
use holdfast_node_integration::failure::InvalidSetting;
use holdfast_node_integration::row::IntegrationRow;
use holdfast_node_integration::sealing::{MASK, mask, origin};
use holdfast_node_state::access::{AccessChange, AccessOutcome, Author};
use serde_json::{Map, Value};

use super::files::has_file;
use super::rows::{KIND, NewSettings, StoredIntegration, check_name, existing, facts, find};
use crate::auth::changes::{document_change, expected_version};
use crate::auth::requester::Requester;
use crate::context::input::{Body, Id, Shared, checked_body, checked_id};
use crate::context::state::Setup;
use crate::http::problem::Problem;

pub(super) async fn get(
    State(setup): Shared,
    Extension(requester): Extension<Requester>,
    id: Id,
) -> Result<Response, Problem> {
    let stored = existing(&setup, &checked_id(id)?).await?;
    let mut shown = stored.row.settings.clone();
    mask(&mut shown);
    if !ADMIN.is_met_by(requester.rights) {
        mask_possible_keys(&mut shown);
    }
    shown.extend(stored.added_fields());
    Ok((etag(stored.version), Json(shown)).into_response())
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

pub(super) async fn put(
    State(setup): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    headers: HeaderMap,
    body: Body<Map<String, Value>>,
) -> Result<AccessAnswer, Problem> {
    let (name, body) = (checked_id(id)?, checked_body(body)?);
    check_name(&name)?;
    let old = find(&setup, &name).await?;
    let version = changeable_version(&setup, &name, old.as_ref(), &headers).await?;
    let new = NewSettings::of_request(&setup, body, old.as_ref())?;
    IntegrationRole::of(&name, &new.parsed, facts(&setup).await?.policy)
        .map_err(|reason| InvalidSetting::new("role", reason))?;
    let row = IntegrationRow { in_file: false, ..new.into_row(&setup, old.as_ref()).await? };
    setup.change(Some(&author), vec![document_change(KIND, &name, &row).expecting(Some(version))]).await
}

pub(super) async fn delete(
    State(setup): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    headers: HeaderMap,
) -> Result<AccessAnswer, Problem> {
    let old = existing(&setup, &checked_id(id)?).await?;
    let version = changeable_version(&setup, &old.name, Some(&old), &headers).await?;
    setup.change(Some(&author), vec![AccessChange::new(KIND, old.name, None).expecting(Some(version))]).await
}

/// The version that a request may replace; 0: there is no row.
async fn changeable_version(
    setup: &Setup,
    name: &str,
    old: Option<&StoredIntegration>,
    headers: &HeaderMap,
) -> Result<u64, Problem> {
    if old.is_some_and(|old| old.row.in_file) && has_file(setup, name).await? {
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
