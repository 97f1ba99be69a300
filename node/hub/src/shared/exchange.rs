//! Messages between the members of shared subscriptions and their dispatchers on other nodes.
//!
//! Messages between two nodes arrive in order, or are lost with the connection. Then the dispatcher drops the members
//! there, and requests them again when the node is connected.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use holdfast_cluster::link::{Frame, Lane, SendError};
use holdfast_log::{GroupId, NodeId};
use holdfast_node_base::metrics::Dropped;
use holdfast_node_base::routing::Routing;
use holdfast_node_channel::share_runs::{AssignRun, ShareAssignRun};
use holdfast_node_channel::{
    Assign, AssignedMessage, ConnectionKey, Event, MembersRequest, ShareAssign, ShareMessage,
    ShareMessageKind,
};
use holdfast_node_state::session::record::Owner;
use prost::Message;

use super::orphans::Orphans;
use crate::groups::table::Groups;
use crate::peers::link::Peers;
use crate::peers::peer_message::{PeerMessageKind, ShareMessages};
use crate::worker_queues::WorkerQueues;

/// Bytes of messages in one frame, unless a single message is larger.
const FRAME_BYTES: usize = 256 * 1024;
/// Bytes of records that wait for one node. Further assignments go without theirs: members at QoS 0 have no window.
const RECORD_BYTES_MAX: usize = 4 << 20;

/// Shared subscriptions of all nodes, from the view of this one.
#[derive(Debug, Default)]
pub(crate) struct ShareExchange {
    /// Requests for members that came in this turn, each with its node.
    requested: BTreeMap<GroupId, (u64, MembersRequest)>,
    /// Reports of members that the workers of this node are making.
    reports: BTreeMap<GroupId, MemberReport>,
    /// Messages to other nodes. They are limited by the number of members here and by what these may hold.
    outgoing: BTreeMap<NodeId, Outgoing>,
    pub(crate) orphans: Orphans,
    /// Whether a replica of this node has a shared subscription.
    pub(crate) exist_locally: bool,
}

#[derive(Debug)]
struct MemberReport {
    node: NodeId,
    term: u64,
    /// Number of workers that have not reported.
    left: usize,
}

#[derive(Debug, Default)]
struct Outgoing {
    /// A frame that found no room.
    unsent: Option<Bytes>,
    messages: VecDeque<ShareMessage>,
    /// Bytes of the records in `messages`.
    record_bytes: usize,
}

impl ShareExchange {
    /// Queues a message for another node. It is dropped if the node is not connected.
    pub(crate) fn send(&mut self, to: NodeId, message: ShareMessageKind, peers: &mut Peers) {
        if !peers.is_up(to) {
            return;
        }
        if is_unordered_qos0(&message) {
            let count = if let ShareMessageKind::AssignRun(run) = &message { run.encoded.count } else { 1 };
            let messages = vec![ShareMessage { kind: Some(message) }];
            let frame = Frame::App(PeerMessageKind::ShareMessages(ShareMessages { messages }).into_bytes());
            if peers.net().send(to, Lane::Qos0, &frame).is_err() {
                Dropped::QueueFull.add(count);
            }
            return;
        }
        self.outgoing.entry(to).or_default().push(message);
    }

    /// Sends the queued messages. What finds no room stays queued, in order.
    pub(crate) fn flush(&mut self, peers: &mut Peers, workers: &mut WorkerQueues) {
        self.ask_workers(workers);
        self.outgoing.retain(|node, outgoing| {
            while let Some(frame) = outgoing.next_frame() {
                match peers.send_frame(*node, Lane::Publish, &Frame::App(frame.clone())) {
                    Ok(()) => {}
                    Err(SendError::Full) => {
                        outgoing.unsent = Some(frame);
                        return true;
                    }
                    Err(SendError::NotConnected | SendError::TooLarge) => return false,
                }
            }
            false
        });
    }

    /// Tells the workers whether the cluster has shared subscriptions, and the other nodes at once when this one gets its first.
    pub(crate) fn report_existence(&mut self, groups: &Groups, peers: &mut Peers, workers: &WorkerQueues) {
        let exist_locally = groups.machines.sessions.iter().any(|sessions| sessions.share_count() > 0);
        if exist_locally && !self.exist_locally {
            peers.send_status_soon();
            workers.wake_hub();
        }
        self.exist_locally = exist_locally;
        groups.leaders.shared().set_has_shares(exist_locally || peers.has_shares());
    }

    /// Drops the messages for a node that is no longer connected.
    pub(crate) fn node_disconnected(&mut self, node: NodeId) {
        self.outgoing.remove(&node);
    }

    /// Notes that the dispatcher on `node` requests the members of this node.
    pub(crate) fn request_members(&mut self, node: NodeId, request: MembersRequest, groups: &Groups) {
        let group = GroupId::new(request.group);
        let is_newest = self.requested.get(&group).is_none_or(|(_, other)| other.term <= request.term);
        if groups.is_session_group(group) && is_newest {
            self.requested.insert(group, (node.get(), request));
        }
    }

    /// Asks the workers for their members, once for all groups of this turn: each request costs a walk over all connections.
    fn ask_workers(&mut self, workers: &mut WorkerQueues) {
        if self.requested.is_empty() {
            return;
        }
        for (group, (node, request)) in &self.requested {
            let report = MemberReport { node: NodeId::new(*node), term: request.term, left: workers.len() };
            self.reports.insert(*group, report);
        }
        let requests: Arc<[_]> = std::mem::take(&mut self.requested).into_values().collect();
        workers.send_to_all(|| Event::MembersRequested(Arc::clone(&requests)));
    }

