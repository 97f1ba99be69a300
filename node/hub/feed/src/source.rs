//! The sending side of feeds: committed records of this node's replicas, selected for each node that has opened a feed.
//!
//! A feed is an offset. While it is at the end of its partition, it gets each entry when that is applied. Otherwise it
//! reads the log: after it was resumed, and after its node had no room. No feed waits for another one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use holdfast_log::{Entry, NodeId};
use holdfast_node_base::message::records;
use holdfast_node_base::routing::Partition;
use prost::Message;

use crate::interest::RemoteInterest;
use crate::message::{ChangeKind, FeedBatch};
use crate::sparse::{SparseBuilder, SparseExcerpt};

/// Bytes of batches in one frame, about.
const FRAME_BYTES: usize = 256 * 1024;
/// Bytes that wait for the lane to a node. Beyond them its feeds stand still.
pub(crate) const QUEUE_BYTES_MAX: usize = 2 << 20;
/// Batches without records that a full queue takes until its next frame is sent. Subscriptions wait for them.
const EXTRA_REPORTS_MAX: usize = 2_048;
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
/// Time after which a full lane is tried again.
const RETRY_INTERVAL: Duration = Duration::from_millis(2);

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
    feeds: BTreeMap<Partition, BTreeMap<NodeId, OutgoingFeed>>,
    queues: BTreeMap<NodeId, BatchQueue>,
    /// Feeds that have to reach the end of their partition and report it.
    due: BTreeSet<(Partition, NodeId)>,
    progress_at: Duration,
    /// Time of the next progress report of all feeds. Until then only feeds that have skipped many bytes report.
    all_reports_at: Duration,
    selection: Selection,
}

/// The records of the present entry that each node wants.
#[derive(Debug, Default)]
struct Selection {
    /// The nodes, sorted. The builder at the same index has their records.
    fed: Vec<NodeId>,
    builders: Vec<SparseBuilder>,
}

#[derive(Debug)]
struct OutgoingFeed {
    partition: Partition,
    /// End of the last batch.
    reported: u64,
    /// Bytes of the entries between `reported` and `next`.
    unreported_bytes: u64,
    /// Next offset to match.
    next: u64,
    /// Offset from which records are matched with the newest filter.
    complete_from: u64,
    /// No record has matched from this offset on.
    matches_below: u64,
    behind_since: Option<Duration>,
}

