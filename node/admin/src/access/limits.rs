//! Rate limits: the ones in force on this node, and the ones that the cluster stores. What it does not store comes from the
//! settings of each node.

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use holdfast_node_base::limits::{LIMITS_SETTING, Limits};
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::access_answer::etag;
use holdfast_node_state::access::{AccessKind, Author};
use serde_json::{Value, json};

use super::{Body, body};
use crate::auth::changes::{document_change, expected_version};
use crate::context::input::Shared;
use crate::context::state::Setup;
use crate::http::problem::Problem;

/// Attempts to apply a patch while others change the limits as well.
const ATTEMPTS_MAX: usize = 8;

/// The stored row; version 0 if there is none.
struct StoredLimits {
    version: u64,
    document: Value,
}

async fn stored(setup: &Setup) -> Result<StoredLimits, Problem> {
    let row = setup.row(AccessKind::Setting, LIMITS_SETTING).await?;
    let (version, text) = row.map_or((0, "{}".into()), |row| (row.version, row.document));
    let document = serde_json::from_str(&text).unwrap_or_else(|_| json!({}));
    Ok(StoredLimits { version, document })
}

/// Answers with the limits in force on this node.
pub(super) async fn get(State(setup): Shared) -> Result<Response, Problem> {
    // The version is read first: a change in between makes it too old, so that the next change by it is refused.
    let version = stored(&setup).await?.version;
    in_force(&setup, version).await
}

/// `ETag` is the version of the stored limits. There is none if the cluster stores none.
async fn in_force(setup: &Setup, version: u64) -> Result<Response, Problem> {
    let limits = setup.ask(|reply| Query::Limits { reply }).await?;
    let limits = Json(&*limits).into_response();
    Ok(if version == 0 { limits } else { (etag(version), limits).into_response() })
}

/// Replaces the stored limits.
pub(super) async fn put(
    State(setup): Shared,
    Extension(author): Extension<Author>,
    headers: HeaderMap,
    limits: Body<Value>,
) -> Result<Response, Problem> {
    let limits = parse(body(limits)?)?;
    change(&setup, &author, &limits, expected_version(&headers)?).await
}

/// Changes the stored limits by a JSON merge patch (RFC 7396): `null` returns to the settings.
pub(super) async fn patch(
    State(setup): Shared,
    Extension(author): Extension<Author>,
    headers: HeaderMap,
    patch: Body<Value>,
) -> Result<Response, Problem> {
    let (patch, expected) = (body(patch)?, expected_version(&headers)?);
    let mut attempt = 1;
    loop {
        let StoredLimits { version, mut document } = stored(&setup).await?;
        merge(&mut document, &patch);
        let limits = parse(document)?;
        let result = change(&setup, &author, &limits, Some(expected.unwrap_or(version))).await;
        let is_outdated =
            result.as_ref().is_err_and(|problem| problem.status() == StatusCode::PRECONDITION_FAILED);
        if !is_outdated || expected.is_some() || attempt == ATTEMPTS_MAX {
            return result;
        }
        attempt += 1;
    }
}

fn parse(document: Value) -> Result<Limits, Problem> {
    serde_json::from_value(document).map_err(|error| Problem::bad_request(error.to_string()))
}

/// Stores limits, and answers with them when they are in force on all nodes; with 202 if some have not confirmed it.
async fn change(
    setup: &Setup,
    author: &Author,
    limits: &Limits,
    expected: Option<u64>,
) -> Result<Response, Problem> {
    let change = document_change(AccessKind::Setting, LIMITS_SETTING, limits).expecting(expected);
    let answer = setup.change(Some(author), vec![change]).await?;
    if answer.pending.is_empty() {
        return in_force(setup, answer.version).await;
    }
    Ok(answer.into_response())
}

/// Merges `patch` into `target` (RFC 7396).
fn merge(target: &mut Value, patch: &Value) {
    let Value::Object(patch) = patch else {
        target.clone_from(patch);
        return;
    };
    if !target.is_object() {
        *target = json!({});
    }
    for (name, value) in patch {
        if value.is_null() {
            target.as_object_mut().expect("just made one").remove(name);
        } else {
            merge(&mut target[name.as_str()], value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_changes_what_it_names() {
        let mut document =
            json!({"client": {"messages_in": ["1/s"], "bytes_in": ["1/s"]}, "sessions_max": 5});
        merge(
            &mut document,
            &json!({"client": {"messages_in": ["2/s"], "bytes_in": null}, "action": "refuse"}),
        );
        let expected = json!({"client": {"messages_in": ["2/s"]}, "sessions_max": 5, "action": "refuse"});
        assert_eq!(document, expected);
        merge(&mut document, &json!({"cluster": {"messages_in": null}, "client": null}));
        assert_eq!(document, json!({"cluster": {}, "sessions_max": 5, "action": "refuse"}));
    }
}
