//! The state machine of the meta group: founding, nodes and boot epochs of the cluster.
//!
//! Pure: an operation changes the state and returns [`Changes`]. Invariant: each boot epoch of a node is granted to
//! one process, which its nonce identifies, and a closed boot is never opened again.

use std::collections::BTreeMap;

use holdfast_cluster::placement::{MemberState, MemberView, PlacementRow};
use holdfast_cluster::time::DateOffsets;
use holdfast_log::{GroupId, Index, NodeId, ReplicaId};
use holdfast_node_base::feature::Feature;
use holdfast_node_base::routing::Routing;
use prost::Message as _;

use crate::access::{self, AccessOutcome, AccessTable, OperationTime};
use crate::changes::Changes;

mod op;
pub mod reshape;
mod placement;
mod key;

pub use key::ClusterKey;
pub use op::{
    Boot, Drain, ExpireBoot, FeatureLevel, Founding, Join, MetaKind, MetaOp, Node, Recover, Remove,
};
pub use placement::{NodeChange, PlacementOp, PlacementTable};

use reshape::{ReshapeOp, ReshapeStage, Reshapes};

use holdfast_node_base::feature::LEVEL;

/// Boots of one node that the lost entries of a recovered meta group are assumed to have granted, at most.
const LOST_BOOTS_MAX: u64 = 1_000_000;

/// Result of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MetaOutcome {
    /// Nothing that needs an action.
    Done,
    /// A boot epoch was granted to the process with this nonce.
    Granted {
        /// The node.
        node: u64,
        /// Nonce of the request.
        nonce: String,
        /// The boot epoch.
        boot: u64,
    },
    /// No boot epoch was granted: the number belongs to another directory.
    OtherDirectory {
        /// The node.
        node: u64,
        /// Nonce of the request.
        nonce: String,
        /// UUID of the directory that has the number.
        uuid: String,
    },
    /// Boots of a node were closed.
    BootClosed(ExpireBoot),
    /// A node has joined or changed its state. Its boots may be closed.
    MemberChanged(u64),
    /// This node was not drained or removed: the others have stopped serving since the operation was proposed.
    LastServingMember(u64),
    /// No boot epoch was granted: the node is drained or removed.
    NoBoot {
        /// The node.
        node: u64,
        /// Nonce of the request.
        nonce: String,
        /// State of the node.
        state: MemberState,
    },
    /// No boot epoch was granted: the node does not know the feature level of the cluster.
    LevelTooLow {
        /// The node.
        node: u64,
        /// Nonce of the request.
        nonce: String,
    },
    /// The feature level of the cluster was raised.
    LevelRaised(u32),
    /// The lost nodes were removed at once, by a recovery.
    Recovered,
    /// Rows of access control were changed, or not.
    Access(AccessOutcome),
    /// The placement table was changed, or not.
    Placement,
    /// The offsets between stamps and dates were replaced.
    DateOffsets {
        /// Size of the jump that is new in them; negative for a jump back.
        ahead_ms: Option<i64>,
    },
    /// A reshape has begun, changed its stage or ended. All boots are closed.
    StageChanged,
    /// Another operation has changed the stage first.
    StageKept,
}

/// State of the meta group.
#[derive(Debug, Default)]
pub struct Meta {
    founding: Option<Founding>,
    /// The key of the cluster, from its founding on.
    key: Option<ClusterKey>,
    nodes: BTreeMap<u64, Node>,
    /// Feature level; 0: the first.
    level: u32,
    /// Versions that recoveries have skipped.
    skipped_versions: u64,
    access: AccessTable,
    placement: PlacementTable,
    date_offsets: DateOffsets,
    reshapes: Reshapes,
}

