//! QoS 0 messages between nodes: to the leader of the partition, and from the leader to every node that may want them.
//!
//! A message is routed within one term: its worker saw the leader of that term, the hub forwards it only while that is
//! still the leader, and the leader routes it only while it leads in that term. Other messages are dropped and counted,
//! like those that find no room in a queue.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::link::{Frame, Lane};
use holdfast_log::NodeId;

use super::groups::Groups;
use super::interest::{LocalInterest, RemoteInterest};
use super::leaders::Leaders;
use super::peer_message::{self, PeerMessageKind};
use super::peers::Peers;
use super::worker_queues::WorkerQueues;
use crate::channel::{Event, Qos0Batch};
use crate::metrics::{Direction, Dropped};
use crate::routing::Partition;
use crate::shared_state::{LeaderView, SharedState};

/// Bytes of records in one frame, unless a single batch is larger.
const FRAME_BYTES: usize = 512 * 1024;
/// A node that leads no partition delays a SUBSCRIBE for no longer than this.
const SILENT_NODE_MAX: Duration = Duration::from_secs(2);
/// If more time than this passes between two turns, the node was stalled: others may no longer wait for it. Less than
/// [`SILENT_NODE_MAX`].
const STALL_MIN: Duration = Duration::from_millis(1_500);

/// Exchange of QoS 0 messages and of interest in them with the other nodes.
#[derive(Debug)]
pub(super) struct Qos0Exchange {
    /// Batches for each node that are sent with the next frame, and their bytes.
    forwards: BTreeMap<NodeId, (Vec<peer_message::Qos0Batch>, usize)>,
    /// Filters of this node's sessions.
    pub(super) local: LocalInterest,
    /// Filters that the other nodes have reported.
    remote: RemoteInterest,
    shared: Arc<SharedState>,
    last_turn_at: Duration,
}

impl Qos0Exchange {
    pub(super) fn new(shared: Arc<SharedState>, now: Duration) -> Self {
        Self {
            forwards: BTreeMap::new(),
            local: LocalInterest::new(),
            remote: RemoteInterest::default(),
            shared,
            last_turn_at: now,
        }
    }

    /// Forwards a batch of a worker. Where this node leads, the worker has already served the workers of this node.
    pub(super) fn receive_from_worker(&mut self, batch: Qos0Batch, leaders: &Leaders, peers: &mut Peers) {
        self.shared.remove_hub_bytes(batch.bytes.len());
        let Qos0Batch { partition, lead, count, bytes, stamp, terms } = batch;
        let routed = peer_message::Qos0Batch::new(partition, lead, count, bytes);
        if lead.is_local() {
            let routed = peer_message::Qos0Batch { stamp, terms: terms.to_vec(), ..routed };
            return self.forward_to_interested(&routed, peers);
        }
        let group = partition.group();
        if leaders.lead(group) != lead {
            return self.drop_messages(Dropped::LeaderMoved, count);
        }
        let Some(leader) = leaders.leader(group) else {
            return self.drop_messages(Dropped::NoLeader, count);
        };
        self.forward(leader, peer_message::Qos0Batch { to_leader: true, ..routed }, peers);
    }

    /// Delivers a batch of another node to the workers here. A batch for this node as leader, which the caller has
    /// stamped with the group time, is also forwarded to the nodes that may want it.
    ///
    /// # Errors
    /// [`UnknownPartition`] if this cluster has no such partition. The caller logs it.
    pub(super) fn receive_from_peer(
        &mut self,
        batch: peer_message::Qos0Batch,
        groups: &Groups,
        workers: &mut WorkerQueues,
        peers: &mut Peers,
    ) -> Result<(), UnknownPartition> {
        peers.traffic.forwarded(Direction::In, batch.count);
        let partition = groups.route.numbered(batch.partition).ok_or(UnknownPartition(batch.partition))?;
        let lead = LeaderView::local(batch.term);
        if !batch.to_leader {
            self.deliver(partition, LeaderView::remote(batch.term), &batch, workers);
        } else if groups.leaders.lead(partition.group()) == lead {
            let batch = peer_message::Qos0Batch { terms: self.shared.terms().to_vec(), ..batch };
            self.deliver(partition, lead, &batch, workers);
            self.forward_to_interested(&batch, peers);
        } else {
            self.drop_messages(Dropped::LeaderMoved, batch.count);
        }
        Ok(())
    }

