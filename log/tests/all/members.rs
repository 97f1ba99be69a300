//! Changes of members at run time: replicas join as learners, and new ones replace lost ones.

use holdfast_log::*;

use crate::fleet::{Fleet, node_id};

const GROUP: GroupId = GroupId::new(7);

fn id(number: u64) -> ReplicaId {
    ReplicaId::new(number)
}

/// Three founders and two more nodes, with some entries in the log.
fn fleet(seed: u64, history: bool) -> Fleet {
    let mut fleet = Fleet::new(seed, 5, 3, &[(7, history)]);
    run(&mut fleet, 40);
    fleet
}

/// Runs some rounds with proposals, and starts all nodes again.
fn run(fleet: &mut Fleet, rounds: usize) {
    fleet.rounds(rounds);
    fleet.start_all();
}

/// Requests a change until it is completed, whichever node leads or crashes meanwhile.
fn until(fleet: &mut Fleet, changes: &[Change], done: impl Fn(&Members) -> bool) -> Members {
    let mut outcomes = Vec::new();
    for _ in 0..600 {
        if let Some(members) = fleet.members(GROUP).filter(|members| members.is_stable() && done(members)) {
            return members;
        }
        outcomes.push(fleet.change(GROUP, changes));
        run(fleet, 1);
    }
    panic!("{changes:?}: {outcomes:?} {}", fleet.describe());
}

/// Replaces `old` by `next`. If `old` leads, its leadership is transferred first.
fn replace(fleet: &mut Fleet, next: u64, old: u64) -> Members {
    for _ in 0..400 {
        if let Some(members) = fleet.members(GROUP).filter(|members| members.standing(id(old)).is_none()) {
            return members;
        }
        let changes = [Change::Promote(id(next)), Change::Remove(id(old))];
        if fleet.change(GROUP, &changes) == Err(ChangeRefusal::Leads(id(old))) {
            let leader = fleet.leader(GROUP).unwrap();
            fleet.engine_mut(leader).transfer_away(GROUP);
        }
        run(fleet, 3);
    }
    panic!("{old} stays: {}", fleet.describe());
}

fn add(fleet: &mut Fleet, number: u64, at: usize) -> Members {
    until(fleet, &[Change::AddLearner(id(number), node_id(at))], |members| members.highest() >= id(number))
}

fn voters(members: &Members) -> Vec<u64> {
    members.voters().map(ReplicaId::get).collect()
}

#[test]
fn a_replica_joins_as_a_learner_and_gets_its_vote() {
    for (seed, history) in [(1, false), (2, true)] {
        let mut fleet = fleet(seed, history);
        assert_eq!(add(&mut fleet, 4, 3).standing(id(4)), Some(Standing::Learner));
        let members = until(&mut fleet, &[Change::Promote(id(4))], |m| m.voters().any(|v| v == id(4)));
        assert_eq!(voters(&members), [1, 2, 3, 4]);
        assert!(fleet.installed > 0 && fleet.kinds["snapshot_chunk"] > 2, "it began with a snapshot");
        fleet.heal();
    }
}

#[test]
fn a_learner_of_an_idle_group_gets_its_vote_after_a_lost_connection() {
    let mut fleet = fleet(1, false);
    add(&mut fleet, 4, 3);
    run(&mut fleet, 100);
    fleet.quiet = true;
    run(&mut fleet, 100);
    let leader = fleet.leader(GROUP).unwrap();
    fleet.engine_mut(leader).unreachable(GROUP, id(4));
    run(&mut fleet, 10);
    assert_eq!(fleet.change(GROUP, &[Change::Promote(id(4))]), Ok(()));
}

