//! The sending side of feeds: committed records of this node's replicas, selected for each node that has opened a feed.
//!
//! A feed is an offset. While it is at the end of its partition, it gets each entry when that is applied. Otherwise it
//! reads the log: after it was resumed, and after its node had no room. No feed waits for another one.
//!
//! The records of a turn leave as one piece for each feed. The lockstep commits a round in one turn, so nothing waits for that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_log::{Entry, NodeId};
use holdfast_node_base::fault::Fault;
use holdfast_node_base::routing::Partition;

use crate::batch_queue::BatchQueue;
use crate::interest::RemoteInterest;
use crate::message::{ChangeKind, FeedBatch};
use crate::outgoing::{LastProposal, OutgoingFeed, Outlet};
use crate::selection::Selection;

/// Bytes of the log that all feeds together read in one call.
const READ_BYTES_MAX: u64 = 2 << 20;
/// Time after which a feed that is behind skips to the end. The sessions of its node then read the rest at their own pace.
pub(crate) const BEHIND_MAX: Duration = Duration::from_secs(2);
/// Interval at which feeds without matching records report their offsets.
pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);
/// Bytes of the log that a feed has to pass to report at that interval.
pub(crate) const PROGRESS_BYTES_MIN: u64 = 16 * 1024;
/// Interval for feeds that have passed fewer bytes, for each node that is fed. With a fixed interval, the frames of reports
/// would grow with the square of the number of nodes.
const PROGRESS_INTERVAL_PER_NODE: Duration = Duration::from_secs(1);
/// Upper limit of that interval.
pub(crate) const PROGRESS_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// Time for which a feed names the proposals of a node after a question about its path.
pub(crate) const AWAITED_LIFE: Duration = Duration::from_secs(10);

/// The applied entries of this node's replicas.
pub trait PartitionLogs {
    /// The next offset of a partition.
    fn end(&self, partition: Partition) -> u64;
    /// Some entries, without a gap, from the one that holds `from` on. Empty if it cannot be read.
    fn read(&self, partition: Partition, from: u64) -> Vec<Arc<Entry>>;
}

/// The feeds that nodes have opened here.
#[derive(Debug, Default)]
pub struct FeedSources {
    /// A fault that is injected to test the checkers.
    pub fault: Option<Fault>,
    partitions: BTreeMap<Partition, FedPartition>,
    queues: BTreeMap<NodeId, BatchQueue>,
    /// Feeds that have begun a piece in this turn.
    begun: Vec<(Partition, NodeId)>,
    /// Feeds that have to reach the end of their partition and report it.
    due: BTreeSet<(Partition, NodeId)>,
    progress_at: Duration,
    /// Time of the next progress report of all feeds. Until then only feeds that have skipped many bytes report.
    all_reports_at: Duration,
    selection: Selection,
}

/// The feeds of one partition.
#[derive(Debug, Default)]
struct FedPartition {
    feeds: BTreeMap<NodeId, OutgoingFeed>,
    /// By the node that has proposed them.
    last_proposals: BTreeMap<NodeId, LastProposal>,
}

impl FeedSources {
    /// Applies a change of a node's interest. `None` stands for all partitions.
    pub fn apply(
        &mut self,
        node: NodeId,
        partition: Option<Partition>,
        kind: &ChangeKind,
        logs: &impl PartitionLogs,
    ) {
        let Some(partition) = partition else {
            let open = self.partitions.iter().filter(|(_, fed)| fed.feeds.contains_key(&node));
            let open: Vec<Partition> = open.map(|(partition, _)| *partition).collect();
            return open.into_iter().for_each(|partition| self.apply(node, Some(partition), kind, logs));
        };
        match kind {
            ChangeKind::OpenFeed(()) => self.open(node, partition, logs.end(partition)),
            ChangeKind::ResumeFeed(from) => self.open(node, partition, *from),
            ChangeKind::Clear(()) | ChangeKind::CloseFeed(()) => self.close(node, partition),
            ChangeKind::Add(_) => {
                if let Some(feed) = self.feed_mut(partition, node) {
                    feed.complete_from = feed.next;
                    self.report_soon(partition, node);
                }
            }
            ChangeKind::Remove(_) | ChangeKind::Complete(_) => {}
        }
    }

