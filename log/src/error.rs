//! Errors after which the engine cannot continue.

use crate::fault::Fault;
use crate::id::{GroupId, Index};
use crate::journal::JournalError;
use crate::key::lineage::NO_GROUP;
use crate::lineage::LineageError;
use crate::store::StoreError;

/// Fatal error: the caller reports it and ends the process. Nothing is retried, because after a failed sync
/// the state of the disk is unknown.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The disk failed.
    #[error("the store failed")]
    Store(#[from] StoreError),
    /// A setting cannot work.
    #[error("configuration: {0}")]
    Config(&'static str),
    /// The specification of a group is invalid, or contradicts the disk.
    #[error("{group}: {reason}")]
    Spec {
        /// The group.
        group: GroupId,
        /// Reason.
        reason: &'static str,
    },
    /// Data that was synced is missing or changed.
    #[error("{group} {index} is damaged: {detail}")]
    Damaged {
        /// The group.
        group: GroupId,
        /// Index of the entry; 0 if a record of the group is damaged.
        index: Index,
        /// Description of the damage.
        detail: String,
    },
    /// A committed entry can neither be applied nor skipped.
    #[error("{group} cannot be replayed")]
    Replay {
        /// The group.
        group: GroupId,
        /// Reason.
        #[source]
        source: Fault,
    },
    /// Raft refused a call. This is a bug in the engine or in its caller.
    #[error("{group}: raft: {detail}")]
    Raft {
        /// The group.
        group: GroupId,
        /// Raft's message.
        detail: String,
    },
}

impl LogError {
    /// Converts an error of the journal that the engine cannot handle.
    pub(crate) fn of(group: GroupId, error: JournalError) -> Self {
        match error {
            JournalError::Store(error) => Self::Store(error),
            JournalError::Damaged(index, detail) => Self::Damaged { group, index, detail },
            JournalError::DamagedEntries(indices, detail) => {
                let index = indices.first().copied().unwrap_or_default();
                Self::Damaged { group, index, detail }
            }
            JournalError::Compacted => Self::Damaged {
                group,
                index: Index::new(0),
                detail: "tried to read an entry that was already truncated".into(),
            },
        }
    }
}

impl From<LineageError> for LogError {
    fn from(error: LineageError) -> Self {
        match error {
            LineageError::Store(error) => Self::Store(error),
            LineageError::Record(error) => {
                Self::Damaged { group: NO_GROUP, index: Index::new(0), detail: error.to_string() }
            }
        }
    }
}