/// A drain begins both at once. The follower refuses an election until it has applied the change.
#[test]
fn a_transfer_of_the_leadership_succeeds_beside_a_change_of_members() {
    for seed in 0..20 {
        let mut fleet = fleet(seed, false);
        fleet.quiet = true;
        run(&mut fleet, 100);
        let leader = fleet.leader(GROUP).unwrap();
        let successor = (leader + 1) % 3;
        assert_eq!(fleet.change(GROUP, &[Change::AddLearner(id(4), node_id(3))]), Ok(()));
        fleet.engine_mut(leader).transfer(GROUP, id(successor as u64 + 1));
        run(&mut fleet, 40);
        assert_eq!(fleet.leader(GROUP), Some(successor), "seed {seed}: {}", fleet.describe());
    }
}

#[test]
fn a_wiped_node_comes_back_as_a_new_replica() {
    for seed in 0..10 {
        let mut fleet = fleet(seed, seed % 2 == 0);
        fleet.rounds(100);
        fleet.start_all();
        fleet.wipe(2);
        add(&mut fleet, 4, 2);
        let replace = [Change::Promote(id(4)), Change::Remove(id(3))];
        let members = until(&mut fleet, &replace, |members| members.standing(id(3)).is_none());
        assert_eq!(voters(&members), [1, 2, 4]);
        fleet.heal();
    }
}

#[test]
fn all_founders_can_be_replaced() {
    let mut fleet = fleet(5, true);
    for (old, next, at) in [(1, 4, 3), (2, 5, 4), (3, 6, 0)] {
        add(&mut fleet, next, at);
        replace(&mut fleet, next, old);
    }
    assert_eq!(voters(&fleet.members(GROUP).unwrap()), [4, 5, 6]);
    fleet.heal();
    assert!((1..=2).all(|at| fleet.engine(at).status(GROUP).is_none()), "what is gone is given up");
}

#[test]
fn a_replica_whose_known_peers_were_all_replaced_finds_the_new_ones() {
    for (seed, history) in [(3, false), (4, true)] {
        let mut fleet = fleet(seed, history);
        fleet.cut = [2].into();
        for (old, next, at) in [(1, 4, 3), (2, 5, 4)] {
            add(&mut fleet, next, at);
            replace(&mut fleet, next, old);
        }
        for at in [3, 4] {
            fleet.engine_mut(at).flush_state().unwrap();
            fleet.engine_mut(at).cut_logs().unwrap();
        }
        assert_eq!(fleet.engine(2).members(GROUP).unwrap().highest(), id(3), "it has heard of nothing");
        fleet.cut.clear();
        fleet.heal();
        assert_eq!(fleet.engine(2).members(GROUP).unwrap().highest(), id(5));
    }
}

#[test]
fn a_removed_replica_does_not_disturb_the_leader() {
    let mut fleet = fleet(6, true);
    fleet.quiet = true;
    fleet.start_all();
    fleet.rounds(50);
    let away = (0..3).find(|at| Some(*at) != fleet.leader(GROUP)).unwrap();
    fleet.cut = [away].into();
    let gone = id(away as u64 + 1);
    fleet.retires_removed = false;
    until(&mut fleet, &[Change::Remove(gone)], |members| members.standing(gone).is_none());
    let before = fleet.engine(fleet.leader(GROUP).unwrap()).status(GROUP).unwrap().role;
    // The replica is connected again, and neither it nor its node knows that it was removed.
    fleet.cut.clear();
    fleet.rounds(200);
    assert_eq!(fleet.engine(away).status(GROUP).unwrap().replica, gone);
    assert_eq!(fleet.engine(fleet.leader(GROUP).unwrap()).status(GROUP).unwrap().role, before);
}

