//! Proposals to a group, and the reasons to refuse them.

use bytes::Bytes;

use crate::id::{BootEpoch, GroupId, NodeId, Offset, Proposer, ReplicaId, Sequence, Stamp};

/// Request to append one entry. The entry is appended once, however often it is proposed.
#[derive(Clone, Debug)]
pub struct Proposal {
    /// The group.
    pub group: GroupId,
    /// The proposing node, which need not be the leader's.
    pub node: NodeId,
    /// Boot of that node.
    pub boot: BootEpoch,
    /// Sequence of the proposal, per group and boot: one more than the one before, from 1 on.
    pub seq: Sequence,
    /// Content of the entry.
    pub body: Body,
    /// Group time now. The leader raises it to the last stamp of the group where it is lower.
    pub stamp: Stamp,
}

impl Proposal {
    /// Node, boot and sequence of the proposal.
    pub fn proposer(&self) -> Proposer {
        Proposer { node: self.node, boot: self.boot, sequence: self.seq }
    }
}

/// Content of a proposal.
#[derive(Clone, Debug)]
pub enum Body {
    /// Takes `count` offsets; `count` is 1 or more.
    Records {
        /// Number of records in `bytes`.
        count: u32,
        /// The records, opaque to the log.
        bytes: Bytes,
    },
    /// Takes no offset; opaque to the log.
    Command(Bytes),
    /// Closes boots of a node: proposals of its boots up to `boot` are refused.
    CloseBoot {
        /// The node.
        node: NodeId,
        /// Last boot to close.
        boot: BootEpoch,
    },
    /// Moves the log start to this offset, which is neither below the present start nor above the next
    /// offset.
    LogStart(Offset),
}

/// Reason why a change of members was refused. Nothing was appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeRefusal {
    /// This node has no such group.
    #[error("unknown group {0}")]
    Unknown(GroupId),
    /// The replica has stopped; see [`Fault`](crate::Fault).
    #[error("the replica has stopped")]
    Stopped,
    /// Another replica leads, or none.
    #[error("not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<ReplicaId>,
    },
    /// The leader has not yet applied the first entry of its term, or is handing over.
    #[error("the leader is not ready")]
    NotReady,
    /// Another change is in progress.
    #[error("another change is in progress")]
    UnderWay,
    /// The replica is not a member, or its standing does not allow the change.
    #[error("{0} is not a member, or its state does not allow the change")]
    Member(ReplicaId),
    /// The id is not higher than all that were ever used in the group.
    #[error("{replica} may have been a member before: the next id must be above {highest}")]
    Used {
        /// The id.
        replica: ReplicaId,
        /// The highest id so far.
        highest: ReplicaId,
    },
    /// The change would take the vote of the leader. Transfer the leadership first.
    #[error("{0} is the leader: transfer the leadership first")]
    Leads(ReplicaId),
    /// The log of the replica is too far behind, or the replica does not answer.
    #[error("{0} is too far behind, or does not answer")]
    Behind(ReplicaId),
    /// The replica does not have the whole history yet.
    #[error("{0} does not have the whole history yet")]
    NotWhole(ReplicaId),
    /// After the change, too few voters would be reachable and have the whole history.
    #[error("no majority of the new voters is reachable and has the whole history")]
    NoMajority,
    /// The change is empty, names a replica twice, or leaves no voter.
    #[error("the change contradicts itself")]
    Contradiction,
    /// Too many bytes are proposed and not committed. Try again after a commit.
    #[error("too many bytes are proposed and not committed")]
    Full,
}

/// Reason why a proposal was refused. Nothing was appended, now or before, unless the reason is `Repeat`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// This node has no such group.
    #[error("unknown group {0}")]
    Unknown(GroupId),
    /// The replica has stopped; see [`Fault`](crate::Fault).
    #[error("the replica has stopped")]
    Stopped,
    /// Another replica leads, or none.
    #[error("not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<ReplicaId>,
    },
    /// The leader has not yet applied the first entry of its term.
    #[error("the leader is not ready")]
    NotReady,
    /// The proposal was appended before. Answer its proposer when that entry is committed.
    #[error("the proposal was appended before")]
    Repeat {
        /// Whether that entry is committed already.
        committed: bool,
    },
    /// A proposal before this one is missing.
    #[error("the proposal {expected} is missing")]
    Gap {
        /// The sequence that is missing.
        expected: Sequence,
    },
    /// The proposer's boot is closed.
    #[error("the boot is closed")]
    Closed,
    /// Too many bytes are proposed and not committed. Try again after a commit.
    #[error("too many bytes are proposed and not committed")]
    Full,
    /// No records, or a log start outside of the log.
    #[error("out of range")]
    Range,
}
