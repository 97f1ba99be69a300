//! Leadership between nodes: announcements of leaders, and transfers to the nodes that should lead.

use std::time::Duration;

use holdfast_cluster::link::Lane;
use holdfast_cluster::placement::MemberState;
use holdfast_log::NodeId;
use holdfast_node_state::meta::QOS0_PAUSE_LEVEL;

use crate::Hub;
use crate::delivery::feeds::pausing;
use crate::groups::error::HubError;
use crate::groups::leaders::{Announcement, BalanceView};
use crate::groups::table::Groups;
use crate::peers::link::Peers;
use crate::peers::peer_message::PeerMessageKind;
use crate::stop_phase::HAND_OVER_MAX;

/// Time without an answer to its request for a boot epoch after which a node gives its leaders away.
const BOOT_WAIT_MILLIS: u64 = 600;

/// Tells all nodes which groups this node leads, if that has changed. Each node status repeats it.
pub(crate) fn announce_changes(groups: &mut Groups, peers: &mut Peers) {
    let Some(announcement) = groups.leaders.take_changed_announcement() else { return };
    for node in peers.connected_nodes().chain([groups.node]).collect::<Vec<_>>() {
        // A lost announcement is followed by the next status.
        let _ = peers.send_on(node, Lane::Control, PeerMessageKind::Announcement(announcement.clone()));
    }
}

/// Updates the leader table with the groups that a node leads, which may be this one.
pub(crate) fn receive_announcement(hub: &mut Hub, from: NodeId, announcement: &Announcement) {
    let Groups { leaders, route, .. } = &mut hub.groups;
    for group in leaders.announced(from, announcement, *route, hub.clock.monotonic()) {
        hub.leader_changed(group);
    }
}

/// Removes the nodes from the leader table that are not connected or silent.
pub(crate) fn forget_absent_leaders(hub: &mut Hub) {
    for node in hub.groups.leaders.take_absent(hub.clock.monotonic(), |node| hub.peers.is_up(node)) {
        receive_announcement(hub, node, &Announcement::default());
    }
}

/// Transfers the leadership of groups that another node should lead, once their QoS 0 is paused.
pub(crate) fn balance_leaders(hub: &mut Hub) {
    let now = hub.clock.monotonic();
    if hub.peers.is_single_node() || !hub.groups.leaders.start_balancing(now) {
        return;
    }
    let groups = &hub.groups;
    let (state, members) = (groups.meta().member_state(groups.node.get()), groups.meta().member_view());
    // A leader proposes the CONNECTs of all nodes, for which it needs a boot epoch.
    let lacks_boot = hub.lease.requested_ago(now).is_some_and(|millis| millis > BOOT_WAIT_MILLIS);
    let view = BalanceView {
        targets: &|group| hub.nodes.target_nodes(group, groups, &members),
        leave: hub.stop.is_leaving()
            || hub.maintenance.space.is_full()
            || hub.maintenance.syncs.is_slow()
            || state != MemberState::Full
            || lacks_boot,
        may_lead: &|node| hub.peers.may_lead(node),
    };
    let mut transfers =
        groups.leaders.transfers(now, groups.route, &view, |group| groups.engine.status(group));
    transfers.retain(|&(group, to)| {
        view.leave || groups.node_of(group, to).is_none_or(|node| !hub.peers.is_catching_up(node, group))
    });
    // Clients wait for the groups of such a node already. A drained node has no boot epoch either, but it routes as before.
    let is_failing = lacks_boot && state == MemberState::Full || groups.engine.is_stalled();
    if !is_failing && groups.meta().level() >= QOS0_PAUSE_LEVEL {
        pausing::postpone_transfers(&mut transfers, &mut hub.feeds, groups, &mut hub.peers, now);
    }
    for (group, to) in transfers {
        hub.groups.engine.transfer(group, to);
    }
}

/// Transfers the leadership of all groups that other nodes can take over, before the process ends.
pub(crate) fn hand_over_leaders(hub: &mut Hub) -> Result<(), HubError> {
    let deadline = hub.clock.monotonic() + HAND_OVER_MAX;
    let mut requests = Vec::new();
    hub.send_status();
    while !hub.groups.leaders.led_by(hub.groups.node).is_empty()
        && hub.peers.any_may_lead()
        && hub.clock.monotonic() < deadline
    {
        hub.groups.leaders.balance_soon();
        balance_leaders(hub);
        hub.workers.wait(hub.clock.monotonic(), Duration::from_millis(20), &mut requests);
        hub.turn(&mut requests)?;
    }
    hub.peers.send_leaving();
    Ok(())
}