#[test]
fn a_refused_change_gives_its_reason() {
    let mut fleet = fleet(7, true);
    fleet.quiet = true;
    fleet.start_all();
    fleet.rounds(50);
    let leader = fleet.leader(GROUP).unwrap();
    let me = id(leader as u64 + 1);
    let others: Vec<_> = (0..3).filter(|at| *at != leader).collect();
    let other = id(others[0] as u64 + 1);
    let refused = |fleet: &mut Fleet, changes: &[Change]| fleet.change(GROUP, changes).unwrap_err();
    let (used, highest) = (id(3), id(3));
    assert_eq!(
        refused(&mut fleet, &[Change::AddLearner(used, node_id(3))]),
        ChangeRefusal::Used { replica: used, highest }
    );
    assert_eq!(refused(&mut fleet, &[Change::Promote(other)]), ChangeRefusal::Member(other));
    assert_eq!(refused(&mut fleet, &[Change::Remove(id(9))]), ChangeRefusal::Member(id(9)));
    assert_eq!(refused(&mut fleet, &[Change::Remove(me)]), ChangeRefusal::Leads(me));
    assert_eq!(refused(&mut fleet, &[]), ChangeRefusal::Contradiction);
    let twice = [Change::AddLearner(id(4), node_id(3)), Change::AddLearner(id(4), node_id(4))];
    assert_eq!(refused(&mut fleet, &twice), ChangeRefusal::Contradiction);
    let follower = fleet.engine_mut(others[0]).change(GROUP, &[Change::Remove(me)]);
    assert_eq!(follower, Err(ChangeRefusal::NotLeader { leader: Some(me) }));
    let unknown = fleet.engine_mut(leader).change(GroupId::new(99), &[]);
    assert_eq!(unknown, Err(ChangeRefusal::Unknown(GroupId::new(99))));

    // Only one change at a time, and no promotion of a replica that is far behind.
    fleet.cut = [3].into();
    fleet.change(GROUP, &[Change::AddLearner(id(4), node_id(3))]).unwrap();
    assert_eq!(refused(&mut fleet, &[Change::Remove(other)]), ChangeRefusal::UnderWay);
    fleet.rounds(10);
    assert_eq!(refused(&mut fleet, &[Change::Promote(id(4))]), ChangeRefusal::Behind(id(4)));

    // If two voters remain, both must be reachable.
    fleet.cut = [others[1], 3].into();
    fleet.rounds(12);
    assert_eq!(refused(&mut fleet, &[Change::Remove(other)]), ChangeRefusal::NoMajority);
    fleet.cut.clear();
    fleet.rounds(10);
    assert_eq!(fleet.change(GROUP, &[Change::Remove(other)]), Ok(()));
    fleet.rounds(20);
    assert_eq!(fleet.members(GROUP).unwrap().voters().count(), 2);
}

#[test]
fn no_learner_is_promoted_and_no_voter_removed_before_the_history_is_whole() {
    let mut fleet = fleet(8, true);
    fleet.rounds(200);
    fleet.quiet = true;
    fleet.start_all();
    fleet.rounds(50);
    // Learners copy their history only after the snapshot.
    let leader = fleet.leader(GROUP).unwrap();
    let old = (0..3).find(|at| *at != leader).unwrap();
    fleet.change(GROUP, &[Change::AddLearner(id(4), node_id(3))]).unwrap();
    let changes = [Change::Promote(id(4)), Change::Remove(id(old as u64 + 1))];
    let (mut copying, mut refused) = (0, 0);
    for _ in 0..400 {
        fleet.round();
        let Some(status) = fleet.engine(3).status(GROUP) else { continue };
        if !status.recovering && !status.history_whole {
            copying += 1;
            let outcome = fleet.change(GROUP, &changes);
            assert!(outcome.is_err(), "{outcome:?}");
            refused += usize::from(outcome == Err(ChangeRefusal::NotWhole(id(4))));
        } else if status.history_whole && fleet.change(GROUP, &changes).is_ok() {
            break;
        }
    }
    assert!(copying > 3 && refused > 0, "{copying} {refused}");
    fleet.rounds(30);
    assert!(fleet.members(GROUP).unwrap().voters().any(|voter| voter == id(4)));
    fleet.heal_quietly();
}

