//! Idle groups: node heartbeats take the place of their Raft messages, and failures are noticed as before.

use holdfast_log::*;

use crate::fleet::Fleet;

const GROUPS: u32 = 30;
/// Ticks in which a group notices a failure and elects a leader, with room for one split vote.
const FAILOVER_TICKS: usize = 50;

/// Three nodes whose groups have had entries and are idle now.
fn idle() -> Fleet {
    let groups: Vec<_> = (0..GROUPS).map(|number| (number, number % 2 == 0)).collect();
    let mut fleet = Fleet::new(1, 3, 3, &groups);
    fleet.rounds(100);
    fleet.quiet = true;
    fleet.start_all();
    fleet.rounds(100);
    fleet.kinds.clear();
    fleet
}

fn groups() -> impl Iterator<Item = GroupId> {
    (0..GROUPS).map(GroupId::new)
}

/// Node and term of the leader of each group.
fn leaders(fleet: &Fleet) -> Vec<(usize, Term)> {
    let leader = |group| fleet.leader(group).map(|at| (at, fleet.engine(at).status(group).unwrap().term()));
    groups().map(|group| leader(group).unwrap()).collect()
}

#[test]
fn idle_groups_keep_their_leaders_with_one_message_for_each_pair_of_nodes() {
    let mut fleet = idle();
    let before = leaders(&fleet);
    fleet.rounds(200);
    assert_eq!(leaders(&fleet), before);
    assert_eq!(fleet.kinds.keys().collect::<Vec<_>>(), [&"node_heartbeat"]);
    // A request and a response every second tick, in six directions.
    assert!(fleet.kinds["node_heartbeat"] <= 6 * 200, "{:?}", fleet.kinds);
    let status = fleet.engine(before[0].0).status(GroupId::new(0)).unwrap();
    assert!(status.replicas.iter().all(|replica| replica.active), "{status:?}");
}

#[test]
fn a_leader_that_dies_while_its_groups_hibernate_is_replaced() {
    let mut fleet = idle();
    let before = leaders(&fleet);
    let dead = before[0].0;
    fleet.crash(dead);
    fleet.rounds(FAILOVER_TICKS);
    for (old, new) in before.into_iter().zip(leaders(&fleet)) {
        assert!(if old.0 == dead { new.1 > old.1 } else { new == old }, "{old:?} {new:?}");
    }
    fleet.quiet = false;
    fleet.heal();
}

#[test]
fn a_hibernating_leader_without_a_majority_answers_no_read_and_steps_down() {
    let mut fleet = idle();
    let group = GroupId::new(0);
    let leader = fleet.leader(group).unwrap();
    fleet.cut.insert(leader);
    fleet.engine_mut(leader).read_index(group, 1);
    fleet.rounds(FAILOVER_TICKS);
    assert_eq!(fleet.engine(leader).leads(), []);
    assert_eq!(fleet.reads, []);
}

#[test]
fn a_read_of_a_hibernating_group_is_answered_although_its_first_heartbeats_are_lost() {
    let mut fleet = idle();
    let group = GroupId::new(0);
    let leader = fleet.leader(group).unwrap();
    fleet.cut.insert(leader);
    fleet.engine_mut(leader).read_index(group, 1);
    fleet.round();
    fleet.cut.clear();
    fleet.rounds(6);
    let index = fleet.engine(leader).status(group).unwrap().committed;
    assert_eq!(fleet.reads, [ReadReady { group, token: 1, index }]);
}

#[test]
fn a_follower_that_restarts_learns_its_leaders_and_commit_indexes_from_node_heartbeats() {
    let mut fleet = idle();
    let before = leaders(&fleet);
    let follower = (before[0].0 + 1) % 3;
    fleet.crash(follower);
    fleet.start(follower);
    fleet.rounds(6);
    for (group, (leader, _)) in groups().zip(before).filter(|(_, (leader, _))| *leader != follower) {
        let [own, leaders] = [follower, leader].map(|at| fleet.engine(at).status(group).unwrap());
        assert_eq!((own.role.leader, own.applied), (Some(leaders.replica), leaders.applied), "{group}");
    }
}