    fn feed_mut(&mut self, partition: Partition, node: NodeId) -> Option<&mut OutgoingFeed> {
        self.partitions.get_mut(&partition)?.feeds.get_mut(&node)
    }

    fn open(&mut self, node: NodeId, partition: Partition, from: u64) {
        self.close(node, partition);
        self.partitions.entry(partition).or_default().feeds.insert(node, OutgoingFeed::at(partition, from));
        self.report_soon(partition, node);
    }

    /// Ends a feed and drops its piece. The node takes nothing of it any more.
    fn close(&mut self, node: NodeId, partition: Partition) {
        if let Some(feed) = self.partitions.get_mut(&partition).and_then(|fed| fed.feeds.remove(&node))
            && let Some(queue) = self.queues.get_mut(&node)
        {
            queue.open_bytes -= feed.open_bytes();
        }
    }

    /// Closes the feeds of a node whose connection has ended.
    pub fn remove_node(&mut self, node: NodeId) {
        self.queues.remove(&node);
        for fed in self.partitions.values_mut() {
            fed.feeds.remove(&node);
        }
    }

    /// Lets a feed report its offset without waiting for the interval.
    pub fn report_soon(&mut self, partition: Partition, node: NodeId) {
        self.due.insert((partition, node));
    }

    /// A node has asked how far the proposals of `proposer` have come. For a while its feed says so with each batch.
    ///
    /// Most fleets never ask, because each device publishes to one partition. Their batches and workers are spared the list.
    pub fn report_proposals(&mut self, partition: Partition, node: NodeId, proposer: NodeId, now: Duration) {
        if let Some(feed) = self.feed_mut(partition, node) {
            feed.awaited.insert(proposer, now);
        }
    }

    /// An offset that the feed of a node reaches with the last record that is selected for it below `end`.
    /// `None`: the node has no feed here.
    pub fn matches_below(&self, partition: Partition, node: NodeId, end: u64) -> Option<u64> {
        let feed = self.partitions.get(&partition)?.feeds.get(&node)?;
        Some(if feed.next >= end { feed.matches_below } else { end })
    }

    /// Passes an applied entry to the feeds that have come up to it and have room.
    pub fn entry_applied(&mut self, partition: Partition, entry: &Entry, interest: &mut RemoteInterest) {
        let Some(fed) = self.partitions.get_mut(&partition).filter(|fed| !fed.feeds.is_empty()) else {
            return;
        };
        let FedPartition { feeds, last_proposals } = fed;
        let mut last = LastProposal { proposer: entry.proposer, end: entry.end().get() };
        if Fault::ProgressPassesFeed.is_in(self.fault) {
            last.proposer.sequence = last.proposer.sequence.next();
        }
        last_proposals.insert(entry.proposer.node, last);
        self.selection.select(partition, entry, interest, feeds.keys().copied());
        for ((&node, feed), runs) in feeds.iter_mut().zip(self.selection.runs()) {
            if feed.next >= entry.end().get() {
                continue;
            }
            let is_at_entry = feed.next >= entry.base.get();
            let loses_runs = Fault::PieceLosesEntry.is_in(self.fault) && feed.open_bytes() > 0;
            if is_at_entry && (runs.is_empty() || loses_runs) {
                feed.pass(entry);
                continue;
            }
            let queue = self.queues.entry(node).or_default();
            if !is_at_entry || !queue.has_room() {
                self.due.insert((partition, node));
                continue;
            }
            if feed.open_bytes() == 0 {
                self.begun.push((partition, node));
            }
            let version = interest.version(node);
            feed.advance(entry, runs, &mut Outlet { queue, version, last_proposals });
        }
    }