impl Meta {
    /// Applies one operation.
    pub fn apply(&mut self, at: OperationTime, op: &MetaKind, changes: &mut Changes) -> MetaOutcome {
        match op {
            MetaKind::Found(founding) => self.found(founding, changes),
            MetaKind::Boot(boot) => self.boot(boot, changes),
            MetaKind::ExpireBoot(expired) => match self.nodes.get_mut(&expired.node) {
                Some(node) if node.boot >= expired.boot && node.closed < expired.boot => {
                    node.closed = expired.boot;
                    changes.put(key(expired.node), node);
                    MetaOutcome::BootClosed(*expired)
                }
                _ => MetaOutcome::Done,
            },
            MetaKind::Join(join) => self.join(join, changes),
            MetaKind::Drain(Drain { node, on: true }) | MetaKind::Remove(Remove { node })
                if self.allows(Feature::LastServingMember) && self.is_last_serving_member(*node) =>
            {
                MetaOutcome::LastServingMember(*node)
            }
            MetaKind::Drain(Drain { node, on }) => self.set_member_state(
                *node,
                if *on { MemberState::Draining } else { MemberState::Full },
                changes,
            ),
            MetaKind::Remove(Remove { node }) => self.set_member_state(*node, MemberState::Removed, changes),
            MetaKind::Recover(op) => self.recover(op, changes),
            MetaKind::RaiseLevel(raise) => self.raise(raise, changes),
            MetaKind::Access(op) => MetaOutcome::Access(self.access.apply(at, op, changes)),
            MetaKind::Placement(op) => {
                self.placement.apply(op, at.stamp, self.highest(), changes);
                MetaOutcome::Placement
            }
            MetaKind::Reshape(op) => self.reshape(op, at.stamp, changes),
            MetaKind::DateOffsets(offsets) => {
                let jump = offsets.jumps.last().filter(|jump| !self.date_offsets.jumps.contains(jump));
                changes.put(b"t".to_vec(), offsets);
                self.date_offsets = offsets.clone();
                MetaOutcome::DateOffsets { ahead_ms: jump.map(|jump| jump.ahead_ms) }
            }
        }
    }

    /// Begins the next stage of a reshape.
    fn reshape(&mut self, op: &ReshapeOp, stamp: u64, changes: &mut Changes) -> MetaOutcome {
        if !self.founding.as_ref().is_some_and(|founding| self.reshapes.accepts(op, &founding.shape())) {
            return MetaOutcome::StageKept;
        }
        for (number, node) in &mut self.nodes {
            node.closed = node.boot;
            changes.put(key(*number), node);
        }
        let closed_boots = self.nodes().map(|(number, node)| (number, node.boot)).collect();
        self.reshapes.change_stage(op, stamp, closed_boots, changes);
        if self.reshapes.stage() == Some(ReshapeStage::Move) {
            self.change_shape(op, stamp, changes);
        }
        MetaOutcome::StageChanged
    }

    fn change_shape(&mut self, op: &ReshapeOp, stamp: u64, changes: &mut Changes) {
        let shape = self.reshapes.last.plan.shape(&op.ends);
        let founding = self.founding.as_mut().expect("only a founded cluster is reshaped");
        founding.slot_table =
            Routing::of_shape(&shape).expect("the proposer has checked the rules").slot_table();
        founding.partitions = shape.partitions;
        founding.session_groups = shape.session_groups;
        founding.routing_rules = shape.routing_rules;
        founding.sealed = shape.sealed;
        changes.put(b"f".to_vec(), founding);
        let rows = op.groups.iter().map(|new| {
            let nodes: Vec<NodeId> = new.nodes.iter().copied().map(NodeId::new).collect();
            PlacementRow::first(GroupId::new(new.group), &nodes)
        });
        let first_rows = PlacementOp { rows: rows.collect(), ..PlacementOp::default() };
        self.placement.apply(&first_rows, stamp, self.highest(), changes);
    }

    /// The last reshape, and the groups that reshapes have added.
    pub fn reshapes(&self) -> &Reshapes {
        &self.reshapes
    }

    /// Whether no other node has an open boot: each is drained or removed, has lost its lease, or has not served yet.
    /// A drain or removal of this node would then leave none for the clients.
    pub fn is_last_serving_member(&self, number: u64) -> bool {
        self.nodes.iter().all(|(other, row)| *other == number || row.closed >= row.boot)
    }

