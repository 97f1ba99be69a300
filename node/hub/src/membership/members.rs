//! Members of the cluster: the nodes that this one connects to, joins, drains and removals, and the replicas and votes
//! that each node should have.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_cluster::founding::{JoinGrant, JoinOutcome, JoinRequest};
use holdfast_cluster::link::Peer;
use holdfast_cluster::placement::{
    MemberState, MemberView, choose_voters, plan_changes, plan_moves, replica_of, voter_count_in_zones,
};
use holdfast_cluster::{Identity, Member};
use holdfast_log::{Change, GroupId, GroupStatus, NodeId, Standing};
use holdfast_node_api::format::counted;
use holdfast_node_api::node_names::NodeNames;
use holdfast_node_base::metrics::forget_peer;
use holdfast_node_base::routing::{META, Routing};
use holdfast_node_channel::query::{NodeAction, NodeRefusal};
use holdfast_node_state::meta::{
    Boot, ClusterKey, Drain, FeatureLevel, Founding, Join, Meta, MetaKind, NodeChange, PlacementOp, Recover,
    Remove,
};
use holdfast_node_time::millis;

use super::feature_level::KnownLevel;
use super::placement::PlacementPlanner;
use crate::groups::error::HubError;
use crate::groups::table::Groups;
use crate::peers::link::Peers;
use crate::proposals::on_commit::OnCommit;
use crate::proposals::queue::ProposalQueue;
use crate::sessions::watermarks::KnownWatermarks;

/// Interval between two looks at the replicas of the groups that this node leads.
const ADJUST_INTERVAL: Duration = Duration::from_millis(250);
/// Time for which a removed node keeps its replica of the meta group, by which it learns of its removal. Also the time
/// after which a join is proposed again.
const REMOVAL_GRACE: Duration = Duration::from_secs(3);

/// Properties of this node that do not depend on the cluster.
#[derive(Debug)]
pub(crate) struct LocalNode {
    pub(crate) identity: Identity,
    /// Address of the cluster link, as other nodes reach it.
    pub(crate) advertised: String,
    /// Key of the cluster, if this node founds it.
    pub(crate) founding_key: ClusterKey,
    /// Replicas of each group that the configuration asks for.
    pub(crate) replicas: u32,
    /// Name of the sync mode (`storage.fsync`), for the admin API.
    pub(crate) fsync: String,
    pub(crate) level: KnownLevel,
    /// UUID of the directory that has the number of this node, if it is another one.
    pub(crate) other_directory: Option<String>,
    /// Whether the identity file is known to agree with the meta group about routing.
    pub(crate) routing_checked: bool,
}

/// The nodes of the cluster, beside what is committed in the meta group.
#[derive(Debug)]
pub(crate) struct ClusterNodes {
    pub(crate) local: LocalNode,
    pub(crate) watermarks: KnownWatermarks,
    pub(crate) planner: PlacementPlanner,
    /// Members that the data directory names. They count until the meta group knows them.
    initial_members: Vec<Member>,
    /// Nodes to which the link keeps connections.
    peers: Vec<Peer>,
    /// Joins that were proposed lately, by UUID, and the time of the proposal.
    joins: BTreeMap<String, Duration>,
    /// Time at which this process learned of the removal of each node.
    removed: BTreeMap<u64, Duration>,
    adjusted_at: Duration,
}

impl ClusterNodes {
    pub(crate) fn new(local: LocalNode, initial_members: Vec<Member>, planner: PlacementPlanner) -> Self {
        Self {
            planner,
            local,
            watermarks: KnownWatermarks::default(),
            initial_members,
            peers: Vec::new(),
            joins: BTreeMap::new(),
            removed: BTreeMap::new(),
            adjusted_at: Duration::ZERO,
        }
    }

    /// The operation that leads to a boot epoch for this node: its boot, or before it the founding of the cluster,
    /// its recovery, the raise of an old feature level, or the end of this node's drain.
    pub(crate) fn boot_request(&self, meta: &Meta, nonce: String) -> MetaKind {
        let own = &self.local.identity;
        match (meta.founding(), self.forced_raise(meta)) {
            (None, _) => self.founding(),
            (Some(founding), _) if self.is_recovering(meta) => {
                let (former, cluster_id) = (founding.cluster_id.clone(), own.cluster_id.clone());
                let others =
                    self.initial_members.iter().map(|member| member.node).filter(|node| *node != own.node_id);
                MetaKind::Recover(Recover {
                    nodes: others.chain([own.node_id]).collect(),
                    lost: own.lost_nodes.clone(),
                    former,
                    cluster_id,
                })
            }
            (_, Some(raise)) => MetaKind::RaiseLevel(raise),
            // A drained node sends a request only after `BootLease::begin_undrain`.
            _ if meta.is_draining(own.node_id) => MetaKind::Drain(Drain { node: own.node_id, on: false }),
            _ => MetaKind::Boot(Boot {
                node: own.node_id,
                uuid: own.node_uuid.clone(),
                version: env!("CARGO_PKG_VERSION").to_owned(),
                nonce,
                address: self.local.advertised.clone(),
                level: self.local.level.get(),
            }),
        }
    }

