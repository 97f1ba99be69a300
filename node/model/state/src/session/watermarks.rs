//! Delivery watermarks in a session group. They are the positions of the connected sessions that keep up.
//!
//! A watermark counts only for the sessions that follow it at its place in the log. Later ones may have passed messages
//! that a former owner did not deliver.

use std::collections::BTreeMap;

use super::key;
use super::record::{Owner, Position, Positions, SessionRecord};
use crate::changes::Changes;

/// The delivery watermarks of a node. Each of its durable sessions has finished the messages below them, or has
/// committed a window of its own.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Watermark {
    /// The node.
    #[prost(uint64, tag = "1")]
    pub node: u64,
    /// Boot epoch of the node.
    #[prost(uint64, tag = "2")]
    pub boot: u64,
    /// Counts the watermarks of the boot. Their offsets never fall.
    #[prost(uint64, tag = "3")]
    pub number: u64,
    /// Next offsets of the partitions that durable sessions of the boot have read.
    #[prost(message, required, tag = "4")]
    pub next: Positions,
    /// Number of the session group that keeps the newest watermark of the node for all others.
    #[prost(uint32, tag = "5")]
    pub home_group: u32,
    /// Id of the cluster. After a recovery other groups may lack the windows that this watermark has waited for.
    #[prost(string, tag = "6")]
    pub cluster_id: String,
}

impl Watermark {
    /// Orders the watermarks of one node.
    pub fn version(&self) -> (u64, u64) {
        (self.boot, self.number)
    }
}

/// The watermarks that sessions of one group have followed, and those whose home group it is.
#[derive(Debug, Default)]
pub(super) struct Watermarks {
    group: u32,
    by_node: BTreeMap<u64, Watermark>,
}

impl Watermarks {
    pub(super) fn new(group: u32) -> Self {
        Self { group, by_node: BTreeMap::new() }
    }

    pub(super) fn get(&self, node: u64) -> Option<&Watermark> {
        self.by_node.get(&node)
    }

    /// Adds a stored row.
    pub(super) fn load(&mut self, watermark: Watermark) {
        self.by_node.insert(watermark.node, watermark);
    }

    /// Whether the group would store this watermark.
    pub(super) fn needs(&self, new: &Watermark) -> bool {
        let stored = self.get(new.node);
        let is_followed = stored.is_some_and(|old| old.boot == new.boot);
        (is_followed || new.home_group == self.group)
            && stored.is_none_or(|old| old.version() < new.version())
    }

    /// Applies a watermark.
    pub(super) fn advance(&mut self, new: &Watermark, changes: &mut Changes) {
        if self.needs(new) {
            self.put(new.clone(), changes);
        }
    }

    /// Notes that a session follows the watermark of its owner's node.
    pub(super) fn follow(&mut self, Owner { node, boot, .. }: Owner, changes: &mut Changes) {
        if self.get(node).is_none_or(|old| old.boot < boot) {
            self.put(Watermark { node, boot, ..Watermark::default() }, changes);
        }
    }

    fn put(&mut self, watermark: Watermark, changes: &mut Changes) {
        changes.put(key::watermark(watermark.node), &watermark);
        self.load(watermark);
    }

    /// Removes the watermark of a closed boot. The home group keeps it, because other groups may close the boot later.
    pub(super) fn close_boot(&mut self, node: u64, boot: u64, changes: &mut Changes) {
        if self.get(node).is_some_and(|old| old.boot <= boot && old.home_group != self.group) {
            self.by_node.remove(&node);
            changes.delete(key::watermark(node));
        }
    }
}

/// The positions of a session: in each partition that it reads, the higher of its window and its watermark.
pub(super) fn positions(record: &SessionRecord, followed: Option<&Positions>) -> Positions {
    let Some(watermark) = followed else { return record.window.next.clone() };
    // A shared subscription has a cursor of its own.
    let plain = record.subscriptions.iter().filter(|one| !one.filter.starts_with("$share/"));
    let mut read = Vec::new();
    for subscription in plain {
        let before = read.len();
        read.extend(subscription.starts.iter().filter_map(|Position { partition, .. }| {
            Some(Position { partition, next: watermark.get(partition)? })
        }));
        if read.len() - before == watermark.len() {
            break;
        }
    }
    record.window.next.iter().chain(read).collect()
}
