//! The planner: computes new rows of the placement table. Pure: nodes and groups in, changed rows out.
//!
//! Repairs come first: missing replicas, replicas of nodes that leave or lack space, and replicas that share a zone.
//! Then it balances the number of replicas, their bytes, and the preferred leaders.
//!
//! Invariant: a group gets a new move only when its last one is complete or given up.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use holdfast_log::NodeId;

use super::facts::{GroupFacts, NodeFacts};
use super::row::PlacementRow;
use super::{is_majority, leaders};

/// Weight of the move of a large group. A node takes part in moves of this weight at a time.
const WEIGHT_MAX: usize = 8;
/// Bytes below which a group is small: its move has the weight 1, and a missing replica may exceed `storage.low`.
const SMALL_BYTES: u64 = 16 << 20;
/// A node above its limit may get fuller than a voter by this part. Equal replicas differ a little on disk.
const EXCESS_DIVISOR: u64 = 10;
/// Bytes by which an exchange of two replicas has to relieve a node, at least.
const EXCHANGE_GAIN_MIN: u64 = 256 << 20;

/// Number of moves that the planner may begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveLimits {
    /// None. Preferred leaders are still balanced.
    Paused,
    /// One large move to and from each node at a time, and for balance one for each ten nodes.
    Usual,
    /// All that are necessary.
    Unlimited,
}

/// The moves that are necessary to reach a balanced placement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MoveTotals {
    /// Groups that have not reached their rows.
    pub running: usize,
    /// Groups whose move has not begun.
    pub waiting: usize,
    /// Groups that lack a replica, or have one on a node that leaves, while none of the other nodes can take it.
    pub unplaceable: usize,
    /// Bytes of the replicas that are to be copied.
    pub bytes: u64,
}

/// Returns the rows that should change now, with their next versions. `nodes` has the nodes that are not removed, and
/// `replicas` is the requested number for each group.
pub fn plan(
    nodes: &BTreeMap<NodeId, NodeFacts>,
    groups: &[GroupFacts],
    replicas: usize,
    limits: MoveLimits,
) -> Vec<PlacementRow> {
    let mut planned = Planner::new(nodes, groups, replicas, limits).run();
    let may_lead: Vec<NodeId> =
        nodes.iter().filter(|(_, facts)| !facts.is_leaving).map(|(node, _)| *node).collect();
    for is_partition in [false, true] {
        let of_kind = planned.iter_mut().filter(|group| group.is_partition == is_partition);
        leaders::balance(&mut of_kind.map(|group| &mut group.row).collect::<Vec<_>>(), &may_lead);
    }
    let changed = planned.into_iter().zip(groups).filter(|(new, old)| new.row != old.row);
    changed.map(|(new, _)| PlacementRow { version: new.row.version + 1, ..new.row }).collect()
}

/// Counts the moves that run or would follow. The parameters are those of [`plan`].
pub fn remaining_moves(
    nodes: &BTreeMap<NodeId, NodeFacts>,
    groups: &[GroupFacts],
    replicas: usize,
) -> MoveTotals {
    let planned = Planner::new(nodes, groups, replicas, MoveLimits::Unlimited).run();
    let mut totals = MoveTotals::default();
    let stays = |node: &NodeId| nodes.get(node).is_some_and(|facts| !facts.is_leaving);
    let wanted = replicas.min(nodes.values().filter(|facts| facts.is_available && !facts.is_leaving).count());
    for (new, old) in planned.iter().zip(groups).filter(|(_, old)| !old.members.is_empty()) {
        // The learner of a group with two copies has its data, and waits for a third node.
        let has_no_other_target =
            nodes.len() == 2 || new.row.targets.len() == 2 && new.outgoing().next().is_none();
        let waits_for_third = replicas > 2 && old.members.len() == 2 && has_no_other_target;
        let is_moving = new.is_moving() && !waits_for_third;
        let is_short = new.has_leader && !is_moving && new.row.nodes().filter(stays).count() < wanted;
        totals.unplaceable += usize::from(is_short);
        if is_moving {
            *(if old.is_moving() { &mut totals.running } else { &mut totals.waiting }) += 1;
            totals.bytes += new.bytes * new.incoming().count() as u64;
        }
    }
    totals
}