    /// The raise that this node waits for, if the cluster is too old for a rolling upgrade.
    pub(crate) fn forced_raise(&self, meta: &Meta) -> Option<FeatureLevel> {
        self.local.level.forced_raise(meta, NodeId::new(self.local.identity.node_id))
    }

    /// Whether the meta group has not applied the recovery of this directory yet.
    pub(crate) fn is_recovering(&self, meta: &Meta) -> bool {
        meta.founding()
            .is_some_and(|founding| self.local.identity.former_cluster_ids.contains(&founding.cluster_id))
    }

    fn founding(&self) -> MetaKind {
        let LocalNode { identity: own, advertised, founding_key, replicas, .. } = &self.local;
        let founders = if self.initial_members.is_empty() {
            let (node, uuid, address) = (own.node_id, own.node_uuid.clone(), advertised.clone());
            vec![Member { node, uuid, address, meta_replica: None }]
        } else {
            self.initial_members.clone()
        };
        MetaKind::Found(Founding {
            cluster_id: own.cluster_id.clone(),
            partitions: u32::from(own.partitions),
            session_groups: u32::from(own.session_groups),
            replicas: *replicas,
            founders,
            key: Some(founding_key.clone()),
            routing_rules: own.routing_rules.clone(),
            slot_table: Routing::new(own.partitions, own.session_groups).slot_table(),
            sealed: Vec::new(),
        })
    }

    /// Checks that this node may belong to the cluster.
    ///
    /// # Errors
    /// [`HubError`] if its number belongs to another directory, if it was removed, if the log is of another cluster,
    /// or if the cluster uses a routing or feature level that it does not know. The caller ends the process.
    pub(crate) fn check_local_node(&mut self, groups: &Groups, has_boot: bool) -> Result<(), HubError> {
        let meta = groups.meta();
        let own = &self.local.identity;
        let node = own.node_id;
        if let Some(uuid) = self.local.other_directory.take() {
            return Err(HubError::OtherDirectory { node, uuid });
        }
        if meta.member_state(node) == MemberState::Removed {
            return Err(HubError::Removed { node });
        }
        // A node that joined later may first apply the founding with an earlier cluster id. With a boot epoch it is
        // up to date.
        if let Some(founding) = meta.founding().filter(|_| has_boot)
            && founding.cluster_id != own.cluster_id
        {
            let (found, wanted) = (founding.cluster_id.clone(), own.cluster_id.clone());
            return Err(HubError::OtherCluster { found, wanted });
        }
        let own_groups = u32::from(own.partitions + own.session_groups);
        let was_reshaped = meta.reshapes().last.changes > 0;
        if let Some(founding) =
            meta.founding().filter(|founding| was_reshaped && founding.groups() > own_groups)
        {
            return Err(HubError::Reshaped(Box::new(founding.shape())));
        }
        // The meta group of a node that has joined or started lately may not have reached the last reshape.
        let is_comparable = |founding: &&Founding| has_boot || founding.groups() >= own_groups;
        if let Some(founding) = meta.founding().filter(|_| !self.local.routing_checked).filter(is_comparable)
        {
            if founding.slot_table != groups.route.slot_table() || founding.shape() != own.shape() {
                let (version, rules) = (founding.slot_table.version, founding.routing_rules.clone());
                return Err(HubError::OtherRouting { version, partitions: founding.partitions, rules });
            }
            self.local.routing_checked = true;
        }
        self.local.level.check(meta)
    }

    /// Replicas of each group that the cluster was founded with.
    pub(crate) fn replicas(&self, meta: &Meta) -> u32 {
        meta.founding().map_or(self.local.replicas, |founding| founding.replicas)
    }

