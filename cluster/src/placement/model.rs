//! A model of a cluster: the planner writes rows, and the leaders carry them out one step at a time. Moves end, are
//! few, and never leave a group with fewer voters than it had.

use holdfast_log::{Change, GroupId, NodeId, ReplicaId, Standing};

use super::*;

const REPLICAS: usize = 3;
const GIB: u64 = 1 << 30;

struct Model {
    nodes: BTreeMap<NodeId, NodeFacts>,
    groups: Vec<GroupFacts>,
    limits: MoveLimits,
    /// Replicas that were added since the last look.
    copies: usize,
}

fn node(number: u64) -> NodeId {
    NodeId::new(number)
}

impl Model {
    /// A cluster of one node, with two thirds of partitions among its groups.
    fn new(groups: u32, bytes: impl Fn(u32) -> u64) -> Self {
        let group = |number: u32| GroupFacts {
            row: PlacementRow { next_replica: 2, ..PlacementRow::first(GroupId::new(number), &[node(1)]) },
            is_partition: !number.is_multiple_of(3),
            bytes: bytes(number),
            members: vec![GroupMember { replica: ReplicaId::new(1), node: node(1), votes: true }],
            highest: ReplicaId::new(1),
            has_leader: true,
        };
        let groups = (0..groups).map(group).collect();
        let mut model = Self { nodes: BTreeMap::new(), groups, limits: MoveLimits::Usual, copies: 0 };
        model.join(1..=1, |_| None);
        model
    }

    fn join(&mut self, numbers: impl IntoIterator<Item = u64>, zone: impl Fn(u64) -> Option<String>) {
        for number in numbers {
            let facts = NodeFacts {
                zone: zone(number),
                is_available: true,
                low_bytes: 1 << 50,
                ..NodeFacts::default()
            };
            self.nodes.insert(node(number), facts);
        }
    }

    fn facts(&mut self, number: u64) -> &mut NodeFacts {
        self.nodes.get_mut(&node(number)).unwrap()
    }

    /// One round of the planner, and one change in each group. Returns whether anything has changed.
    fn step(&mut self) -> bool {
        for (node, facts) in &mut self.nodes {
            let held = self.groups.iter().filter(|group| group.member(*node).is_some());
            facts.stored_bytes = held.map(|group| group.bytes).sum();
        }
        let rows = plan(&self.nodes, &self.groups, REPLICAS, self.limits);
        let changed = !rows.is_empty();
        for row in rows {
            let at = row.group as usize;
            self.groups[at].row = row;
        }
        (0..self.groups.len()).fold(changed, |changed, at| self.change_members(at) | changed)
    }

    fn change_members(&mut self, at: usize) -> bool {
        let group = &mut self.groups[at];
        let voting = || group.members.iter().filter(|member| member.votes);
        let runs =
            |member: &&GroupMember| self.nodes.get(&member.node).is_some_and(|facts| facts.is_available);
        if 2 * voting().filter(runs).count() <= voting().count() {
            return false;
        }
        let state =
            |node| if self.nodes.contains_key(&node) { MemberState::Full } else { MemberState::Removed };
        let states = group.members.iter().map(|member| (member.node, state(member.node))).collect();
        let standing = |votes| if votes { Standing::Voter } else { Standing::Learner };
        let members: Vec<_> =
            group.members.iter().map(|one| (one.replica, one.node, standing(one.votes))).collect();
        // The leader stays as long as it can, as it does if the other voters cannot lead.
        let is_alive = |member: &&GroupMember| member.votes && self.nodes.contains_key(&member.node);
        let mut alive = group.members.iter().filter(is_alive);
        let surplus = alive.clone().count() > group.row.targets.len();
        let leader = alive.find(|one| !surplus || group.row.lists(one.replica)).unwrap().replica;
        let is_possible = |change: &Change| match *change {
            Change::AddLearner(replica, _) => replica > group.highest,
            Change::Promote(replica) => members.iter().any(|one| {
                one.0 == replica && self.nodes.get(&one.1).is_some_and(|facts| facts.is_available)
            }),
            Change::Demote(replica) | Change::Remove(replica) => replica != leader,
        };
        let plans = plan_moves(&members, &group.row, &states, REPLICAS, leader);
        let Some(plan) = plans.into_iter().find(|plan| plan.iter().all(is_possible)) else { return false };
        let voters = |group: &GroupFacts| {
            group.members.iter().filter(|one| one.votes && self.nodes.contains_key(&one.node)).count()
        };
        let before = voters(group).min(REPLICAS);
        for change in plan {
            match change {
                Change::AddLearner(replica, node) => {
                    group.members.push(GroupMember { replica, node, votes: false });
                    (group.highest, self.copies) = (replica, self.copies + 1);
                }
                Change::Promote(replica) => {
                    group.members.iter_mut().for_each(|one| one.votes |= one.replica == replica);
                }
                Change::Remove(replica) => group.members.retain(|one| one.replica != replica),
                Change::Demote(_) => panic!("a row has no learners"),
            }
        }
        assert!(voters(group) >= before, "{group:?}");
        true
    }

