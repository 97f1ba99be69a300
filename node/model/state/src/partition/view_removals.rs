//! For each Kafka view, the last record that retention has removed while a consumer group had not read it.
//!
//! A fetch at or before that offset has lost a record. Any other fetch below the start of the log has only passed other topics.

use std::collections::BTreeMap;

use prost::Message;

use crate::changes::Changes;

pub(super) const VIEW_REMOVALS: u8 = b'v';

/// The row of a partition. A view is named by the version at which it was created.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ViewRemovals {
    /// The offset of that record, by view.
    #[prost(btree_map = "uint64, uint64", tag = "1")]
    pub last_offsets: BTreeMap<u64, u64>,
}

/// Comes directly before the cut that removes these records.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct NoteRemovals {
    /// The last removed record of each view that loses one.
    #[prost(btree_map = "uint64, uint64", tag = "1")]
    pub last_offsets: BTreeMap<u64, u64>,
    /// The views that exist. The others are forgotten.
    #[prost(uint64, repeated, tag = "2")]
    pub views: Vec<u64>,
}

impl ViewRemovals {
    pub(super) fn apply(&mut self, note: NoteRemovals, changes: &mut Changes) {
        self.last_offsets.retain(|view, _| note.views.contains(view));
        self.last_offsets.extend(note.last_offsets);
        changes.put(vec![VIEW_REMOVALS], self);
    }
}