#[test]
fn a_silent_node_delays_only_the_first_copies() {
    let groups: Vec<(u32, bool)> = (1..=24).map(|number| (number, true)).collect();
    let mut fleet = Fleet::new(11, 4, 3, &groups);
    fleet.rounds(600);
    fleet.quiet = true;
    fleet.start_all();
    fleet.rounds(100);
    // Its replicas are asked first.
    fleet.cut.insert(0);
    fleet.rounds(100);
    let mut blank: Vec<GroupId> = groups.iter().map(|(number, _)| GroupId::new(*number)).collect();
    let mut rounds = 0;
    while !blank.is_empty() {
        for group in &blank {
            // Refused if it is a learner already.
            let _ = fleet.change(*group, &[Change::AddLearner(id(4), node_id(3))]);
        }
        fleet.round();
        rounds += 1;
        let status = |group: &GroupId| fleet.engine(3).status(*group);
        blank.retain(|group| status(group).is_none_or(|status| status.recovering || !status.history_whole));
        assert!(rounds < 3_000, "{blank:?} {}", fleet.describe());
    }
    // Giving up one silent node takes 40 ticks. If each group did so by itself, it would take more than a
    // thousand.
    assert!(rounds < 300, "{rounds} rounds");
}

#[test]
fn a_power_cut_at_any_step_of_a_replacement_is_survived() {
    for step in 0..40 {
        let mut fleet = fleet(100 + step, step % 2 == 0);
        fleet.rounds(60);
        fleet.start_all();
        let victim = [3, 0, 1, 2][step as usize % 4];
        for (round, changes) in [
            vec![Change::AddLearner(id(4), node_id(3))],
            vec![Change::Promote(id(4))],
            vec![Change::Remove(id(2))],
        ]
        .into_iter()
        .enumerate()
        {
            for tick in 0..60 {
                let _may_be_refused = fleet.change(GROUP, &changes);
                fleet.round();
                if tick == step && fleet.nodes[victim].engine.is_some() && round != 1 {
                    fleet.crash(victim);
                }
                fleet.start_all();
            }
        }
        fleet.heal();
    }
}

#[test]
fn a_retired_group_leaves_only_a_tombstone_and_returns_under_a_new_id() {
    for step in 0..12 {
        let mut fleet = fleet(200 + step, true);
        fleet.rounds(60);
        fleet.start_all();
        add(&mut fleet, 4, 3);
        fleet.rounds(40);
        fleet.start_all();
        until(&mut fleet, &[Change::Remove(id(4))], |members| members.standing(id(4)).is_none());
        for _ in 0..200 {
            run(&mut fleet, 1);
            if fleet.engine(3).status(GROUP).is_none() {
                break;
            }
        }
        let node = &fleet.nodes[3];
        assert_eq!(keys_of_the_group(&node.store), 1, "the tombstone is left");
        assert!(Startup::groups(&*node.store).unwrap().is_empty());
        let read = fleet.engine(3).reader().read(GROUP, Offset::new(0), 1);
        assert_eq!(read, Err(ReadError::Unknown(GROUP)));
        // A power cut restores deleted state that was not flushed. The next start deletes it again.
        if step % 3 == 0 {
            fleet.crash(3);
            fleet.start(3);
            assert_eq!(keys_of_the_group(&fleet.nodes[3].store), 1);
        }
        add(&mut fleet, 5, 3);
        fleet.rounds(step as usize);
        if step % 3 == 1 && fleet.nodes[3].engine.is_some() {
            fleet.crash(3);
            fleet.start(3);
        }
        fleet.start_all();
        until(&mut fleet, &[Change::Promote(id(5))], |members| members.voters().any(|one| one == id(5)));
        fleet.heal();
    }
}

