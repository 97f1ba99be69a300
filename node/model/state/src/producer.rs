//! Producer epochs: a node proposes records under one, and a fence makes partitions refuse it.

use std::collections::BTreeMap;

use prost::Message as _;

use crate::changes::Changes;

/// A producer epoch. Those of one node are ordered by time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct ProducerEpoch {
    /// The node.
    #[prost(uint64, tag = "1")]
    pub node: u64,
    /// Its boot epoch.
    #[prost(uint64, tag = "2")]
    pub boot: u64,
    /// Number of fences that the boot has outlived.
    #[prost(uint32, tag = "3")]
    pub number: u32,
}

impl ProducerEpoch {
    /// The epoch with which a boot begins.
    pub fn first(node: u64, boot: u64) -> Self {
        Self { node, boot, number: 0 }
    }

    /// An epoch that is above all others of a boot.
    pub fn last(node: u64, boot: u64) -> Self {
        Self { node, boot, number: u32::MAX }
    }

    /// Whether it stands for its whole boot.
    pub fn is_last(self) -> bool {
        self.number == u32::MAX
    }

    fn key(self, tag: u8) -> Vec<u8> {
        [&[tag][..], &self.node.to_be_bytes()].concat()
    }
}

/// One producer epoch of each node, which only rises.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct HighestEpochs(BTreeMap<u64, ProducerEpoch>);

impl HighestEpochs {
    /// The epoch of a node.
    pub fn get(&self, node: u64) -> Option<ProducerEpoch> {
        self.0.get(&node).copied()
    }

    /// The epochs of all nodes.
    pub fn iter(&self) -> impl Iterator<Item = ProducerEpoch> {
        self.0.values().copied()
    }

    /// Whether the epoch of the node is at least `producer`.
    pub fn includes(&self, producer: ProducerEpoch) -> bool {
        self.get(producer.node) >= Some(producer)
    }

    /// Raises the epoch of a node. Returns whether it was lower.
    pub fn raise(&mut self, producer: ProducerEpoch) -> bool {
        let rises = !self.includes(producer);
        if rises {
            self.0.insert(producer.node, producer);
        }
        rises
    }

    /// Raises the epoch of a node, and writes it to a row whose key begins with `tag`.
    pub(crate) fn raise_stored(&mut self, tag: u8, producer: ProducerEpoch, changes: &mut Changes) {
        if self.raise(producer) {
            changes.put(producer.key(tag), &producer);
        }
    }

    /// Adds a stored row. Returns `false` if it is damaged.
    #[must_use]
    pub fn load(&mut self, key: &[u8], value: &[u8]) -> bool {
        let (Some(tag), Ok(producer)) = (key.first(), ProducerEpoch::decode(value)) else { return false };
        producer.key(*tag) == key && self.raise(producer)
    }
}
