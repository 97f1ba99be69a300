//! Placement: which nodes have a replica of a group and vote in it, and the membership changes that lead there.
//!
//! The meta group has a replica on every node, of which some vote. Any other group has the target replicas of its
//! row in the placement table, which all vote. Until it has a row, it is placed like the meta group.

mod planner;
mod leaders;
mod replacement;
mod facts;
mod row;

use std::collections::BTreeMap;

use holdfast_log::{Change, GroupId, GroupSpec, NodeId, ReplicaId, Standing};

pub use facts::{GroupFacts, NodeFacts};
pub use planner::{MoveLimits, MoveTotals, plan, remaining_moves};
pub use replacement::{MissingNodes, NodeLiveness};
pub use row::{GroupMember, PlacementRow, TargetReplica};

/// Minimum number of voters in the meta group: 3, or 5 if the cluster has 5 full members. The group grants the
/// leases, so it must survive more failures than `--replicas` may ask for.
const META_VOTERS: (usize, usize) = (3, 5);

/// Whether `count` of `voters` are a majority.
pub const fn is_majority(count: usize, voters: usize) -> bool {
    2 * count > voters
}

/// The founders of the cluster, from the view of one node.
#[derive(Clone, Debug)]
pub struct Placement {
    node: NodeId,
    founders: Vec<NodeId>,
}

/// State of a cluster member, whether it is up or not. The numbers are part of the disk format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum MemberState {
    /// Has clients and replicas, votes and leads.
    Full = 0,
    /// Votes only if there are too few full members, and does not lead. Has no clients.
    Draining = 1,
    /// Has no replicas. Its number is never given to another node.
    Removed = 2,
}

/// The members of the cluster, as far as the choice of voters depends on them.
#[derive(Clone, Debug, Default)]
pub struct MemberView {
    /// State of each node. A dead node that is being replaced counts as draining.
    pub states: BTreeMap<NodeId, MemberState>,
    /// Zone of each node that has one.
    pub zones: BTreeMap<NodeId, String>,
}

impl Placement {
    /// Placement of the groups of a single node.
    pub fn of_one(node: NodeId) -> Self {
        Self { node, founders: vec![node] }
    }

    /// Placement with a replica of each group on every founder. `node` is one of them. The order of `founders` is
    /// irrelevant.
    pub fn of_founders(node: NodeId, mut founders: Vec<NodeId>) -> Self {
        founders.sort_unstable();
        Self { node, founders }
    }

    /// Specification of this node's replica of `group`. With `history`, the log is kept until retention cuts it.
    pub fn spec(&self, group: GroupId, history: bool) -> GroupSpec {
        let voters = self.founders.iter().map(|node| (replica_of(*node), *node)).collect();
        GroupSpec { id: group, history, replica: replica_of(self.node), voters }
    }

    /// Specification of an empty replica of `group` on this node, which copies its data from the other nodes.
    pub fn blank_spec(&self, group: GroupId, history: bool) -> GroupSpec {
        let others = self.founders.iter().filter(|node| **node != self.node);
        let voters = others.map(|node| (replica_of(*node), *node)).collect();
        GroupSpec { id: group, history, replica: replica_of(self.node), voters }
    }

    /// Nodes that have a replica of any group.
    pub fn nodes(&self) -> &[NodeId] {
        &self.founders
    }
}

/// The replica id of a founder, and of a node in a session group or partition without a row: its node number.
pub fn replica_of(node: NodeId) -> ReplicaId {
    ReplicaId::new(node.get())
}

/// Number of voters that a group should have: the requested replicas, limited by the number of members. Draining
/// members count only if the full ones are too few.
fn voter_count(replicas: usize, meta: bool, members: &BTreeMap<NodeId, MemberState>) -> usize {
    let full = members.values().filter(|state| **state == MemberState::Full).count();
    let nodes = members.values().filter(|state| **state != MemberState::Removed).count();
    let wanted = match (meta, full >= META_VOTERS.1) {
        (false, _) => replicas,
        (true, false) => replicas.max(META_VOTERS.0),
        (true, true) => replicas.max(META_VOTERS.1),
    };
    wanted.clamp(1, nodes.max(1))
}

