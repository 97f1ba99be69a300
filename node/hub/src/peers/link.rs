//! Connections to the other nodes: frames in and out, and the status that each node reports.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use holdfast_cluster::is_probe;
use holdfast_cluster::link::{Frame, Incoming, Lane, Net, Peer, PeerFigures, SendError, TrustReport};
use holdfast_cluster::rollback::{CheckedNet, RollbackError};
use holdfast_log::{
    BootEpoch, Bulk, CommitNotices, GroupId, Message, NodeHeartbeat, NodeId, Proposal, Proposer, Refusal,
};
use holdfast_node_base::metrics::{Direction, Traffic};
use prost::Message as _;

use super::lanes;
use super::leader_queries::LeaderQueries;
use super::peer_message::{self, NodeFigures, NodeStatus, PeerMessageKind};
use super::result_queue::ResultQueue;
use super::silence::Silence;
use crate::groups::leaders::SILENCE_MAX;
use crate::groups::table::Groups;
use holdfast_node_takeover::producer_gate::producer_of;

/// Bytes of messages in one frame, unless a single message is larger.
pub(crate) const FRAME_BYTES: usize = 512 * 1024;
/// The same for Raft messages. A follower acknowledges nothing of a frame before its end, so a frame with the whole append budget
/// would leave the link idle for a round trip.
const RAFT_FRAME_BYTES: usize = 32 * 1024;
/// Interval between two status messages to the other nodes.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);
/// Age of its last status from which on operators are told that a node does not answer: two in a row are missing.
const STATUS_OVERDUE: Duration = Duration::from_millis(2_500);

/// Answers questions of nodes that are no members, as bytes. `None`: the question is not answered.
pub type NonMemberAnswer = Box<dyn FnMut(Bytes) -> Option<Bytes> + Send>;

/// The other nodes and the connections to them.
pub(crate) struct Peers {
    net: CheckedNet,
    pub(crate) traffic: Traffic,
    pub(crate) queries: LeaderQueries,
    pub(crate) results: ResultQueue,
    pub(crate) commit_notices: CommitNotices,
    /// This node.
    node: NodeId,
    /// Frames that this node has sent to itself.
    loopback: Vec<Incoming>,
    single_node: bool,
    others: BTreeSet<NodeId>,
    up: BTreeMap<NodeId, Silence>,
    /// Last status of each node, and the time at which it came.
    statuses: BTreeMap<NodeId, (NodeStatus, Duration)>,
    status_due_at: Duration,
    /// Time of the last call of [`Peers::receive`].
    pub(crate) received_at: Duration,
    incoming: Vec<Incoming>,
    answer_non_member: NonMemberAnswer,
}

impl Peers {
    /// `single_node`: there are no other nodes, and never will be. `seed` differs for each process.
    pub(crate) fn new(
        node: NodeId,
        seed: u64,
        net: CheckedNet,
        single_node: bool,
        answer: NonMemberAnswer,
    ) -> Self {
        Self {
            net,
            traffic: Traffic::new(),
            queries: LeaderQueries::new(seed),
            results: ResultQueue::default(),
            commit_notices: CommitNotices::default(),
            node,
            loopback: Vec::new(),
            single_node,
            others: BTreeSet::new(),
            up: BTreeMap::new(),
            statuses: BTreeMap::new(),
            status_due_at: Duration::ZERO,
            received_at: Duration::ZERO,
            incoming: Vec::new(),
            answer_non_member: answer,
        }
    }

    /// Whether there are no other nodes, and never will be.
    pub(crate) fn is_single_node(&self) -> bool {
        self.single_node
    }

    /// Replaces the list of nodes to connect to.
    pub(crate) fn set_peers(&mut self, peers: Vec<Peer>) {
        self.others = peers.iter().map(|peer| peer.node).collect();
        self.statuses.retain(|node, _| self.others.contains(node));
        self.net.set_peers(peers);
    }

