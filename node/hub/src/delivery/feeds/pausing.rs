//! Connects the [pauses of QoS 0](crate::delivery::pauses) to the link, the leader table and the workers.
//!
//! Invariant: requests and their answers follow all earlier batches on the lane of QoS 0.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::link::Lane;
use holdfast_log::{GroupId, NodeId, ReplicaId, Term};
use holdfast_node_base::routing::{META, Partition, Routing};
use holdfast_node_channel::Event;
use holdfast_node_channel::shared_state::LeaderView;
use holdfast_node_feed::message::{FeedMessageKind, PauseRequest, Successors};

use super::{PartitionFeeds, send};
use crate::delivery::pauses::RequestStep;
use crate::groups::table::Groups;
use crate::peers::link::Peers;
use crate::worker_queues::WorkerQueues;

/// Removes the transfers that would lose QoS 0 messages now, and requests a pause for their groups. The leaders are checked again
/// when it is in force.
pub(crate) fn postpone_transfers(
    transfers: &mut Vec<(GroupId, ReplicaId)>,
    feeds: &mut PartitionFeeds,
    groups: &Groups,
    peers: &mut Peers,
    now: Duration,
) {
    let mut unpaused = BTreeMap::new();
    transfers.retain(|&(group, _)| {
        let Some(term) = groups.leaders.leads_in(group).map(Term::get) else { return true };
        let is_paused = feeds.paused.is_paused(group, term);
        if !is_paused && carries_qos0(group, groups) {
            unpaused.insert(group.get(), term);
            return false;
        }
        !feeds.pause_requests.names(group)
    });
    if !unpaused.is_empty() && !feeds.pause_requests.is_open() {
        let request = feeds.pause_requests.open(unpaused, answering_nodes(groups, peers), now);
        send_request(&request, groups, peers);
    }
}

/// Whether the leader of a group routes QoS 0, or dispatches it to shared subscriptions.
fn carries_qos0(group: GroupId, groups: &Groups) -> bool {
    Partition::of_group(group).is_some()
        || group != META && groups.machines.sessions_of(group).shares().next().is_some()
}

fn answering_nodes(groups: &Groups, peers: &Peers) -> BTreeSet<NodeId> {
    peers.connected_nodes().filter(|node| !peers.is_silent(*node)).chain([groups.node]).collect()
}

fn send_request(request: &PauseRequest, groups: &Groups, peers: &mut Peers) {
    for node in peers.connected_nodes().chain([groups.node]).collect::<Vec<_>>() {
        // The deadline of the request covers a full lane.
        send(peers, node, Lane::Qos0, FeedMessageKind::Pause(request.clone()));
    }
}

/// The terms that another node names, without groups that cannot be paused.
pub(super) fn known_terms(terms: BTreeMap<u32, u64>, route: Routing) -> impl Iterator<Item = (GroupId, u64)> {
    let all = terms.into_iter().map(|(group, term)| (GroupId::new(group), term));
    all.filter(move |(group, _)| *group != META && route.has_group(*group))
}

/// Repeats this node's request, or lets its transfers begin.
pub(super) fn continue_request(
    feeds: &mut PartitionFeeds,
    groups: &mut Groups,
    peers: &mut Peers,
    workers: &WorkerQueues,
    now: Duration,
) {
    match feeds.pause_requests.next_step(answering_nodes(groups, peers), now) {
        Some(RequestStep::Send(request)) => send_request(&request, groups, peers),
        Some(RequestStep::Transfer) => {
            groups.leaders.balance_soon();
            workers.wake_hub();
        }
        None => {}
    }
}

/// Tells all nodes for which paused groups this one is the successor, and is ready. `dispatches` says whether the members of a
/// session group have been reported in a term.
pub(super) fn resume_own_groups(
    feeds: &mut PartitionFeeds,
    groups: &Groups,
    peers: &mut Peers,
    dispatches: impl Fn(GroupId, u64) -> bool,
) {
    let mut successors = Successors::default();
    for (group, former_term) in feeds.paused.without_successor() {
        let Some(term) = groups.leaders.leads_in(group).map(Term::get) else { continue };
        // Batches are accepted by the leader table, which may follow the replica a turn later.
        let has_succeeded = term > former_term && groups.leaders.lead(group) == LeaderView::local(term);
        let is_partition = Partition::of_group(group).is_some();
        if has_succeeded
            && (is_partition || dispatches(group, term) && has_reported_filters(feeds, group, groups))
        {
            feeds.paused.resume(group, term);
            successors.terms.insert(group.get(), term);
        }
    }
    if !successors.terms.is_empty() {
        for node in peers.connected_nodes().collect::<Vec<_>>() {
            // A node that does not get it continues at its deadline.
            send(peers, node, Lane::Control, FeedMessageKind::Resume(successors.clone()));
        }
    }
}

/// Whether all routers have the filters of the dispatchers of a session group.
fn has_reported_filters(feeds: &mut PartitionFeeds, group: GroupId, groups: &Groups) -> bool {
    let interest = &feeds.local;
    feeds.paused.dispatcher_filters(group, interest.version()).is_some_and(|version| {
        let is_known =
            |partition| interest.is_known(partition, version.min(interest.needed_version(partition)));
        groups.route.open_partitions().all(is_known)
    })
}

/// Ends the pauses that are over, tells the workers, and answers requests.
pub(super) fn update_workers(
    feeds: &mut PartitionFeeds,
    groups: &Groups,
    peers: &mut Peers,
    workers: &mut WorkerQueues,
    now: Duration,
) {
    let (paused, leaders) = (&mut feeds.paused, &groups.leaders);
    paused.end_pauses(|group| leaders.leader(group).map(|_| leaders.lead(group).term()), now);
    if !paused.partitions(groups.route).any(|partition| feeds.qos0.is_waiting(partition)) {
        paused.batches_delivered();
    }
    if let Some(notice) = paused.take_notice(groups.route) {
        workers.send_to_all(|| Event::Qos0Pause(Arc::clone(&notice)));
    }
    paused.answer(|node, number| {
        send(peers, node, Lane::Qos0, FeedMessageKind::Paused(number)) || !peers.is_up(node)
    });
}
