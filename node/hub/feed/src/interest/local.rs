//! Topic Filters of this node's sessions, which it reports to the leaders of the partitions.
//!
//! ```text
//! to a node that begins to lead its first partition:   Clear, the filters that cover all partitions
//! to the new leader of a partition:                    the filters of this partition alone, Complete with the term
//! afterwards:                                          each change, as a new version
//! to the former leader:                                Clear of the partition
//! from each leader:                                    the highest version that it has applied
//! ```
//!
//! Messages of one connection arrive in order or not at all, so comparing versions is enough.
//!
//! Invariant: when a SUBSCRIBE is answered, the leader of every covered partition sends the messages that match it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use holdfast_log::NodeId;
use holdfast_node_base::routing::{Cover, Partition};
use holdfast_node_channel::FilterChange;
use prost::Message;

use crate::message::{ChangeKind, InterestChange, InterestUpdate};

/// Approximate bytes of filters in one message.
const MESSAGE_BYTES: usize = 128 * 1024;
/// Messages to one node in a turn. Proposals use the same lane.
const MESSAGES_MAX: usize = 2;
/// Changes in one message.
const CHANGES_MAX: usize = 1_024;

/// The interest of this node, and which version each leader knows.
#[derive(Debug)]
pub struct LocalInterest {
    /// Filters that cover all partitions.
    wide: Filters,
    /// Filters that cover one partition, by partition.
    narrow: Vec<Filters>,
    /// The node that gets the filters of each partition.
    leaders: Vec<Option<PartitionLeader>>,
    version: u64,
    peers: BTreeMap<NodeId, PeerProgress>,
    /// Injected fault: a former leader is not told, so it continues to feed.
    pub keeps_former_leaders: bool,
}

/// The leader of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionLeader {
    /// Its node.
    pub node: NodeId,
    /// The term in which it leads.
    pub term: u64,
}

#[derive(Clone, Debug, Default)]
struct Filters {
    /// Number of workers that use each filter.
    counts: BTreeMap<Arc<str>, u32>,
    /// Version that added the newest filter.
    added_in: u64,
}

/// A connected node that leads partitions or has led some.
#[derive(Debug, Default)]
struct PeerProgress {
    /// Number of partitions whose filters it gets.
    partitions: usize,
    unsent: VecDeque<Unsent>,
    /// Highest version that it has applied.
    acknowledged: u64,
}

#[derive(Debug)]
enum Unsent {
    /// A change, with the version that it completes.
    Change(InterestChange, Option<u64>),
    /// The filters of a partition, or the wide ones, from a bound on. They are read when it is their turn: later changes of them
    /// follow all the same.
    Filters(Option<Partition>, Bound<Arc<str>>),
}

impl Unsent {
    fn change(partition: Option<Partition>, kind: ChangeKind, version: Option<u64>) -> Self {
        let partition = partition.map(|partition| u32::from(partition.get()));
        Self::Change(InterestChange { partition, kind: Some(kind) }, version)
    }
}

impl LocalInterest {
    /// Versions are counted from `version`. It differs for each process, so that no answer to an earlier one fits.
    pub fn new(partitions: u16, version: u64) -> Self {
        Self {
            wide: Filters::default(),
            narrow: vec![Filters::default(); usize::from(partitions)],
            leaders: vec![None; usize::from(partitions)],
            version,
            peers: BTreeMap::new(),
            keeps_former_leaders: false,
        }
    }

    /// The newest version.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Number of the filters that cover all partitions.
    pub fn wide_len(&self) -> usize {
        self.wide.counts.len()
    }

    /// The lowest version that has all present filters of a partition.
    pub fn needed_version(&self, partition: Partition) -> u64 {
        self.wide.added_in.max(self.narrow[partition.index()].added_in)
    }

    /// Whether a filter covers the partition.
    pub fn covers(&self, partition: Partition) -> bool {
        !self.wide.counts.is_empty() || !self.narrow[partition.index()].counts.is_empty()
    }

    /// The node that gets the filters of a partition.
    pub fn leader(&self, partition: Partition) -> Option<NodeId> {
        self.leaders[partition.index()].map(|leader| leader.node)
    }

    /// Whether the leader of a partition forwards all QoS 0 messages that the filters of `version` match. A leader that
    /// does not get the filters forwards everything.
    pub fn is_known(&self, partition: Partition, version: u64) -> bool {
        let peer = self.leader(partition).and_then(|node| self.peers.get(&node));
        peer.is_none_or(|peer| peer.acknowledged >= version)
    }

    /// Adds or removes a filter of a worker. Returns whether it is the first or the last one with this cover.
    pub fn change(&mut self, change: FilterChange, cover: Cover) -> bool {
        let FilterChange { filter, wanted, .. } = change;
        let (partition, filters) = match cover {
            Cover::None => return false,
            Cover::One(partition) => (Some(partition), &mut self.narrow[partition.index()]),
            Cover::All => (None, &mut self.wide),
        };
        let count = filters.counts.entry(Arc::clone(&filter)).or_default();
        let before = *count;
        *count = if wanted { before + 1 } else { before.saturating_sub(1) };
        if *count == 0 {
            filters.counts.remove(&filter);
        }
        let kind = match (before, wanted) {
            (0, true) => ChangeKind::Add(filter.to_string()),
            (1, false) => ChangeKind::Remove(filter.to_string()),
            _ => return false,
        };
        if wanted {
            filters.added_in = self.version + 1;
        }
        let is_first_or_last = filters.counts.len() == usize::from(wanted);
        if let Some(partition) = partition {
            self.push(partition, kind);
        } else {
            self.version += 1;
            for peer in self.peers.values_mut().filter(|peer| peer.partitions > 0) {
                peer.push(None, kind.clone(), Some(self.version));
            }
        }
        is_first_or_last
    }