    /// Raises the feature level, unless a node does not know it: that node would stop at the first entry of the level. A forced
    /// raise asks no member, so that a dead or drained one cannot keep an old cluster from serving.
    fn raise(&mut self, raise: &FeatureLevel, changes: &mut Changes) -> MetaOutcome {
        let is_forced = self.level() < raise.forced_below;
        let is_known_to_all = raise.level <= self.common_level();
        if raise.level <= self.level() || !(is_forced || is_known_to_all) {
            return MetaOutcome::Done;
        }
        changes.put(b"l".to_vec(), &FeatureLevel { level: raise.level, forced_below: 0 });
        self.level = raise.level;
        MetaOutcome::LevelRaised(raise.level)
    }

    /// The version of a row that the entry at `index` changes.
    pub fn version_at(&self, index: Index) -> u64 {
        self.skipped_versions + index.get()
    }

    /// Advances versions by `gap` after a recovery, and closes all boots that lost entries may have granted. Other groups may
    /// know both.
    pub fn skip_lost_numbers(&mut self, gap: u64, changes: &mut Changes) {
        self.skipped_versions += gap;
        changes.put(b"v".to_vec(), &self.skipped_versions);
        for (number, node) in &mut self.nodes {
            node.boot += LOST_BOOTS_MAX;
            node.closed = node.boot;
            changes.put(key(*number), node);
        }
    }

    fn recover(&mut self, op: &Recover, changes: &mut Changes) -> MetaOutcome {
        let Some(founding) = self.founding.as_mut().filter(|founding| founding.cluster_id == op.former)
        else {
            return MetaOutcome::Done;
        };
        founding.cluster_id.clone_from(&op.cluster_id);
        changes.put(b"f".to_vec(), founding);
        self.reshapes.forget_founders(changes);
        for number in &op.lost {
            self.nodes.entry(*number).or_insert_with(|| Node { boot: LOST_BOOTS_MAX, ..Node::default() });
        }
        let lost: Vec<u64> = self.nodes.keys().copied().filter(|number| !op.nodes.contains(number)).collect();
        for number in lost {
            let _changed = self.set_member_state(number, MemberState::Removed, changes);
        }
        // The recovered groups need new replicas.
        if !op.lost.is_empty() {
            let resume = PlacementOp { paused: Some(false), ..PlacementOp::default() };
            self.placement.apply(&resume, 0, self.highest(), changes);
        }
        // A recovered cluster has to serve, also if all surviving nodes were drained.
        if self.nodes.values().all(|row| row.member_state() != MemberState::Full) {
            for (number, row) in self.nodes.iter_mut().filter(|(number, _)| op.nodes.contains(number)) {
                row.set_member_state(MemberState::Full);
                changes.put(key(*number), row);
            }
        }
        MetaOutcome::Recovered
    }

    /// Founds the cluster. Each founder proposes a founding with a key of its own, and the first one counts.
    fn found(&mut self, founding: &Founding, changes: &mut Changes) -> MetaOutcome {
        let whole = founding.key.as_ref().filter(|key| key.is_whole());
        let Some(secret) = whole.filter(|_| self.founding.is_none()) else { return MetaOutcome::Done };
        changes.put(b"z".to_vec(), secret);
        self.key = Some(secret.clone());
        // The key has a row of its own.
        let founding = Founding { key: None, ..founding.clone() };
        changes.put(b"f".to_vec(), &founding);
        for founder in &founding.founders {
            let (uuid, address) = (founder.uuid.clone(), founder.address.clone());
            let row = Node { uuid, address, ..Node::default() };
            changes.put(key(founder.node), &row);
            self.nodes.insert(founder.node, row);
        }
        self.founding = Some(founding);
        MetaOutcome::Done
    }

