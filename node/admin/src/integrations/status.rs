//! The status of integrations. Each node reports its own runs, so counts and errors outlast a move of the runner.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use axum::extract::State;
use axum::{Extension, Json};
use holdfast_node_api::answer::Time;
use holdfast_node_api::rights::Least;
use holdfast_node_base::metrics::{IntegrationState, MessageResult};
use holdfast_node_integration::settings::IntegrationSettings;
use holdfast_node_integration::status::{ERRORS_MAX, GAPS_MAX, RecentError, Status};
use serde_json::{Value, json};

use super::rows::{StoredIntegration, all, existing};
use crate::auth::requester::Requester;
use crate::context::input::{Id, Shared, checked_id};
use crate::context::nodes::NodeQuestion;
use crate::http::problem::Problem;

/// The answers of the nodes: the status of each integration by its name.
type Answers = [(u64, BTreeMap<String, Status>)];

pub(super) async fn list(
    State(setup): Shared,
    Extension(requester): Extension<Requester>,
) -> Result<Json<Value>, Problem> {
    let rows = all(&setup).await?;
    let question = NodeQuestion::IntegrationStatus(None);
    let answers = if rows.is_empty() { Vec::new() } else { setup.ask_nodes(&question).await?.answers };
    let items = rows.iter().map(|stored| {
        let filters = IntegrationSettings::parse(&stored.row.settings).map(|settings| settings.filters);
        let mut item = Value::from(stored.added_fields());
        item["kind"] = json!(stored.row.settings.get("kind"));
        item["topics"] = filters.into_iter().flatten().map(|(filter, _)| filter).collect();
        item["status"] = merge(stored, &answers, &requester);
        item
    });
    Ok(Json(json!({ "items": items.collect::<Value>(), "next_cursor": null })))
}

pub(super) async fn get(
    State(setup): Shared,
    Extension(requester): Extension<Requester>,
    id: Id,
) -> Result<Json<Value>, Problem> {
    let stored = existing(&setup, &checked_id(id)?).await?;
    let found = setup.ask_nodes(&NodeQuestion::IntegrationStatus(Some(stored.name.clone()))).await?;
    Ok(Json(merge(&stored, &found.answers, &requester)))
}

fn merge(stored: &StoredIntegration, answers: &Answers, requester: &Requester) -> Value {
    let nodes = || answers.iter().filter_map(|(node, all)| Some((*node, all.get(&stored.name)?)));
    let leaders = nodes().filter_map(|(node, status)| Some((node, status, status.progress.as_ref()?)));
    let leader = leaders.max_by_key(|(_, _, progress)| progress.epoch);
    let progress = leader.map(|(_, _, progress)| progress);
    let state = match progress {
        _ if stored.row.paused => IntegrationState::Paused,
        Some(progress) => progress.state,
        None => IntegrationState::NoLeader,
    };
    let waits = matches!(state, IntegrationState::Retrying | IntegrationState::Misconfigured);
    let waiting = leader.and_then(|(_, status, _)| status.waiting.as_ref()).filter(|_| waits);
    let total =
        |result| (result, nodes().filter_map(|(_, status)| status.messages.get(&result)).sum::<u64>());
    let mut gaps: Vec<_> = nodes().flat_map(|(_, status)| &status.gaps).collect();
    gaps.sort_by_key(|gap| Reverse(gap.time));
    let gaps = gaps.iter().take(GAPS_MAX).map(
        |gap| json!({ "partition": gap.partition, "from": gap.from, "to": gap.to, "time": Time(gap.time) }),
    );
    json!({
        "state": state,
        "reason": waiting.map(|waiting| &waiting.reason),
        "node": leader.map(|(node, ..)| node),
        "epoch": progress.and_then(|progress| progress.epoch),
        "lag": progress.map(|progress| progress.lag).unwrap_or_default(),
        "rate": progress.map_or(0, |progress| progress.rate),
        "next_attempt": waiting.and_then(|waiting| waiting.next_attempt).map(Time),
        "oldest": progress.and_then(|progress| progress.oldest),
        "messages": BTreeMap::from(MessageResult::ALL.map(total)),
        "gaps": gaps.collect::<Value>(),
        "errors": errors(nodes(), Least::Payloads.is_met_by(requester.rights)),
    })
}

/// The last errors of all nodes, the newest first.
fn errors<'a>(nodes: impl Iterator<Item = (u64, &'a Status)>, shows_bodies: bool) -> Value {
    let all = nodes.flat_map(|(node, status)| status.errors.iter().rev().map(move |error| (node, error)));
    let mut all: Vec<_> = all.collect();
    all.sort_by_key(|(_, error)| Reverse(error.last));
    let shown = all.into_iter().take(ERRORS_MAX).map(|(node, one)| {
        let RecentError { error, status, body, count, first, last } = one;
        json!({
            "node": node,
            "error": error,
            "status": status,
            "body": body.as_ref().filter(|_| shows_bodies),
            "count": count,
            "first": Time(*first),
            "last": Time(*last),
        })
    });
    shown.collect()
}
