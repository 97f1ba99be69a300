//! Placement: which changes lead a group to its voters.

use super::*;

type Replicas = Vec<(ReplicaId, NodeId, Standing)>;

fn node(number: u64) -> NodeId {
    NodeId::new(number)
}

fn group(voters: &[u64], learners: &[u64]) -> Replicas {
    let with = |standing| move |number: &u64| (ReplicaId::new(*number), node(*number), standing);
    voters.iter().map(with(Standing::Voter)).chain(learners.iter().map(with(Standing::Learner))).collect()
}

fn members(full: &[u64], draining: &[u64], removed: &[u64]) -> MemberView {
    let with = |state| move |number: &u64| (node(*number), state);
    let all =
        full.iter().map(with(MemberState::Full)).chain(draining.iter().map(with(MemberState::Draining)));
    let states = all.chain(removed.iter().map(with(MemberState::Removed))).collect();
    MemberView { states, zones: BTreeMap::new() }
}

fn wanted(members: &MemberView, replicas: usize) -> usize {
    voter_count(replicas, false, &members.states)
}

/// Applies plans like a leader, always the first that `possible` allows, until none is left. Returns the fewest
/// voters in between.
fn apply_plans(
    replicas: &mut Replicas,
    members: &MemberView,
    group_ordinal: usize,
    possible: impl Fn(&[Change]) -> bool,
) -> usize {
    let mut fewest_voters = usize::MAX;
    for _ in 0..50 {
        fewest_voters = fewest_voters.min(replicas.iter().filter(|one| one.2 == Standing::Voter).count());
        let plans = plan_changes(replicas, members, group_ordinal, wanted(members, 3), replica_of);
        let Some(plan) = plans.into_iter().find(|plan| possible(plan)) else { return fewest_voters };
        for change in plan {
            let at = replicas.iter().position(|one| one.0 == change.replica());
            match (change, at) {
                (Change::AddLearner(replica, node), None) => {
                    replicas.push((replica, node, Standing::Learner))
                }
                (Change::Promote(_), Some(at)) => replicas[at].2 = Standing::Voter,
                (Change::Demote(_), Some(at)) => replicas[at].2 = Standing::Learner,
                (Change::Remove(_), Some(at)) => drop(replicas.remove(at)),
                other => panic!("{other:?} in {replicas:?}"),
            }
        }
    }
    panic!("it does not come to rest: {replicas:?}")
}

fn voters_of(replicas: &Replicas) -> Vec<u64> {
    let mut voting: Vec<u64> =
        replicas.iter().filter(|one| one.2 == Standing::Voter).map(|one| one.1.get()).collect();
    voting.sort_unstable();
    voting
}

#[test]
fn founders_that_match_the_replica_count_need_no_change() {
    let members = members(&[1, 2, 3], &[], &[]);
    for group_ordinal in 0..10 {
        assert!(plan_changes(&group(&[1, 2, 3], &[]), &members, group_ordinal, 3, replica_of).is_empty());
    }
}

#[test]
fn a_joining_node_is_a_learner_first_and_then_gets_its_share_of_the_votes() {
    let members = members(&[1, 2, 3, 4], &[], &[]);
    let mut votes = BTreeMap::new();
    for group_ordinal in 0..16 {
        let mut replicas = group(&[1, 2, 3], &[]);
        let fewest_voters = apply_plans(&mut replicas, &members, group_ordinal, |_| true);
        assert_eq!((replicas.len(), fewest_voters), (4, 3), "never fewer than three");
        for number in voters_of(&replicas) {
            *votes.entry(number).or_insert(0) += 1;
        }
    }
    assert_eq!(votes, [1, 2, 3, 4].map(|number| (number, 12)).into());
}

#[test]
fn a_voter_stays_until_its_successor_can_be_promoted() {
    let members = members(&[2, 3, 4], &[1], &[]);
    let mut replicas = group(&[1, 2, 3], &[4]);
    apply_plans(&mut replicas, &members, 0, |plan| !matches!(plan[0], Change::Promote(_)));
    assert_eq!(voters_of(&replicas), [1, 2, 3]);
    apply_plans(&mut replicas, &members, 0, |_| true);
    assert_eq!(voters_of(&replicas), [2, 3, 4]);
}

