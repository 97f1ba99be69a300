//! The receiving side of a feed: the source of a partition's records for the workers of this node, and their next offset.
//!
//! Invariant: the workers get each offset at most once and in order, whatever the source. If offsets are skipped while a
//! filter covers the partition, the workers are told, and their sessions read the log.

use std::sync::Arc;

use holdfast_log::{Entry, NodeId};
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::SelectedRecords;
use holdfast_node_channel::arrivals::EntrySummary;

use crate::interest::LocalInterest;
use crate::message::{ChangeKind, FeedBatch};
use crate::piece;

/// The feed of one partition to this node.
#[derive(Debug)]
pub struct FeedSink {
    partition: Partition,
    source: FeedSource,
    /// Next offset for the workers. It never falls.
    next: u64,
    /// Whether sessions may follow the feed, so that the next source has to continue at `next`.
    started: bool,
    /// Version of this node's interest in the last batch of the present source.
    version: Option<u64>,
    /// Offset from which the feed has the records for all filters of that version.
    complete_from: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FeedSource {
    /// No filter covers the partition, and it is not local.
    Closed,
    /// The leader is unknown or not connected.
    Missing,
    /// This node's replica, which gives whole entries.
    Replica,
    /// The node at which this version of the interest has opened the feed.
    Leader { node: NodeId, opened_in: u64 },
}

impl FeedSink {
    /// A closed feed.
    pub fn new(partition: Partition) -> Self {
        Self {
            partition,
            source: FeedSource::Closed,
            next: 0,
            started: false,
            version: None,
            complete_from: 0,
        }
    }

    /// A closed feed whose partition has no further message below `next`.
    pub fn at(partition: Partition, next: u64) -> Self {
        Self { next, complete_from: next, ..Self::new(partition) }
    }

    /// Next offset for the workers.
    pub fn next(&self) -> u64 {
        self.next
    }

    /// Whether the workers have got all that they will get below `offset`.
    pub fn has_reached(&self, offset: u64) -> bool {
        self.source == FeedSource::Closed || self.next >= offset
    }

    /// Whether records below `offset` may still come.
    pub fn expects_records_below(&self, offset: u64) -> bool {
        self.started && self.next < offset
    }

    /// Whether the records come from this node's replica.
    pub fn follows_replica(&self) -> bool {
        self.source == FeedSource::Replica
    }

    /// An offset from which the feed has the records for the filters of `version`; `None`: the source has not said so yet.
    pub fn complete_from(&self, version: u64) -> Option<u64> {
        let is_filtered = !matches!(self.source, FeedSource::Closed | FeedSource::Replica);
        (!is_filtered || self.version >= Some(version)).then_some(self.complete_from)
    }

    /// Opens the feed at the node that gets the filters of the partition, or closes it if there are no filters.
    pub fn follow_leader(&mut self, interest: &mut LocalInterest) {
        if !interest.covers(self.partition) {
            self.started = false;
            return self.set_source(FeedSource::Closed, interest);
        }
        match (interest.leader(self.partition), self.source) {
            (None, _) => self.set_source(FeedSource::Missing, interest),
            (Some(leader), FeedSource::Leader { node, .. }) if node == leader => {}
            (Some(node), _) => {
                let open =
                    if self.started { ChangeKind::ResumeFeed(self.next) } else { ChangeKind::OpenFeed(()) };
                interest.push(self.partition, open);
                self.set_source(FeedSource::Leader { node, opened_in: interest.version() }, interest);
            }
        }
    }

    /// Continues with this node's replica, whose next offset is `end`. Returns the gap for the workers, if there is one.
    pub fn follow_replica(&mut self, end: u64, interest: &mut LocalInterest) -> Option<SelectedRecords> {
        self.set_source(FeedSource::Replica, interest);
        self.advance(end, end, Vec::new())
    }

    fn set_source(&mut self, source: FeedSource, interest: &mut LocalInterest) {
        let former = std::mem::replace(&mut self.source, source);
        if former == source {
            return;
        }
        if matches!(former, FeedSource::Leader { node, .. } if interest.leader(self.partition) == Some(node))
        {
            interest.push(self.partition, ChangeKind::CloseFeed(()));
        }
        (self.version, self.complete_from) = (None, self.next);
    }

    /// Notes that the connection to a node has ended, and with it the feeds from there.
    pub fn remove_node(&mut self, removed: NodeId) {
        if matches!(self.source, FeedSource::Leader { node, .. } if node == removed) {
            self.source = FeedSource::Missing;
        }
    }

    /// Whether the workers are to get an entry of this node's replica.
    pub fn accept_entry(&mut self, entry: &Entry) -> bool {
        let is_next = self.source == FeedSource::Replica && entry.base.get() == self.next;
        if is_next {
            self.next = entry.end().get();
        }
        is_next
    }

    /// The new records of a batch. A batch of a former source is dropped: it may lack the records of newer filters.
    pub fn accept_batch(
        &mut self,
        sender: NodeId,
        batch: FeedBatch,
        interest: &LocalInterest,
    ) -> Option<SelectedRecords> {
        let FeedSource::Leader { node, opened_in } = self.source else { return None };
        if sender == node && (opened_in..=interest.version()).contains(&batch.version) {
            self.version = Some(batch.version);
            self.complete_from = self.complete_from.max(batch.complete_from);
        } else if !interest.keeps_former_leaders {
            return None;
        }
        let (from, through) = (batch.from.min(batch.through), batch.through);
        let passed = batch.passed_proposals().collect();
        match self.new_entries(&batch) {
            Some(entries) => Some(SelectedRecords { passed, ..self.advance(from, through, entries)? }),
            None => {
                tracing::warn!(%sender, partition = %self.partition, "skipped damaged records of a feed: sessions read them from the log");
                self.advance(through, through, Vec::new())
            }
        }
    }

    /// The records of a batch from the next offset on; `None`: they are damaged or out of order.
    fn new_entries(&self, batch: &FeedBatch) -> Option<Vec<Arc<Entry>>> {
        let mut entries = piece::entries(&batch.piece, self.partition.group())?;
        entries.retain(|entry| entry.end().get() > self.next);
        let mut end = batch.from.max(self.next);
        for entry in &entries {
            if entry.base.get() < end || entry.end().get() > batch.through {
                return None;
            }
            end = entry.end().get();
        }
        Some(entries)
    }

    fn advance(&mut self, from: u64, through: u64, entries: Vec<Arc<Entry>>) -> Option<SelectedRecords> {
        let is_first = !std::mem::replace(&mut self.started, true);
        if is_first {
            // The source may have skipped offsets already. No session reads them, so no subscription may start there.
            self.complete_from = self.complete_from.max(from);
        }
        if through <= self.next {
            return None;
        }
        let from = from.max(std::mem::replace(&mut self.next, through));
        let summary = EntrySummary::of(&entries);
        let passed = Vec::new();
        Some(SelectedRecords { partition: self.partition, is_first, from, through, entries, summary, passed })
    }
}
