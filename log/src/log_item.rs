//! Items of a group's log, with their forms in memory, in Raft and on disk.

use std::sync::Arc;

use bytes::Bytes;
use raft::eraftpb;

use crate::entry::Entry;
use crate::envelope::EnvelopeError;
use crate::id::{GroupId, Index, Term};
use crate::key::entry::{RaftEntry, is_raft_entry};

/// Item at one index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LogItem {
    /// An entry with an envelope.
    Entry(Arc<Entry>),
    /// One of Raft's own entries, or one that this version stores without knowing it.
    Raft(Arc<RaftEntry>),
}

impl LogItem {
    /// Converts an entry that Raft wants stored. An entry of a later version is stored unchanged; it stops
    /// the replica when it is committed, not before.
    pub(crate) fn from_raft(group: GroupId, raft: eraftpb::Entry) -> Self {
        let (term, index) = (Term::new(raft.term), Index::new(raft.index));
        let normal = raft.get_entry_type() == eraftpb::EntryType::EntryNormal;
        if normal
            && let Ok(entry) = Entry::decode_unchecked(raft.data.clone())
            && entry.header().expect_position(group, term, index).is_ok()
        {
            return Self::Entry(Arc::new(entry));
        }
        let kind = u8::try_from(raft.get_entry_type() as i32).expect("Raft has three types of entry");
        Self::Raft(Arc::new(RaftEntry { kind, group, term, index, bytes: raft.data }))
    }

    /// Decodes the value at an index, and checks its checksum first.
    pub(crate) fn from_disk(group: GroupId, index: Index, value: Bytes) -> Result<Self, EnvelopeError> {
        if is_raft_entry(&value) {
            let raft_entry =
                RaftEntry::decode(&value).ok_or(EnvelopeError::Checksum { found: 0, computed: 0 })?;
            let place = EnvelopeError::Position {
                group: raft_entry.group,
                term: raft_entry.term,
                index: raft_entry.index,
            };
            let right = raft_entry.group == group && raft_entry.index == index;
            return if right { Ok(Self::Raft(Arc::new(raft_entry))) } else { Err(place) };
        }
        let entry = Entry::decode(value)?;
        entry.header().expect_position(group, entry.term, index)?;
        Ok(Self::Entry(Arc::new(entry)))
    }

    /// Encodes the item for the disk. An entry is not copied.
    pub(crate) fn to_disk(&self) -> Bytes {
        match self {
            Self::Entry(entry) => entry.envelope.clone(),
            Self::Raft(raft_entry) => raft_entry.encode(),
        }
    }

    /// Converts the item for Raft, without a copy.
    pub(crate) fn to_raft(&self) -> eraftpb::Entry {
        let (term, index) = (self.term().get(), self.index().get());
        let mut raft = eraftpb::Entry { term, index, ..Default::default() };
        match self {
            Self::Entry(entry) => raft.data = entry.envelope.clone(),
            Self::Raft(raft_entry) => {
                raft.set_entry_type(match raft_entry.kind {
                    0 => eraftpb::EntryType::EntryNormal,
                    1 => eraftpb::EntryType::EntryConfChange,
                    _ => eraftpb::EntryType::EntryConfChangeV2,
                });
                raft.data = raft_entry.bytes.clone();
            }
        }
        raft
    }

    pub(crate) fn index(&self) -> Index {
        match self {
            Self::Entry(entry) => entry.index,
            Self::Raft(raft_entry) => raft_entry.index,
        }
    }

    pub(crate) fn term(&self) -> Term {
        match self {
            Self::Entry(entry) => entry.term,
            Self::Raft(raft_entry) => raft_entry.term,
        }
    }

    /// Whether the item takes the place of an entry that no replica can read.
    pub(crate) fn is_unreadable(&self) -> bool {
        matches!(self, Self::Raft(raft_entry) if raft_entry.is_unreadable())
    }

    /// Bytes on disk; approximate for a Raft entry.
    pub(crate) fn bytes(&self) -> u64 {
        match self {
            Self::Entry(entry) => entry.bytes(),
            Self::Raft(raft_entry) => 28 + raft_entry.bytes.len() as u64,
        }
    }
}
