//! The stages of a reshape, as the meta group stores them. docs/internals/reshape.md has the protocol.
//!
//! Invariant: a change of the stage closes all boots, so each boot belongs to one stage.

use std::collections::BTreeMap;

use holdfast_cluster::shape::{ClusterShape, SealedPartitions};
use holdfast_log::GroupId;
use prost::Message as _;

use crate::changes::Changes;

/// First byte of the key of the stage, and of that of a new group.
pub(super) const KEYS: [u8; 2] = *b"rg";
const STAGE: u8 = KEYS[0];
const NEW_GROUP: u8 = KEYS[1];

/// A stage of a reshape. No node serves clients in any of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum ReshapeStage {
    /// Session groups publish their wills, and freeze.
    Drain = 0,
    /// Nothing is proposed any more, so partitions have their ends.
    Seal = 1,
    /// The cluster has its new shape, and rows move to their new groups.
    Move = 2,
    /// Session groups thaw, and sealed partitions delete their rows.
    Open = 3,
}

/// What an operator has asked for.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ReshapePlan {
    /// The shape before the reshape.
    #[prost(message, required, tag = "1")]
    pub from: ClusterShape,
    /// Number of new partitions. `None`: the open ones stay open, and keep their rules.
    #[prost(uint32, optional, tag = "2")]
    pub partitions: Option<u32>,
    /// Number of session groups afterwards, a multiple of that before.
    #[prost(uint32, tag = "3")]
    pub session_groups: u32,
    /// Routing rules of the new partitions, sorted.
    #[prost(string, repeated, tag = "4")]
    pub routing_rules: Vec<String>,
}

impl ReshapePlan {
    /// The shape afterwards, if the open partitions end at these offsets.
    pub fn shape(&self, ends: &[u64]) -> ClusterShape {
        let mut shape = ClusterShape { session_groups: self.session_groups, ..self.from.clone() };
        if let Some(partitions) = self.partitions {
            let routing_rules = std::mem::replace(&mut shape.routing_rules, self.routing_rules.clone());
            shape.sealed.push(SealedPartitions { ends: ends.to_vec(), routing_rules });
            shape.partitions += partitions;
        }
        shape
    }
}

/// A group that a reshape has added. Each of its founders needs these values, however late it learns of them.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct NewGroup {
    /// Number of the group.
    #[prost(uint32, tag = "1")]
    pub group: u32,
    /// The founders. Their numbers are the ids of their replicas.
    #[prost(uint64, repeated, tag = "2")]
    pub nodes: Vec<u64>,
    /// The first offset of a partition, or the counter of a session group.
    #[prost(uint64, tag = "3")]
    pub start: u64,
    /// Group time of its founding, ms.
    #[prost(uint64, tag = "4")]
    pub stamp: u64,
}

/// Begins a reshape, or its next stage.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ReshapeOp {
    /// The [`ReshapeRow::changes`] that the proposer has seen. With any other number nothing changes.
    #[prost(uint64, tag = "1")]
    pub changes: u64,
    /// Only at the beginning.
    #[prost(message, optional, tag = "2")]
    pub plan: Option<ReshapePlan>,
    /// Only at the end of [`ReshapeStage::Seal`]: the ends of the open partitions.
    #[prost(uint64, repeated, tag = "3")]
    pub ends: Vec<u64>,
    /// Only then: the new groups.
    #[prost(message, repeated, tag = "4")]
    pub groups: Vec<NewGroup>,
}

/// The last reshape.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ReshapeRow {
    /// Counts the changes of the stage, in all reshapes.
    #[prost(uint64, tag = "1")]
    pub changes: u64,
    /// `None`: the reshape is complete.
    #[prost(enumeration = "ReshapeStage", optional, tag = "2")]
    stage: Option<i32>,
    /// Its plan.
    #[prost(message, required, tag = "3")]
    pub plan: ReshapePlan,
    /// By node: the last boot of earlier stages.
    #[prost(btree_map = "uint64, uint64", tag = "4")]
    pub closed_boots: BTreeMap<u64, u64>,
    /// Group time of its beginning, ms.
    #[prost(uint64, tag = "5")]
    pub began: u64,
}

/// The last reshape, and the groups that all reshapes have added.
#[derive(Debug, Default)]
pub struct Reshapes {
    /// The last one.
    pub last: ReshapeRow,
    groups: BTreeMap<GroupId, NewGroup>,
}

impl Reshapes {
    /// `None`: no reshape is under way.
    pub fn stage(&self) -> Option<ReshapeStage> {
        self.last.stage.map(|_| self.last.stage())
    }

    /// Whether the last boot of a node was ended by a change of the stage.
    pub fn is_resuming(&self, node: u64, last_boot: u64) -> bool {
        last_boot > 0 && self.last.closed_boots.get(&node) == Some(&last_boot)
    }

    /// The groups that reshapes have added since the last recovery.
    pub fn new_groups(&self) -> impl Iterator<Item = &NewGroup> {
        self.groups.values()
    }

    /// Whether an operation counts in a cluster of this shape.
    pub(super) fn accepts(&self, op: &ReshapeOp, shape: &ClusterShape) -> bool {
        op.changes == self.last.changes
            && match &op.plan {
                Some(plan) => self.stage().is_none() && plan.from == *shape,
                None => self.stage().is_some(),
            }
    }

    /// Begins the next stage at the group time `stamp`.
    pub(super) fn change_stage(
        &mut self,
        op: &ReshapeOp,
        stamp: u64,
        closed_boots: BTreeMap<u64, u64>,
        changes: &mut Changes,
    ) {
        let stage = match self.stage() {
            None => Some(ReshapeStage::Drain),
            Some(ReshapeStage::Drain) => Some(ReshapeStage::Seal),
            Some(ReshapeStage::Seal) => Some(ReshapeStage::Move),
            Some(ReshapeStage::Move) => Some(ReshapeStage::Open),
            Some(ReshapeStage::Open) => None,
        };
        if let Some(plan) = &op.plan {
            self.last.plan = plan.clone();
            self.last.began = stamp;
        }
        self.last.changes += 1;
        self.last.stage = stage.map(Into::into);
        self.last.closed_boots = closed_boots;
        changes.put(vec![STAGE], &self.last);
        for group in &op.groups {
            let group = NewGroup { stamp, ..group.clone() };
            changes.put(group_key(group.group), &group);
            self.groups.insert(GroupId::new(group.group), group);
        }
    }

    /// A recovery has chosen a replica of each group, so none may be founded again.
    pub(super) fn forget_founders(&mut self, changes: &mut Changes) {
        std::mem::take(&mut self.groups).into_keys().for_each(|group| changes.delete(group_key(group.get())));
    }

    /// Adds one stored row. `None`: it cannot be decoded.
    pub(super) fn load(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        if key == [STAGE] {
            self.last = ReshapeRow::decode(value).ok()?;
        } else {
            let group = NewGroup::decode(value).ok().filter(|group| group_key(group.group) == key)?;
            self.groups.insert(GroupId::new(group.group), group);
        }
        Some(())
    }
}

fn group_key(group: u32) -> Vec<u8> {
    [&[NEW_GROUP][..], &group.to_be_bytes()].concat()
}