    /// Runs until nothing changes. Returns the number of replicas that were copied.
    fn settle(&mut self) -> usize {
        assert!((0..5_000).any(|_| !self.step()), "the moves do not end");
        std::mem::take(&mut self.copies)
    }

    fn held(&self, number: u64) -> usize {
        self.groups.iter().filter(|group| group.member(node(number)).is_some()).count()
    }

    #[track_caller]
    fn assert_balanced(&self) {
        assert_eq!(remaining_moves(&self.nodes, &self.groups, REPLICAS), MoveTotals::default());
        assert!(self.groups.iter().all(|group| group.members.len() == REPLICAS && !group.is_moving()));
        for is_partition in [false, true] {
            let spread = |has: fn(&GroupFacts, NodeId) -> bool| {
                let staying = self.nodes.iter().filter(|(_, facts)| !facts.is_leaving);
                let of_kind = || self.groups.iter().filter(|group| group.is_partition == is_partition);
                let counts: Vec<_> =
                    staying.map(|(node, _)| of_kind().filter(|group| has(group, *node)).count()).collect();
                assert!(counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1, "{counts:?}");
            };
            spread(GroupFacts::is_target);
            spread(|group, node| group.row.nodes().next() == Some(node));
        }
    }
}

#[test]
fn a_new_node_takes_its_share_and_nothing_else_moves() {
    for bytes in [0, GIB] {
        let mut model = Model::new(96, |_| bytes);
        model.join(2..=3, |_| None);
        assert_eq!(model.settle(), 2 * 96);
        for number in 4..=30 {
            model.join([number], |_| None);
            let announced = remaining_moves(&model.nodes, &model.groups, REPLICAS);
            let copies = model.settle();
            assert_eq!((copies, announced.waiting), (model.held(number), copies), "node {number}");
            model.assert_balanced();
        }
    }
}

#[test]
fn a_node_takes_one_large_replica_at_a_time() {
    let mut model = Model::new(24, |_| GIB);
    model.join(2..=3, |_| None);
    model.settle();
    model.join([4], |_| None);
    while model.step() {
        assert!(model.groups.iter().filter(|group| group.incoming().next().is_some()).count() <= 1);
    }
    model.assert_balanced();
}

#[test]
fn a_dead_node_keeps_its_replicas_until_it_is_replaced_and_then_only_they_move() {
    let mut model = Model::new(96, |_| GIB);
    model.join(2..=9, |_| None);
    model.settle();
    let held = model.held(5);
    model.facts(5).is_available = false;
    assert_eq!(model.settle(), 0);
    (model.facts(5).is_leaving, model.limits) = (true, MoveLimits::Paused);
    assert_eq!(model.settle(), 0);
    model.limits = MoveLimits::Usual;
    let copies = model.settle();
    assert!(model.held(5) == 0 && copies <= held + held / 4, "{copies} copies for {held} replicas");
    model.assert_balanced();
}

#[test]
fn a_group_without_a_majority_does_not_hold_up_the_repair_of_others() {
    let mut model = Model::new(96, |_| GIB);
    model.join(2..=9, |_| None);
    model.settle();
    let dead: Vec<NodeId> = model.groups[0].row.nodes().take(2).collect();
    for node in &dead {
        let facts = model.facts(node.get());
        (facts.is_available, facts.is_leaving) = (false, true);
    }
    model.settle();
    let on_dead = |group: &GroupFacts| dead.iter().filter(|node| group.votes(**node)).count();
    assert_eq!(on_dead(&model.groups[0]), 2);
    assert!(model.groups.iter().all(|group| on_dead(group) != 1));
}

