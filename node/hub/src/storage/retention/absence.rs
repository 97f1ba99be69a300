//! When a consumer counts as forgotten, so that `retention.when_full = "drop_oldest"` may take its messages.

use std::time::Duration;

use holdfast_node_base::housekeeping;
use holdfast_node_time::millis;

use crate::Hub;

/// Absence after which a consumer is forgotten. It covers a restart, and the move from a dead node. A longer one would let a
/// small disk fill up before anything may be dropped.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(120);

/// A consumer that has been absent since before this group time is forgotten. Unit: ms.
pub(crate) fn forgotten_before(hub: &Hub) -> u64 {
    let now = hub.clock.now();
    let time = now.group.saturating_sub(millis(housekeeping::period(FORGOTTEN_AFTER)));
    let others = hub.peers.connected_nodes().filter_map(|node| Some(hub.peers.node_figures(node)?.started));
    let first_start = others.fold(now.group.saturating_sub(millis(now.monotonic)), u64::min);
    // Nobody could return while all nodes were down.
    if first_start <= time && hub.clock.is_settled() { time } else { 0 }
}
