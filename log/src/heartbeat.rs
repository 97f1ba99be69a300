//! Node heartbeats: one message between two nodes for all their hibernating groups.
//!
//! A group hibernates towards a follower that has its whole log, while nothing is uncommitted. The leader then sends that
//! follower no Raft message. The node heartbeat names the group instead, and the receiver passes an ordinary heartbeat to
//! Raft. So elections and check-quorum (Raft thesis, 6.2) work as they do in a busy group, and no group has to be woken.

use raft::eraftpb::{self, MessageType};

use crate::id::{GroupId, Index, NodeId};
use crate::message::{Message, SenderInfo};

/// Heartbeats of the hibernating groups that two nodes share, and responses to them. It may be lost, late or duplicated.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct NodeHeartbeat {
    /// Groups that the sender leads.
    #[prost(message, repeated, tag = "1")]
    pub(crate) requests: Vec<GroupHeartbeat>,
    /// Groups in which the sender follows the receiver.
    #[prost(message, repeated, tag = "2")]
    pub(crate) responses: Vec<GroupHeartbeat>,
}

/// A Raft heartbeat or its response. The sender has the whole history of the group.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct GroupHeartbeat {
    #[prost(uint32, tag = "1")]
    pub(crate) group: u32,
    /// The sending replica.
    #[prost(uint64, tag = "2")]
    pub(crate) from: u64,
    /// The receiving replica.
    #[prost(uint64, tag = "3")]
    pub(crate) to: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) term: u64,
    /// Committed index of the sender.
    #[prost(uint64, tag = "5")]
    pub(crate) committed: u64,
    /// Index up to which every voter has the log on disk.
    #[prost(uint64, tag = "6")]
    pub(crate) stored_by_all: u64,
}

impl GroupHeartbeat {
    /// Returns the Raft message that `node` has left out. `kind` is a heartbeat or its response.
    pub(crate) fn into_message(self, kind: MessageType, node: NodeId) -> Message {
        let Self { group, from, to, term, committed, stored_by_all } = self;
        let mut raft = eraftpb::Message { from, to, term, commit: committed, ..Default::default() };
        raft.set_msg_type(kind);
        let sender =
            SenderInfo { node: Some(node), history_whole: true, stored_by_all: Index::new(stored_by_all) };
        Message::new(GroupId::new(group), None, sender, raft)
    }
}