    /// Queues a batch for the workers of this node that have subscriptions.
    fn deliver(
        &self,
        partition: Partition,
        lead: LeaderView,
        batch: &peer_message::Qos0Batch,
        workers: &mut WorkerQueues,
    ) {
        let peer_message::Qos0Batch { count, stamp, .. } = *batch;
        let terms: Arc<[u64]> = batch.terms.as_slice().into();
        for worker in workers.numbers() {
            if !self.shared.is_subscribed(worker) {
                continue;
            }
            if !self.shared.has_room(worker) {
                self.drop_messages(Dropped::QueueFull, count);
                continue;
            }
            let bytes = batch.records.clone();
            self.shared.add_qos0_bytes(worker, bytes.len());
            let terms = Arc::clone(&terms);
            workers.send(worker, Event::Qos0(Qos0Batch { partition, lead, count, bytes, stamp, terms }));
        }
    }

    fn forward_to_interested(&mut self, batch: &peer_message::Qos0Batch, peers: &mut Peers) {
        for (node, batch) in self.remote.select(batch) {
            self.forward(node, batch, peers);
        }
    }

    fn forward(&mut self, node: NodeId, batch: peer_message::Qos0Batch, peers: &mut Peers) {
        let (batches, bytes) = self.forwards.entry(node).or_default();
        *bytes += batch.records.len();
        batches.push(batch);
        if *bytes >= FRAME_BYTES {
            self.flush(peers);
        }
    }

    /// Sends the batches for other nodes.
    pub(super) fn flush(&mut self, peers: &mut Peers) {
        for (node, (batches, bytes)) in &mut self.forwards {
            if batches.is_empty() {
                continue;
            }
            *bytes = 0;
            let count = batches.iter().map(|batch| batch.count).sum();
            let message = peer_message::Qos0Batches { batches: std::mem::take(batches) };
            let frame = Frame::App(PeerMessageKind::Qos0Batches(message).into_bytes());
            match peers.net().send(*node, Lane::Qos0, &frame) {
                Ok(()) => peers.traffic.forwarded(Direction::Out, count),
                Err(_) => count_dropped(&self.shared, Dropped::QueueFull, count),
            }
        }
    }

    /// Begins to exchange interest with a node that has connected.
    pub(super) fn peer_connected(&mut self, node: NodeId) {
        self.local.send_all(node);
        self.remote.add_node(node);
        self.publish_remote_interest();
    }

    /// Forgets a node that is no longer connected.
    pub(super) fn peer_disconnected(&mut self, node: NodeId) {
        self.forwards.remove(&node);
        self.local.remove_peer(node);
        self.remote.remove_node(node);
        self.publish_remote_interest();
    }

    /// Notes the interest that a node reports.
    pub(super) fn receive_interest(&mut self, from: NodeId, interest: peer_message::InterestUpdate) {
        self.remote.update(from, interest);
        self.publish_remote_interest();
    }

    fn publish_remote_interest(&self) {
        self.shared.set_remote_interest(self.remote.is_any_interested());
    }

    /// Sends acknowledgements and changes of interest. Returns whether there is more to send.
    pub(super) fn send_interest(&mut self, peers: &mut Peers) -> bool {
        self.remote.acknowledge(peers.net());
        self.local.send(peers.net())
    }

    /// After a stall, requests the interest of all nodes again: they do not wait for a node that does not answer.
    pub(super) fn detect_stall(&mut self, now: Duration) {
        if now > self.last_turn_at + STALL_MIN {
            self.remote.request_resync();
            self.publish_remote_interest();
        }
        self.last_turn_at = now;
    }

    /// Whether all nodes that route messages for this node's sessions know its interest up to `version`, which they
    /// got at least `waited` ago.
    pub(super) fn is_interest_known(&self, version: u64, waited: Duration, leaders: &Leaders) -> bool {
        let mut unaware = self.local.peers_behind(version);
        unaware.all(|node| waited > SILENT_NODE_MAX && !leaders.leads_partition(node))
    }

    fn drop_messages(&self, reason: Dropped, messages: u32) {
        count_dropped(&self.shared, reason, messages);
    }
}

/// A QoS 0 batch names a partition that the cluster does not have.
#[derive(Debug, thiserror::Error)]
#[error("dropped a QoS 0 batch for unknown partition {0}")]
pub(super) struct UnknownPartition(u32);

fn count_dropped(shared: &SharedState, reason: Dropped, messages: u32) {
    reason.add(messages);
    shared.totals().add_dropped(reason, messages.into());
}
