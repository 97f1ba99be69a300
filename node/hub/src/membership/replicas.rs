//! The replicas of this node: which it opens and retires, and from which it serves.
//!
//! ```text
//!          a leader reports it        it votes, is a target,        its removal is reported
//! absent ---------------------> open <---------------------> local        open ------------> retired
//!            as a member                  and keeps up
//! ```
//!
//! Invariant: a replica is deleted only when a leader has reported its removal as committed. The placement table only
//! says what is planned.

use holdfast_cluster::placement::is_majority;
use holdfast_log::{
    BootEpoch, GroupId, GroupSpec, GroupStatus, Index, LogError, Offset, ReplicaId, ReplicaStatus, Role,
    Standing,
};
use holdfast_node_base::metrics::forget_partition;
use holdfast_node_base::routing::{META, Partition};
use holdfast_node_state::meta::MetaKind;

use super::placement::PlacementView;
use crate::Hub;
use crate::delivery::barriers;
use crate::groups::error::HubError;
use crate::groups::group_reports::{GroupReport, votes};
use crate::groups::table::Groups;
use crate::peers::link::Peers;
use crate::proposals::on_commit::OnCommit;
use crate::proposals::results;

/// Bytes of a partition that a full node may always catch up on, if its vote is needed.
const CATCH_UP_BYTES_MIN: u64 = 1 << 20;

/// Does what is due for the replicas of this node, for the groups that it leads, and for the placement table.
///
/// # Errors
/// [`HubError`] if the disk failed. The caller ends the process.
pub(crate) fn advance(hub: &mut Hub) -> Result<(), HubError> {
    let now = hub.clock.monotonic();
    if hub.peers.is_single_node() || !hub.nodes.start_adjusting(now) {
        return Ok(());
    }
    hub.update_peers();
    follow_own_address(hub);
    for group in hub.groups.route.all_groups().filter(|group| *group != META) {
        update_local(hub, group);
        follow_report(hub, group)?;
        pause_full_followers(&mut hub.groups, &hub.peers, group);
    }
    if !postpones_compaction(hub) {
        hub.groups.engine.request_retired_compaction();
    }
    hub.nodes.adjust_replicas(now, &mut hub.groups);
    plan(hub);
    Ok(())
}

/// Lets the cluster store the new address of this node. Only the request for a boot epoch carries it.
fn follow_own_address(hub: &mut Hub) {
    let Some(address) = hub.peers.net().moved_to() else { return };
    let is_outdated = hub.groups.meta().node(hub.node()).is_some_and(|row| row.address != address);
    hub.nodes.local.advertised = address;
    if is_outdated {
        hub.stop_serving("its address has changed");
    }
}

/// Observes the placement, and proposes its next change if this node leads the meta group.
fn plan(hub: &mut Hub) {
    let groups = &hub.groups;
    let replicas = hub.nodes.replicas(groups.meta()) as usize;
    let view = PlacementView {
        groups,
        peers: &hub.peers,
        leases: &hub.lease.cluster,
        own_figures: hub.view().figures(),
        is_full: hub.maintenance.space.is_full(),
        replicas,
        now: hub.clock.now(),
    };
    hub.nodes.planner.observe(&view);
    // The first rows need the zones of all founders.
    let is_planner = groups.leads(META) && groups.meta().have_all_founders_started();
    let Some(serving) =
        hub.serving.as_mut().filter(|serving| is_planner && serving.proposals.pending(META) == 0)
    else {
        return;
    };
    let members = groups.meta().member_view();
    if let Some(op) =
        hub.nodes.planner.next_operation(&view, |group| hub.nodes.target_nodes(group, groups, &members))
    {
        op.nodes.iter().filter(|change| change.replaced_boot.is_some()).for_each(|change| {
            tracing::warn!(
                node = change.node,
                "a node has been dead for too long: other nodes take over its replicas"
            );
        });
        serving.proposals.push_meta(MetaKind::Placement(op), OnCommit::Nothing);
    }
}

/// Retires a replica whose removal the leader has reported, and opens one that it has added.
fn follow_report(hub: &mut Hub, group: GroupId) -> Result<(), HubError> {
    let groups = &mut hub.groups;
    let Some(report) = groups.reports.get(group) else { return Ok(()) };
    let (own, others): (Vec<_>, Vec<_>) = report.members().partition(|member| member.node == groups.node);
    match (groups.engine.replica(group), own.first()) {
        // A backup has a view of the store, whose files must stay.
        (Some(replica), _) if report.has_removed(replica) && !hub.maintenance.backups.any_reading() => {
            retire(hub, group)
        }
        (Some(_), _) if hub.maintenance.space.is_full() => {
            // The leader may send nothing here, so the replica does not learn of cuts from its log.
            groups.engine.raise_log_start(group, Offset::new(report.first_offset));
            Ok(())
        }
        // Until then this node does not know whether it is a founder of the group. Its meta group is empty while it recovers from damage.
        (None, Some(member)) if groups.meta().founding().is_some() && groups.has_current_shape() => {
            let voters = others.iter().map(|other| (other.replica, other.node)).collect();
            let history = Partition::of_group(group).is_some();
            match groups.engine.open(GroupSpec { id: group, history, replica: member.replica, voters }) {
                // The report is older than the retirement of this replica.
                Err(LogError::Spec { .. }) => Ok(()),
                opened => Ok(opened.map(|()| tracing::info!(%group, "copying a new replica to this node"))?),
            }
        }
        _ => Ok(()),
    }
}

