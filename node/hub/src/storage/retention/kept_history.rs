//! Finds the history that stays beyond the limits in the led partitions, and what keeps it.

use holdfast_node_base::routing::Partition;
use holdfast_node_channel::kept_history::{Keeper, KeeperKind, KeptHistory};
use holdfast_node_retention::{LedPartition, Targets};

use super::targets::StorageView;
use crate::Hub;
use crate::groups::table::Groups;
use crate::integrations::MeasureLog;

/// Renews that part of the reports, after the cuts of a round are proposed.
pub(super) fn report_kept_history(hub: &mut Hub) {
    let Hub { groups, peers, maintenance, clock, .. } = hub;
    let now = clock.now().group;
    let view = StorageView::new(groups, peers, &maintenance.space, &maintenance.limits, now);
    let led = maintenance.retention.partitions.iter();
    let found: Vec<_> = led
        .map(|(&partition, led)| (partition, kept(partition, led, view.targets(partition, None), groups)))
        .collect();
    for (partition, kept) in found {
        let reported = &mut groups.retention[partition.index()].kept_history;
        // The report of the last leader counts too, or changes of leaders would hide how long it has lasted.
        let since = reported.as_ref().and_then(|earlier| earlier.since).unwrap_or(now);
        *reported = kept.map(|(keeper, bytes)| KeptHistory {
            since: (!keeper.is_routine()).then_some(since),
            keeper,
            bytes,
        });
    }
}

/// The keeper and the bytes of the history that a partition has beyond the limits.
fn kept(
    partition: Partition,
    led: &LedPartition,
    targets: Targets,
    groups: &Groups,
) -> Option<(Keeper, u64)> {
    let start = targets.first.max(led.proposed_start);
    if start >= targets.soft {
        return None;
    }
    let bytes_from = |from| MeasureLog { from }.read(partition.group(), groups).bytes;
    let bytes = bytes_from(start).saturating_sub(bytes_from(targets.soft));
    let session_groups = groups.route.session_groups();
    let (keeper, bytes) = if led.floor.floors(session_groups).ranges < targets.soft {
        (led.floor.keeper(session_groups), bytes)
    } else {
        let owed_bytes = groups.retention[partition.index()].owed_bytes();
        (Keeper::of(KeeperKind::Cleaning), bytes.saturating_sub(owed_bytes))
    };
    (bytes > 0).then_some((keeper, bytes))
}
