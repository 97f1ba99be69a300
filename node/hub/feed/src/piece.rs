//! The records of several entries that a node wants, as they travel: in one piece, however scattered they are.
//!
//! A piece is a list of runs. The numbers of a run are varints:
//!
//! | field | present |
//! |---|---|
//! | [`BEGINS_ENTRY`] and [`SHARES_DEPENDENCIES`] | always |
//! | its first offset, less that of the run before it | always |
//! | the stamp, less that of the run before it; node, boot and sequence of the proposer | with [`BEGINS_ENTRY`] |
//! | the length of what follows | always |
//! | the records, as the payload of an entry | always |
//!
//! The dependencies of an entry travel once, in the payload of the first run that needs them.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_log::{BootEpoch, Entry, GroupId, NodeId, Proposer, Sequence};
use holdfast_node_base::message::{EntryFlags, Excerpt, append_dependencies, dependencies};
use prost::encoding::{decode_varint, encode_varint};

use crate::run::{self, Run};

/// The run is the first one of its entry.
const BEGINS_ENTRY: u64 = 1;
/// The run needs the dependencies that an earlier run of its entry has.
const SHARES_DEPENDENCIES: u64 = 2;

/// Memory with which a piece begins. It holds a few small records. Unit: bytes.
const FIRST_BYTES: usize = 1_024;

/// A piece while it grows.
#[derive(Debug, Default)]
pub(crate) struct PieceBuilder {
    bytes: Vec<u8>,
    /// First offset and stamp of the last run.
    base: u64,
    stamp: u64,
}

impl PieceBuilder {
    /// Its bytes.
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Adds runs of an entry that follows those of the piece.
    pub(crate) fn push(&mut self, entry: &Entry, runs: &[Run]) {
        if self.is_empty() {
            self.bytes.reserve(FIRST_BYTES);
        }
        let has_dependencies = !dependencies(&entry.payload).0.is_empty();
        let carrier = runs.iter().position(|run| has_dependencies && run.needs_dependencies);
        for (at, run) in runs.iter().enumerate() {
            let shares = run.needs_dependencies && carrier.is_some_and(|carrier| carrier < at);
            let begins = if at == 0 { BEGINS_ENTRY } else { 0 };
            self.push_header(entry, run, if shares { begins | SHARES_DEPENDENCIES } else { begins });
            if carrier == Some(at) {
                self.push_payload(&[&run.payload(entry)]);
            } else {
                self.push_payload(&[&[EntryFlags::default().get()], run.records(entry)]);
            }
        }
    }

    fn push_header(&mut self, entry: &Entry, run: &Run, flags: u64) {
        let base = entry.base.after(run.numbers.start).get();
        encode_varint(flags, &mut self.bytes);
        encode_varint(base - self.base, &mut self.bytes);
        self.base = base;
        if flags & BEGINS_ENTRY != 0 {
            let Proposer { node, boot, sequence } = entry.proposer;
            for number in [entry.stamp.get().wrapping_sub(self.stamp), node.get(), boot.get(), sequence.get()]
            {
                encode_varint(number, &mut self.bytes);
            }
            self.stamp = entry.stamp.get();
        }
    }

    fn push_payload(&mut self, parts: &[&[u8]]) {
        let length: usize = parts.iter().map(|part| part.len()).sum();
        encode_varint(length as u64, &mut self.bytes);
        parts.iter().for_each(|part| self.bytes.extend_from_slice(part));
    }

    /// Takes the piece. The next one begins empty.
    pub(crate) fn take(&mut self) -> Bytes {
        std::mem::take(self).bytes.into()
    }
}

/// Each run of a piece as an entry of `group`. Most share the bytes of the frame. `None`: one is damaged.
pub(crate) fn entries(piece: &Bytes, group: GroupId) -> Option<Vec<Arc<Entry>>> {
    let mut reader = PieceReader { piece, rest: piece, base: 0, stamp: 0, proposer: None, carrier: None };
    let mut entries = Vec::new();
    while !reader.rest.is_empty() {
        let run = reader.next_run()?;
        entries.push(run::into_entry(run, group, reader.proposer?)?);
    }
    Some(entries)
}

/// The rest of a piece, and what it says of the last run.
struct PieceReader<'a> {
    piece: &'a Bytes,
    rest: &'a [u8],
    base: u64,
    stamp: u64,
    proposer: Option<Proposer>,
    /// The payload that has the dependencies of the present entry.
    carrier: Option<&'a [u8]>,
}

impl PieceReader<'_> {
    fn next_number(&mut self) -> Option<u64> {
        decode_varint(&mut self.rest).ok()
    }

    /// The next run, without its proposer.
    fn next_run(&mut self) -> Option<Excerpt> {
        let flags = self.next_number().filter(|flags| flags & !(BEGINS_ENTRY | SHARES_DEPENDENCIES) == 0)?;
        self.base = self.next_number()?.checked_add(self.base)?;
        if flags & BEGINS_ENTRY != 0 {
            self.stamp = self.next_number()?.wrapping_add(self.stamp);
            self.proposer = Some(Proposer {
                node: NodeId::new(self.next_number()?),
                boot: BootEpoch::new(self.next_number()?),
                sequence: Sequence::new(self.next_number()?),
            });
            self.carrier = None;
        }
        let length = usize::try_from(self.next_number()?).ok().filter(|length| *length > 0)?;
        let bytes = self.rest.split_off(..length)?;
        let payload = if flags & SHARES_DEPENDENCIES == 0 {
            if !dependencies(bytes).0.is_empty() {
                self.carrier = Some(bytes);
            }
            self.piece.slice_ref(bytes)
        } else {
            let mut payload = bytes.to_vec();
            append_dependencies(&mut payload, dependencies(self.carrier?));
            payload.into()
        };
        Some(Excerpt { base: self.base, stamp: self.stamp, payload, proposer: Vec::new() })
    }
}