/// Number of voters that a group without a row should have. The meta group has three instead of five if only then it
/// survives the loss of a zone.
pub fn voter_count_in_zones(replicas: usize, meta: bool, members: &MemberView) -> usize {
    let survives_zone = |count: usize| {
        let voters = choose_voters(members, &[], 0, count);
        let zones: Vec<_> = voters.iter().filter_map(|node| members.zones.get(node)).collect();
        zones.iter().all(|zone| 2 * zones.iter().filter(|other| *other == zone).count() < count)
    };
    let wanted = voter_count(replicas, meta, &members.states);
    let fewer = replicas.max(META_VOTERS.0);
    if meta && fewer < wanted && !survives_zone(wanted) && survives_zone(fewer) { fewer } else { wanted }
}

/// Nodes that should vote in a group without a row, the preferred leader first. `group_ordinal` is the position of the
/// group among all groups. The zones take turns. Draining members follow the full ones, and only if they vote now.
pub fn choose_voters(
    members: &MemberView,
    voting: &[NodeId],
    group_ordinal: usize,
    wanted: usize,
) -> Vec<NodeId> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    let mut rank = |node: &NodeId| {
        members
            .zones
            .get(node)
            .map_or(0, |zone| *counts.entry(zone).and_modify(|count| *count += 1).or_default())
    };
    let full = members.states.iter().filter(|(_, state)| **state == MemberState::Full);
    let mut full: Vec<(usize, NodeId)> = full.map(|(node, _)| (rank(node), *node)).collect();
    full.sort_unstable();
    let round =
        full.iter().map(|(_, node)| node).cycle().skip(group_ordinal % full.len().max(1)).take(full.len());
    let draining = voting.iter().filter(|node| members.states.get(node) == Some(&MemberState::Draining));
    round.chain(draining).take(wanted).copied().collect()
}

/// Membership changes that bring a group without a row closer to its placement, in order of preference.
///
/// The leader starts the first one that is possible now and calls this again when it is done. Empty if the group
/// needs no change. Replicas of unknown nodes are not touched: the node may be newer than the known members.
/// A node that has no replica yet gets the id `new_id(node)`.
pub fn plan_changes(
    replicas: &[(ReplicaId, NodeId, Standing)],
    view: &MemberView,
    group_ordinal: usize,
    wanted: usize,
    new_id: impl Fn(NodeId) -> ReplicaId,
) -> Vec<Vec<Change>> {
    let members = &view.states;
    let ids: BTreeMap<NodeId, ReplicaId> =
        replicas.iter().map(|(replica, node, _)| (*node, *replica)).collect();
    let has = |node: NodeId| ids.contains_key(&node);
    let missing = members.iter().filter(|(node, state)| **state != MemberState::Removed && !has(**node));
    // The log refuses an id below one that it has had, so the lowest comes first.
    let next = missing.map(|(node, _)| (new_id(*node), *node)).min();
    let mut plans: Vec<Vec<Change>> =
        next.map(|(replica, node)| vec![Change::AddLearner(replica, node)]).into_iter().collect();
    let voting: Vec<NodeId> =
        replicas.iter().filter(|one| one.2 == Standing::Voter).map(|one| one.1).collect();
    let chosen = choose_voters(view, &voting, group_ordinal, wanted);
    let known = |node: NodeId| members.contains_key(&node);
    let mut leaving: Vec<NodeId> =
        voting.iter().copied().filter(|node| known(*node) && !chosen.contains(node)).collect();
    leaving.sort_by_key(|node| members.get(node) != Some(&MemberState::Removed));
    let withdraw = |node: NodeId| {
        let removed = members.get(&node) == Some(&MemberState::Removed);
        if removed { Change::Remove(ids[&node]) } else { Change::Demote(ids[&node]) }
    };
    let joining = chosen.iter().filter(|node| has(**node) && !voting.contains(node));
    for joining in joining {
        let promote = Change::Promote(ids[joining]);
        if voting.len() < wanted || leaving.is_empty() {
            plans.push(vec![promote]);
        }
        plans.extend(leaving.iter().map(|leaving| vec![promote, withdraw(*leaving)]));
    }
    // A removed node loses its vote even if no other node can take it.
    let forced = leaving
        .iter()
        .filter(|node| voting.len() > chosen.len().max(1) || members[node] == MemberState::Removed);
    plans.extend(forced.map(|node| vec![withdraw(*node)]));
    let idle = replicas.iter().filter(|one| one.2 == Standing::Learner);
    let idle = idle.filter(|(_, node, _)| members.get(node) == Some(&MemberState::Removed));
    plans.extend(idle.map(|(replica, ..)| vec![Change::Remove(*replica)]));
    plans
}