/// The load of a node when all rows are reached.
#[derive(Clone, Copy, Debug, Default)]
struct NodeLoad {
    /// Replicas of session groups and of partitions.
    replicas: [usize; 2],
    /// Bytes of these replicas.
    bytes: u64,
    /// Bytes of the replicas that come, and of those that go.
    incoming_bytes: u64,
    outgoing_bytes: u64,
    /// Weight of the moves to the node, and from it.
    incoming: usize,
    outgoing: usize,
}

struct Planner<'a> {
    nodes: &'a BTreeMap<NodeId, NodeFacts>,
    groups: Vec<GroupFacts>,
    loads: BTreeMap<NodeId, NodeLoad>,
    /// Replicas of each group.
    wanted: usize,
    /// Replicas of a group in one zone, at most.
    per_zone: usize,
    limits: MoveLimits,
}

impl<'a> Planner<'a> {
    fn new(
        nodes: &'a BTreeMap<NodeId, NodeFacts>,
        groups: &[GroupFacts],
        replicas: usize,
        limits: MoveLimits,
    ) -> Self {
        let wanted = replicas.min(nodes.len());
        let mut planner = Self {
            nodes,
            groups: groups.to_vec(),
            loads: nodes.keys().map(|node| (*node, NodeLoad::default())).collect(),
            wanted,
            per_zone: replicas_per_zone(nodes, wanted),
            limits,
        };
        (0..groups.len()).for_each(|at| planner.count(at, true));
        planner
    }

    fn run(mut self) -> Vec<GroupFacts> {
        let mut order: Vec<usize> = (0..self.groups.len()).filter(|at| self.groups[*at].has_leader).collect();
        order.retain(|at| !self.groups[*at].members.is_empty());
        order.iter().for_each(|at| self.groups[*at].correct_ids());
        let available = |group: &GroupFacts| {
            group.members.iter().filter(|member| member.votes && self.is_available(member.node)).count()
        };
        order.sort_by_key(|at| (available(&self.groups[*at]), Reverse(self.groups[*at].bytes)));
        for at in order.iter().copied() {
            self.give_up_blocked(at);
            // The new target takes its space now, so that the next group gives up no copy for the same space.
            if self.limits != MoveLimits::Paused {
                self.add_missing(at);
            }
        }
        if self.limits == MoveLimits::Paused {
            return self.groups;
        }
        let reasons: [fn(&Self, usize, NodeId) -> bool; 4] =
            [Self::is_on_full, Self::is_on_leaving, Self::is_on_low, Self::shares_zone];
        for must_move in reasons {
            order.iter().for_each(|at| self.repair(*at, must_move));
        }
        while self.may_balance()
            && (self.balance_counts(true) || self.balance_counts(false) || self.balance_bytes())
        {}
        self.groups
    }

    /// Adds a group to the loads of its nodes, or takes it away.
    fn count(&mut self, at: usize, add: bool) {
        let group = &self.groups[at];
        let (weight, bytes) = (self.weight(at), group.bytes);
        let step = |value: &mut usize, by: usize| *value = if add { *value + by } else { *value - by };
        let step_bytes = |value: &mut u64| *value = if add { *value + bytes } else { *value - bytes };
        for node in group.row.nodes().chain(group.outgoing()) {
            let Some(load) = self.loads.get_mut(&node) else { continue };
            if !group.is_target(node) {
                step(&mut load.outgoing, weight);
                step_bytes(&mut load.outgoing_bytes);
                continue;
            }
            step(&mut load.replicas[usize::from(group.is_partition)], 1);
            step_bytes(&mut load.bytes);
            if !group.votes(node) {
                step(&mut load.incoming, weight);
                step_bytes(&mut load.incoming_bytes);
            }
        }
    }

    /// Replaces the target on `from` by one on `to`. Without `from` it adds a target, and without `to` it drops one.
    fn retarget(&mut self, at: usize, from: Option<NodeId>, to: Option<NodeId>) {
        self.count(at, false);
        let group = &mut self.groups[at];
        let position = group.row.nodes().position(|node| Some(node) == from);
        let end = group.row.targets.len();
        let target = to.map(|node| group.target_on(node));
        group.row.targets.splice(position.map_or(end..end, |at| at..at + 1), target);
        self.count(at, true);
    }