    /// Connects to the current nodes. A removed node stays connected while it has a replica.
    pub(crate) fn update_peers(&mut self, now: Duration, groups: &Groups, peers: &mut Peers) {
        if peers.is_single_node() {
            return;
        }
        let meta = groups.meta();
        let mut wanted: BTreeMap<u64, String> = BTreeMap::new();
        for member in &self.initial_members {
            if meta.node(member.node).is_none() {
                wanted.insert(member.node, member.address.clone());
            }
        }
        let counts = std::cell::LazyCell::new(|| groups.replica_counts());
        for (number, row) in meta.nodes() {
            let removed = row.member_state() == MemberState::Removed;
            if !removed || counts.contains_key(&NodeId::new(number)) {
                wanted.insert(number, row.address.clone());
            }
            if removed {
                self.removed.entry(number).or_insert(now);
            }
        }
        wanted.remove(&groups.node.get());
        let wanted: Vec<Peer> =
            wanted.into_iter().map(|(node, address)| Peer { node: NodeId::new(node), address }).collect();
        if wanted != self.peers {
            let gone = self.peers.iter().filter(|old| wanted.iter().all(|peer| peer.node != old.node));
            gone.for_each(|old| forget_peer(old.node));
            self.peers.clone_from(&wanted);
            peers.set_peers(wanted);
        }
    }

    /// The members of the cluster have changed, so refused joins may be possible now.
    pub(crate) fn members_changed(&mut self) {
        self.joins.clear();
    }

    /// Answers a node that wants to join. The node repeats its request until it is a member. `proposals` is `None`
    /// while this node does not serve.
    pub(crate) fn join(
        &mut self,
        request: &JoinRequest,
        now: Duration,
        groups: &Groups,
        proposals: Option<&mut ProposalQueue>,
    ) -> JoinOutcome {
        let meta = groups.meta();
        let meta_members = groups.engine.members(META);
        let JoinRequest { uuid, node, address, .. } = request.clone();
        let join = Join { uuid, node, address, highest_replica: meta_members.map(|all| all.highest().get()) };
        let Some(proposals) = proposals else {
            return JoinOutcome::Wait("the node that was asked is not serving at the moment".to_owned());
        };
        // This is how a blank node of 0.7.0 checks the feature level. It goes on only after these last words.
        if !request.reads_replica_ids {
            return JoinOutcome::Refused(
                "the version of this node is too old for the cluster; upgrade it".to_owned(),
            );
        }
        if let Some(reason) = meta.join_delay(&join) {
            return JoinOutcome::Wait(reason);
        }
        if let Err(reason) = meta.may_join(&join) {
            return JoinOutcome::Refused(reason);
        }
        if let (Some((number, _)), Some(founding)) = (meta.by_uuid(&join.uuid), meta.founding()) {
            return JoinOutcome::Joined(JoinGrant {
                cluster_id: founding.cluster_id.clone(),
                node: number,
                partitions: founding.partitions,
                session_groups: founding.session_groups,
                replicas: founding.replicas,
                members: members(meta),
                routing_rules: founding.routing_rules.clone(),
                former_cluster_ids: self.local.identity.former_cluster_ids.clone(),
                sealed: founding.sealed.clone(),
            });
        }
        // An earlier proposal may have been lost with its boot epoch.
        self.joins.retain(|_, proposed_at| now <= *proposed_at + REMOVAL_GRACE);
        if !self.joins.contains_key(&join.uuid) {
            self.joins.insert(join.uuid.clone(), now);
            proposals.push_meta(MetaKind::Join(join), OnCommit::Nothing);
        }
        JoinOutcome::Wait("the cluster is adding this node".to_owned())
    }

    /// The nodes that should vote in a group, the preferred leader first.
    pub(crate) fn target_nodes(&self, group: GroupId, groups: &Groups, members: &MemberView) -> Vec<NodeId> {
        if let Some(row) = groups.meta().placement().row(group) {
            return row.nodes().collect();
        }
        let voting: Vec<NodeId> =
            groups.members(group).iter().filter(|one| one.votes).map(|one| one.node).collect();
        let wanted = voter_count_in_zones(self.replicas(groups.meta()) as usize, group == META, members);
        choose_voters(members, &voting, groups.route.ordinal(group), wanted)
    }

    /// Whether it is time to look at the replicas. The next look is due an interval later.
    pub(crate) fn start_adjusting(&mut self, now: Duration) -> bool {
        let is_due = now >= self.adjusted_at + ADJUST_INTERVAL;
        if is_due {
            self.adjusted_at = now;
        }
        is_due
    }

