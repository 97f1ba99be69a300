//! Topic Filters that nodes have reported to this one as the leader of partitions. One table holds all of them,
//! so a record is matched once for any number of nodes.
//!
//! A connected node gets all QoS 0 messages of a partition until its filters are complete for the term of these messages.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use holdfast_log::NodeId;
use holdfast_node_base::message::Record;
use holdfast_node_base::routing::{Partition, hash};

use super::filter_table::{FilterTable, SetId};
use crate::message::ChangeKind;

/// Cached topics; a power of two.
const CACHE_ENTRIES: usize = 1_024;

/// The interest of all nodes.
#[derive(Debug, Default)]
pub struct RemoteInterest {
    /// The other nodes that are connected.
    connected: BTreeSet<NodeId>,
    /// Nodes that have begun to report. This node is among them if it leads a partition that is not local.
    nodes: BTreeMap<NodeId, NodeInterest>,
    table: FilterTable,
    cache: Vec<CachedNodes>,
}

#[derive(Debug, Default)]
struct NodeInterest {
    /// Filters by the partition that they cover; `None`: all partitions.
    filters: BTreeMap<Option<Partition>, SetId>,
    /// The term for which the filters of a partition are complete.
    complete: BTreeMap<Partition, u64>,
    version: u64,
    acknowledged: u64,
}

#[derive(Debug, Default)]
struct CachedNodes {
    topic: String,
    /// Version of the table.
    version: Option<u64>,
    nodes: Vec<NodeId>,
}

/// The QoS 0 messages of a batch that one node gets.
#[derive(Debug, PartialEq, Eq)]
pub struct NodeRecords {
    /// The node.
    pub node: NodeId,
    /// Number of the messages.
    pub count: u32,
    /// Their records.
    pub records: Bytes,
}

/// Some records of a batch. They are copied only if others lie between them.
#[derive(Debug, Default)]
struct RecordSelection {
    count: u32,
    copied: Vec<u8>,
    /// Bytes of the batch that follow the copied ones.
    last: Range<usize>,
}

impl RecordSelection {
    fn add(&mut self, record: Range<usize>, batch: &[u8]) {
        self.count += 1;
        if record.start == self.last.end {
            self.last.end = record.end;
        } else {
            self.copied.extend_from_slice(&batch[std::mem::replace(&mut self.last, record)]);
        }
    }

    fn into_bytes(mut self, batch: &Bytes) -> Bytes {
        if self.copied.is_empty() {
            return batch.slice(self.last);
        }
        self.copied.extend_from_slice(&batch[self.last]);
        self.copied.into()
    }
}

impl RemoteInterest {
    /// `seed` is the key of the hashes of filters. It differs for each process.
    pub fn new(seed: u64) -> Self {
        Self { table: FilterTable::new(seed), ..Self::default() }
    }

    /// Forgets the interest of a node whose connection has begun or ended.
    pub fn set_connected(&mut self, node: NodeId, connected: bool) {
        self.remove_node(node);
        if connected {
            self.connected.insert(node);
        } else {
            self.connected.remove(&node);
        }
    }

    fn remove_node(&mut self, node: NodeId) {
        let filters = self.nodes.remove(&node).unwrap_or_default().filters;
        filters.into_values().for_each(|set| self.table.drop_set(set));
    }

    /// Frees the memory of some cleared filters. Returns whether more are left.
    pub fn remove_cleared(&mut self) -> bool {
        self.table.remove_dropped()
    }

    /// Applies a change that a node reports. Returns `false` if it is ignored: it was meant for an earlier connection.
    pub fn apply(&mut self, node: NodeId, partition: Option<Partition>, kind: &ChangeKind) -> bool {
        if partition.is_none() && matches!(kind, ChangeKind::Clear(())) {
            self.remove_node(node);
            self.nodes.insert(node, NodeInterest::default());
        }
        let Some(interest) = self.nodes.get_mut(&node) else { return false };
        match (kind, partition) {
            (ChangeKind::Add(filter), _) => {
                let set =
                    *interest.filters.entry(partition).or_insert_with(|| self.table.add_set(node, partition));
                self.table.insert(set, filter);
            }
            (ChangeKind::Remove(filter), _) => {
                if let Some(set) = interest.filters.get(&partition) {
                    self.table.remove(*set, filter);
                }
            }
            (ChangeKind::Complete(term), Some(partition)) => {
                interest.complete.insert(partition, *term);
            }
            (ChangeKind::Clear(()), Some(cleared)) => {
                interest.complete.remove(&cleared);
                if let Some(set) = interest.filters.remove(&partition) {
                    self.table.drop_set(set);
                }
            }
            _ => {}
        }
        true
    }

