//! Leadership between nodes: announcements of leaders, and transfers to the nodes that should lead.

use std::sync::mpsc::Sender;
use std::time::Duration;

use holdfast_cluster::link::Lane;
use holdfast_cluster::placement::MemberState;
use holdfast_log::{NodeId, ReplicaStatus, Standing};

use crate::Hub;
use crate::delivery::feeds::pausing;
use crate::groups::error::HubError;
use crate::groups::leaders::{Announcement, BalanceView};
use crate::groups::table::Groups;
use crate::peers::link::Peers;
use crate::peers::peer_message::PeerMessageKind;
use crate::stop_phase::{HAND_OVER_MAX, StopPhase};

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
    if !is_failing {
        pausing::postpone_transfers(&mut transfers, &mut hub.feeds, groups, &mut hub.peers, now);
    }
    for (group, to) in transfers {
        hub.groups.engine.transfer(group, to);
    }
}

/// From now on this node leads nothing if others can.
pub(crate) fn begin_hand_over(hub: &mut Hub) {
    hub.stop = hub.stop.max(StopPhase::HandingOver);
    // The others do not hand leaders over to this node any more.
    hub.send_status();
}

/// Begins the hand-over of a node that stops. The main thread waits for `reply`.
pub(crate) fn hand_over_before_stop(hub: &mut Hub, reply: Sender<()>) {
    begin_hand_over(hub);
    hub.hand_over_reply = Some(reply);
}

/// Hurries the hand-over that a stop waits for, and tells the main thread when it is complete.
pub(crate) fn continue_hand_over(hub: &mut Hub) {
    if hub.hand_over_reply.is_none() {
        return;
    }
    // A successor ends the pause when it has the members of all nodes, for which it needs the workers of this one.
    let awaits_successor =
        !hub.feeds.paused.is_idle() && hub.peers.connected_nodes().any(|node| may_succeed(&hub.peers, node));
    if awaits_successor || has_leaders_to_give(&hub.groups, &hub.peers) {
        hub.groups.leaders.balance_soon();
    } else if let Some(reply) = hub.hand_over_reply.take() {
        // The main thread may have given up.
        let _ = reply.send(());
    }
}

/// Whether this node leads a group that another one could take over.
fn has_leaders_to_give(groups: &Groups, peers: &Peers) -> bool {
    let is_successor = |replica: &ReplicaStatus| {
        replica.node != groups.node && replica.standing == Standing::Voter && may_succeed(peers, replica.node)
    };
    let mut led =
        groups.leaders.led_by(groups.node).into_iter().filter_map(|group| groups.engine.status(group));
    led.any(|status| status.replicas.iter().any(is_successor))
}

/// The last status of a killed node says for seconds that it may lead, and a stop must not wait for it so long.
fn may_succeed(peers: &Peers, node: NodeId) -> bool {
    peers.may_lead(node) && !peers.is_suspected(node)
}

/// Transfers the groups that this node still leads when its workers have ended, if other nodes can take them over.
pub(crate) fn hand_over_leaders(hub: &mut Hub) -> Result<(), HubError> {
    let deadline = hub.clock.monotonic() + HAND_OVER_MAX;
    let mut requests = Vec::new();
    hub.send_status();
    while has_leaders_to_give(&hub.groups, &hub.peers) && hub.clock.monotonic() < deadline {
        hub.groups.leaders.balance_soon();
        balance_leaders(hub);
        hub.workers.wait(hub.clock.monotonic(), Duration::from_millis(20), &mut requests);
        hub.turn(&mut requests)?;
    }
    hub.peers.send_leaving();
    Ok(())
}
