//! The QoS 0 messages of this node's workers. Those of a turn are a round: they get their dependencies together, and each router
//! learns of the end of its share.

use holdfast_log::NodeId;
use holdfast_node_base::message::{Dependency, Path, PathMasks, Via};
use holdfast_node_channel::{Event, Qos0Batch};
use holdfast_node_state::session::op::{Detach, Kind};
use holdfast_node_state::session::order::WillOrder;

use crate::Hub;
use crate::proposals::on_commit::OnApplied;

/// A batch of the current round.
#[derive(Debug)]
pub(super) struct RoundBatch {
    batch: Qos0Batch,
    /// Its worker, if that has left the delivery on this node to the hub.
    worker: Option<u32>,
}

/// Adds a batch to the round.
pub(crate) fn add_to_round(hub: &mut Hub, batch: Qos0Batch, worker: Option<u32>) {
    let Hub { groups, serving, feeds, clock, .. } = hub;
    let router = if batch.lead.is_local() {
        Some(groups.node)
    } else {
        groups.leaders.leader(batch.partition.group())
    };
    // On a single node nothing overtakes what the hub gives to the workers.
    if let (Some(router), Some(serving), false) = (router, serving, groups.leaders.shared().is_single_node())
    {
        serving.proposals.paths.routed(router, batch.partition, clock.monotonic());
    }
    feeds.round.push(RoundBatch { batch, worker });
}

/// Proposes the end of a connection, with the dependencies of its will.
pub(crate) fn propose_detach(hub: &mut Hub, mut detach: Detach, masks: PathMasks) {
    let Some(serving) = &mut hub.serving else { return };
    // Copies of its QoS 0 may not be proposed yet.
    serving.proposals.number_entries(hub.clock.now());
    let all = serving.proposals.paths.dependencies(masks, hub.clock.monotonic()).collect();
    detach.will_order =
        Some(Box::new(WillOrder { epoch: detach.epoch, dependencies: Dependency::encode_all(all) }));
    serving.proposals.push_op(
        hub.groups.route.session_group(&detach.client_id),
        Kind::Detach(detach),
        OnApplied::Nothing,
    );
}

/// Routes the batches of the round, or sends them to their routers.
pub(super) fn finish(hub: &mut Hub) {
    let Hub { groups, serving, feeds, peers, workers, clock, .. } = hub;
    let (shared, mut is_awaited) = (groups.leaders.shared(), false);
    for RoundBatch { mut batch, worker } in std::mem::take(&mut feeds.round) {
        if let Some(serving) = serving.as_mut().filter(|_| !batch.order.paths.is_empty()) {
            let now = clock.now();
            if batch.order.follows_unsettled {
                serving.proposals.number_entries(now);
            }
            let all = serving.proposals.paths.dependencies(batch.order.paths, now.monotonic);
            (batch.order.dependencies, is_awaited) = (Dependency::encode_all(all.collect()), true);
        }
        if let Some(worker) = worker {
            // Publishers pause while a worker has too many of these bytes, so none is dropped.
            for receiver in workers.numbers().filter(|receiver| shared.is_subscribed(*receiver)) {
                shared.add_qos0_bytes(receiver, batch.bytes.len());
                workers.send(receiver, Event::Qos0(batch.clone()));
            }
            workers.qos0_routed(worker, batch.bytes.len());
        } else {
            shared.remove_hub_bytes(batch.bytes.len());
        }
        if batch.lead.is_local() {
            feeds.forward_to_interested(&batch, groups, peers);
        } else {
            feeds.qos0.forward_to_leader(batch, &groups.leaders, peers);
        }
    }
    let path = |router: NodeId| Path { sender: groups.node.get(), via: Via::Router(router.get()) };
    for (router, point) in serving.iter_mut().flat_map(|serving| serving.proposals.paths.end_rounds()) {
        if router == groups.node {
            feeds.qos0.mark_forwards(path(router), point);
            feeds.paths.round_ended(path(router), point, 0, is_awaited);
        } else {
            feeds.qos0.mark(router, path(router), point);
        }
    }
}
