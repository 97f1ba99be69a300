//! Findings about single clients: a growing backlog, a client id that two devices use, and endless reconnects.
//!
//! Each kind gives one finding, which names the worst client and counts the others.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_node_api::answer::Client;
use holdfast_node_api::findings::Finding;
use holdfast_node_api::format::{listed, number};
use holdfast_node_channel::cleaning::Holder;
use holdfast_node_channel::query::status::NodeSample;
use holdfast_node_channel::reconnects::ConnectCount;
use holdfast_node_integration::row::CLIENT_ID_PREFIX;
use tokio::time::Instant;

use super::rates::oldest_seconds;
use crate::backlog::Backlog;
use crate::context::nodes::NodeQuestion;
use crate::context::state::ApiState;
use crate::findings::FindingCode;
use crate::http::problem::Problem;
use crate::monitor::backlogs::{BacklogSample, LARGE_MESSAGES, others_sentence};

/// Takeovers of a client id in a minute from which it needs attention.
const TAKEOVERS_MIN: u64 = 6;
/// Connects of a client id in a minute from which it needs attention.
const CONNECTS_MIN: u64 = 10;

/// Renews the monitor's findings about takeovers and reconnects.
pub(crate) async fn sample_reconnects(api: &ApiState) -> Result<(), Problem> {
    // A refused message may be the cause of the reconnects, so it comes first.
    let mut findings = Vec::from_iter(super::refused_publishers::finding(api).await?);
    findings.extend(reconnect_findings(api, None).await?);
    api.monitor.state().reconnects = findings;
    Ok(())
}

/// The findings about takeovers and reconnects of one client id or of all, from the counts of all nodes.
pub(super) async fn reconnect_findings(
    api: &ApiState,
    only: Option<String>,
) -> Result<Vec<Finding>, Problem> {
    let found = api.ask_nodes(NodeQuestion::Reconnects, only).await?;
    let mut counts: BTreeMap<String, ConnectCount> = BTreeMap::new();
    for (client_id, count) in found.answers.into_iter().flat_map(|(_, counts)| counts) {
        counts.entry(client_id).or_default().merge(&count);
    }
    counts.retain(|client_id, _| !client_id.starts_with(CLIENT_ID_PREFIX));
    Ok(taken_over(&counts).into_iter().chain(reconnecting(&counts)).collect())
}

/// A client that reconnects at once may overtake the end of its own connection now and then. That is no second device.
fn is_contested(count: &ConnectCount) -> bool {
    count.takeovers >= TAKEOVERS_MIN && count.takeovers * 2 > count.connects
}

fn taken_over(counts: &BTreeMap<String, ConnectCount>) -> Option<Finding> {
    let contested = counts.iter().filter(|(_, count)| is_contested(count));
    let (client_id, count) = contested.clone().max_by_key(|(_, count)| count.takeovers)?;
    let addresses: Vec<String> = count.addresses.iter().map(|(_, address)| address.to_string()).collect();
    let detail = format!(
        "{client_id} was taken over {} times in a minute, from {}.{}",
        number(count.takeovers),
        listed(&addresses),
        others_sentence(contested.count() - 1)
    );
    Some(FindingCode::ClientIdConflict.finding(client_id, detail))
}

fn reconnecting(counts: &BTreeMap<String, ConnectCount>) -> Option<Finding> {
    let frequent = counts.iter().filter(|(_, count)| count.connects >= CONNECTS_MIN && !is_contested(count));
    let (client_id, count) = frequent.clone().max_by_key(|(_, count)| count.connects)?;
    let detail = format!(
        "{client_id} connected {} times in a minute.{}",
        number(count.connects),
        others_sentence(frequent.count() - 1)
    );
    Some(FindingCode::ClientReconnecting.finding(client_id, detail))
}

/// Counts the waiting messages of some of the sessions that are furthest behind, or that are owed most.
pub(crate) async fn sample_backlogs(api: Arc<ApiState>, sample: Arc<NodeSample>, furthest: Vec<Client>) {
    let far = furthest.into_iter().filter(|client| client.backlog >= LARGE_MESSAGES);
    let mut candidates: BTreeMap<String, u64> = far.map(|client| (client.client_id, 0)).collect();
    let holders = Holder::largest(sample.retention.iter().flat_map(|report| &report.owed.holders));
    candidates.extend(
        holders.into_iter().filter(|holder| !holder.is_shared).map(|holder| (holder.name, holder.bytes)),
    );
    // Integrations have findings of their own.
    candidates.retain(|client_id, _| !client_id.starts_with(CLIENT_ID_PREFIX));
    let selected = api.monitor.state().backlogs.select(&candidates);
    for client_id in selected {
        // A session that is gone or cannot be counted has had its turn too.
        let counted = count_backlog(&api, &client_id, candidates[&client_id]).await.unwrap_or_default();
        api.monitor.state().backlogs.record(client_id, BacklogSample { time: sample.time, ..counted });
    }
}

async fn count_backlog(api: &ApiState, client_id: &str, owed_bytes: u64) -> Result<BacklogSample, Problem> {
    let mut session = api.session(client_id, None).await?;
    if session.client.backlog < LARGE_MESSAGES {
        return Ok(BacklogSample::default());
    }
    session.cursor.subscriptions.retain(|subscription| !subscription.is_shared());
    let count = Backlog::of_session(&session).find_unread(api, Instant::now()).await?;
    let mut sample = BacklogSample {
        behind: session.client.backlog,
        waiting: count.total,
        is_partial: count.is_partial,
        owed_bytes,
        oldest_seconds: oldest_seconds(&count),
        is_connected: session.client.node.is_some(),
        ..BacklogSample::default()
    };
    if sample.is_large() {
        sample.has_arrivals = api.arriving(&session.cursor).await?.iter().any(|count| *count != Some(0));
    }
    Ok(sample)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_id_is_either_contested_or_reconnecting() {
        let kinds = |connects, takeovers| {
            let counts = BTreeMap::from([(
                "gate".to_owned(),
                ConnectCount { connects, takeovers, addresses: Vec::new() },
            )]);
            (taken_over(&counts).is_some(), reconnecting(&counts).is_some())
        };
        assert_eq!(kinds(6, 5), (false, false));
        assert_eq!(kinds(41, 40), (true, false));
        assert_eq!(kinds(41, 6), (false, true));
    }
}
