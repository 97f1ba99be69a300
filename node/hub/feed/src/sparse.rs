//! The records of one entry that a node wants, as they travel: in one piece, however scattered they are.
//!
//! Consecutive records are a run. The bytes of a run, little endian:
//!
//! | bytes | field |
//! |---|---|
//! | 4 | records of the entry before it |
//! | 4 | length of what follows |
//! | n | the records, as the payload of an entry |

use std::sync::Arc;

use bytes::Bytes;
use holdfast_log::{BootEpoch, Entry, GroupId, NodeId, Proposer, Sequence};
use holdfast_node_base::message::{Awaits, EntryFlags, Excerpt, Record, append_dependencies, dependencies};

/// Some records of one entry.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SparseExcerpt {
    /// First offset of the entry.
    #[prost(uint64, tag = "1")]
    base: u64,
    /// Group time of the entry, ms.
    #[prost(uint64, tag = "2")]
    stamp: u64,
    /// These three are its proposer.
    #[prost(uint64, tag = "3")]
    node: u64,
    #[prost(uint64, tag = "4")]
    boot: u64,
    #[prost(uint64, tag = "5")]
    sequence: u64,
    #[prost(bytes = "bytes", tag = "6")]
    pub(crate) runs: Bytes,
}

/// Collects the records of one entry after the other. It keeps its memory between them.
#[derive(Debug, Default)]
pub(crate) struct SparseBuilder {
    runs: Vec<u8>,
    /// The payload of the last run. Empty: there is none.
    payload: Vec<u8>,
    /// The numbers of its records in the entry.
    numbers: std::ops::Range<u32>,
    needs_dependencies: bool,
}

/// Memory that a builder keeps. Unit: bytes.
const KEPT_BYTES_MAX: usize = 64 << 10;

impl SparseBuilder {
    /// Adds the record with a number in its entry. `bytes` are its encoding.
    pub(crate) fn push(&mut self, entry: &Entry, number: u32, record: &Record<'_>, bytes: &[u8]) {
        if self.payload.is_empty() || number != self.numbers.end {
            self.end_run(entry);
            self.payload.push(EntryFlags::default().get());
            self.numbers.start = number;
        }
        self.numbers.end = number + 1;
        self.needs_dependencies |= record.order.awaits() != Awaits::Nothing;
        self.payload.extend_from_slice(bytes);
    }

    fn end_run(&mut self, entry: &Entry) {
        if self.payload.is_empty() {
            return;
        }
        if std::mem::take(&mut self.needs_dependencies) {
            append_dependencies(&mut self.payload, dependencies(&entry.payload));
        }
        let length = u32::try_from(self.payload.len()).expect("an entry is below 4 GiB");
        self.runs.extend_from_slice(&self.numbers.start.to_le_bytes());
        self.runs.extend_from_slice(&length.to_le_bytes());
        self.runs.append(&mut self.payload);
    }

    /// Takes the records of this entry. `None`: there are none.
    pub(crate) fn take(&mut self, entry: &Entry) -> Option<SparseExcerpt> {
        self.end_run(entry);
        if self.runs.is_empty() {
            return None;
        }
        let runs = Bytes::copy_from_slice(&self.runs);
        self.runs.clear();
        self.runs.shrink_to(KEPT_BYTES_MAX);
        self.payload.shrink_to(KEPT_BYTES_MAX);
        let Proposer { node, boot, sequence } = entry.proposer;
        Some(SparseExcerpt {
            base: entry.base.get(),
            stamp: entry.stamp.get(),
            node: node.get(),
            boot: boot.get(),
            sequence: sequence.get(),
            runs,
        })
    }
}

impl SparseExcerpt {
    /// Takes the first run, without its proposer. `None`: there is none, or it is damaged.
    fn take_run(&mut self) -> Option<Excerpt> {
        let (number, rest) = self.runs.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let base = self.base.checked_add(u32::from_le_bytes(*number).into())?;
        let payload = self.runs.slice_ref(rest.get(..u32::from_le_bytes(*length) as usize)?);
        bytes::Buf::advance(&mut self.runs, 2 * size_of::<u32>() + payload.len());
        Some(Excerpt { base, stamp: self.stamp, payload, proposer: Vec::new() })
    }

    /// Each run as an entry of `group`. They share the bytes of the frame. `None`: one is damaged.
    pub(crate) fn into_entries(mut self, group: GroupId) -> Option<Vec<Arc<Entry>>> {
        let proposer = Proposer {
            node: NodeId::new(self.node),
            boot: BootEpoch::new(self.boot),
            sequence: Sequence::new(self.sequence),
        };
        let mut entries = Vec::new();
        while !self.runs.is_empty() {
            let mut entry = self.take_run()?.into_entry(group)?;
            Arc::make_mut(&mut entry).proposer = proposer;
            entries.push(entry);
        }
        Some(entries)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_node_base::message::{Dependencies, Order, records};

    use super::*;

    #[test]
    fn a_sparse_excerpt_gives_the_entries_that_single_excerpts_give() {
        let mut payload = vec![EntryFlags::default().get()];
        for number in 0..8 {
            let order = Order::new(number + 1, if number == 4 { Awaits::Routers } else { Awaits::Nothing });
            Record { order, ..Record::sample("a", &[number as u8]) }.encode(&mut payload);
        }
        append_dependencies(&mut payload, Dependencies(&[1; 8]));
        let group = GroupId::new(1);
        let whole = Excerpt { base: 100, stamp: 9, payload: payload.into(), proposer: vec![2, 3, 4] };
        let entry = whole.into_entry(group).unwrap();
        let wanted = [0, 1, 3, 4, 7];
        let mut builder = SparseBuilder::default();
        for (number, record) in
            (0..).zip(records(&entry.payload)).filter(|(number, _)| wanted.contains(number))
        {
            let mut bytes = Vec::new();
            record.encode(&mut bytes);
            builder.push(&entry, number, &record, &bytes);
        }
        let sparse = builder.take(&entry).unwrap();
        let mut single = Vec::new();
        Excerpt::select(&entry, |offset, _| wanted.contains(&(offset as u32 - 100)), &mut single);
        assert_eq!(single.len(), 3);
        let entries: Option<Vec<_>> = single.into_iter().map(|excerpt| excerpt.into_entry(group)).collect();
        assert_eq!(sparse.into_entries(group).unwrap(), entries.unwrap());
        assert!(builder.take(&entry).is_none());
    }
}