    /// Schedules the reports that are due in this interval, and forgets old questions about paths.
    fn begin_report_interval(&mut self, now: Duration, logs: &impl PartitionLogs) {
        self.progress_at = now + PROGRESS_INTERVAL;
        let mut bytes_min = PROGRESS_BYTES_MIN;
        if now >= self.all_reports_at {
            let nodes = u32::try_from(self.queues.len()).expect("few nodes");
            let interval = (PROGRESS_INTERVAL_PER_NODE * nodes.max(1)).min(PROGRESS_INTERVAL_MAX);
            (bytes_min, self.all_reports_at) = (0, now + interval);
        }
        self.schedule_reports(bytes_min, logs);
        for feed in self.partitions.values_mut().flat_map(|fed| fed.feeds.values_mut()) {
            feed.awaited.retain(|_, asked_at| now < *asked_at + AWAITED_LIFE);
        }
    }

    /// Lets the feeds report that have unreported offsets, and have passed at least these bytes.
    pub fn schedule_reports(&mut self, bytes_min: u64, logs: &impl PartitionLogs) {
        for (partition, fed) in &self.partitions {
            let advanced = fed.feeds.iter().filter(|(_, feed)| feed.reported < logs.end(*partition));
            let due = advanced.filter(|(_, feed)| feed.unreported_bytes >= bytes_min);
            self.due.extend(due.map(|(node, _)| (*partition, *node)));
        }
    }

    /// Reads the log for feeds that are behind, and queues the pieces and reports of this turn. Returns whether more can be
    /// read at once.
    pub fn catch_up(
        &mut self,
        now: Duration,
        interest: &mut RemoteInterest,
        logs: &impl PartitionLogs,
    ) -> bool {
        if now >= self.progress_at {
            self.begin_report_interval(now, logs);
        }
        let read_bytes = self.advance_due_feeds(now, interest, logs);
        self.finish_pieces(interest);
        read_bytes >= READ_BYTES_MAX
    }

    /// Brings the due feeds to the end of their partitions, as far as there is room. Returns the bytes that it has read.
    fn advance_due_feeds(
        &mut self,
        now: Duration,
        interest: &mut RemoteInterest,
        logs: &impl PartitionLogs,
    ) -> u64 {
        let mut read = 0;
        self.due.retain(|&(partition, node)| {
            let Some(FedPartition { feeds, last_proposals }) = self.partitions.get_mut(&partition) else {
                return false;
            };
            let Some(feed) = feeds.get_mut(&node) else { return false };
            let queue = self.queues.entry(node).or_default();
            let may_report = queue.takes_report();
            let outlet = &mut Outlet { queue, version: interest.version(node), last_proposals };
            let end = logs.end(partition);
            let is_late = now >= *feed.behind_since.get_or_insert(now) + BEHIND_MAX;
            while feed.next < end
                && (is_late && may_report || outlet.queue.has_room() && read < READ_BYTES_MAX)
            {
                let entries = if is_late { Vec::new() } else { logs.read(partition, feed.next) };
                if entries.is_empty() {
                    feed.skip_to(end, outlet);
                }
                for entry in entries {
                    read += entry.bytes();
                    self.selection.select(partition, &entry, interest, std::iter::once(node));
                    feed.advance(&entry, &self.selection.runs()[0], outlet);
                }
            }
            let is_done = feed.next >= end && may_report;
            if is_done {
                feed.behind_since = None;
                outlet.queue.count_report();
                feed.report(outlet);
            } else {
                feed.finish_piece(outlet);
            }
            !is_done
        });
        read
    }

    /// Queues the pieces that the applied entries of this turn have begun.
    fn finish_pieces(&mut self, interest: &RemoteInterest) {
        for (partition, node) in self.begun.drain(..) {
            if let Some(FedPartition { feeds, last_proposals }) = self.partitions.get_mut(&partition)
                && let Some(feed) = feeds.get_mut(&node)
                && let Some(queue) = self.queues.get_mut(&node)
            {
                let version = interest.version(node);
                feed.finish_piece(&mut Outlet { queue, version, last_proposals });
            }
        }
    }

    /// Sends the queued batches. `send` returns `false` if the lane is full. Returns whether feeds have got room.
    pub fn send(&mut self, now: Duration, mut send: impl FnMut(NodeId, Vec<FeedBatch>) -> bool) -> bool {
        let mut got_room = false;
        for (node, queue) in &mut self.queues {
            got_room |= queue.send(now, |batches| send(*node, batches));
        }
        got_room
    }
}