/// Deletes this node's replica of a group, which is no longer local.
fn retire(hub: &mut Hub, group: GroupId) -> Result<(), HubError> {
    // A leader that was cut off may not have noticed its successor.
    let term = hub.groups.leaders.leads_in(group).unwrap_or_default();
    hub.role_changed(group, Role { leads: false, term, leader: None });
    hub.groups.leaders.remove_role(group);
    hub.groups.engine.retire(group)?;
    hub.groups.machines.reset(group);
    if let Some(partition) = Partition::of_group(group) {
        forget_partition(partition.get().into());
    }
    tracing::info!(%group, "deleted the replica of a group that has moved to other nodes");
    Ok(())
}

/// Whether this node is draining, has room, and still has a partition. A compaction would then rewrite logs that are deleted soon.
fn postpones_compaction(hub: &Hub) -> bool {
    let (groups, space) = (&hub.groups, &hub.maintenance.space);
    groups.meta().is_draining(groups.node.get())
        && space.low_bytes().is_some_and(|low| space.usage().used <= low)
        && groups.route.all_partitions().any(|partition| groups.engine.replica(partition.group()).is_some())
}

/// Sends no entries of a partition to a full node, as long as the other voters are a majority or the entries that it
/// lacks would not fit its reserve.
fn pause_full_followers(groups: &mut Groups, peers: &Peers, group: GroupId) {
    let may_pause = Partition::of_group(group).is_some();
    // A new leader needs this before it accepts proposals.
    let is_leader = |status: &GroupStatus| status.role.leader == Some(status.replica);
    let Some(status) = may_pause.then(|| groups.engine.status(group)).flatten().filter(is_leader) else {
        return;
    };
    let voters = || status.replicas.iter().filter(|one| one.standing == Standing::Voter);
    let with_room = voters().filter(|one| one.active && !peers.is_full(one.node)).count();
    let is_needed = status.joint || !is_majority(with_room, voters().count());
    let fits = |one: &ReplicaStatus| {
        let reported = groups.reports.get(group).and_then(|report| report.matched(one.node.get()));
        let matched = one.matched.map(Index::get).max(reported).unwrap_or(0);
        let entry_bytes = status.log_bytes / (status.last.next().get() - status.first.get()).max(1);
        let missing =
            status.last.get().saturating_sub(matched).saturating_mul(entry_bytes).min(status.log_bytes);
        let free = peers.node_figures(one.node).map_or(0, |figures| figures.disk_free_bytes);
        missing <= (free / 2 / u64::from(groups.route.partitions())).max(CATCH_UP_BYTES_MIN)
    };
    let paused = status.replicas.iter().filter(|one| peers.is_full(one.node) && !(is_needed && fits(one)));
    let paused: Vec<ReplicaId> = paused.map(|one| one.replica).collect();
    groups.engine.pause_replication(group, &paused);
}

/// Whether this node should serve from its own replica of a session group or partition. `is_full`: its disk is full.
pub(crate) fn should_be_local(groups: &Groups, group: GroupId, is_full: bool) -> bool {
    let Some(status) = groups.engine.status(group).filter(|status| status.history_whole) else {
        return false;
    };
    let (replica, report) = (status.replica, groups.reports.get(group));
    let has_caught_up = |report: &GroupReport| status.applied.get() >= report.committed;
    // Its readers pass no barrier, so the replica of a sealed partition has to have all messages.
    let end = Partition::of_group(group).and_then(|partition| groups.route.sealed_end(partition));
    end.is_none_or(|end| status.next_offset.get() >= end)
        && status.replicas.iter().any(|one| one.replica == replica && votes(one.standing))
        && groups.meta().placement().row(group).is_none_or(|row| row.lists(replica))
        && !report.is_some_and(|report| report.has_removed(replica))
        && !(is_full && Partition::of_group(group).is_some())
        && (groups.is_local(group) || report.is_none_or(has_caught_up))
}

/// Changes between the own replica of a group and its leader, if that is due. The replica has no unapplied entries.
pub(crate) fn update_local(hub: &mut Hub, group: GroupId) {
    if group == META || hub.peers.is_single_node() {
        return;
    }
    let groups = &mut hub.groups;
    let is_local = should_be_local(groups, group, hub.maintenance.space.is_full());
    let last = (groups.is_local(group) && !is_local).then(|| groups.figures(group)).flatten();
    if !groups.leaders.shared().set_local(group, is_local) {
        return;
    }
    tracing::debug!(%group, is_local, "switched between reading from the local replica and from the leader");
    if is_local {
        serve_from_replica(hub, group);
    } else {
        // The figures of the group must not go back to those of the last status.
        let term = groups.leaders.lead(group).term();
        let last = last.map(|last| GroupReport { term, replica_term: Some(last.term), ..last });
        groups.receive_reports(last.into_iter().collect());
        groups.leaders.follow_announcements(group, hub.clock.monotonic());
        barriers::ask_leader_instead(hub, group);
    }
    // Open proposals are sent again, with or without the request for a result.
    hub.leader_changed(group);
}

/// Lets the leader table follow the own replica, and completes the proposals that it has applied while it was not local.
fn serve_from_replica(hub: &mut Hub, group: GroupId) {
    let Groups { engine, node, .. } = &hub.groups;
    let last = hub.boot().map(BootEpoch::new).and_then(|boot| {
        Some(holdfast_log::Proposer {
            node: *node,
            boot,
            sequence: engine.last_sequence(group, *node, boot)?,
        })
    });
    if let Some(role) = hub.groups.leaders.role(group) {
        hub.groups.role_changed(group, role, hub.clock.monotonic());
    }
    if let Some(last) = last {
        results::complete_applied(hub, group, last);
    }
}
