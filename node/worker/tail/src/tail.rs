//! The entries of one partition.

use std::collections::VecDeque;
use std::sync::Arc;

use holdfast_log::Entry;
use holdfast_node_channel::arrivals::Piece;

/// Tail of one partition.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    /// Each with its end, so that a search loads no entry.
    pub(crate) pieces: VecDeque<(u64, Piece)>,
    /// Next offset. Every session has the messages below it, or lags.
    pub(crate) next: u64,
    /// From this offset on, everything that the feed has brought is in memory.
    pub(crate) first: u64,
    /// From this offset on, the feed has brought whole entries.
    pub(crate) whole_from: u64,
}

impl Tail {
    pub(crate) fn at(next: u64) -> Self {
        Self { pieces: VecDeque::new(), next, first: next, whole_from: next }
    }

    #[inline]
    pub(crate) fn at_or_after(&self, offset: u64) -> Option<&Arc<Entry>> {
        entries_above(&self.pieces.get(self.index_of(offset))?.1, offset).first()
    }

    /// The entries that end above an offset.
    pub(crate) fn entries_from(&self, offset: u64) -> impl Iterator<Item = &Arc<Entry>> {
        self.pieces.range(self.index_of(offset)..).flat_map(move |(_, piece)| entries_above(piece, offset))
    }

    #[inline]
    fn index_of(&self, offset: u64) -> usize {
        self.pieces.partition_point(|(end, _)| *end <= offset)
    }
}

/// The entries of a piece that end above an offset.
#[inline]
fn entries_above(piece: &Piece, offset: u64) -> &[Arc<Entry>] {
    let entries = piece.entries();
    &entries[entries.partition_point(|entry| entry.end().get() <= offset)..]
}
