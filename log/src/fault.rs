//! Faults that stop one replica while the other replicas of the node continue.

use crate::envelope::EnvelopeError;
use crate::id::{BootEpoch, Index, NodeId, Offset, ReplicaId, Sequence, Stamp};

/// Reason why a replica has stopped. A stopped replica neither votes nor acknowledges.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// The entry is damaged, or a later version wrote it.
    #[error("entry {index}")]
    Entry {
        /// Index of the entry.
        index: Index,
        /// Reason why the entry cannot be decoded.
        #[source]
        source: EnvelopeError,
    },
    /// The entry contradicts the ledger.
    #[error("entry {index}")]
    Ledger {
        /// Index of the entry.
        index: Index,
        /// Rule that the entry breaks.
        #[source]
        source: LedgerViolation,
    },
    /// The entry changes the members, and is damaged, does not fit the present members, or was written by a
    /// later version.
    #[error("entry {index} changes the members in a way that this version does not know")]
    Members {
        /// Index of the entry.
        index: Index,
    },
    /// A snapshot lists this replica as a voter, but its disk has no vote: the disk was emptied after the
    /// replica may have voted and acknowledged. Replace the replica by one with a new id.
    #[error("{replica} is a voter, and its disk has lost its vote")]
    ForgottenVote {
        /// The replica.
        replica: ReplicaId,
    },
    /// The leader has an acknowledgement of entries that this replica lacks: its disk is an old copy.
    #[error("the replica has acknowledged entry {acknowledged}, and its log ends at {last}")]
    ForgottenEntries {
        /// An entry that it has acknowledged.
        acknowledged: Index,
        /// The last entry that it has.
        last: Index,
    },
    /// The leader lacks entries that are committed here: it was elected by a replica whose disk is an old copy.
    #[error("the leader's log conflicts with the committed entries up to {committed}")]
    Diverged {
        /// The last entry that this replica has applied.
        committed: Index,
    },
}

/// Rule of the ledger that an entry breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LedgerViolation {
    /// The sequence has been applied before.
    #[error("{got} repeats, {expected} is next")]
    Repeat {
        /// The sequence of the entry.
        got: Sequence,
        /// The next sequence of its proposer.
        expected: Sequence,
    },
    /// A sequence before it is missing.
    #[error("{got} leaves a gap, {expected} is next")]
    Gap {
        /// The sequence of the entry.
        got: Sequence,
        /// The next sequence of its proposer.
        expected: Sequence,
    },
    /// The boot of the proposer is closed.
    #[error("{node} is closed up to {boot}")]
    Closed {
        /// The proposer.
        node: NodeId,
        /// Last closed boot of that node.
        boot: BootEpoch,
    },
    /// The base is not the next offset.
    #[error("base {got} where {expected} is next")]
    Base {
        /// The base of the entry.
        got: Offset,
        /// The next offset.
        expected: Offset,
    },
    /// The stamp is below the one before.
    #[error("stamp {got} after {last}")]
    Stamp {
        /// The stamp of the entry.
        got: Stamp,
        /// The stamp before.
        last: Stamp,
    },
    /// A log start outside of the log.
    #[error("log start {got} outside of {first} to {next}")]
    LogStart {
        /// The log start of the entry.
        got: Offset,
        /// The present log start.
        first: Offset,
        /// The next offset.
        next: Offset,
    },
}