/// Batches that wait for the lane to one node.
#[derive(Debug, Default)]
struct BatchQueue {
    /// Batches of each frame, and their bytes.
    frames: VecDeque<(Vec<FeedBatch>, usize)>,
    bytes: usize,
    /// Batches without records that were queued without room since the last frame was sent.
    extra_reports: usize,
    retry_at: Duration,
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
            let open = self.feeds.iter().filter(|(_, feeds)| feeds.contains_key(&node));
            let open: Vec<Partition> = open.map(|(partition, _)| *partition).collect();
            return open.into_iter().for_each(|partition| self.apply(node, Some(partition), kind, logs));
        };
        match kind {
            ChangeKind::OpenFeed(()) => self.open(node, partition, logs.end(partition)),
            ChangeKind::ResumeFeed(from) => self.open(node, partition, *from),
            ChangeKind::Clear(()) | ChangeKind::CloseFeed(()) => {
                if let Some(feeds) = self.feeds.get_mut(&partition) {
                    feeds.remove(&node);
                }
            }
            ChangeKind::Add(_) => {
                if let Some(feed) = self.feeds.get_mut(&partition).and_then(|feeds| feeds.get_mut(&node)) {
                    feed.complete_from = feed.next;
                    self.report_soon(partition, node);
                }
            }
            ChangeKind::Remove(_) | ChangeKind::Complete(_) => {}
        }
    }

    fn open(&mut self, node: NodeId, partition: Partition, from: u64) {
        self.feeds.entry(partition).or_default().insert(node, OutgoingFeed::at(partition, from));
        self.report_soon(partition, node);
    }

    /// Closes the feeds of a node whose connection has ended.
    pub fn remove_node(&mut self, node: NodeId) {
        self.queues.remove(&node);
        for feeds in self.feeds.values_mut() {
            feeds.remove(&node);
        }
    }

    /// Lets a feed report its offset without waiting for the interval.
    pub fn report_soon(&mut self, partition: Partition, node: NodeId) {
        self.due.insert((partition, node));
    }

    /// An offset that the feed of a node reaches with the last record that is selected for it below `end`.
    /// `None`: the node has no feed here.
    pub fn matches_below(&self, partition: Partition, node: NodeId, end: u64) -> Option<u64> {
        let feed = self.feeds.get(&partition)?.get(&node)?;
        Some(if feed.next >= end { feed.matches_below } else { end })
    }

    /// Passes an applied entry to the feeds that have come up to it and have room.
    pub fn entry_applied(&mut self, partition: Partition, entry: &Entry, interest: &mut RemoteInterest) {
        let Some(feeds) = self.feeds.get_mut(&partition).filter(|feeds| !feeds.is_empty()) else { return };
        self.selection.select(partition, entry, interest, feeds.keys().copied());
        for (node, feed) in feeds {
            let selected = self.selection.take(*node, entry);
            if feed.next >= entry.end().get() {
                continue;
            }
            let queue = self.queues.entry(*node).or_default();
            if feed.next >= entry.base.get() && (queue.has_room() || selected.is_none()) {
                feed.advance(entry, selected, interest.version(*node), queue);
            } else {
                self.due.insert((partition, *node));
            }
        }
    }

    /// Schedules the reports that are due in this interval.
    fn begin_report_interval(&mut self, now: Duration, logs: &impl PartitionLogs) {
        self.progress_at = now + PROGRESS_INTERVAL;
        let mut bytes_min = PROGRESS_BYTES_MIN;
        if now >= self.all_reports_at {
            let nodes = u32::try_from(self.queues.len()).expect("few nodes");
            let interval = (PROGRESS_INTERVAL_PER_NODE * nodes.max(1)).min(PROGRESS_INTERVAL_MAX);
            (bytes_min, self.all_reports_at) = (0, now + interval);
        }
        self.schedule_reports(bytes_min, logs);
    }

    /// Lets the feeds report that have unreported offsets, and have passed at least these bytes.
    pub fn schedule_reports(&mut self, bytes_min: u64, logs: &impl PartitionLogs) {
        let feeds = self.feeds.values().flatten();
        let advanced = feeds.filter(|(_, feed)| feed.reported < logs.end(feed.partition));
        let due = advanced.filter(|(_, feed)| feed.unreported_bytes >= bytes_min);
        self.due.extend(due.map(|(node, feed)| (feed.partition, *node)));
    }

    /// Reads the log for feeds that are behind, and reports offsets. Returns whether more can be read at once.
    pub fn catch_up(
        &mut self,
        now: Duration,
        interest: &mut RemoteInterest,
        logs: &impl PartitionLogs,
    ) -> bool {
        if now >= self.progress_at {
            self.begin_report_interval(now, logs);
        }
        let mut read = 0;
        self.due.retain(|&(partition, node)| {
            let Some(feed) = self.feeds.get_mut(&partition).and_then(|feeds| feeds.get_mut(&node)) else {
                return false;
            };
            let (queue, end, version) =
                (self.queues.entry(node).or_default(), logs.end(partition), interest.version(node));
            let is_late = now >= *feed.behind_since.get_or_insert(now) + BEHIND_MAX;
            let may_report = queue.has_room() || queue.extra_reports < EXTRA_REPORTS_MAX;
            while feed.next < end && (is_late && may_report || queue.has_room() && read < READ_BYTES_MAX) {
                let entries = if is_late { Vec::new() } else { logs.read(partition, feed.next) };
                if entries.is_empty() {
                    // The node sees the gap in the offsets. Sessions read it with their own filters, so it lacks none.
                    *feed = OutgoingFeed {
                        complete_from: feed.complete_from,
                        ..OutgoingFeed::at(partition, end)
                    };
                }
                for entry in entries {
                    read += entry.bytes();
                    self.selection.select(partition, &entry, interest, std::iter::once(node));
                    feed.advance(&entry, self.selection.take(node, &entry), version, queue);
                }
            }
            let is_done = feed.next >= end && may_report;
            if is_done {
                feed.behind_since = None;
                queue.extra_reports += usize::from(!queue.has_room());
                queue.push(feed.take_batch(FeedBatch::default(), version));
            }
            !is_done
        });
        read >= READ_BYTES_MAX
    }

    /// Sends the queued batches. `send` returns `false` if the lane is full. Returns whether feeds have got room.
    pub fn send(&mut self, now: Duration, mut send: impl FnMut(NodeId, Vec<FeedBatch>) -> bool) -> bool {
        let mut got_room = false;
        for (node, queue) in self.queues.iter_mut().filter(|(_, queue)| now >= queue.retry_at) {
            let had_room = queue.has_room();
            while let Some((batches, bytes)) = queue.frames.front() {
                if !send(*node, batches.clone()) {
                    queue.retry_at = now + RETRY_INTERVAL;
                    break;
                }
                queue.bytes -= bytes;
                queue.frames.pop_front();
                queue.extra_reports = 0;
            }
            got_room |= !had_room && queue.has_room();
        }
        got_room
    }
}

