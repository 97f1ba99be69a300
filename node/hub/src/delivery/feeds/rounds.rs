//! The QoS 0 messages of this node's workers. Those of a turn are a round: they get their dependencies together, and each router
//! learns of the end of its share.

use std::time::Duration;

use holdfast_log::NodeId;
use holdfast_node_base::message::{Dependency, Path, PathMasks, Via};
use holdfast_node_base::metrics::Dropped;
use holdfast_node_channel::{Event, Qos0Batch};
use holdfast_node_state::session::op::{Detach, Kind};
use holdfast_node_state::session::order::WillOrder;
use holdfast_node_time::Now;

use super::PartitionFeeds;
use crate::delivery::qos0::count_dropped;
use crate::groups::table::Groups;
use crate::peers::link::Peers;
use crate::proposals::on_commit::OnApplied;
use crate::proposals::queue::ProposalQueue;
use crate::worker_queues::WorkerQueues;

/// A batch of the current round.
#[derive(Debug)]
pub(crate) struct RoundBatch {
    pub(crate) batch: Qos0Batch,
    /// Its worker, if that has left the delivery on this node to the hub.
    pub(crate) worker: Option<u32>,
}

/// Adds a batch to the round.
pub(crate) fn add_to_round(
    feeds: &mut PartitionFeeds,
    proposals: Option<&mut ProposalQueue>,
    groups: &Groups,
    RoundBatch { batch, worker }: RoundBatch,
    now: Duration,
) {
    let router = if batch.lead.is_local() {
        Some(groups.node)
    } else {
        groups.leaders.leader(batch.partition.group())
    };
    // On a single node nothing overtakes what the hub gives to the workers.
    if let (Some(router), Some(proposals), false) =
        (router, proposals, groups.leaders.shared().is_single_node())
    {
        proposals.paths.routed(router, batch.partition, now);
    }
    feeds.round.push(RoundBatch { batch, worker });
}

/// Proposes the end of a connection, with the dependencies of its will.
pub(crate) fn propose_detach(
    proposals: &mut ProposalQueue,
    groups: &Groups,
    mut detach: Detach,
    masks: PathMasks,
    now: Now,
) {
    // Copies of its QoS 0 may not be proposed yet.
    proposals.number_entries(now);
    let all = proposals.paths.dependencies(masks, now.monotonic).collect();
    detach.will_order =
        Some(Box::new(WillOrder { epoch: detach.epoch, dependencies: Dependency::encode_all(all) }));
    proposals.push_op(
        groups.route.session_group(&detach.client_id),
        Kind::Detach(detach),
        OnApplied::Nothing,
    );
}

/// Gives the batches of a round their dependencies.
pub(super) fn add_dependencies(round: &mut [RoundBatch], proposals: &mut ProposalQueue, now: Now) {
    for order in round.iter_mut().map(|one| &mut one.batch.order).filter(|order| !order.paths.is_empty()) {
        if order.follows_unsettled {
            proposals.number_entries(now);
        }
        order.dependencies =
            Dependency::encode_all(proposals.paths.dependencies(order.paths, now.monotonic).collect());
    }
}

/// Routes the batches of the round, or sends them to their routers.
pub(super) fn finish(
    feeds: &mut PartitionFeeds,
    proposals: Option<&mut ProposalQueue>,
    groups: &Groups,
    peers: &mut Peers,
    workers: &mut WorkerQueues,
) {
    let (shared, is_awaited) =
        (groups.leaders.shared(), feeds.round.iter().any(|one| !one.batch.order.paths.is_empty()));
    for RoundBatch { batch, worker } in std::mem::take(&mut feeds.round) {
        match worker {
            Some(worker) => workers.qos0_routed(worker, batch.bytes.len()),
            None => shared.remove_hub_bytes(batch.bytes.len()),
        }
        if proposals.is_none() && !batch.order.paths.is_empty() {
            // The boot has ended, and without its dependencies the batch could overtake others.
            count_dropped(shared, Dropped::Disconnected, batch.count);
            continue;
        }
        if worker.is_some() {
            // Publishers pause while a worker has too many of these bytes, so none is dropped.
            for receiver in workers.numbers().filter(|receiver| shared.is_subscribed(*receiver)) {
                shared.add_qos0_bytes(receiver, batch.bytes.len());
                workers.send(receiver, Event::Qos0(batch.clone()));
            }
        }
        if batch.lead.is_local() {
            feeds.forward_to_interested(groups.node, &batch, groups, peers);
        } else {
            feeds.qos0.forward_to_leader(batch, &groups.leaders, peers);
        }
    }
    let path = |router: NodeId| Path { sender: groups.node.get(), via: Via::Router(router.get()) };
    for (router, point) in proposals.into_iter().flat_map(|proposals| proposals.paths.end_rounds()) {
        if router == groups.node {
            feeds.qos0.mark_forwards(path(router), point);
            feeds.paths.round_ended(path(router), point, 0, is_awaited);
        } else {
            feeds.qos0.mark(router, path(router), point);
        }
    }
}