    /// Queues a change for the leader of a partition, as a new version.
    pub fn push(&mut self, partition: Partition, kind: ChangeKind) {
        self.version += 1;
        if let Some(peer) = self.leader(partition).and_then(|node| self.peers.get_mut(&node)) {
            peer.push(Some(partition), kind, Some(self.version));
        }
    }

    /// Sets the node that gets the filters of a partition.
    pub fn set_leader(&mut self, partition: Partition, leader: Option<PartitionLeader>) {
        let former = self.leader(partition);
        if std::mem::replace(&mut self.leaders[partition.index()], leader) == leader {
            return;
        }
        let moved = former != self.leader(partition);
        if let Some(peer) = former.filter(|_| moved).and_then(|node| self.peers.get_mut(&node)) {
            peer.partitions -= 1;
            if !self.keeps_former_leaders {
                peer.push((peer.partitions > 0).then_some(partition), ChangeKind::Clear(()), None);
            }
        }
        let Some(PartitionLeader { node, term }) = leader else { return };
        if moved {
            let peer = self.peers.entry(node).or_default();
            if peer.partitions == 0 {
                peer.push(None, ChangeKind::Clear(()), None);
                peer.push_filters(None, &self.wide);
            }
            peer.partitions += 1;
            peer.push_filters(Some(partition), &self.narrow[partition.index()]);
        }
        self.push(partition, ChangeKind::Complete(term));
    }

    /// Forgets a node whose connection has ended.
    pub fn remove_peer(&mut self, node: NodeId) {
        self.peers.remove(&node);
        for leader in &mut self.leaders {
            leader.take_if(|leader| leader.node == node);
        }
    }

    /// Notes the version that a node has applied.
    pub fn acknowledged(&mut self, node: NodeId, version: u64) {
        if let Some(peer) = self.peers.get_mut(&node).filter(|_| version <= self.version) {
            peer.acknowledged = peer.acknowledged.max(version);
        }
    }

    /// Sends changes to the leaders. `send` returns `false` if there is no room; the changes then stay queued. Returns
    /// whether more can be sent at once.
    pub fn send(&mut self, mut send: impl FnMut(NodeId, InterestUpdate) -> bool) -> bool {
        let mut more = false;
        for (node, peer) in &mut self.peers {
            more |= (0..MESSAGES_MAX).all(|_| {
                peer.read_filters(&self.wide, &self.narrow);
                peer.send_next(|update| send(*node, update))
            });
        }
        more
    }
}

impl PeerProgress {
    fn push(&mut self, partition: Option<Partition>, kind: ChangeKind, version: Option<u64>) {
        self.unsent.push_back(Unsent::change(partition, kind, version));
    }

    fn push_filters(&mut self, partition: Option<Partition>, filters: &Filters) {
        if filters.counts.len() > CHANGES_MAX {
            return self.unsent.push_back(Unsent::Filters(partition, Bound::Unbounded));
        }
        for filter in filters.counts.keys() {
            self.push(partition, ChangeKind::Add(filter.to_string()), None);
        }
    }

    /// Makes changes of the next filters, if it is their turn.
    fn read_filters(&mut self, wide: &Filters, narrow: &[Filters]) {
        while let Some(Unsent::Filters(partition, from)) =
            self.unsent.pop_front_if(|first| matches!(first, Unsent::Filters(..)))
        {
            let all = &partition.map_or(wide, |partition| &narrow[partition.index()]).counts;
            let next: Vec<_> =
                all.range((from, Bound::Unbounded)).map(|(filter, _)| filter).take(CHANGES_MAX).collect();
            if let Some(last) = next.last() {
                self.unsent.push_front(Unsent::Filters(partition, Bound::Excluded(Arc::clone(last))));
            }
            for filter in next.into_iter().rev() {
                self.unsent.push_front(Unsent::change(partition, ChangeKind::Add(filter.to_string()), None));
            }
        }
    }

    /// Sends one message. Returns `false` if there is none, or no room.
    fn send_next(&mut self, send: impl FnOnce(InterestUpdate) -> bool) -> bool {
        let (mut update, mut bytes) = (InterestUpdate::default(), 0);
        for unsent in self.unsent.iter().take(CHANGES_MAX) {
            let Unsent::Change(change, version) = unsent else { break };
            update.changes.push(change.clone());
            update.version = version.or(update.version);
            bytes += change.encoded_len();
            if bytes >= MESSAGE_BYTES {
                break;
            }
        }
        let count = update.changes.len();
        let sent = count > 0 && send(update);
        if sent {
            self.unsent.drain(..count);
        }
        sent
    }
}