/// Membership changes that bring a group closer to its row, in order of preference, as [`plan_changes`]. `requested`
/// is the number of replicas that the cluster was founded with.
///
/// A voter leaves only when its successor has the vote, or when its node is removed. A replica that is newer than the
/// row is not touched.
pub fn plan_moves(
    replicas: &[(ReplicaId, NodeId, Standing)],
    row: &PlacementRow,
    members: &BTreeMap<NodeId, MemberState>,
    requested: usize,
    leader: ReplicaId,
) -> Vec<Vec<Change>> {
    let with = |standing| replicas.iter().filter(move |one| one.2 == standing).map(|one| (one.0, one.1));
    let is_surplus =
        |(replica, _): &(ReplicaId, NodeId)| replica.get() < row.next_replica && !row.lists(*replica);
    let mut missing: Vec<_> =
        row.replicas().filter(|(_, node)| replicas.iter().all(|one| one.1 != *node)).collect();
    missing.sort_unstable();
    let mut plans: Vec<Vec<Change>> =
        missing.into_iter().map(|(replica, node)| vec![Change::AddLearner(replica, node)]).collect();
    plans
        .extend(with(Standing::Learner).filter(is_surplus).map(|(replica, _)| vec![Change::Remove(replica)]));
    let is_removed = |node: &NodeId| members.get(node) == Some(&MemberState::Removed);
    let mut leaving: Vec<_> = with(Standing::Voter).filter(is_surplus).collect();
    leaving.sort_by_key(|(_, node)| !is_removed(node));
    let voters = with(Standing::Voter).count();
    // A cluster of one that grows: with two votes the loss of either node would stop both, so the second node gets its
    // vote when there is a third.
    let is_full = |(_, node): (ReplicaId, NodeId)| members.get(&node) == Some(&MemberState::Full);
    if voters == 1 && row.targets.len() == 2 && requested > 2 && with(Standing::Voter).all(is_full) {
        return plans;
    }
    for (replica, _) in with(Standing::Learner).filter(|(replica, _)| row.lists(*replica)) {
        let promote = Change::Promote(replica);
        let followers: Vec<_> = leaving.iter().filter(|(leaving, _)| *leaving != leader).collect();
        // A leader can leave only after another voter has taken over, and the new one may be the only one that can.
        if voters < row.targets.len() || followers.is_empty() {
            plans.push(vec![promote]);
        }
        plans.extend(followers.into_iter().map(|(leaving, _)| vec![promote, Change::Remove(*leaving)]));
    }
    let all_vote =
        with(Standing::Voter).filter(|(replica, _)| row.lists(*replica)).count() == row.targets.len();
    leaving.retain(|(_, node)| all_vote || is_removed(node));
    plans.extend(leaving.into_iter().map(|(replica, _)| vec![Change::Remove(replica)]));
    plans
}

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