#[test]
fn replicas_that_no_node_can_take_are_counted() {
    let mut model = Model::new(24, |_| GIB);
    model.join(2..=4, |_| None);
    model.settle();
    let unplaceable = |model: &Model| remaining_moves(&model.nodes, &model.groups, REPLICAS).unplaceable;
    model.facts(4).is_leaving = true;
    assert_eq!(unplaceable(&model), 0);
    (1..=3).for_each(|number| model.facts(number).low_bytes = 0);
    assert_eq!((model.settle(), unplaceable(&model)), (0, model.held(4)));
}

#[test]
fn no_two_replicas_share_a_zone_if_there_are_enough_zones() {
    let mut model = Model::new(48, |_| 0);
    model.facts(1).zone = Some("a".into());
    model.join(2..=3, |_| Some("a".into()));
    model.settle();
    let in_zone_a = |model: &Model, wanted| {
        model
            .groups
            .iter()
            .all(|group| group.members.iter().filter(|one| one.node.get() <= 3).count() == wanted)
    };
    model.join([4], |_| Some("b".into()));
    model.settle();
    assert!(in_zone_a(&model, 2));
    model.join(5..=6, |_| Some("c".into()));
    model.settle();
    assert!(in_zone_a(&model, 1));
    assert_eq!([1, 2, 3, 4, 5, 6].map(|number| model.held(number)), [16, 16, 16, 48, 24, 24]);
}

#[test]
fn a_node_above_its_limit_gives_its_largest_replicas_away_and_gets_none() {
    let mut model = Model::new(24, |number| if number == 1 { 10 * GIB } else { 1 << 20 });
    model.join(2..=5, |_| None);
    model.settle();
    let holder = model.groups[1].members[0].node.get();
    model.facts(holder).low_bytes = 5 * GIB;
    model.settle();
    assert!(model.groups[1].member(node(holder)).is_none() && model.held(holder) > 10);
    model.join([6], |_| None);
    model.facts(6).low_bytes = 0;
    assert_eq!(model.settle(), 0);
}

#[test]
fn new_nodes_take_the_partitions_of_a_cluster_whose_disks_are_all_full() {
    let mut model = Model::new(24, |_| GIB);
    model.join(2..=3, |_| None);
    model.settle();
    (1..=3).for_each(|number| model.facts(number).is_full = true);
    model.join(4..=6, |_| None);
    model.settle();
    let mut partitions = model.groups.iter().filter(|group| group.is_partition);
    assert!(partitions.all(|group| group.members.iter().all(|member| member.node.get() > 3)));
}

#[test]
fn a_replica_that_its_zone_holds_on_a_full_node_does_not_hold_up_another() {
    for (full, zone) in [([1, 2], 1), ([1, 2], 2), ([2, 3], 3)] {
        let mut model = Model::new(24, |_| GIB);
        model.facts(1).zone = Some("1".into());
        model.join(2..=3, |number| Some(number.to_string()));
        model.settle();
        full.into_iter().for_each(|number| model.facts(number).is_full = true);
        model.join([4], |_| Some(zone.to_string()));
        model.settle();
        let mut partitions = model.groups.iter().filter(|group| group.is_partition);
        assert!(partitions.all(|group| group.votes(node(4)) && !group.votes(node(zone))), "zone {zone}");
    }
}

#[test]
fn the_removal_of_a_node_takes_no_other_above_its_limit() {
    let mut model = Model::new(24, |_| GIB);
    model.join(2..=4, |_| None);
    model.settle();
    (1..=3).for_each(|number| model.facts(number).low_bytes = 20 * GIB);
    model.nodes.remove(&node(4));
    model.settle();
    assert_eq!([1, 2, 3].map(|number| model.held(number)), [20; 3]);
    assert_eq!(remaining_moves(&model.nodes, &model.groups, REPLICAS).unplaceable, 12);
}

