//! Consecutive records of one entry that a node wants. Its workers get them as an entry of their own.

use std::ops::Range;
use std::sync::Arc;

use holdfast_log::{Entry, GroupId, Proposer};
use holdfast_node_base::message::{EntryFlags, Excerpt, append_dependencies, assemble, dependencies};

/// The place of a run in its entry.
#[derive(Clone, Debug)]
pub(crate) struct Run {
    /// The numbers of its records.
    pub(crate) numbers: Range<u32>,
    /// Their bytes in the payload.
    pub(crate) bytes: Range<usize>,
    /// Whether one of them waits for the dependencies of the entry.
    pub(crate) needs_dependencies: bool,
}

impl Run {
    pub(crate) fn records<'a>(&self, entry: &'a Entry) -> &'a [u8] {
        &entry.payload[self.bytes.clone()]
    }

    /// The records as the payload of an entry, with the dependencies if one needs them.
    pub(crate) fn payload(&self, entry: &Entry) -> Vec<u8> {
        let mut payload = assemble(EntryFlags::default(), self.records(entry));
        if self.needs_dependencies {
            append_dependencies(&mut payload, dependencies(&entry.payload));
        }
        payload
    }
}

/// A run that has arrived, as an entry of `group`. `None`: it is damaged.
pub(crate) fn into_entry(run: Excerpt, group: GroupId, proposer: Proposer) -> Option<Arc<Entry>> {
    let mut entry = run.into_entry(group)?;
    Arc::make_mut(&mut entry).proposer = proposer;
    Some(entry)
}