    fn is_available(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|facts| facts.is_available)
    }

    /// Whether a node may get replicas at all.
    fn accepts(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|facts| facts.is_available && !facts.is_leaving && !facts.is_full)
    }

    /// Whether a node stays below `tenths` tenths of its limit with a further replica of this size.
    fn has_room(&self, node: NodeId, bytes: u64, tenths: u64) -> bool {
        let facts = &self.nodes[&node];
        facts.stored_bytes + self.loads[&node].incoming_bytes + bytes <= facts.low_bytes / 10 * tenths
    }

    /// Number of a group's targets in the zone of `node`, without that on `but`.
    fn in_zone(&self, at: usize, node: NodeId, but: Option<NodeId>) -> usize {
        let zone = |node: NodeId| self.nodes.get(&node).and_then(|facts| facts.zone.as_deref());
        let others = self.groups[at].row.nodes().filter(|other| Some(*other) != but);
        others.filter(|other| *other == node || zone(node).is_some() && zone(*other) == zone(node)).count()
    }

    /// Whether the target on `to` may replace that on `from`, apart from disk space and limits.
    fn fits(&self, at: usize, from: Option<NodeId>, to: NodeId) -> bool {
        self.accepts(to) && !self.groups[at].is_target(to) && self.in_zone(at, to, from) < self.per_zone
    }

    /// The best node for a new target: one that has the data, else the one with the least load.
    fn choose(
        &self,
        at: usize,
        from: Option<NodeId>,
        is_possible: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let group = &self.groups[at];
        let candidates =
            self.loads.iter().filter(|(node, _)| self.fits(at, from, **node) && is_possible(**node));
        let score = |(node, load): &(&NodeId, &NodeLoad)| {
            let replicas = load.replicas[usize::from(group.is_partition)];
            (!group.votes(**node), self.in_zone(at, **node, from), replicas, load.replicas, load.bytes)
        };
        candidates.min_by_key(score).map(|(node, _)| *node)
    }

    /// Weight of the move of a group. It is 0 if the group has to wait for a voter that is down: other moves must not wait too.
    fn weight(&self, at: usize) -> usize {
        let group = &self.groups[at];
        let voters = || group.members.iter().filter(|member| member.votes).map(|member| member.node);
        let with_room = voters().filter(|node| self.is_available(*node) && !self.nodes[node].is_full).count();
        if !is_majority(with_room, voters().count()) && voters().any(|node| !self.is_available(node)) {
            return 0;
        }
        if group.bytes < SMALL_BYTES { 1 } else { WEIGHT_MAX }
    }

    fn may_send(&self, at: usize, node: NodeId) -> bool {
        self.limits == MoveLimits::Unlimited || self.loads[&node].outgoing + self.weight(at) <= WEIGHT_MAX
    }

    fn may_receive(&self, at: usize, node: NodeId) -> bool {
        self.limits == MoveLimits::Unlimited || self.loads[&node].incoming + self.weight(at) <= WEIGHT_MAX
    }

    /// Gives up the targets that cannot be reached: those of removed nodes, and new ones on a node that has gone. The
    /// replica that was to leave stays in their place.
    fn give_up_blocked(&mut self, at: usize) {
        for node in self.groups[at].row.nodes().collect::<Vec<_>>() {
            let group = &self.groups[at];
            if self.nodes.contains_key(&node) && (group.votes(node) || self.accepts(node)) {
                continue;
            }
            let stays = group.outgoing().find(|other| group.votes(*other) && self.nodes.contains_key(other));
            // A copy that is under way is kept if no other node could take its place now.
            let may_begin =
                |other| self.limits != MoveLimits::Paused && self.has_room(other, group.bytes, 10);
            let has_alternative =
                !self.nodes.contains_key(&node) || self.choose(at, Some(node), may_begin).is_some();
            if stays.is_some() || has_alternative && group.row.targets.len() > 1 {
                self.retarget(at, Some(node), stays);
            }
        }
    }

    /// Adds targets to a group that has too few. The limits of moves do not apply.
    fn add_missing(&mut self, at: usize) {
        while self.groups[at].row.targets.len() < self.wanted {
            let with_room = self.choose(at, None, |node| self.has_room(node, self.groups[at].bytes, 10));
            let above_limit = || self.choose(at, None, |node| self.may_exceed_limit(at, node));
            let Some(to) = with_room.or_else(above_limit) else { return };
            self.retarget(at, None, Some(to));
        }
    }

    /// Whether a node may take a missing replica above its limit. That needs a cluster in which every node has to keep every
    /// group. A large replica also needs that only this node lacks replicas, and that it gets hardly fuller than a voter is.
    /// So an empty node can replace one of three that are above their limits, and a removal does not fill a majority of disks.
    fn may_exceed_limit(&self, at: usize, node: NodeId) -> bool {
        let (group, facts) = (&self.groups[at], &self.nodes[&node]);
        let stored = facts.stored_bytes + self.loads[&node].incoming_bytes + group.bytes;
        let is_about_as_full = |voter: &NodeFacts| {
            let voter_bytes = voter.stored_bytes + voter.stored_bytes / EXCESS_DIVISOR;
            u128::from(voter_bytes) * u128::from(facts.low_bytes)
                > u128::from(stored) * u128::from(voter.low_bytes)
        };
        let has_all = |other: &NodeId| self.groups.iter().all(|group| group.is_target(*other));
        let mut voters = self.nodes.iter().filter(|(other, _)| group.votes(**other));
        self.nodes.len() == self.wanted
            && (group.bytes < SMALL_BYTES
                || self.nodes.keys().filter(|other| **other != node).all(has_all)
                    && voters.any(|(_, voter)| is_about_as_full(voter)))
    }

    fn is_on_full(&self, at: usize, node: NodeId) -> bool {
        self.groups[at].is_partition && self.nodes[&node].is_full && self.may_send(at, node)
    }

    fn is_on_leaving(&self, _: usize, node: NodeId) -> bool {
        self.nodes[&node].is_leaving
    }

    /// Whether the node stays above its limit when the replicas have gone that move already.
    fn is_on_low(&self, at: usize, node: NodeId) -> bool {
        let facts = &self.nodes[&node];
        // The disk is freed later than a replica is removed, so one replica goes at a time.
        self.may_send(at, node)
            && facts.stored_bytes.saturating_sub(self.loads[&node].outgoing_bytes) > facts.low_bytes
    }

    fn shares_zone(&self, at: usize, node: NodeId) -> bool {
        self.in_zone(at, node, None) > self.per_zone
    }

    /// Moves one replica of a group for which `must_move` holds, if a node has room for it.
    fn repair(&mut self, at: usize, must_move: fn(&Self, usize, NodeId) -> bool) {
        let group = &self.groups[at];
        if group.is_moving() {
            return;
        }
        let sources =
            group.row.nodes().filter(|node| self.nodes.contains_key(node) && must_move(self, at, *node));
        // Zones may leave a target for one source and none for another.
        let target = |from| self.choose(at, Some(from), |node| self.has_room(node, group.bytes, 10));
        // A replica that is down goes before one that works.
        let best = sources
            .filter_map(|from| Some((from, target(from)?)))
            .min_by_key(|(from, _)| (self.is_available(*from), Reverse(self.loads[from].replicas)));
        // If the best node is busy, the move waits for it: otherwise the replica would move again for balance.
        if let Some((from, to)) = best.filter(|(_, to)| self.may_receive(at, *to)) {
            self.retarget(at, Some(from), Some(to));
        }
    }

    fn may_balance(&self) -> bool {
        let running: usize = self.loads.values().map(|load| load.incoming).sum();
        self.limits == MoveLimits::Unlimited || running < WEIGHT_MAX * (self.nodes.len() / 10).max(1)
    }

    /// Groups of a kind whose replica may move from one node to the other for balance.
    fn movable(&self, is_partition: bool, from: NodeId, to: NodeId) -> impl Iterator<Item = usize> {
        (0..self.groups.len()).filter(move |at| {
            let group = &self.groups[*at];
            group.is_partition == is_partition
                && group.is_target(from)
                && group.has_leader
                && !group.is_moving()
                && group.row.nodes().all(|node| self.is_available(node))
                && self.fits(*at, Some(from), to)
                // The margin keeps a replica from returning to a node that has just given it away.
                && self.has_room(to, group.bytes, 9)
        })
    }

    /// Begins a move for balance, if both nodes are free for it. Returns whether it did.
    fn begin(&mut self, at: usize, from: NodeId, to: NodeId) -> bool {
        let is_free = self.may_send(at, from) && self.may_receive(at, to);
        if is_free {
            self.retarget(at, Some(from), Some(to));
        }
        is_free
    }

    /// Nodes that take part in balancing, in the order of a key of their loads.
    fn sorted_by<K: Ord>(&self, key: impl Fn(&NodeLoad) -> K) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = self.nodes.keys().copied().filter(|node| self.accepts(*node)).collect();
        nodes.sort_by_key(|node| key(&self.loads[node]));
        nodes
    }

    /// Moves one replica of a kind to a node that has at least two fewer. Returns whether it did.
    fn balance_counts(&mut self, is_partition: bool) -> bool {
        let kind = usize::from(is_partition);
        let nodes = self.sorted_by(|load| (load.replicas[kind], load.replicas, load.bytes));
        for to in nodes.iter().copied() {
            let fewest = self.loads[&to].replicas[kind];
            let sources = nodes.iter().rev().take_while(|from| self.loads[from].replicas[kind] > fewest + 1);
            let found = sources.copied().find_map(|from| {
                // Each of the moves that remain should carry its part of the difference in bytes.
                let (high, low) = (&self.loads[&from], &self.loads[&to]);
                let ideal = high.bytes.saturating_sub(low.bytes) / (high.replicas[kind] - fewest) as u64;
                let movable = self.movable(is_partition, from, to);
                Some((movable.min_by_key(|at| self.groups[*at].bytes.abs_diff(ideal))?, from))
            });
            if found.is_some_and(|(at, from)| self.begin(at, from, to)) {
                return true;
            }
        }
        false
    }

    /// Exchanges a large partition of the node with the most bytes for a small one of another node, if that relieves it
    /// by more than a tenth. Returns whether it did.
    fn balance_bytes(&mut self) -> bool {
        let nodes = self.sorted_by(|load| load.bytes);
        let Some((&high, others)) = nodes.split_last() else { return false };
        let most = self.loads[&high].bytes;
        let gain_min = (most / 10).max(EXCHANGE_GAIN_MIN);
        if self.groups.iter().any(GroupFacts::is_moving) {
            return false;
        }
        for low in others.iter().copied() {
            let difference = most - self.loads[&low].bytes;
            if difference < 2 * gain_min {
                break;
            }
            let Some(small) = self.movable(true, low, high).min_by_key(|at| self.groups[*at].bytes) else {
                continue;
            };
            let gain = |at: &usize| {
                let moved = self.groups[*at].bytes.saturating_sub(self.groups[small].bytes);
                moved.min(difference.saturating_sub(moved))
            };
            let large = self.movable(true, high, low).max_by_key(gain).filter(|at| gain(at) > gain_min);
            if let Some(large) = large {
                return self.begin(large, high, low) && self.begin(small, low, high);
            }
        }
        false
    }
}

/// The lowest number of replicas per zone with which the nodes that stay can hold `wanted` replicas.
fn replicas_per_zone(nodes: &BTreeMap<NodeId, NodeFacts>, wanted: usize) -> usize {
    let (mut zones, mut without_zone) = (BTreeMap::<&str, usize>::new(), 0);
    for facts in nodes.values().filter(|facts| !facts.is_leaving) {
        *facts.zone.as_deref().map_or(&mut without_zone, |zone| zones.entry(zone).or_default()) += 1;
    }
    let holds =
        |per_zone: usize| without_zone + zones.values().map(|size| per_zone.min(*size)).sum::<usize>();
    (1..wanted).find(|per_zone| holds(*per_zone) >= wanted).unwrap_or(wanted)
}
