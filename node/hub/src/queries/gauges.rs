//! Gauges that only the hub can set. They are updated once a second.

use holdfast_cluster::placement::MemberState;
use holdfast_log::GroupStatus;
use holdfast_node_base::metrics::{
    ClusterGauges, Levels, PartitionLevels, set_cluster_gauges, set_levels, set_memory_bytes, set_partition,
    set_peer, set_retention,
};
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::cleaning::RetentionReport;
use holdfast_node_channel::sys_topics::Stored;

use super::cluster_view::ClusterView;
use crate::groups::error::HubError;
use crate::groups::table::group_kind;
use crate::storage::maintenance::Maintenance;

/// Sets all gauges.
///
/// # Errors
/// [`HubError`] if the figures of the store cannot be read. The caller ends the process.
pub(crate) fn update_gauges(view: &ClusterView<'_>, maintenance: &Maintenance) -> Result<(), HubError> {
    let groups = view.groups;
    for partition in groups.route.all_partitions() {
        if let Some(status) = groups.engine.status(partition.group()).filter(|status| !status.recovering) {
            set_partition(u32::from(partition.get()), &levels(&status));
        }
    }
    // Only the leader counts a group, so that sums over the nodes are right.
    let stored: Stored = groups.led().map(|(group, _)| groups.stored_in(group)).sum();
    let [log, state] = groups.reader.figures()?;
    let (backlog, usage) = (maintenance.backlog(), maintenance.space.usage());
    set_levels(&Levels {
        sessions_connected: stored.connected,
        sessions_disconnected: stored.disconnected,
        subscriptions: stored.subscriptions,
        retained: stored.retained,
        backlog: backlog.sessions,
        backlog_shared: backlog.shares,
        verified_secrets: groups.leaders.shared().logins.verified_count() as u64,
        storage_bytes: usage.used,
        storage_free_bytes: usage.free,
        rocksdb_memtable_bytes: log.memtable_bytes + state.memtable_bytes,
        tail_cache_bytes: groups.reader.cached_bytes(),
        block_cache_bytes: log.block_cache_bytes,
        rocksdb_table_bytes: log.table_bytes + state.table_bytes,
        rocksdb_compaction_bytes: log.pending_compaction_bytes + state.pending_compaction_bytes,
    });
    set_memory_bytes("outputs", groups.leaders.shared().output_bytes() as u64);
    set_memory_bytes("client_events", groups.leaders.shared().client_log.bytes() as u64);
    set_memory_bytes("verified_secrets", groups.leaders.shared().logins.verified_bytes() as u64);
    let led =
        || groups.led().filter_map(|(group, _)| Some(&groups.retention[Partition::of_group(group)?.index()]));
    set_retention(
        led().map(RetentionReport::history_bytes).sum(),
        led().map(RetentionReport::owed_bytes).sum(),
        led().map(RetentionReport::hard_limit_ratio).fold(0.0, f64::max),
    );
    set_cluster_gauges(&gauges(view));
    holdfast_node_channel::end_removed_series(groups.meta().access());
    crate::delayed::set_gauges(groups, view.now.group);
    view.peers.figures().iter().for_each(set_peer);
    Ok(())
}

/// This node, compared with the others.
fn gauges(view: &ClusterView<'_>) -> ClusterGauges {
    let moves = view.moves();
    let mut gauges = ClusterGauges {
        serving: view.lease.serving(),
        lease_seconds: view.lease.remaining(view.now.monotonic).map(|left| left.as_secs_f64()),
        proposals: view.serving.map_or(0, |serving| serving.proposals.pending_total()) as u64,
        replicas: view.groups.engine.groups().len() as u64,
        moves: view.nodes.planner.moves(),
        moves_seconds: moves.seconds,
        moves_paused: moves.paused,
        replacement_blocked: moves.replacement_blocked,
        groups_without_room: view.maintenance.space.refusing().len() as u64,
        disk_slow: view.maintenance.syncs.is_slow(),
        ..ClusterGauges::default()
    };
    for (node, row) in view.groups.meta().nodes() {
        match row.member_state() {
            MemberState::Removed => {}
            MemberState::Draining => gauges.draining += 1,
            MemberState::Full if view.lease.cluster.is_alive(node) => gauges.alive += 1,
            MemberState::Full => gauges.dead += 1,
        }
    }
    let leaders = &view.groups.leaders;
    for group in view.groups.route.all_groups() {
        gauges.count(group_kind(group), leaders.leader(group).is_some(), leaders.leads(group));
    }
    gauges
}

fn levels(status: &GroupStatus) -> PartitionLevels {
    let last = status.last.get();
    let matched = status.replicas.iter().filter_map(|replica| replica.matched).map(|index| index.get()).min();
    PartitionLevels {
        term: status.term().get(),
        leads: status.role.leads,
        committed: status.committed.get(),
        applied: status.applied.get(),
        replica_lag: matched.filter(|_| status.role.leads).map_or(0, |matched| last.saturating_sub(matched)),
        first_offset: status.first_offset.get(),
        next_offset: status.next_offset.get(),
    }
}
