//! The placement table of the meta group, and what else decides where replicas are.
//!
//! Invariant: a row changes only from the version that its planner has seen, and no replica id is given out twice.

use std::collections::BTreeMap;

use holdfast_cluster::placement::PlacementRow;
use holdfast_log::GroupId;
use prost::Message as _;

use crate::changes::Changes;

/// First byte of the key of a group's row, of a node's settings, and of the pause.
pub(super) const KEYS: [u8; 3] = *b"pds";
const ROW: u8 = KEYS[0];
const NODE: u8 = KEYS[1];
const PAUSE: u8 = KEYS[2];

/// An operation on the placement.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PlacementOp {
    /// New versions of rows.
    #[prost(message, repeated, tag = "1")]
    pub rows: Vec<PlacementRow>,
    /// Changes of nodes.
    #[prost(message, repeated, tag = "2")]
    pub nodes: Vec<NodeChange>,
    /// Pauses the moves, or resumes them.
    #[prost(bool, optional, tag = "3")]
    pub paused: Option<bool>,
}

/// A change of a node's settings. A field that is `None` stays as it is.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct NodeChange {
    /// The node.
    #[prost(uint64, tag = "1")]
    pub node: u64,
    /// Its zone; empty for none.
    #[prost(string, optional, tag = "2")]
    pub zone: Option<String>,
    /// Length of its maintenance from now on, in milliseconds. 0 ends it.
    #[prost(uint64, optional, tag = "3")]
    pub maintenance: Option<u64>,
    /// The boot after which it is replaced.
    #[prost(uint64, optional, tag = "4")]
    pub replaced_boot: Option<u64>,
}

/// Settings of a node for the placement.
#[derive(Clone, PartialEq, Eq, prost::Message)]
struct NodeSettings {
    /// Its zone, `cluster.zone`.
    #[prost(string, optional, tag = "1")]
    zone: Option<String>,
    /// Group time at which its maintenance ends, ms since 1970. Until then it is not replaced automatically.
    #[prost(uint64, optional, tag = "2")]
    maintenance_until: Option<u64>,
    /// Its replicas move to other nodes as long as this is its last boot.
    #[prost(uint64, optional, tag = "3")]
    replaced_boot: Option<u64>,
}

/// The rows of all groups, and the settings of the nodes.
#[derive(Debug, Default)]
pub struct PlacementTable {
    rows: BTreeMap<GroupId, PlacementRow>,
    nodes: BTreeMap<u64, NodeSettings>,
    paused: bool,
}

impl PlacementTable {
    /// Applies an operation at the group time `stamp`. `highest_node` is the highest number that a node ever had:
    /// session groups and partitions without a row use node numbers as replica ids.
    pub(super) fn apply(&mut self, op: &PlacementOp, stamp: u64, highest_node: u64, changes: &mut Changes) {
        for row in &op.rows {
            let group = GroupId::new(row.group);
            let old = self.rows.get(&group);
            if row.version == old.map_or(0, |old| old.version) + 1 && !row.targets.is_empty() {
                let next_replica = row.next_replica.max(old.map_or(highest_node + 1, |old| old.next_replica));
                let row = PlacementRow { next_replica, ..row.clone() };
                changes.put([&[ROW][..], &row.group.to_be_bytes()].concat(), &row);
                self.rows.insert(group, row);
            }
        }
        for change in &op.nodes {
            let node = self.nodes.entry(change.node).or_default();
            if let Some(zone) = &change.zone {
                node.zone = Some(zone.clone()).filter(|zone| !zone.is_empty());
            }
            if let Some(millis) = change.maintenance {
                node.maintenance_until = (millis > 0).then(|| stamp.saturating_add(millis));
            }
            node.replaced_boot = change.replaced_boot.or(node.replaced_boot);
            changes.put([&[NODE][..], &change.node.to_be_bytes()].concat(), node);
        }
        if let Some(paused) = op.paused {
            self.paused = paused;
            changes.put(vec![PAUSE], &paused);
        }
    }

    /// Adds one stored row. `None`: it cannot be decoded.
    pub(super) fn load(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        match key.split_first()? {
            (&ROW, _) => {
                let row = PlacementRow::decode(value).ok()?;
                self.rows.insert(GroupId::new(row.group), row);
            }
            (&NODE, node) => {
                self.nodes
                    .insert(u64::from_be_bytes(node.try_into().ok()?), NodeSettings::decode(value).ok()?);
            }
            _ => self.paused = bool::decode(value).ok()?,
        }
        Some(())
    }

    /// The row of a group. The meta group has none, and no group has one before all founders have started.
    pub fn row(&self, group: GroupId) -> Option<&PlacementRow> {
        self.rows.get(&group)
    }

    /// The zone of a node.
    pub fn zone(&self, node: u64) -> Option<&str> {
        self.nodes.get(&node)?.zone.as_deref()
    }

    /// End of a node's maintenance, if that is after the group time `now`.
    pub fn maintenance_until(&self, node: u64, now: u64) -> Option<u64> {
        self.nodes.get(&node)?.maintenance_until.filter(|until| now < *until)
    }

    /// The boot after which a node is replaced.
    pub(super) fn replaced_boot(&self, node: u64) -> Option<u64> {
        self.nodes.get(&node)?.replaced_boot
    }

    /// Whether an operator has paused the moves.
    pub fn is_paused(&self) -> bool {
        self.paused
    }
}

#[cfg(test)]
mod tests {
    use holdfast_log::NodeId;

    use super::*;

    const GROUP: GroupId = GroupId::new(1);

    #[test]
    fn a_row_changes_only_from_the_version_that_was_seen_and_survives_a_restart() {
        let (mut table, mut changes) = (PlacementTable::default(), Changes::default());
        let row =
            |version, node| PlacementRow { version, ..PlacementRow::first(GROUP, &[NodeId::new(node)]) };
        let nodes =
            vec![NodeChange { node: 2, zone: Some("a".into()), maintenance: Some(50), replaced_boot: None }];
        let op = PlacementOp { rows: vec![row(2, 1), row(1, 2), row(1, 3)], nodes, paused: Some(true) };
        table.apply(&op, 100, 7, &mut changes);
        let mut loaded = PlacementTable::default();
        for (key, value) in &changes.rows {
            loaded.load(key, value.as_ref().unwrap()).unwrap();
        }
        for table in [table, loaded] {
            assert_eq!(table.row(GROUP), Some(&PlacementRow { next_replica: 8, ..row(1, 2) }));
            assert_eq!([149, 150].map(|now| table.maintenance_until(2, now)), [Some(150), None]);
            assert!(table.is_paused() && table.zone(2) == Some("a"));
        }
    }
}