    /// Notes that the changes of a node up to `version` are applied.
    pub fn set_version(&mut self, node: NodeId, version: u64) {
        if let Some(interest) = self.nodes.get_mut(&node) {
            interest.version = version;
        }
    }

    /// The version of a node's interest.
    pub fn version(&self, node: NodeId) -> u64 {
        self.nodes.get(&node).map_or(0, |interest| interest.version)
    }

    /// Acknowledges applied changes. `send` returns `false` if there is no room; the version is then sent later.
    pub fn acknowledge(&mut self, mut send: impl FnMut(NodeId, u64) -> bool) {
        for (node, interest) in &mut self.nodes {
            if interest.acknowledged != interest.version && send(*node, interest.version) {
                interest.acknowledged = interest.version;
            }
        }
    }

    /// Whether a node has reported all its filters of a partition for this term.
    pub fn is_complete(&self, node: NodeId, partition: Partition, term: u64) -> bool {
        self.nodes.get(&node).and_then(|interest| interest.complete.get(&partition)) == Some(&term)
    }

    /// Whether another node is connected.
    pub fn has_peers(&self) -> bool {
        !self.connected.is_empty()
    }

    /// The term in which no other node wants QoS 0 messages of a partition, if there is one.
    pub fn unwanted_term(&self, partition: Partition) -> Option<u64> {
        let mut terms = self.connected.iter().map(|node| {
            let interest = self.nodes.get(node)?;
            let has_none = |cover| interest.filters.get(&cover).is_none_or(|set| self.table.is_empty(*set));
            interest.complete.get(&partition).copied().filter(|_| has_none(None) && has_none(Some(partition)))
        });
        let first = terms.next()??;
        terms.all(|term| term == Some(first)).then_some(first)
    }

    /// The part of a batch of QoS 0 messages that each other node gets. Nodes that get nothing are left out.
    pub fn select(&mut self, partition: Partition, term: u64, batch: &Bytes) -> Vec<NodeRecords> {
        let mut selections: Vec<_> =
            self.connected.iter().map(|node| (*node, RecordSelection::default())).collect();
        let (mut end, mut count) = (0, 0);
        // The bytes come from another node: damaged records are not forwarded.
        while let Some((record, rest)) = Record::decode(&batch[end..]) {
            let start = std::mem::replace(&mut end, batch.len() - rest.len());
            for node in self.interested_nodes(partition, record.topic) {
                if let Ok(at) = selections.binary_search_by_key(node, |(node, _)| *node) {
                    selections[at].1.add(start..end, batch);
                }
            }
            count += 1;
        }
        let selected = selections.into_iter().map(|(node, selection)| {
            if self.is_complete(node, partition, term) {
                NodeRecords { node, count: selection.count, records: selection.into_bytes(batch) }
            } else {
                NodeRecords { node, count, records: batch.slice(..end) }
            }
        });
        selected.filter(|selected| selected.count > 0).collect()
    }

    /// Nodes with a filter that matches this topic, each once. `partition` is that of the topic.
    pub fn interested_nodes(&mut self, partition: Partition, topic: &str) -> &[NodeId] {
        if self.cache.is_empty() {
            self.cache.resize_with(CACHE_ENTRIES, CachedNodes::default);
        }
        let at = usize::try_from(hash(topic.as_bytes()) % CACHE_ENTRIES as u64).expect("below the size");
        let (cached, version) = (&mut self.cache[at], Some(self.table.version()));
        if cached.version != version || cached.topic != topic {
            cached.version = version;
            topic.clone_into(&mut cached.topic);
            cached.nodes.clear();
            self.table.matches(partition, topic, &mut cached.nodes);
            cached.nodes.sort_unstable();
            cached.nodes.dedup();
        }
        &cached.nodes
    }
}
