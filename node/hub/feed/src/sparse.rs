//! The records of one entry that a node wants, as they travel below feature level 18.
//!
//! The bytes of a run, little endian:
//!
//! | bytes | field |
//! |---|---|
//! | 4 | records of the entry before it |
//! | 4 | length of what follows |
//! | n | the records, as the payload of an entry |

use std::sync::Arc;

use bytes::Bytes;
use holdfast_log::{BootEpoch, Entry, GroupId, NodeId, Proposer, Sequence};
use holdfast_node_base::message::Excerpt;

use crate::run::{self, Run};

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

impl SparseExcerpt {
    /// These runs of an entry.
    pub(crate) fn of(entry: &Entry, runs: &[Run]) -> Self {
        let mut bytes = Vec::new();
        for run in runs {
            let payload = run.payload(entry);
            let length = u32::try_from(payload.len()).expect("an entry is below 4 GiB");
            bytes.extend_from_slice(&run.numbers.start.to_le_bytes());
            bytes.extend_from_slice(&length.to_le_bytes());
            bytes.extend_from_slice(&payload);
        }
        let Proposer { node, boot, sequence } = entry.proposer;
        Self {
            base: entry.base.get(),
            stamp: entry.stamp.get(),
            node: node.get(),
            boot: boot.get(),
            sequence: sequence.get(),
            runs: bytes.into(),
        }
    }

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
            entries.push(run::into_entry(self.take_run()?, group, proposer)?);
        }
        Some(entries)
    }
}