    /// Reads the network, and compares the data directories of connected nodes. `serving`: the lease is valid.
    ///
    /// # Errors
    /// As [`CheckedNet::check`].
    pub(crate) fn check_lineages(
        &mut self,
        groups: &mut Groups,
        now: Duration,
        serving: bool,
    ) -> Result<(), RollbackError> {
        groups.engine.lineage_mut().map_or(Ok(()), |lineage| self.net.check(lineage, now, serving))
    }

    /// Takes everything that has passed the check. The caller returns the emptied list with [`Peers::reuse`].
    pub(crate) fn receive(&mut self, now: Duration) -> Vec<Incoming> {
        let is_first = std::mem::replace(&mut self.received_at, now).is_zero();
        let mut incoming = std::mem::take(&mut self.incoming);
        self.net.take(&mut incoming);
        if is_first {
            // They came while this node loaded its state. A leader would send entries again for the answer to each.
            incoming.retain(|one| match one {
                Incoming::Frame { frame: Frame::App(bytes), .. } => {
                    !super::peer_message::is_node_heartbeat(bytes)
                }
                other => !matches!(other, Incoming::Frame { frame: Frame::Raft(_), .. }),
            });
        }
        for arrived in &incoming {
            if let Incoming::Frame { from, .. } = arrived
                && let Some(silence) = self.up.get_mut(from)
            {
                silence.frame_arrived(now);
            }
        }
        incoming.append(&mut self.loopback);
        incoming
    }

    /// Whether the next turn has input that does not come from the network.
    pub(crate) fn has_local_input(&self) -> bool {
        !self.loopback.is_empty() || self.queries.sent.has_finished()
    }

    /// Keeps the memory of a list for the next [`Peers::receive`].
    pub(crate) fn reuse(&mut self, incoming: Vec<Incoming>) {
        self.incoming = incoming;
    }

    /// Answer to the question of a node that is no member, if it has one.
    pub(crate) fn answer_non_member(&mut self, question: Bytes) -> Option<Bytes> {
        (self.answer_non_member)(question)
    }

    /// Notes that a node is connected.
    pub(crate) fn connected(&mut self, node: NodeId) {
        self.up.insert(node, Silence::new(self.received_at));
        self.queries.received.forget_answers(node);
    }

    /// Notes that a node is no longer connected.
    pub(crate) fn disconnected(&mut self, node: NodeId) {
        self.up.remove(&node);
        self.statuses.remove(&node);
    }

    /// Whether the node is connected.
    pub(crate) fn is_up(&self, node: NodeId) -> bool {
        self.up.contains_key(&node)
    }

    /// Whether a node has stopped sending its status. Its connection outlasts a killed node by more than a lease.
    pub(crate) fn is_silent(&self, node: NodeId) -> bool {
        self.statuses.get(&node).is_some_and(|(_, came)| self.received_at >= *came + STATUS_OVERDUE)
    }

    /// Whether another node is not connected, or has sent nothing for about a second.
    pub(crate) fn is_suspected(&self, node: NodeId) -> bool {
        node != self.node && self.up.get(&node).is_none_or(|silence| silence.is_too_long(self.received_at))
    }

    /// Whether a node has announced its stop.
    pub(crate) fn is_stopping(&self, node: NodeId) -> bool {
        self.recent_status(node).is_some_and(|status| status.stopping)
    }

