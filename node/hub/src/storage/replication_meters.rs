//! Measures for operators how replication fares: the backlog of this node's replicas, and its links to the other nodes.
//! No decision of the hub depends on these figures.

use std::time::Duration;

use holdfast_log::GroupStatus;
use holdfast_node_base::metrics::{CatchUpMeter, LinkMeter};
use holdfast_node_base::routing::META;

use crate::groups::table::Groups;
use crate::peers::link::Peers;

/// Shortest time between two samples. The hub offers one each second, and more while it writes much.
const INTERVAL_MIN: Duration = Duration::from_millis(750);

/// The meters of one node.
#[derive(Debug, Default)]
pub(crate) struct ReplicationMeters {
    pub(crate) catch_up: CatchUpMeter,
    pub(crate) links: LinkMeter,
    /// Monotonic time from which on the next sample is taken.
    due_at: Duration,
}

impl ReplicationMeters {
    /// Takes a sample if one is due, and sets the gauges. `now` is monotonic.
    pub(crate) fn sample(&mut self, now: Duration, groups: &Groups, peers: &Peers, is_serving: bool) {
        if now < self.due_at {
            return;
        }
        self.due_at = now + INTERVAL_MIN;
        let waits_to_serve = !is_serving && !groups.meta().is_draining(groups.node.get());
        let bytes = groups.statuses().filter_map(|status| missing_bytes(groups, &status)).sum();
        self.catch_up.sample(now, bytes, waits_to_serve);
        self.catch_up.publish();
        self.links.sample(now, &peers.figures());
        self.links.publish();
    }
}

/// Committed bytes that a local replica lacks. `None` if that is unknown, and for a learner, which counts as a move.
fn missing_bytes(groups: &Groups, local: &GroupStatus) -> Option<u64> {
    // A node that is cut off keeps the last reports, and does not catch up.
    groups.leaders.leader(local.group).or(groups.leaders.leader(META))?;
    let report = groups.reports.get(local.group)?;
    let reported = report.replicas.iter().find(|one| one.node == groups.node.get() && one.votes)?;
    let stored_bytes = local.log_bytes + groups.engine.copied_history_bytes(local.group);
    let size_difference = report.log_bytes.saturating_sub(stored_bytes);
    // After a snapshot the leader takes the replica for complete, while it still copies the older entries.
    if !local.history_whole && !local.recovering {
        return Some(size_difference);
    }
    (local.last.get() < report.committed).then(|| reported.missing_bytes.unwrap_or(size_difference))
}
