//! Warnings about a planned change of access, which console and commands show before they make it.

use axum::extract::State;
use axum::http::Method;
use axum::{Extension, Json};
use holdfast_node_access::{
    ANONYMOUS_ROLE, Block, BlockKind, CertificateRuleDocument, CredentialId, ProviderDocument, RoleDocument,
};
use holdfast_node_api::format::listed;
use holdfast_node_api::rights::{ADMIN, OPERATOR};
use holdfast_node_base::clock::parse_rfc_3339;
use holdfast_node_state::access::{AccessChange, AccessKind};
use percent_encoding::percent_decode_str;
use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

use super::{role_warnings, topic_rules, unusable_providers};
use crate::auth::requester::Requester;
use crate::auth::routes::Routes;
use crate::context::input::{Body, Shared, checked_body};
use crate::context::nodes::PlannedChange;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::openapi::{Operation, RouteHarm};

/// Warnings of one response. Further ones are left out.
const WARNINGS_MAX: usize = 20;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        warnings,
        Operation::new(Method::POST, "/api/v1/access/warnings", OPERATOR)
            .harm(RouteHarm::None)
            .named("accessWarnings", "Names the likely mistakes in a change, without making it."),
    );
}

/// The likely mistakes in a change.
#[derive(Serialize, ToSchema)]
struct AccessWarnings {
    /// Up to 20 sentences. There are none about a change that the requester may not make.
    warnings: Vec<String>,
}

async fn warnings(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    planned: Body<PlannedChange>,
) -> Result<Json<AccessWarnings>, Problem> {
    let planned = checked_body(planned)?;
    let change = row_change(&planned)?;
    let body = planned.body.unwrap_or_default();
    let name = &change.name;
    let mut warnings = match (change.kind(), change.document.as_deref()) {
        (AccessKind::Block, Some(_)) => of_block(&api, name, &body).await?,
        // The other warnings name rows and files that only this role may see.
        _ if !ADMIN.is_met_by(requester.rights) => Vec::new(),
        (AccessKind::Role, None) => role_warnings::of_removed(&api, name).await,
        (AccessKind::Role, Some(text)) => of_role(&api, name, text).await?,
        (AccessKind::Provider, Some(_)) => of_provider(&api, name, &body).await?,
        (AccessKind::TopicRule, Some(text)) => topic_rules::warnings(&api, text).await?,
        (AccessKind::CertificateRule, Some(text)) => {
            let rule = serde_json::from_str::<CertificateRuleDocument>(text);
            of_named_roles(&api, &rule.map(|rule| rule.roles).unwrap_or_default()).await?
        }
        _ => Vec::new(),
    };
    warnings.truncate(WARNINGS_MAX);
    Ok(Json(AccessWarnings { warnings }))
}

/// The row that a request changes. The document of a credential is left empty.
pub(crate) fn row_change(PlannedChange { path, body }: &PlannedChange) -> Result<AccessChange, Problem> {
    let invalid = || Problem::bad_request(format!("this is not a valid change of /api/v1/access/{path}"));
    let parts: Vec<_> = path.split('/').map(|part| percent_decode_str(part).decode_utf8_lossy()).collect();
    let text = body.as_ref().map(Value::to_string);
    let credential = |user: Option<&str>, client_id: Option<&str>| {
        let id = CredentialId { user: user.map(Into::into), client_id: client_id.map(Into::into) };
        AccessChange::new(AccessKind::Credential, id.row_name(), body.as_ref().map(|_| String::new()))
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

async fn of_block(api: &ApiState, name: &str, body: &Value) -> Result<Vec<String>, Problem> {
    let old: Option<Block> = api.document(AccessKind::Block, name).await?;
    let end = body["until"].as_str().and_then(parse_rfc_3339);
    let is_shortened = old.zip(end).is_some_and(|(old, end)| old.is_valid(end));
    let shortened = is_shortened.then(|| "this replaces a block that would have lasted longer".to_owned());
    Ok(slip_in_block(name).into_iter().chain(shortened).collect())
}

/// Why a block probably misses its client.
fn slip_in_block(name: &str) -> Option<String> {
    let (kind, value) = name.split_once('/')?;
    // A star after a dot, a class, a group or an escape is what a regular expression needs.
    let repeats_a_letter = |(at, _): (usize, &str)| {
        let mut before = value[..at].chars().rev();
        !matches!(before.next(), Some('.' | ']' | ')' | '\\')) && before.next() != Some('\\')
    };
    let slip = if value.trim() != value {
        "begins or ends with white space, which the name of the client must then have too"
    } else if kind == "pattern" && value.match_indices('*').any(repeats_a_letter) {
        "is a regular expression, in which * only repeats the character before it; write .* for any characters"
    } else if kind != "pattern" && value.contains('*') {
        "matches * only as text; a block of the kind pattern takes a regular expression"
    } else {
        return None;
    };
    Some(format!("the value {value:?} {slip}"))
}

async fn of_role(api: &ApiState, name: &str, text: &str) -> Result<Vec<String>, Problem> {
    let old = api.document(AccessKind::Role, name).await?.unwrap_or_default();
    let mut new: RoleDocument = serde_json::from_str(text).unwrap_or_default();
    let mut warnings = role_warnings::of_saved(&old, &new);
    if new.replaceable_sessions.iter().any(|role| **role == *ANONYMOUS_ROLE) {
        warnings.push(
            "replaceable_sessions names the role anonymous, but anonymous clients never replace a session"
                .to_owned(),
        );
    }
    // A new role may name itself.
    new.replaceable_sessions.retain(|role| **role != *name);
    warnings.extend(of_named_roles(api, &new.replaceable_sessions).await?);
    Ok(warnings)
}

async fn of_provider(api: &ApiState, name: &str, body: &Value) -> Result<Vec<String>, Problem> {
    let text = body.to_string();
    // An invalid provider gets its error when it is saved.
    let Some(provider) = ProviderDocument::parse(&text).ok().filter(|provider| provider.enabled) else {
        return Ok(Vec::new());
    };
    let mut warnings = of_named_roles(api, &provider.roles).await?;
    let old: Option<ProviderDocument> = api.document(AccessKind::Provider, name).await?;
    if old.is_some_and(|old| !old.enabled) && body["enabled"].is_null() {
        warnings.push(format!("the provider {name} was disabled; settings without `enabled` enable it"));
    }
    for (_, fault) in unusable_providers::of_all_nodes(api, Some(text)).await? {
        warnings.push(format!(
            "the provider {name} cannot be used on {fault}. A node reads a new file within ten seconds"
        ));
    }
    Ok(warnings)
}

async fn of_named_roles(api: &ApiState, roles: &[Box<str>]) -> Result<Vec<String>, Problem> {
    let mut missing = Vec::new();
    for role in roles {
        if api.row(AccessKind::Role, role).await?.is_none() {
            missing.push(format!("{role:?}"));
        }
    }
    Ok(Vec::from_iter((!missing.is_empty()).then(|| format!("there is no role {}", listed(&missing)))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_that_would_miss_its_client_gets_a_warning() {
        for name in ["client_id/b1 ", "user/ ann", "pattern/pump-*", "pattern/a.*b*", "client_id/pump-*"] {
            assert!(slip_in_block(name).is_some(), "{name}");
        }
        for name in [
            "client_id/b 1",
            "pattern/pump-.*",
            "pattern/[a-z]*",
            r"pattern/p\d*",
            r"pattern/a\*",
            "address/::1/128",
        ] {
            assert_eq!(slip_in_block(name), None, "{name}");
        }
    }
}