#[test]
fn a_draining_node_keeps_its_vote_if_the_others_are_too_few() {
    let members = members(&[1, 2], &[3], &[]);
    for group_ordinal in 0..6 {
        assert!(plan_changes(&group(&[1, 2, 3], &[]), &members, group_ordinal, 3, replica_of).is_empty());
        assert_ne!(
            choose_voters(&members, &[node(1), node(2), node(3)], group_ordinal, 3)[0],
            node(3),
            "and leads nothing"
        );
    }
}

#[test]
fn a_removed_node_loses_its_vote_and_its_replicas() {
    let mut replicas = group(&[1, 2, 3], &[]);
    apply_plans(&mut replicas, &members(&[1, 2], &[], &[3]), 1, |_| true);
    assert_eq!((voters_of(&replicas), replicas.len()), (vec![1, 2], 2));
    let mut replicas = group(&[1, 2, 3], &[4]);
    let fewest_voters = apply_plans(&mut replicas, &members(&[1, 2, 4], &[], &[3]), 1, |_| true);
    assert_eq!(
        (voters_of(&replicas), replicas.len(), fewest_voters),
        (vec![1, 2, 4], 3, 3),
        "replaced in one step"
    );
    let mut replicas = group(&[1, 2, 3], &[4, 5]);
    apply_plans(&mut replicas, &members(&[1, 2, 3, 5], &[], &[4]), 0, |_| true);
    assert_eq!((voters_of(&replicas), replicas.len()), (vec![1, 2, 3], 4));
}

#[test]
fn five_founders_and_three_replicas_leave_two_learners() {
    let mut replicas = group(&[1, 2, 3, 4, 5], &[]);
    apply_plans(&mut replicas, &members(&[1, 2, 3, 4, 5], &[], &[]), 3, |_| true);
    assert_eq!((voters_of(&replicas), replicas.len()), (vec![1, 4, 5], 5));
}

#[test]
fn a_replica_of_an_unknown_node_is_not_changed() {
    let members = members(&[1, 2, 3], &[], &[]);
    assert!(plan_changes(&group(&[1, 2, 3], &[9]), &members, 0, 3, replica_of).is_empty());
}

#[test]
fn the_meta_group_has_five_voters_where_there_are_five_nodes() {
    let of = |number: u64| members(&(1..=number).collect::<Vec<_>>(), &[], &[]).states;
    let meta = |nodes| voter_count(1, true, &of(nodes));
    assert_eq!([1, 2, 3, 4, 5, 9].map(meta), [1, 2, 3, 3, 5, 5]);
    assert_eq!(voter_count(3, false, &of(2)), 2);
    assert_eq!(voter_count(7, true, &of(9)), 7);
    assert_eq!(voter_count(3, true, &members(&[1, 2, 3, 4], &[5], &[]).states), 3, "not for one that drains");
    assert_eq!(voter_count(3, true, &members(&[1, 2], &[3], &[]).states), 3);
}

#[test]
fn the_voters_of_the_meta_group_are_spread_over_the_zones() {
    let mut members = members(&[1, 2, 3, 4, 5, 6], &[], &[]);
    members.zones = (1..).map(node).zip(["a", "a", "a", "b", "b", "c"].map(String::from)).collect();
    assert_eq!(choose_voters(&members, &[], 0, 5), [1, 4, 6, 2, 5].map(node));
    assert_eq!(voter_count_in_zones(3, true, &members), 5);
    members.states.remove(&node(5));
    assert_eq!(voter_count_in_zones(3, true, &members), 3, "three of five would be in one zone");
}

#[test]
fn replicas_are_added_in_the_order_of_their_ids_and_changed_by_those_ids() {
    // The nodes have joined in the order 1, 3, 2.
    let id = |node: NodeId| ReplicaId::new(if node.get() == 2 { 4 } else { node.get() });
    let first_plan = |replicas: &Replicas, view: MemberView| {
        plan_changes(replicas, &view, 0, wanted(&view, 3), id).remove(0)
    };
    let all = || members(&[1, 2, 3], &[], &[]);
    let second = ReplicaId::new(4);
    assert_eq!(first_plan(&group(&[1], &[]), all()), [Change::AddLearner(ReplicaId::new(3), node(3))]);
    let mut replicas = group(&[1, 3], &[]);
    assert_eq!(first_plan(&replicas, all()), [Change::AddLearner(second, node(2))]);
    replicas.push((second, node(2), Standing::Learner));
    assert_eq!(first_plan(&replicas, all()), [Change::Promote(second)]);
    replicas[2].2 = Standing::Voter;
    assert_eq!(first_plan(&replicas, members(&[1, 3], &[], &[2])), [Change::Remove(second)]);
}
