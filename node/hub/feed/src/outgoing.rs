//! The feed of one partition to one node, at the leader: its offset, and the batch that it sends next.
//!
//! Invariant: a batch has all selected records of its range, and names only proposals that end in that range.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_log::{Entry, NodeId, Proposer};
use holdfast_node_base::routing::Partition;

use crate::batch_queue::BatchQueue;
use crate::message::FeedBatch;
use crate::piece::PieceBuilder;
use crate::run::Run;

/// Bytes of a piece with several entries, about. A worker delivers a piece without a pause.
pub(crate) const PIECE_BYTES_MAX: usize = 64 * 1024;

/// The last entry with records that a node has proposed to a partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LastProposal {
    pub(crate) proposer: Proposer,
    /// The offset after its records.
    pub(crate) end: u64,
}

/// What a feed needs to queue a batch.
pub(crate) struct Outlet<'a> {
    pub(crate) queue: &'a mut BatchQueue,
    /// Version of the interest of its node.
    pub(crate) version: u64,
    /// Those of its partition, by their nodes.
    pub(crate) last_proposals: &'a BTreeMap<NodeId, LastProposal>,
}

/// One feed. Times are monotonic.
#[derive(Debug)]
pub(crate) struct OutgoingFeed {
    partition: Partition,
    /// End of the last batch.
    pub(crate) reported: u64,
    /// Bytes of the entries between `reported` and `next`.
    pub(crate) unreported_bytes: u64,
    /// The records that were selected from them.
    piece: PieceBuilder,
    /// Next offset to match.
    pub(crate) next: u64,
    /// Offset from which records are matched with the newest filter.
    pub(crate) complete_from: u64,
    /// No record has matched from this offset on.
    pub(crate) matches_below: u64,
    pub(crate) behind_since: Option<Duration>,
    /// The proposers whose paths the fed node has asked for, each with the time of its last question.
    pub(crate) awaited: BTreeMap<NodeId, Duration>,
}

impl OutgoingFeed {
    pub(crate) fn at(partition: Partition, next: u64) -> Self {
        Self {
            partition,
            reported: next,
            unreported_bytes: 0,
            piece: PieceBuilder::default(),
            next,
            complete_from: next,
            matches_below: next,
            behind_since: None,
            awaited: BTreeMap::new(),
        }
    }

    /// Bytes of the records that are selected and not queued.
    pub(crate) fn open_bytes(&self) -> usize {
        self.piece.len()
    }

    /// Moves past an entry without selected records.
    pub(crate) fn pass(&mut self, entry: &Entry) {
        self.next = entry.end().get();
        self.unreported_bytes += entry.bytes();
    }

    /// Moves past an entry with these runs. [`OutgoingFeed::finish_piece`] has to follow in the same turn.
    pub(crate) fn advance(&mut self, entry: &Entry, runs: &[Run], outlet: &mut Outlet<'_>) {
        if runs.is_empty() {
            return self.pass(entry);
        }
        let bytes: usize = runs.iter().map(|run| run.bytes.len()).sum();
        if self.piece.len() + bytes > PIECE_BYTES_MAX {
            self.finish_piece(outlet);
        }
        self.pass(entry);
        self.matches_below = self.next;
        let before = self.piece.len();
        self.piece.push(entry, runs);
        outlet.queue.open_bytes += self.piece.len() - before;
    }

    /// Continues at `end` without the records before it.
    pub(crate) fn skip_to(&mut self, end: u64, outlet: &mut Outlet<'_>) {
        self.finish_piece(outlet);
        // The node sees the gap in the offsets. Sessions read it with their own filters, so it lacks none.
        *self = Self { complete_from: self.complete_from, ..Self::at(self.partition, end) };
    }

    /// Queues the selected records, if there are any.
    pub(crate) fn finish_piece(&mut self, outlet: &mut Outlet<'_>) {
        if !self.piece.is_empty() {
            self.report(outlet);
        }
    }

    /// Queues a batch, with or without records.
    pub(crate) fn report(&mut self, outlet: &mut Outlet<'_>) {
        let batch = self.take_batch(outlet);
        outlet.queue.open_bytes -= batch.piece.len();
        outlet.queue.push(batch);
    }

    /// The batch for all offsets that were matched since the last one.
    fn take_batch(&mut self, outlet: &Outlet<'_>) -> FeedBatch {
        let mut batch = FeedBatch {
            partition: self.partition.get().into(),
            from: self.reported,
            through: self.next,
            version: outlet.version,
            complete_from: self.complete_from,
            piece: self.piece.take(),
            ..FeedBatch::default()
        };
        for last in self.awaited.keys().filter_map(|node| outlet.last_proposals.get(node)) {
            // A feed that is behind has not come to it yet, and one that has skipped it leaves it to the question.
            if self.reported < last.end && last.end <= self.next {
                batch.add_passed(last.proposer);
            }
        }
        self.reported = self.next;
        self.unreported_bytes = 0;
        batch
    }
}