    /// Notes that a worker has reported its members. Returns the node of the dispatcher after the last worker.
    pub(crate) fn worker_reported(&mut self, request: &MembersRequest) -> Option<NodeId> {
        let group = GroupId::new(request.group);
        let report = self.reports.get_mut(&group).filter(|report| report.term == request.term)?;
        report.left = report.left.saturating_sub(1);
        if report.left > 0 {
            return None;
        }
        self.reports.remove(&group).map(|report| report.node)
    }
}

/// Whether a message assigns QoS 0 that may pass stored messages.
fn is_unordered_qos0(message: &ShareMessageKind) -> bool {
    match message {
        ShareMessageKind::Assign(assign) => assign.qos0_record.is_some() && !assign.is_keyed,
        ShareMessageKind::AssignRun(run) => run.terms.is_qos0 && !run.terms.is_keyed,
        _ => false,
    }
}

fn record_bytes(message: &ShareMessageKind) -> usize {
    if let ShareMessageKind::AssignRun(run) = message {
        return run.encoded.records.len();
    }
    let ShareMessageKind::Assign(ShareAssign { excerpt, qos0_record, .. }) = message else { return 0 };
    excerpt.as_ref().map_or(0, |excerpt| excerpt.payload.len()) + qos0_record.as_ref().map_or(0, Vec::len)
}

impl Outgoing {
    fn push(&mut self, mut message: ShareMessageKind) {
        match &mut message {
            _ if self.record_bytes < RECORD_BYTES_MAX => {}
            ShareMessageKind::Assign(assign) if assign.qos0_record.is_some() => {
                return Dropped::QueueFull.add(1);
            }
            ShareMessageKind::Assign(assign) => assign.excerpt = None,
            ShareMessageKind::AssignRun(run) if run.terms.is_qos0 => {
                return Dropped::QueueFull.add(run.encoded.count);
            }
            ShareMessageKind::AssignRun(run) => run.encoded.records = Vec::new(),
            _ => {}
        }
        self.record_bytes += record_bytes(&message);
        self.messages.push_back(ShareMessage { kind: Some(message) });
    }

    fn next_frame(&mut self) -> Option<Bytes> {
        if let Some(unsent) = self.unsent.take() {
            return Some(unsent);
        }
        let mut messages = Vec::new();
        let mut bytes = 0;
        while bytes < FRAME_BYTES
            && let Some(message) = self.messages.pop_front()
        {
            bytes += message.encoded_len();
            self.record_bytes -= message.kind.as_ref().map_or(0, record_bytes);
            messages.push(message);
        }
        (!messages.is_empty())
            .then(|| PeerMessageKind::ShareMessages(ShareMessages { messages }).into_bytes())
    }
}

/// Converts a message for a member of this node into the event for its worker. `None`: it is a message for a
/// dispatcher, or names an unknown partition.
pub(crate) fn member_event(message: ShareMessageKind, route: Routing) -> Option<(Owner, Event)> {
    match message {
        ShareMessageKind::Joined(joined) => {
            let connection = ConnectionKey::from_number(joined.owner.connection);
            Some((joined.owner, Event::ShareJoined { connection, share: joined.share.as_str().into() }))
        }
        ShareMessageKind::Assign(assign) => Some((assign.owner, Event::Assign(assigned(assign, route)?))),
        ShareMessageKind::AssignRun(ShareAssignRun { owner, share, terms, encoded }) => {
            let connection = ConnectionKey::from_number(owner.connection);
            let group = route.share_group(&share);
            let run =
                AssignRun { connection, share: share.into(), group, terms, stored: Vec::new(), encoded };
            Some((owner, Event::AssignRun(Box::new(run))))
        }
        ShareMessageKind::DoneRecorded(recorded) => {
            let connection = ConnectionKey::from_number(recorded.owner.connection);
            let done = (u16::try_from(recorded.partition).unwrap_or(u16::MAX), recorded.offset);
            let share_hash = recorded.share_hash;
            Some((recorded.owner, Event::ShareDoneRecorded { connection, done, share_hash }))
        }
        ShareMessageKind::RequestMembers(_)
        | ShareMessageKind::MembersReported(_)
        | ShareMessageKind::Member(_)
        | ShareMessageKind::Gone(_)
        | ShareMessageKind::Done(_)
        | ShareMessageKind::DoneRun(_) => None,
    }
}

fn assigned(assign: ShareAssign, route: Routing) -> Option<Box<Assign>> {
    let body = match assign.qos0_record {
        Some(record) => AssignedMessage::Qos0 { record, stamp: assign.stamp },
        None => {
            let (partition, offset) = (route.numbered(assign.partition)?, assign.offset);
            let excerpt = assign.excerpt.filter(|excerpt| excerpt.base == offset);
            let entry = excerpt.and_then(|excerpt| excerpt.into_entry(partition.group()));
            AssignedMessage::Log { partition, offset, entry, reading: false }
        }
    };
    Some(Box::new(Assign {
        connection: ConnectionKey::from_number(assign.owner.connection),
        group: route.share_group(&assign.share),
        share: assign.share.into(),
        term: assign.term,
        options: assign.options,
        id: assign.id,
        is_keyed: assign.is_keyed,
        alone_ms: assign.alone_ms,
        body,
    }))
}