    /// Starts at most one membership change in each group that this node leads, towards the planned placement.
    pub(crate) fn adjust_replicas(&self, now: Duration, groups: &mut Groups) {
        let members = groups.meta().member_view();
        let replicas = self.replicas(groups.meta()) as usize;
        for group in groups.route.all_groups() {
            if groups.leads(group)
                && let Some(status) = groups.engine.status(group)
                && has_no_pending_change(&status)
            {
                let current: Vec<_> =
                    status.replicas.iter().map(|one| (one.replica, one.node, one.standing)).collect();
                let wanted = voter_count_in_zones(replicas, group == META, &members);
                let voters = current.iter().filter(|(_, _, standing)| *standing == Standing::Voter).count();
                // A cluster of one that grows: with two votes the loss of either node would stop both, so the second and the third
                // node get their votes together.
                let stays = groups.meta().member_state(groups.node.get()) == MemberState::Full;
                let wanted = if voters == 1 && wanted == 2 && replicas > 2 && stays { 1 } else { wanted };
                let (meta, ordinal) = (groups.meta(), groups.route.ordinal(group));
                let mut plans = match meta.placement().row(group) {
                    Some(row) => plan_moves(&current, row, &members.states, replicas, status.replica),
                    None if group == META => {
                        plan_changes(&current, &members, ordinal, wanted, |node| meta.replica_id(node))
                    }
                    None => plan_changes(&current, &members, ordinal, wanted, replica_of),
                };
                plans.retain(|plan| !self.is_removal_early(&status, plan, now));
                groups.change_members(group, &plans);
            }
        }
    }

    /// Whether a change of the meta group removes a node that may not know of its removal yet.
    fn is_removal_early(&self, status: &GroupStatus, plan: &[Change], now: Duration) -> bool {
        status.group == META
            && plan.iter().any(|change| {
                let replica = status.replicas.iter().find(|one| one.replica == change.replica());
                let known = replica.and_then(|one| self.removed.get(&one.node.get()));
                matches!(change, Change::Remove(_)) && known.is_none_or(|at| now < *at + REMOVAL_GRACE)
            })
    }
}

/// State of a node that an operator wants to drain or remove.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeUsage {
    /// Its lease is valid.
    pub(crate) alive: bool,
    /// It is connected.
    pub(crate) up: bool,
    /// It has sent something within the last second.
    pub(crate) answers: bool,
    /// Number of groups in which it votes.
    pub(crate) votes: usize,
    /// It votes in a group whose other running voters are no majority.
    pub(crate) is_needed: bool,
}

/// The operation that carries out an action on a node.
///
/// # Errors
/// [`NodeRefusal`] with the reason for the operator, if the action would do harm or the node is unknown.
pub(crate) fn node_operation(
    number: u64,
    action: NodeAction,
    usage: NodeUsage,
    meta: &Meta,
) -> Result<MetaKind, NodeRefusal> {
    let row = meta.node(number).filter(|row| row.member_state() != MemberState::Removed);
    let state = row.ok_or(NodeRefusal::Unknown(number))?.member_state();
    let name = node_names(meta).of(number);
    let refuse = |reason: String| Err(NodeRefusal::Refused(reason));
    let change = NodeChange { node: number, ..NodeChange::default() };
    let place =
        |change| Ok(MetaKind::Placement(PlacementOp { nodes: vec![change], ..PlacementOp::default() }));
    match action {
        NodeAction::Maintain { length } => place(NodeChange { maintenance: Some(millis(length)), ..change }),
        NodeAction::Replace if usage.alive || state != MemberState::Full => {
            refuse(format!("node {name} is not dead: to move the replicas of a running node, drain it"))
        }
        NodeAction::Replace => place(NodeChange { replaced_boot: row.map(|row| row.boot), ..change }),
        NodeAction::Drain { on: true } | NodeAction::Remove { .. } if meta.is_last_serving_member(number) => {
            Err(last_node_refusal(number, meta))
        }
        // Also if the node seems to be in that state: this replica may lack a change that another node has answered.
        NodeAction::Drain { on } => Ok(MetaKind::Drain(Drain { node: number, on })),
        NodeAction::Remove { force } => {
            let votes = usage.votes;
            // A node has no lease for a moment after its start, and after the undo of its drain.
            let has_taken_part = votes > 0 || row.is_some_and(|row| row.boot > 0);
            let is_returning = state == MemberState::Full && usage.answers && has_taken_part;
            if (usage.alive || is_returning) && !force {
                return refuse(format!("node {name} is alive: drain it first, or force it"));
            }
            if state == MemberState::Draining && usage.up && votes > 0 && !force {
                let groups = counted(votes as u64, "group");
                return refuse(format!(
                    "node {name} still votes in {groups}: wait for it to be drained, let another node join \
                     that can take its votes, or force it"
                ));
            }
            if usage.is_needed && !force {
                return refuse(format!(
                    "a group would have no majority without node {name}, and a removed node \
                     cannot return: start it or another node that is down, or force it and run \
                     `holdfast recover`"
                ));
            }
            Ok(MetaKind::Remove(Remove { node: number }))
        }
    }
}

