//! Clients that the nodes have refused. Each node has its own list in memory.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use holdfast_node_access::logins::Refusal;
use holdfast_node_api::answer::Time;
use holdfast_node_channel::query::Query;
use serde_json::{Value, json};

use crate::context::input::Shared;
use crate::context::nodes::NodeQuestion;
use crate::context::state::Setup;
use crate::http::problem::Problem;

/// Bytes of the answer of one node, at most: some 1,000 clients.
const ANSWER_BYTES_MAX: usize = 256 * 1024;

/// Answers with the refusals of all nodes, the last one first.
pub(crate) async fn list(State(setup): Shared) -> Result<Json<Value>, Problem> {
    let found = setup.ask_nodes::<Vec<Value>>(&NodeQuestion::Refusals { forget: false }).await?;
    let mut items = Vec::new();
    for (node, refusals) in found.answers {
        for mut item in refusals.into_iter().filter(Value::is_object) {
            item["node"] = node.into();
            items.push(item);
        }
    }
    // The texts of times have the order of the times.
    items.sort_by(|one, other| other["last"].as_str().cmp(&one["last"].as_str()));
    Ok(Json(json!({ "items": items, "missing_nodes": found.missing })))
}

/// Empties the lists of all nodes that answer.
pub(crate) async fn forget(State(setup): Shared) -> Result<StatusCode, Problem> {
    setup.ask_nodes::<Vec<Value>>(&NodeQuestion::Refusals { forget: true }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// The last refusals of this node. `forget` empties its list.
///
/// # Errors
/// [`Problem`] with status 503 if the broker does not answer.
pub(crate) async fn of_this_node(setup: &Setup, forget: bool) -> Result<Vec<Value>, Problem> {
    let found = setup.ask(|reply| Query::Refusals { forget, reply }).await?;
    let mut bytes = 0;
    let fits = |item: &Value| {
        bytes += item.to_string().len();
        bytes <= ANSWER_BYTES_MAX
    };
    Ok(found.iter().map(refusal).take_while(fits).collect())
}

fn refusal(refusal: &Refusal) -> Value {
    let Refusal { client, reasons, count, first, last } = refusal;
    let reasons = reasons
        .iter()
        .map(|one| json!({ "provider": one.provider, "result": one.result, "reason": one.reason }));
    json!({
        "client_id": client.client_id,
        "user": client.user,
        "address": client.address,
        "count": count,
        "first": Time(*first),
        "last": Time(*last),
        "reasons": reasons.collect::<Vec<_>>(),
    })
}