    /// Adds a node. The log accepts only a replica whose id is above all earlier ones. That id is the number of the node if the
    /// number is high enough, which it has to be below [`Feature::AnyNodeNumber`].
    fn join(&mut self, join: &Join, changes: &mut Changes) -> MetaOutcome {
        if self.may_join(join).is_err() || self.by_uuid(&join.uuid).is_some() {
            return MetaOutcome::Done;
        }
        let number = if join.node > 0 { join.node } else { self.highest() + 1 };
        let ids = self.nodes().map(|(number, row)| row.meta_replica.unwrap_or(number));
        let highest_id = ids.chain(join.highest_replica).max().unwrap_or_default();
        let needs_other_id = self.allows(Feature::AnyNodeNumber) && number <= highest_id;
        let meta_replica = needs_other_id.then(|| highest_id + 1);
        let (uuid, address) = (join.uuid.clone(), join.address.clone());
        let row = Node { uuid, address, meta_replica, ..Node::default() };
        changes.put(key(number), &row);
        self.nodes.insert(number, row);
        MetaOutcome::MemberChanged(number)
    }

    /// Changes the state of a node. Only a full member has a boot epoch, so that the clients of others connect
    /// elsewhere.
    fn set_member_state(&mut self, number: u64, state: MemberState, changes: &mut Changes) -> MetaOutcome {
        let row = self.nodes.get_mut(&number);
        let Some(row) =
            row.filter(|row| row.member_state() != state && row.member_state() != MemberState::Removed)
        else {
            return MetaOutcome::Done;
        };
        row.set_member_state(state);
        if state != MemberState::Full {
            row.closed = row.boot;
        }
        changes.put(key(number), row);
        MetaOutcome::MemberChanged(number)
    }

    /// Grants the next boot epoch of a node.
    fn boot(&mut self, request: &Boot, changes: &mut Changes) -> MetaOutcome {
        let (level, known) = (self.level(), request.level.max(1));
        let node = self.nodes.entry(request.node).or_default();
        let nonce = request.nonce.clone();
        if !node.uuid.is_empty() && node.uuid != request.uuid {
            return MetaOutcome::OtherDirectory { node: request.node, nonce, uuid: node.uuid.clone() };
        }
        if node.member_state() != MemberState::Full {
            return MetaOutcome::NoBoot { node: request.node, nonce, state: node.member_state() };
        }
        if known < level {
            return MetaOutcome::LevelTooLow { node: request.node, nonce };
        }
        let repeated = node.nonce == request.nonce && node.boot > 0 && node.closed < node.boot;
        if !repeated {
            node.closed = node.boot;
            node.boot += 1;
            node.uuid.clone_from(&request.uuid);
            node.version.clone_from(&request.version);
            node.nonce.clone_from(&request.nonce);
            node.address.clone_from(&request.address);
            node.level = known;
            changes.put(key(request.node), node);
        }
        MetaOutcome::Granted { node: request.node, nonce, boot: node.boot }
    }

    /// Adds one stored row. Returns `false` if it cannot be decoded.
    #[must_use]
    pub fn load(&mut self, key: &[u8], value: &[u8]) -> bool {
        match key.split_first() {
            Some((b'f', [])) => {
                self.founding = Founding::decode(value).ok();
                self.founding.is_some()
            }
            Some((b'z', [])) => {
                self.key = ClusterKey::decode(value).ok().filter(ClusterKey::is_whole);
                self.key.is_some()
            }
            Some((b'l', [])) => FeatureLevel::decode(value).is_ok_and(|row| {
                self.level = row.level;
                true
            }),
            Some((b'v', [])) => u64::decode(value).map(|row| self.skipped_versions = row).is_ok(),
            Some((b't', [])) => DateOffsets::decode(value).map(|row| self.date_offsets = row).is_ok(),
            Some((b'n', node)) => {
                let (Ok(node), Ok(row)) = (node.try_into(), Node::decode(value)) else { return false };
                self.nodes.insert(u64::from_be_bytes(node), row);
                true
            }
            Some((&(access::ROW | access::AUDIT), _)) => self.access.load(key, value),
            Some((kind, _)) if reshape::KEYS.contains(kind) => self.reshapes.load(key, value).is_some(),
            Some((kind, _)) if placement::KEYS.contains(kind) => self.placement.load(key, value).is_some(),
            _ => false,
        }
    }