impl OutgoingFeed {
    fn at(partition: Partition, next: u64) -> Self {
        Self {
            partition,
            reported: next,
            unreported_bytes: 0,
            next,
            complete_from: next,
            matches_below: next,
            behind_since: None,
        }
    }

    /// Moves past an entry, and queues the records that were selected from it.
    fn advance(&mut self, entry: &Entry, selected: Option<FeedBatch>, version: u64, queue: &mut BatchQueue) {
        self.next = entry.end().get();
        self.unreported_bytes += entry.bytes();
        if let Some(records) = selected {
            self.matches_below = self.next;
            queue.push(self.take_batch(records, version));
        }
    }

    /// The batch for all offsets that were matched since the last one. `records` has only those.
    fn take_batch(&mut self, records: FeedBatch, version: u64) -> FeedBatch {
        self.unreported_bytes = 0;
        let (partition, from) =
            (self.partition.get().into(), std::mem::replace(&mut self.reported, self.next));
        FeedBatch {
            partition,
            from,
            through: self.next,
            version,
            complete_from: self.complete_from,
            ..records
        }
    }
}

impl BatchQueue {
    fn has_room(&self) -> bool {
        self.bytes < QUEUE_BYTES_MAX
    }

    fn push(&mut self, batch: FeedBatch) {
        let size = batch.encoded_len();
        self.bytes += size;
        match self.frames.back_mut().filter(|(_, bytes)| *bytes + size <= FRAME_BYTES) {
            Some((batches, bytes)) => {
                batches.push(batch);
                *bytes += size;
            }
            None => self.frames.push_back((vec![batch], size)),
        }
    }
}

impl Selection {
    /// Selects the records of an entry for the `fed` nodes, which are sorted. Each record is matched once.
    ///
    /// The caller has to take the records of each of these nodes.
    fn select(
        &mut self,
        partition: Partition,
        entry: &Entry,
        interest: &mut RemoteInterest,
        fed: impl Iterator<Item = NodeId>,
    ) {
        self.fed.clear();
        self.fed.extend(fed);
        if self.builders.len() < self.fed.len() {
            self.builders.resize_with(self.fed.len(), SparseBuilder::default);
        }
        let mut walk = records(&entry.payload);
        for number in 0.. {
            let rest = walk.rest();
            let Some(record) = walk.next() else { return };
            let bytes = &rest[..rest.len() - walk.rest().len()];
            for node in interest.interested_nodes(partition, record.topic) {
                if let Ok(at) = self.fed.binary_search(node) {
                    self.builders[at].push(entry, number, &record, bytes);
                }
            }
        }
    }

    /// A batch that has only the selected records of a node. `None`: there are none.
    fn take(&mut self, node: NodeId, entry: &Entry) -> Option<FeedBatch> {
        let sparse: SparseExcerpt = self.builders[self.fed.binary_search(&node).ok()?].take(entry)?;
        Some(FeedBatch { sparse: Some(sparse), ..FeedBatch::default() })
    }
}
