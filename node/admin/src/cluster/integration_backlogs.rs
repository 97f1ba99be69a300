//! The integrations whose backlogs fill a disk, and the ways out.

use holdfast_node_api::format::size;
use holdfast_node_base::cluster_time;
use holdfast_node_base::metrics::IntegrationState;
use holdfast_node_channel::cleaning::RetentionReport;
use holdfast_node_integration::row::client_id;
use holdfast_node_integration::status::Status;

use crate::context::nodes::NodeQuestion;
use crate::context::state::ApiState;

/// Integrations that are named.
const NAMED_MAX: usize = 3;

/// The part of the log that an integration keeps from retention.
#[derive(Debug)]
pub(super) struct IntegrationBacklog {
    name: String,
    bytes: u64,
    obstacle: Option<Obstacle>,
}

/// Why a backlog does not shrink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Obstacle {
    Paused,
    NoRoom,
    Failing,
}

impl IntegrationBacklog {
    /// `None`: another node runs the integration. `now` is group time, ms.
    fn of(name: String, status: &Status, reports: &[RetentionReport], now: u64) -> Option<Self> {
        let progress = status.progress.as_ref()?;
        let obstacle = match progress.state {
            IntegrationState::Paused => Some(Obstacle::Paused),
            _ if status.lacks_room(now) => Some(Obstacle::NoRoom),
            IntegrationState::Retrying | IntegrationState::Misconfigured => Some(Obstacle::Failing),
            _ => None,
        };
        let session = client_id(&name);
        let holders = reports.iter().flat_map(|report| &report.owed.holders);
        let owed_bytes = holders.filter(|holder| holder.name == session).map(|holder| holder.bytes).sum();
        let bytes = if status.holds_only_matches { owed_bytes } else { progress.lag.bytes };
        Some(Self { name, bytes, obstacle })
    }

    fn sentence(&self) -> String {
        let state = match self.obstacle {
            Some(Obstacle::Paused) => "is paused",
            Some(Obstacle::NoRoom) => {
                "waits for room; if that lasts, its outputs are larger than their sources"
            }
            Some(Obstacle::Failing) => "cannot deliver",
            None => "is working on them",
        };
        format!("Integration {} holds back {} of messages, and {state}.", self.name, size(self.bytes))
    }
}

/// The backlogs of all integrations, the largest first. Those of a node that does not answer are missing.
pub(super) async fn read(api: &ApiState) -> Vec<IntegrationBacklog> {
    let found = api.ask_nodes(NodeQuestion::IntegrationStatus, None).await;
    let statuses = found.into_iter().flat_map(|found| found.answers).flat_map(|(_, statuses)| statuses);
    let now = cluster_time::group_time();
    let reports = api.monitor.state().sample.retention.clone();
    let mut backlogs: Vec<_> =
        statuses.filter_map(|(name, status)| IntegrationBacklog::of(name, &status, &reports, now)).collect();
    backlogs.sort_by_key(|backlog| std::cmp::Reverse(backlog.bytes));
    backlogs
}

/// The advice for a full node with `message_bytes`; `None`: integrations hold less than half of them. It begins with
/// `more_space`, and `backlogs` are those of [`read`].
pub(super) fn advice(
    backlogs: &[IntegrationBacklog],
    message_bytes: u64,
    more_space: &str,
) -> Option<String> {
    let held: u64 = backlogs.iter().map(|backlog| backlog.bytes).sum();
    let largest = backlogs.first().filter(|_| held > message_bytes / 2)?;
    let named = || backlogs.iter().take(NAMED_MAX).filter(|backlog| backlog.bytes >= largest.bytes / 2);
    let has = |obstacle| named().any(|backlog| backlog.obstacle == Some(obstacle));
    let sentences: Vec<String> = named().map(IntegrationBacklog::sentence).collect();
    let resume = if has(Obstacle::Paused) { "resume the integration, or " } else { "" };
    let repair = if has(Obstacle::Failing) { "remove the cause that its status names, or " } else { "" };
    Some(format!(
        "{} {more_space}, or {resume}{repair}give up the backlog: seek past it, or delete the integration.",
        sentences.join(" ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_backlogs_are_named_if_integrations_hold_most_messages() {
        let backlog = |name: &str, mib: u64, obstacle| IntegrationBacklog {
            name: name.to_owned(),
            bytes: mib << 20,
            obstacle,
        };
        let backlogs =
            [backlog("a", 30, Some(Obstacle::Paused)), backlog("b", 20, None), backlog("c", 1, None)];
        assert_eq!(advice(&backlogs, 200 << 20, "Add space"), None);
        assert_eq!(advice(&[], 0, "Add space"), None);
        let text = advice(&backlogs, 100 << 20, "Add space").unwrap();
        assert!(text.starts_with("Integration a holds back 30") && !text.contains("Integration c"), "{text}");
        assert!(
            text.contains("is working on them. Add space, or resume the integration, or give up"),
            "{text}"
        );
    }
}
