//! Messages between the members of shared subscriptions and their dispatchers on other nodes.
//!
//! Messages between two nodes arrive in order, or are lost with the connection. Then the dispatcher drops the members
//! there, and requests them again when the node is connected.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use holdfast_cluster::link::{Frame, Lane, SendError};
use holdfast_log::{GroupId, NodeId};
use prost::Message;

use super::groups::Groups;
use super::orphans::Orphans;
use super::peer_message::{PeerMessageKind, ShareMessages};
use super::peers::Peers;
use super::worker_queues::WorkerQueues;
use crate::channel::{
    Assign, AssignedMessage, ConnectionKey, Event, MembersRequest, ShareAssign, ShareMessage,
    ShareMessageKind,
};
use crate::routing::{Partition, Routing};
use crate::state::session::record::Owner;

/// Bytes of messages in one frame, unless a single message is larger.
const FRAME_BYTES: usize = 256 * 1024;

/// Shared subscriptions of all nodes, from the view of this one.
#[derive(Debug, Default)]
pub(super) struct ShareExchange {
    /// Reports of members that the workers of this node are making.
    reports: BTreeMap<GroupId, MemberReport>,
    /// Messages to other nodes. They are limited by the number of members here and by what these may hold.
    outgoing: BTreeMap<NodeId, Outgoing>,
    pub(super) orphans: Orphans,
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
}

impl ShareExchange {
    /// Queues a message for another node. It is dropped if the node is not connected.
    pub(super) fn send(&mut self, to: NodeId, message: ShareMessageKind, peers: &mut Peers) {
        if !peers.is_up(to) {
            return;
        }
        if let ShareMessageKind::Assign(ShareAssign { qos0_record: Some(_), .. }) = &message {
            let messages = vec![ShareMessage { kind: Some(message) }];
            let frame = Frame::App(PeerMessageKind::ShareMessages(ShareMessages { messages }).into_bytes());
            // A QoS 0 message that finds no room is dropped, and the link counts it.
            let _ = peers.net().send(to, Lane::Qos0, &frame);
            return;
        }
        self.outgoing.entry(to).or_default().messages.push_back(ShareMessage { kind: Some(message) });
    }

    /// Sends the queued messages. What finds no room stays queued, in order.
    pub(super) fn flush(&mut self, peers: &mut Peers) {
        self.outgoing.retain(|node, outgoing| {
            while let Some(frame) = outgoing.next_frame() {
                match peers.send_frame(*node, &Frame::App(frame.clone())) {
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

    /// Drops the messages for a node that is no longer connected.
    pub(super) fn node_disconnected(&mut self, node: NodeId) {
        self.outgoing.remove(&node);
    }

    /// Asks the workers to report their members to the dispatcher on `node`.
    pub(super) fn request_members(
        &mut self,
        node: NodeId,
        request: MembersRequest,
        groups: &Groups,
        workers: &mut WorkerQueues,
    ) {
        let (group, term) = (GroupId::new(request.group), request.term);
        if groups.is_session_group(group) {
            self.reports.insert(group, MemberReport { node, term, left: workers.len() });
            workers.send_to_all(|| Event::MembersRequested { group, node: node.get(), term });
        }
    }

    /// Notes that a worker has reported its members. Returns the node of the dispatcher after the last worker.
    pub(super) fn worker_reported(&mut self, request: &MembersRequest) -> Option<NodeId> {
        let group = GroupId::new(request.group);
        let report = self.reports.get_mut(&group).filter(|report| report.term == request.term)?;
        report.left = report.left.saturating_sub(1);
        if report.left > 0 {
            return None;
        }
        self.reports.remove(&group).map(|report| report.node)
    }
}

impl Outgoing {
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
            messages.push(message);
        }
        (!messages.is_empty())
            .then(|| PeerMessageKind::ShareMessages(ShareMessages { messages }).into_bytes())
    }
}

/// Converts a message for a member of this node into the event for its worker. `None`: it is a message for a
/// dispatcher.
pub(super) fn member_event(message: ShareMessageKind, route: Routing) -> Option<(Owner, Event)> {
    match message {
        ShareMessageKind::Joined(joined) => {
            let connection = ConnectionKey::from_number(joined.owner.connection);
            Some((joined.owner, Event::ShareJoined { connection, share: joined.share.as_str().into() }))
        }
        ShareMessageKind::Assign(assign) => Some((assign.owner, Event::Assign(assigned(assign, route)))),
        ShareMessageKind::DoneRecorded(recorded) => {
            let connection = ConnectionKey::from_number(recorded.owner.connection);
            let done = (u16::try_from(recorded.partition).unwrap_or(u16::MAX), recorded.offset);
            Some((recorded.owner, Event::ShareDoneRecorded { connection, done }))
        }
        ShareMessageKind::RequestMembers(_)
        | ShareMessageKind::MembersReported(_)
        | ShareMessageKind::Member(_)
        | ShareMessageKind::Gone(_)
        | ShareMessageKind::Done(_)
        | ShareMessageKind::Reset(_) => None,
    }
}

fn assigned(assign: ShareAssign, route: Routing) -> Box<Assign> {
    let body = match assign.qos0_record {
        Some(record) => AssignedMessage::Qos0 { record, stamp: assign.stamp },
        None => AssignedMessage::Log {
            partition: Partition::new(u16::try_from(assign.partition).unwrap_or(u16::MAX)),
            offset: assign.offset,
            entry: None,
            reading: false,
        },
    };
    Box::new(Assign {
        connection: ConnectionKey::from_number(assign.owner.connection),
        group: route.session_group(&assign.share),
        share: assign.share.into(),
        term: assign.term,
        options: assign.options,
        id: assign.id,
        body,
    })
}