#[test]
fn a_new_third_node_gets_about_as_full_as_the_fullest_and_takes_all_small_groups() {
    // Node 1 stores 16 GiB, which is 1.6 times its limit. Eight groups are small.
    for (low_bytes, held) in [(10 * GIB - GIB / 2, 24), (5 * GIB, 8 + 8)] {
        let mut model = Model::new(24, |number| if number.is_multiple_of(3) { 1 << 20 } else { GIB });
        model.join(2..=3, |_| None);
        model.settle();
        model.nodes.remove(&node(3));
        model.join([4], |_| None);
        (model.facts(1).low_bytes, model.facts(4).low_bytes) = (10 * GIB, low_bytes);
        model.settle();
        assert_eq!(model.held(4), held);
    }
}

#[test]
fn groups_that_wait_for_a_third_node_with_room_are_counted_and_do_not_move() {
    let mut model = Model::new(24, |_| GIB);
    model.join(2..=3, |_| None);
    model.facts(3).low_bytes = 10 * GIB;
    model.settle();
    let expected = MoveTotals { unplaceable: 14, ..MoveTotals::default() };
    assert_eq!(remaining_moves(&model.nodes, &model.groups, REPLICAS), expected);
    model.facts(3).low_bytes = 100 * GIB;
    model.settle();
    model.assert_balanced();
}

#[test]
fn a_copy_under_way_is_kept_while_no_other_can_begin() {
    for (limits, low_bytes) in [(MoveLimits::Usual, 0), (MoveLimits::Paused, 100 * GIB)] {
        let mut model = Model::new(1, |_| GIB);
        model.join(2..=3, |_| None);
        model.settle();
        model.nodes.remove(&node(3));
        model.join(4..=5, |_| None);
        model.step();
        assert!(model.groups[0].member(node(4)).is_some_and(|member| !member.votes));
        (model.facts(4).is_available, model.facts(5).low_bytes, model.limits) = (false, low_bytes, limits);
        model.settle();
        assert_eq!(model.held(4), 1, "{limits:?}");
    }
}

#[test]
fn only_as_many_copies_are_given_up_as_another_node_has_room_for() {
    let mut model = Model::new(6, |_| GIB);
    model.join(2..=3, |_| None);
    model.settle();
    model.nodes.remove(&node(3));
    model.join([4], |_| None);
    model.step();
    model.join([5], |_| None);
    (model.facts(4).is_available, model.facts(5).low_bytes) = (false, GIB + GIB / 2);
    model.step();
    let targets = |number| model.groups.iter().filter(|group| group.is_target(node(number))).count();
    assert_eq!([4, 5].map(targets), [5, 1]);
}

#[test]
fn large_partitions_are_spread_by_exchanges() {
    let mut model = Model::new(24, |_| 0);
    model.join(2..=6, |_| None);
    model.settle();
    let on_first = model.groups.iter_mut().filter(|group| group.is_partition && group.is_target(node(1)));
    on_first.take(4).for_each(|group| group.bytes = 10 * GIB);
    assert!(model.settle() <= 12);
    assert!(model.nodes.values().all(|facts| facts.stored_bytes == 20 * GIB), "{:?}", model.nodes);
    model.assert_balanced();
}

#[test]
fn moves_end_whatever_happens_to_the_nodes_meanwhile() {
    for seed in 1..=100_u64 {
        let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut below = |limit: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) % limit
        };
        let mut model = Model::new(24, |number| (u64::from(number) * seed % 7) << (20 + seed % 11));
        model.join(2..=4, |_| None);
        for next in 5..40 {
            let number = model.nodes.keys().nth(below(model.nodes.len() as u64) as usize).unwrap().get();
            let keeps_voter = |group: &GroupFacts| {
                group.members.iter().filter(|one| one.votes && model.nodes.contains_key(&one.node)).count()
                    >= 3
            };
            match below(6) {
                0 => model.join([next], |_| None),
                1 => model.facts(number).is_available ^= true,
                2 => model.facts(number).is_leaving ^= true,
                3 => model.facts(number).is_full ^= true,
                4 if model.nodes.len() > 4 && model.groups.iter().all(keeps_voter) => {
                    model.nodes.remove(&node(number));
                }
                _ => drop(model.settle()),
            }
            for _ in 0..below(4) {
                model.step();
            }
        }
        for facts in model.nodes.values_mut() {
            (facts.is_available, facts.is_leaving, facts.is_full) = (true, false, false);
        }
        model.settle();
        model.assert_balanced();
    }
}