    /// The founding; `None` before it is applied.
    pub fn founding(&self) -> Option<&Founding> {
        self.founding.as_ref()
    }

    /// Rows of access control that each node needs for each client.
    pub fn access(&self) -> &AccessTable {
        &self.access
    }

    /// A key of the cluster for one purpose; empty before the founding, when no client is served.
    pub fn secret(&self, purpose: &str) -> Vec<u8> {
        self.key.as_ref().map(|key| key.derive(purpose)).unwrap_or_default()
    }

    /// Hash of a client id that identifies the publisher in records. Panics before the founding, when
    /// there are no publishers.
    pub fn publisher(&self, client_id: &str) -> u64 {
        self.key().publisher(client_id)
    }

    /// The key of the cluster.
    ///
    /// # Panics
    /// Before the founding is applied.
    pub fn key(&self) -> &ClusterKey {
        self.key.as_ref().expect("the founding has set it")
    }

    /// Feature level of the cluster. All nodes that serve know it.
    pub fn level(&self) -> u32 {
        self.level.max(1)
    }

    /// Whether the feature level of the cluster has a feature. Once true, it stays so.
    pub fn allows(&self, feature: Feature) -> bool {
        feature.is_allowed_at(self.level())
    }

    /// Whether [`Meta::presumed_level`] has a feature. Unlike [`Meta::allows`], it may be true before the first raise.
    pub fn presumes(&self, feature: Feature) -> bool {
        feature.is_allowed_at(self.presumed_level())
    }

    /// The feature level of the cluster, if it was ever raised. Otherwise the lowest level that a node has reported, or
    /// [`LEVEL`] if none has. So it falls when a node of an earlier release boots in a new cluster.
    pub fn presumed_level(&self) -> u32 {
        if self.level != 0 {
            return self.level;
        }
        let reported = self.nodes.values().map(|node| node.level).filter(|level| *level != 0);
        reported.min().unwrap_or(LEVEL)
    }

    /// Whether each founder has had a boot epoch, or was removed. The first raise of the feature level follows that.
    pub fn have_all_founders_started(&self) -> bool {
        self.level != 0
    }

    /// Highest feature level that all members know; 0 if one of them has not reported its level yet.
    pub fn common_level(&self) -> u32 {
        let members = self.nodes.values().filter(|node| node.member_state() != MemberState::Removed);
        members.map(|node| node.level).min().unwrap_or(0)
    }

    /// All nodes that ever belonged to the cluster, by number.
    pub fn nodes(&self) -> impl Iterator<Item = (u64, &Node)> {
        self.nodes.iter().map(|(number, node)| (*number, node))
    }

    /// Number of nodes that belong to the cluster.
    pub fn count(&self) -> usize {
        self.nodes.values().filter(|row| row.member_state() != MemberState::Removed).count()
    }

    /// The node with this number.
    pub fn node(&self, number: u64) -> Option<&Node> {
        self.nodes.get(&number)
    }

    /// Id of a node's replica of the meta group.
    pub fn replica_id(&self, node: NodeId) -> ReplicaId {
        ReplicaId::new(self.node(node.get()).and_then(|row| row.meta_replica).unwrap_or(node.get()))
    }

    /// State of a member. A node that is not known yet is regarded as a full one.
    pub fn member_state(&self, number: u64) -> MemberState {
        self.nodes.get(&number).map_or(MemberState::Full, Node::member_state)
    }

    /// Whether an operator has drained a node. It may still have replicas.
    pub fn is_draining(&self, number: u64) -> bool {
        self.member_state(number) == MemberState::Draining
    }

    /// States of all nodes.
    pub(crate) fn member_states(&self) -> BTreeMap<NodeId, MemberState> {
        self.nodes().map(|(number, row)| (NodeId::new(number), row.member_state())).collect()
    }