    /// The other nodes that are connected.
    pub(crate) fn connected_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.up.keys().copied()
    }

    /// Notes the status that a node reports.
    pub(crate) fn receive_status(&mut self, from: NodeId, status: NodeStatus, now: Duration) {
        self.statuses.insert(from, (status, now));
    }

    /// Notes that a node is about to stop.
    pub(crate) fn leaving(&mut self, node: NodeId) {
        self.statuses.remove(&node);
    }

    fn recent_status(&self, node: NodeId) -> Option<&NodeStatus> {
        let known = self.statuses.get(&node).filter(|(_, came)| self.received_at < *came + SILENCE_MAX);
        known.map(|(status, _)| status)
    }

    /// The sum of the fleet rates that the other nodes have reported lately.
    pub(crate) fn fleet_rate(&self) -> u64 {
        let statuses = self.statuses.keys().filter_map(|node| self.recent_status(*node));
        statuses.fold(0, |sum, status| sum.saturating_add(status.fleet_rate))
    }

    /// Whether another node has lately reported a shared subscription.
    pub(crate) fn has_shares(&self) -> bool {
        self.statuses.keys().filter_map(|node| self.recent_status(*node)).any(|status| status.has_shares)
    }

    /// The figures that a node has reported lately.
    pub(crate) fn node_figures(&self, node: NodeId) -> Option<&NodeFigures> {
        self.recent_status(node)?.figures.as_ref()
    }

    /// The Kafka listeners of a node that serves.
    pub(crate) fn kafka_endpoints(&self, node: NodeId) -> &[holdfast_node_channel::kafka::Endpoint] {
        self.recent_status(node)
            .filter(|status| status.serving && !status.stopping)
            .map_or(&[], |status| &status.kafka)
    }

    /// The median sync times that other nodes have reported lately.
    pub(crate) fn sync_times(&self) -> Vec<Duration> {
        let micros = self.statuses.keys().filter_map(|node| self.node_figures(*node)?.sync_micros);
        micros.map(Duration::from_micros).collect()
    }

    /// The lowest other node that leads nothing because its disk is slow.
    pub(crate) fn first_slow(&self) -> Option<NodeId> {
        self.statuses.keys().copied().find(|node| self.is_slow(*node))
    }

    /// Whether a node is near its memory limit.
    pub(crate) fn is_memory_low(&self, node: NodeId) -> bool {
        self.recent_status(node).is_some_and(|status| status.memory_low)
    }

    /// Whether another node has no room for more retained topics.
    pub(crate) fn has_full_index(&self) -> bool {
        self.others
            .iter()
            .any(|node| self.recent_status(*node).is_some_and(|status| status.retained_index_full))
    }

    /// Whether a node leads nothing because its disk is slow.
    pub(crate) fn is_slow(&self, node: NodeId) -> bool {
        self.recent_status(node).is_some_and(|status| status.slow)
    }

    /// Whether the disk of another node is full.
    pub(crate) fn any_full(&self) -> bool {
        self.statuses.keys().any(|node| self.is_full(*node))
    }

    /// Whether the disk of a node is full.
    pub(crate) fn is_full(&self, node: NodeId) -> bool {
        self.recent_status(node).is_some_and(|status| status.full)
    }

    /// Whether the node is able to lead.
    pub(crate) fn may_lead(&self, node: NodeId) -> bool {
        let able = |status: &NodeStatus| status.serving && !status.stopping && !status.full && !status.slow;
        self.is_up(node) && self.recent_status(node).is_some_and(able)
    }

    /// Whether the node has much of the log of a group to apply.
    pub(crate) fn is_catching_up(&self, node: NodeId, group: GroupId) -> bool {
        self.recent_status(node).is_some_and(|status| status.catching_up.contains(&group.get()))
    }

    /// Whether the next status message is due.
    pub(crate) fn is_status_due(&self, now: Duration) -> bool {
        now >= self.status_due_at
    }

    /// Makes the next status message due with the next turn.
    pub(crate) fn send_status_soon(&mut self) {
        self.status_due_at = Duration::ZERO;
    }

    /// Sends this node's status to all other nodes.
    pub(crate) fn send_status(&mut self, status: NodeStatus, now: Duration) {
        self.status_due_at = now + STATUS_INTERVAL;
        let frame = Frame::App(PeerMessageKind::NodeStatus(Box::new(status)).into_bytes());
        for node in &self.others {
            // A lost status is followed by the next one.
            let _ = self.net.send(*node, Lane::Control, &frame);
        }
    }

    /// Tells all other nodes that this one stops.
    pub(crate) fn send_leaving(&mut self) {
        for node in &self.others {
            // A node that does not get it notices the closed connection.
            let _ = self.net.send(*node, Lane::Control, &Frame::Leaving);
        }
        self.net.flush();
    }

    /// The network, for parts that send frames of their own.
    pub(crate) fn net(&mut self) -> &mut dyn Net {
        &mut self.net
    }

    /// Sends a message to the hub of a node. A message to this node arrives in the next turn.
    ///
    /// # Errors
    /// [`SendError`] if the node is not connected or its queue is full. Most callers ignore it: their timeouts cover
    /// lost messages.
    pub(crate) fn send(&mut self, to: NodeId, message: PeerMessageKind) -> Result<(), SendError> {
        // Documents of the admin API may be large, and proposals must not wait behind them.
        let is_document = matches!(message, PeerMessageKind::Question(_) | PeerMessageKind::Answer(_));
        self.send_on(to, if is_document { Lane::Feed } else { Lane::Rpc }, message)
    }

    /// Sends a message on this lane.
    ///
    /// # Errors
    /// As [`Peers::send`].
    pub(crate) fn send_on(
        &mut self,
        to: NodeId,
        lane: Lane,
        message: PeerMessageKind,
    ) -> Result<(), SendError> {
        let frame = Frame::App(message.into_bytes());
        if to != self.node {
            return self.net.send(to, lane, &frame);
        }
        self.loopback.push(Incoming::Frame { from: to, frame });
        Ok(())
    }

    /// Sends a frame to another node.
    ///
    /// # Errors
    /// As [`Peers::send`].
    pub(crate) fn send_frame(&mut self, to: NodeId, lane: Lane, frame: &Frame) -> Result<(), SendError> {
        self.net.send(to, lane, frame)
    }

    /// Passes a proposal to the leader of its group, on this or another node.
    ///
    /// # Errors
    /// The [`Refusal`] of the leader if it is on this node, or [`Refusal::NotLeader`] or [`Refusal::Full`] if there
    /// is no way to it now. The refusal of a leader on another node arrives later as a frame.
    pub(crate) fn route(&mut self, groups: &mut Groups, proposal: Proposal) -> Result<(), Refusal> {
        let wants_result = !groups.is_local(proposal.group);
        let frame = if wants_result { Frame::ProposeForResult } else { Frame::Propose };
        let lane = lanes::of_proposal(proposal.group);
        match groups.leaders.leader(proposal.group) {
            Some(node) if node == groups.node => self.admit(groups, proposal, wants_result),
            Some(node) if self.is_up(node) => match self.send_frame(node, lane, &frame(proposal)) {
                Ok(()) => Ok(()),
                Err(SendError::Full) => Err(Refusal::Full),
                Err(SendError::NotConnected) => Err(Refusal::NotLeader { leader: None }),
                // The size of an entry is limited by that of the largest packet, which is below that of a frame.
                Err(SendError::TooLarge) => Err(Refusal::Range),
            },
            _ => Err(Refusal::NotLeader { leader: None }),
        }
    }

    /// Appends a proposal at this node's leader. With `wants_result` its proposer is told of the commit.
    ///
    /// # Errors
    /// The [`Refusal`] of the leader. The caller returns it to the proposer.
    pub(crate) fn admit(
        &mut self,
        groups: &mut Groups,
        mut proposal: Proposal,
        wants_result: bool,
    ) -> Result<(), Refusal> {
        let producer = producer_of(&proposal);
        proposal.boot = BootEpoch::new(producer.boot);
        let (group, by) = (proposal.group, proposal.proposer());
        let admitted = groups.admit(proposal, producer);
        self.results.proposed(group, by, wants_result, admitted);
        if wants_result && is_probe(by.sequence) && matches!(admitted, Err(Refusal::Gap { .. })) {
            let sequence = groups.engine.last_sequence(group, by.node, by.boot).unwrap_or_default();
            self.results.request_again(group, Proposer { sequence, ..by });
        }
        admitted
    }

    /// Sends Raft messages and empties the list. Messages that find no room are dropped: Raft repeats them.
    pub(crate) fn send_messages(&mut self, messages: &mut Vec<Message>) {
        let mut frames: BTreeMap<(NodeId, usize), (Lane, Vec<Bytes>, usize)> = BTreeMap::new();
        for message in messages.drain(..) {
            let Some(node) = message.node().filter(|node| self.is_up(*node)) else { continue };
            let lane = lanes::of_raft(&message);
            let (_, packed, size) = frames.entry((node, lane.queue_index())).or_insert((lane, Vec::new(), 0));
            let mut bytes = BytesMut::new();
            message.encode(&mut bytes);
            self.traffic.raft(message.kind(), Direction::Out, bytes.len());
            *size += bytes.len();
            packed.push(bytes.freeze());
            if *size >= RAFT_FRAME_BYTES {
                *size = 0;
                let frame = Frame::Raft(std::mem::take(packed));
                let _ = self.net.send(node, lane, &frame);
            }
        }
        for ((node, _), (lane, packed, _)) in frames {
            if !packed.is_empty() {
                let _ = self.net.send(node, lane, &Frame::Raft(packed));
            }
        }
    }

    /// Sends node heartbeats and empties the list. A lost one is followed by the next.
    pub(crate) fn send_heartbeats(&mut self, heartbeats: &mut Vec<(NodeId, NodeHeartbeat)>) {
        for (node, heartbeat) in heartbeats.drain(..) {
            if self.is_up(node) {
                self.count_heartbeat(Direction::Out, &heartbeat);
                let _ = self.send_on(node, Lane::Control, PeerMessageKind::NodeHeartbeat(heartbeat));
            }
        }
    }

    /// Counts a node heartbeat among the Raft messages.
    pub(crate) fn count_heartbeat(&mut self, direction: Direction, heartbeat: &NodeHeartbeat) {
        self.traffic.raft("node_heartbeat", direction, heartbeat.encoded_len());
    }

    /// Sends snapshots and history and empties the list. What finds no room is dropped: the receiver asks again.
    pub(crate) fn send_bulk(&mut self, bulk: &mut Vec<Bulk>) {
        for one in bulk.drain(..) {
            if let Some(node) = one.node() {
                self.traffic.raft(one.kind(), Direction::Out, one.encoded_len());
                let _ = self.net.send(node, Lane::Bulk, &Frame::App(peer_message::encode_bulk(&one)));
            }
        }
    }

    /// The nodes whose answers on the bulk lane are arriving just now.
    pub(crate) fn bulk_senders(&self) -> Vec<NodeId> {
        self.net.bulk_senders()
    }

    /// Whom this node trusts on the link.
    pub(crate) fn trust(&self) -> TrustReport {
        self.net.trust()
    }

    /// Figures of the connections.
    pub(crate) fn figures(&self) -> Vec<PeerFigures> {
        self.net.figures()
    }
}

