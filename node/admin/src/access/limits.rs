//! Rate limits: the ones in force on this node, and the ones that the cluster stores. What it does not store comes from the
//! settings of each node.

use axum::Extension;
use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use holdfast_node_api::rights::{ADMIN, VIEWER};
use holdfast_node_base::limits::{LIMITS_SETTING, Limits};
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::access_answer::AccessAnswer;
use holdfast_node_state::access::{AccessKind, Author};
use serde_json::{Value, json};

use crate::auth::changes::{document_change, expected_version};
use crate::auth::routes::Routes;
use crate::context::input::{Body, Shared, checked_body};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::http::typed::{Preconditions, Verbatim, Versioned};
use crate::openapi::{Describe, Operation, RouteHarm};

/// Attempts to apply a patch while others change the limits as well.
const ATTEMPTS_MAX: usize = 8;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        get,
        Operation::new(Method::GET, "/api/v1/access/limits", VIEWER)
            .named("limits", "Rate limits, and the limit of sessions.")
            .answers(
                200,
                "The limits that apply on this node. The ETag is the version of the stored limits, if there are any.",
            ),
    );
    routes.add(
        put,
        Operation::new(Method::PUT, "/api/v1/access/limits", ADMIN).harm(RouteHarm::None)
            .named(
                "setLimits",
                "Replaces the limits that the cluster stores. A limit that is omitted comes from the settings of each \
                 node.",
            )
            .fails(400, "The body is invalid.")
            .fails(412, "The version of the limits does not match.")
            .fails(503, "This node is not serving, or the broker does not respond."),
    );
    routes.add(
        patch,
        Operation::new(Method::PATCH, "/api/v1/access/limits", ADMIN).harm(RouteHarm::None)
            .named(
                "changeLimits",
                "Changes the limits that are named (JSON merge patch). null restores the setting of each node.",
            )
            .fails(400, "The body is invalid.")
            .fails(412, "The version of the limits does not match.")
            .fails(503, "This node is not serving, or the broker does not respond."),
    );
}

/// The stored row; version 0 if there is none.
struct StoredLimits {
    version: u64,
    document: Value,
}

/// The answer to a change of the limits.
pub(super) enum LimitsChanged {
    InForce(Box<Versioned<Limits>>),
    Pending(AccessAnswer),
}

impl IntoResponse for LimitsChanged {
    fn into_response(self) -> Response {
        match self {
            Self::InForce(limits) => limits.into_response(),
            Self::Pending(answer) => answer.into_response(),
        }
    }
}

impl Describe for LimitsChanged {
    fn describe(operation: &mut Operation) {
        Versioned::<Limits>::describe(operation);
        operation.add_pending_change();
    }
}

async fn stored(api: &ApiState) -> Result<StoredLimits, Problem> {
    let row = api.row(AccessKind::Setting, LIMITS_SETTING).await?;
    let (version, text) = row.map_or((0, "{}".into()), |row| (row.version, row.document));
    let document = serde_json::from_str(&text).unwrap_or_else(|_| json!({}));
    Ok(StoredLimits { version, document })
}

/// Answers with the limits in force on this node.
async fn get(State(api): Shared) -> Result<Versioned<Limits>, Problem> {
    // The version is read first: a change in between makes it too old, so that the next change by it is refused.
    let version = stored(&api).await?.version;
    in_force(&api, version).await
}

/// `ETag` is the version of the stored limits. There is none if the cluster stores none.
async fn in_force(api: &ApiState, version: u64) -> Result<Versioned<Limits>, Problem> {
    let limits = api.ask(|reply| Query::Limits { reply }).await?;
    Ok(Versioned { version: (version > 0).then_some(version), body: Limits::clone(&limits) })
}

/// Replaces the stored limits.
async fn put(
    State(api): Shared,
    Extension(author): Extension<Author>,
    Preconditions(headers): Preconditions,
    limits: Body<Verbatim<Limits>>,
) -> Result<LimitsChanged, Problem> {
    let limits = parse(checked_body(limits)?.json)?;
    change(&api, &author, &limits, expected_version(&headers)?).await
}

/// Changes the stored limits by a JSON merge patch (RFC 7396): `null` returns to the settings.
async fn patch(
    State(api): Shared,
    Extension(author): Extension<Author>,
    Preconditions(headers): Preconditions,
    patch: Body<Verbatim<Limits>>,
) -> Result<LimitsChanged, Problem> {
    let (patch, expected) = (checked_body(patch)?.json, expected_version(&headers)?);
    let mut attempt = 1;
    loop {
        let StoredLimits { version, mut document } = stored(&api).await?;
        merge(&mut document, &patch);
        let limits = parse(document)?;
        let result = change(&api, &author, &limits, Some(expected.unwrap_or(version))).await;
        let is_outdated =
            result.as_ref().is_err_and(|problem| problem.status() == StatusCode::PRECONDITION_FAILED);
        if !is_outdated || expected.is_some() || attempt == ATTEMPTS_MAX {
            return result;
        }
        attempt += 1;
    }
}

/// Checks limits that are to be stored.
pub(crate) fn parse(document: Value) -> Result<Limits, Problem> {
    serde_json::from_value(document).map_err(|error| Problem::bad_request(error.to_string()))
}

/// Stores limits, and answers with them when they are in force on all nodes; with 202 if some have not confirmed it.
async fn change(
    api: &ApiState,
    author: &Author,
    limits: &Limits,
    expected: Option<u64>,
) -> Result<LimitsChanged, Problem> {
    let change = document_change(AccessKind::Setting, LIMITS_SETTING, limits).expecting(expected);
    let answer = api.save(author, vec![change]).await?;
    if answer.pending.is_empty() {
        return in_force(api, answer.version).await.map(|limits| LimitsChanged::InForce(Box::new(limits)));
    }
    Ok(LimitsChanged::Pending(answer))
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