/// The answer to a drain or removal of the last member that serves.
pub(crate) fn last_node_refusal(number: u64, meta: &Meta) -> NodeRefusal {
    let name = node_names(meta).of(number);
    NodeRefusal::Refused(format!("no node would be left to do the work of node {name}"))
}

/// The names of all nodes that have ever been members.
pub(crate) fn node_names(meta: &Meta) -> NodeNames {
    meta.nodes().map(|(number, row)| (number, row.address.clone())).collect()
}

/// All nodes that belong to the cluster.
fn members(meta: &Meta) -> Vec<Member> {
    let rows = meta.nodes().filter(|(_, row)| row.member_state() != MemberState::Removed);
    rows.map(|(node, row)| Member {
        node,
        uuid: row.uuid.clone(),
        address: row.address.clone(),
        meta_replica: row.meta_replica,
    })
    .collect()
}

fn has_no_pending_change(status: &GroupStatus) -> bool {
    !status.joint
        && status.replicas.iter().all(|one| matches!(one.standing, Standing::Voter | Standing::Learner))
}

#[cfg(test)]
mod tests {
    use holdfast_node_state::access::OperationTime;
    use holdfast_node_state::changes::Changes;

    use super::*;

    const AT: OperationTime = OperationTime { version: 1, stamp: 1 };

    fn cluster_of_two() -> Meta {
        let mut meta = Meta::default();
        let founder = |node| Member { node, uuid: format!("uuid-{node}"), ..Member::default() };
        let founding = Founding {
            founders: vec![founder(1), founder(2)],
            key: Some(ClusterKey::new([1; 32])),
            ..Founding::default()
        };
        let _founded = meta.apply(AT, &MetaKind::Found(founding), &mut Changes::default());
        for node in [1, 2] {
            let boot = Boot { node, uuid: format!("uuid-{node}"), ..Boot::default() };
            let _granted = meta.apply(AT, &MetaKind::Boot(boot), &mut Changes::default());
        }
        meta
    }

    #[test]
    fn a_node_is_removed_only_if_it_is_dead_or_drained_or_by_force() {
        let meta = cluster_of_two();
        let alive = NodeUsage { alive: true, up: true, answers: true, votes: 3, is_needed: false };
        let remove = |force, usage| node_operation(2, NodeAction::Remove { force }, usage, &meta);
        assert!(matches!(remove(false, alive), Err(NodeRefusal::Refused(_))));
        assert!(matches!(remove(true, alive), Ok(MetaKind::Remove(Remove { node: 2 }))));
        let without_lease = NodeUsage { alive: false, ..alive };
        assert!(matches!(remove(false, without_lease), Err(NodeRefusal::Refused(_))));
        assert!(matches!(
            remove(false, NodeUsage { answers: false, ..without_lease }),
            Ok(MetaKind::Remove(_))
        ));
    }

    #[test]
    fn a_drain_and_its_undo_are_proposed_also_if_this_replica_shows_them_done() {
        let mut meta = cluster_of_two();
        let usage = NodeUsage { alive: true, up: true, answers: true, votes: 3, is_needed: false };
        for on in [false, true, true] {
            let drain = MetaKind::Drain(Drain { node: 2, on });
            let operation = node_operation(2, NodeAction::Drain { on }, usage, &meta);
            assert!(matches!(operation, Ok(found) if found == drain), "{on}");
            let _changed = meta.apply(AT, &drain, &mut Changes::default());
        }
    }

    #[test]
    fn the_last_serving_node_is_neither_drained_nor_removed() {
        let mut meta = cluster_of_two();
        let usage = NodeUsage { alive: false, up: false, answers: false, votes: 0, is_needed: false };
        let drain = node_operation(2, NodeAction::Drain { on: true }, usage, &meta);
        let Ok(drain) = drain else { panic!("{drain:?}") };
        let _changed = meta.apply(AT, &drain, &mut Changes::default());
        for action in [NodeAction::Drain { on: true }, NodeAction::Remove { force: true }] {
            assert!(matches!(node_operation(1, action, usage, &meta), Err(NodeRefusal::Refused(_))));
        }
        assert!(matches!(
            node_operation(9, NodeAction::Drain { on: true }, usage, &meta),
            Err(NodeRefusal::Unknown(9))
        ));
    }
}