    /// The offsets between stamps and dates.
    pub fn date_offsets(&self) -> &DateOffsets {
        &self.date_offsets
    }

    /// The placement table.
    pub fn placement(&self) -> &PlacementTable {
        &self.placement
    }

    /// Whether a node is dead, and its replicas move to other nodes. That ends with its next boot.
    pub fn is_replaced(&self, number: u64) -> bool {
        let row = self.nodes.get(&number).filter(|row| row.member_state() == MemberState::Full);
        row.is_some_and(|row| {
            row.closed == row.boot && self.placement.replaced_boot(number) == Some(row.boot)
        })
    }

    /// States and zones of all nodes, for the choice of voters.
    pub fn member_view(&self) -> MemberView {
        let mut view = MemberView { states: self.member_states(), zones: BTreeMap::new() };
        for (node, state) in &mut view.states {
            view.zones.extend(self.placement.zone(node.get()).map(|zone| (*node, zone.to_owned())));
            if self.is_replaced(node.get()) {
                *state = MemberState::Draining;
            }
        }
        view
    }

    /// The node with this UUID.
    pub fn by_uuid(&self, uuid: &str) -> Option<(u64, &Node)> {
        self.nodes().find(|(_, node)| node.uuid == uuid)
    }

    /// Highest number that was ever given to a node.
    fn highest(&self) -> u64 {
        self.nodes.keys().last().copied().unwrap_or_default()
    }

    /// Checks whether a node can join.
    ///
    /// # Errors
    /// Reason for the operator of the node why it cannot join with this directory and number. Only
    /// [`Meta::join_delay`] may end that.
    pub fn may_join(&self, join: &Join) -> Result<(), String> {
        match self.by_uuid(&join.uuid) {
            Some((number, row)) if row.member_state() == MemberState::Removed => {
                return Err(format!(
                    "it was node {number} and was removed; run `holdfast set-aside`, and start it again"
                ));
            }
            Some(_) => return Ok(()),
            None => {}
        }
        match self.nodes.get(&join.node) {
            Some(other) => Err(format!(
                "node id {} belongs to another data directory ({}), whose acknowledged data is not here; \
                 an empty directory must join as a new node: omit --node-id, or use an id above {}",
                join.node,
                other.uuid,
                self.highest()
            )),
            None if self.needs_any_number(join) => {
                Err(format!("node id {} is below {}, the highest id used so far", join.node, self.highest()))
            }
            None => Ok(()),
        }
    }

    /// Whether a new node asks for an unused number that the feature level does not allow yet.
    fn needs_any_number(&self, join: &Join) -> bool {
        let is_new = self.by_uuid(&join.uuid).is_none() && !self.nodes.contains_key(&join.node);
        is_new && (1..self.highest()).contains(&join.node) && !self.allows(Feature::AnyNodeNumber)
    }

    /// Why a node has to wait, if [`Meta::may_join`] refuses it only because a new cluster has not raised its feature level yet.
    pub fn join_delay(&self, join: &Join) -> Option<String> {
        if !self.needs_any_number(join) {
            return None;
        }
        let level = Feature::AnyNodeNumber.level();
        let members = || self.nodes().filter(|(_, row)| row.member_state() != MemberState::Removed);
        let when = match members().find(|(_, row)| row.level == 0) {
            Some((number, _)) => format!("when node {number} has started, or is removed"),
            None => "in a moment".to_owned(),
        };
        Some(format!("node id {} needs feature level {level}, which the cluster reaches {when}", join.node))
    }

    /// Whether a boot is closed.
    pub fn is_closed(&self, node: u64, boot: u64) -> bool {
        self.nodes.get(&node).is_some_and(|row| boot <= row.closed)
    }
}

fn key(node: u64) -> Vec<u8> {
    let mut key = b"n".to_vec();
    key.extend_from_slice(&node.to_be_bytes());
    key
}

#[cfg(test)]
mod tests;