#[test]
fn a_retired_replica_is_never_opened_again() {
    let mut fleet = fleet(3, true);
    add(&mut fleet, 4, 3);
    run(&mut fleet, 40);
    until(&mut fleet, &[Change::Remove(id(4))], |members| members.standing(id(4)).is_none());
    fleet.engine_mut(3).retire(GROUP).unwrap();
    fleet.crash(3);
    fleet.start(3);
    let spec = GroupSpec { id: GROUP, history: true, replica: id(4), voters: vec![(id(1), node_id(0))] };
    assert!(matches!(fleet.engine_mut(3).open(spec), Err(LogError::Spec { .. })));
}

#[test]
fn a_paused_follower_gets_no_entries_and_catches_up_afterwards() {
    let mut fleet = fleet(4, true);
    // A pause ends with its leader.
    fleet.cuts_power = false;
    run(&mut fleet, 100);
    let leader = fleet.leader(GROUP).unwrap();
    let follower = (leader + 1) % 3;
    let status = |fleet: &Fleet, at: usize| fleet.engine(at).status(GROUP).unwrap();
    let paused = [status(&fleet, follower).replica];
    fleet.engine_mut(leader).pause_replication(GROUP, &paused);
    run(&mut fleet, 20);
    let before = status(&fleet, follower);
    // A late report of a snapshot does not end the pause.
    fleet.engine_mut(leader).report_snapshot(GROUP, paused[0], true);
    run(&mut fleet, 200);
    assert_eq!((status(&fleet, follower).last, status(&fleet, follower).role), (before.last, before.role));
    assert!(status(&fleet, leader).committed > before.last.next());
    fleet.engine_mut(leader).pause_replication(GROUP, &[]);
    fleet.heal();
}

fn keys_of_the_group(store: &MemoryStore) -> usize {
    let mut count = 0;
    for space in [store::Space::Entry, store::Space::Meta, store::Space::State] {
        let range = store::Range { space, from: &[1], to: &[255] };
        store
            .scan(range, &mut |_, _| {
                count += 1;
                true
            })
            .unwrap();
    }
    count
}

#[test]
fn a_voter_that_has_forgotten_its_vote_stops() {
    let mut fleet = fleet(9, true);
    fleet.quiet = true;
    fleet.start_all();
    fleet.rounds(30);
    fleet.wipe(2);
    let voters = vec![(id(1), node_id(0)), (id(2), node_id(1))];
    fleet.may_stop = true;
    fleet.engine_mut(2).open(GroupSpec { id: GROUP, history: true, replica: id(3), voters }).unwrap();
    fleet.rounds(100);
    let stopped = |fleet: &Fleet| fleet.engine(2).status(GROUP).is_some_and(|status| status.stopped);
    assert!(stopped(&fleet), "{}", fleet.describe());
    assert_eq!(fleet.stopped, [(2, GROUP, Fault::ForgottenVote { replica: id(3) })]);
    fleet.crash(2);
    fleet.start(2);
    fleet.rounds(100);
    assert!(stopped(&fleet), "a restart does not help it");
}

#[test]
fn invalid_group_specs_are_not_opened() {
    let mut fleet = fleet(10, true);
    fleet.start_all();
    let spec = |replica, voters| GroupSpec { id: GROUP, history: true, replica, voters };
    let others = vec![(id(1), node_id(0))];
    let opened = fleet.engine_mut(0).open(spec(id(9), vec![(id(2), node_id(1))]));
    assert!(matches!(opened, Err(LogError::Spec { .. })), "the disk has another replica");
    assert!(fleet.engine_mut(0).open(spec(id(1), others.clone())).is_ok(), "it is open already");
    for bad in [spec(id(0), others.clone()), spec(id(4), Vec::new()), spec(id(1), others.clone())] {
        assert!(matches!(fleet.engine_mut(3).open(bad), Err(LogError::Spec { .. })));
    }
    let far = GroupSpec { id: GroupId::new(u32::MAX), ..spec(id(4), others) };
    assert!(matches!(fleet.engine_mut(3).open(far), Err(LogError::Spec { .. })));
    assert!(Startup::groups(&*fleet.nodes[3].store).unwrap().is_empty());
}