#[cfg(test)]
mod tests {
    use holdfast_cluster::link::SingleNodeNet;

    use super::*;

    #[test]
    fn only_a_connected_node_with_a_recent_good_status_may_lead() {
        let (node, second) = (NodeId::new(2), Duration::from_secs(1));
        let mut peers = Peers::new(
            NodeId::new(1),
            0,
            CheckedNet::new(Box::new(SingleNodeNet), 0, second),
            false,
            Box::new(|_| None),
        );
        peers.set_peers(vec![Peer { node, address: String::new() }]);
        peers.receive_status(node, NodeStatus { serving: true, ..NodeStatus::default() }, second);
        assert!(!peers.may_lead(node));
        peers.connected(node);
        assert!(peers.may_lead(node));
        peers.receive(second + 2 * STATUS_INTERVAL);
        assert!(!peers.is_silent(node));
        peers.receive(second + STATUS_OVERDUE);
        assert!(peers.is_silent(node) && peers.is_up(node));
        peers.receive(second + SILENCE_MAX);
        assert!(!peers.may_lead(node));
        peers.receive_status(
            node,
            NodeStatus { serving: true, full: true, ..NodeStatus::default() },
            9 * second,
        );
        assert!(peers.any_full() && !peers.may_lead(node));
        peers.disconnected(node);
        assert!(!peers.any_full());
    }
}
