//! The stored records that one turn of the hub passes on. All workers share one list, and the hashes of its topics.

use std::ops::Range;
use std::sync::Arc;

use holdfast_log::{Entry, Proposer};
use holdfast_node_base::message::{Record, records};
use holdfast_node_base::routing::Partition;
use holdfast_node_sieve::TopicHashes;

/// Entries and records of feeds, in the order of their arrival.
#[derive(Debug, Default)]
pub struct Arrivals {
    /// Each with the numbers of its records in this list.
    pieces: Vec<(Piece, Range<usize>)>,
    /// The hashes of their topics.
    pub hashes: TopicHashes,
}

/// The next records of one partition.
#[derive(Debug)]
pub enum Piece {
    /// A committed entry of a local partition.
    Entry(Partition, Arc<Entry>),
    /// Records of a feed.
    Selected(Arc<SelectedRecords>),
}

/// The records in a range of offsets that match the interest of this node.
#[derive(Debug)]
pub struct SelectedRecords {
    /// The partition.
    pub partition: Partition,
    /// Whether the feed begins here. Otherwise offsets between the last range and this one have to be read from the log.
    pub is_first: bool,
    /// First offset of the range.
    pub from: u64,
    /// First offset after the range.
    pub through: u64,
    /// The records, in the order of their offsets.
    pub entries: Vec<Arc<Entry>>,
    /// What each worker needs of all these entries.
    pub summary: EntrySummary,
    /// The last proposals of some nodes in the range, whether or not their records match.
    pub passed: Vec<Proposer>,
}

/// Figures of some entries. With them a worker need not look at those that have nothing for it.
#[derive(Debug, Default)]
pub struct EntrySummary {
    /// The sum of their bytes.
    pub bytes: u64,
    /// Their proposers, once for all parts of one entry.
    pub proposers: Vec<Proposer>,
}

impl EntrySummary {
    /// That of these entries.
    pub fn of(entries: &[Arc<Entry>]) -> Self {
        let mut proposers: Vec<_> = entries.iter().map(|entry| entry.proposer).collect();
        proposers.dedup();
        Self { bytes: entries.iter().map(|entry| entry.bytes()).sum(), proposers }
    }
}

impl Piece {
    /// Its entries.
    #[inline]
    pub fn entries(&self) -> &[Arc<Entry>] {
        match self {
            Self::Entry(_, entry) => std::slice::from_ref(entry),
            Self::Selected(records) => &records.entries,
        }
    }

    /// Their bytes.
    #[inline]
    pub fn bytes(&self) -> u64 {
        match self {
            Self::Entry(_, entry) => entry.bytes(),
            Self::Selected(records) => records.summary.bytes,
        }
    }
}

impl Arrivals {
    /// Appends a piece.
    pub fn push(&mut self, piece: Piece) {
        let first = self.record_count();
        let count: usize = piece.entries().iter().map(|entry| entry.count as usize).sum();
        self.pieces.push((piece, first..first + count));
    }

    /// The pieces, each with the numbers of its records.
    #[inline]
    pub fn pieces(&self) -> &[(Piece, Range<usize>)] {
        &self.pieces
    }

    /// Number of all records.
    #[inline]
    pub fn record_count(&self) -> usize {
        self.pieces.last().map_or(0, |(_, records)| records.end)
    }

    /// The topic of each record.
    pub fn topics(&self) -> impl Iterator<Item = &str> {
        self.sources().flat_map(|(_, mut rest)| {
            std::iter::from_fn(move || {
                let (record, more) = Record::decode(rest)?;
                rest = more;
                Some(record.topic)
            })
        })
    }

    /// The records of each entry, with the index of the entry in its piece.
    pub fn sources(&self) -> impl Iterator<Item = (u32, &[u8])> + Clone {
        let entries = self.pieces.iter().flat_map(|(piece, _)| (0..).zip(piece.entries()));
        entries.map(|(at, entry)| (at, records(&entry.payload).rest()))
    }
}
