//! Counts the connections that a change of access would close, so that console and commands can ask first.

use axum::Json;
use axum::extract::State;
use axum::http::Method;
use holdfast_node_access::{BlockKind, CredentialId, RoleDocument};
use holdfast_node_api::rights::OPERATOR;
use holdfast_node_channel::planned_access::PlannedCredentials;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::harm::HarmQuery;
use holdfast_node_state::access::{AccessChange, AccessKind};
use percent_encoding::percent_decode_str;
use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

use super::providers::{Providers, is_same_provider};
use super::resource::NamedResource;
use crate::auth::changes::is_same_json;
use crate::auth::routes::Routes;
use crate::context::input::{Body, Shared, checked_body};
use crate::context::nodes::{NodeQuestion, PlannedChange};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::openapi::{Operation, RouteHarm};

/// Connections from which on a change should be confirmed.
pub(crate) const MANY: u64 = 10;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        preview,
        Operation::new(Method::POST, "/api/v1/access/preview", OPERATOR)
            .harm(RouteHarm::None)
            .named("previewAccess", "Counts the connections that a change would close, without making it."),
    );
}

/// The effect of a change.
#[derive(Serialize, ToSchema)]
struct AccessPreview {
    /// Connections that it would close now.
    connections: u64,
    /// Whether they are so many that a person should confirm it.
    many: bool,
    /// Nodes that did not respond. Their connections are not counted.
    missing_nodes: Vec<u64>,
}

async fn preview(State(api): Shared, change: Body<PlannedChange>) -> Result<Json<AccessPreview>, Problem> {
    let change = checked_body(change)?;
    row_change(&change)?;
    let found = api.ask_nodes(NodeQuestion::ClosedBy, change).await?;
    let connections = found.answers.iter().map(|(_, count)| count).sum();
    Ok(Json(AccessPreview { connections, many: connections >= MANY, missing_nodes: found.missing }))
}

/// The connections of this node that the change would close.
pub(crate) async fn of_this_node(api: &ApiState, change: &PlannedChange) -> Result<u64, Problem> {
    let mut changes = Providers::complete(api, vec![row_change(change)?]).await?;
    // What is stored already is not saved again.
    if let Some(new) = changes[0].document.as_ref().filter(|_| changes[0].kind() != AccessKind::Credential)
        && api.row(changes[0].kind(), &changes[0].name).await?.is_some_and(|row| match changes[0].kind() {
            AccessKind::Provider => is_same_provider(&row.document, new),
            _ => is_same_json(&row.document, new),
        })
    {
        changes.remove(0);
    }
    let deleted = changes.iter().filter(|one| one.kind() == AccessKind::Credential && one.document.is_none());
    let changed = deleted.map(|change| (change.name.clone(), None)).collect();
    let credentials = PlannedCredentials { changed, ..PlannedCredentials::default() };
    Ok(api.ask(|reply| Query::Harm(HarmQuery::Connections { changes, credentials, reply })).await?.closed)
}

/// The change of a row with the same effect on connections. A credential that ends its connections is deleted.
pub(super) fn row_change(PlannedChange { path, body }: &PlannedChange) -> Result<AccessChange, Problem> {
    let invalid = || Problem::bad_request(format!("this is not a valid change of /api/v1/access/{path}"));
    let parts: Vec<_> = path.split('/').map(|part| percent_decode_str(part).decode_utf8_lossy()).collect();
    let text = body.as_ref().map(Value::to_string);
    let credential = |user: Option<&str>, client_id: Option<&str>| {
        let id = CredentialId { user: user.map(Into::into), client_id: client_id.map(Into::into) };
        let ends = |body: &Value| {
            body["password"].is_string() || body["generate_password"] == true || body["disabled"] == true
        };
        AccessChange::new(
            AccessKind::Credential,
            id.row_name(),
            body.as_ref().filter(|body| !ends(body)).map(|_| String::new()),
        )
    };
    let change = match parts.iter().map(AsRef::as_ref).collect::<Vec<&str>>()[..] {
        ["providers", name] => AccessChange::new(AccessKind::Provider, name, text),
        ["certificates", name] => AccessChange::new(AccessKind::CertificateRule, name, text),
        ["topic_rules", name] => AccessChange::new(AccessKind::TopicRule, name, text),
        ["roles", name] => {
            let saved = |text: &str| {
                serde_json::to_string(&serde_json::from_str::<RoleDocument>(text).ok()?.translated().ok()?)
                    .ok()
            };
            AccessChange::new(
                AccessKind::Role,
                name,
                text.map(|text| saved(&text).ok_or_else(invalid)).transpose()?,
            )
        }
        ["blocks", kind, value] => {
            let name =
                BlockKind::of_text(kind).and_then(|kind| kind.row_name(value).ok()).ok_or_else(invalid)?;
            AccessChange::new(AccessKind::Block, name, text.map(|_| "{}".to_owned()))
        }
        ["users", user] => credential(Some(user), None),
        ["client_ids", client_id] => credential(None, Some(client_id)),
        ["users", user, "client_ids", client_id] => credential(Some(user), Some(client_id)),
        ["import"] => credential(None, None),
        _ => return Err(invalid()),
    };
    let fits = change.document.as_ref().is_none_or(|text| text.len() <= change.kind().document_bytes_max());
    fits.then_some(change).ok_or_else(invalid)
}
