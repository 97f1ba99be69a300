//! Changes of members step by step, compared with Raft's own.
#![allow(clippy::unwrap_used, reason = "a test stops where it fails")]

use super::*;

fn id(number: u64) -> ReplicaId {
    ReplicaId::new(number)
}

fn add(number: u64) -> Change {
    Change::AddLearner(id(number), NodeId::new(number * 10))
}

fn three() -> Members {
    Members::founding(&[1, 2, 3].map(|number| (id(number), NodeId::new(number * 10))))
}

fn standings(members: &Members) -> Vec<(u64, Standing)> {
    members.all().map(|(replica, _, standing)| (replica.get(), standing)).collect()
}

#[test]
fn a_replica_is_replaced_step_by_step() {
    use Standing::{Incoming, Learner, Leaving, Outgoing, Voter};
    let one = three().after(&ChangeStep::Simple(add(4))).unwrap();
    assert_eq!(standings(&one), [(1, Voter), (2, Voter), (3, Voter), (4, Learner)]);
    assert!(one.is_stable());
    let enter = ChangeStep::EnterJoint(vec![Change::Promote(id(4)), Change::Remove(id(1))]);
    let two = one.after(&enter).unwrap();
    assert_eq!(standings(&two), [(1, Outgoing), (2, Voter), (3, Voter), (4, Incoming)]);
    assert!(two.is_joint() && !two.is_stable());
    assert_eq!(two.next_step(), Some(ChangeStep::LeaveJoint));
    let three = two.after(&ChangeStep::LeaveJoint).unwrap();
    assert_eq!(standings(&three), [(1, Leaving), (2, Voter), (3, Voter), (4, Voter)]);
    assert!(!three.is_joint() && !three.is_stable());
    let last = ChangeStep::Simple(Change::Remove(id(1)));
    assert_eq!(three.next_step(), Some(last.clone()));
    let four = three.after(&last).unwrap();
    assert_eq!(standings(&four), [(2, Voter), (3, Voter), (4, Voter)]);
    assert_eq!((four.next_step(), four.is_stable()), (None, true));
    assert_eq!(four.node(id(4)), Some(NodeId::new(40)));
}

#[test]
fn a_voter_becomes_a_learner_and_may_vote_again() {
    use Standing::{Learner, Outgoing, Voter};
    let joint = three().after(&ChangeStep::EnterJoint(vec![Change::Demote(id(2))])).unwrap();
    assert_eq!(standings(&joint), [(1, Voter), (2, Outgoing), (3, Voter)]);
    let after = joint.after(&ChangeStep::LeaveJoint).unwrap();
    assert_eq!(standings(&after), [(1, Voter), (2, Learner), (3, Voter)]);
    assert!(after.is_stable());
    let again = after
        .after(&ChangeStep::EnterJoint(vec![Change::Promote(id(2))]))
        .unwrap()
        .after(&ChangeStep::LeaveJoint);
    assert_eq!(again, Some(three()));
    assert_eq!(after.after(&ChangeStep::EnterJoint(vec![Change::Demote(id(2))])), None);
    assert_eq!(
        three().after(&ChangeStep::Simple(Change::Demote(id(2)))),
        None,
        "a vote needs two majorities"
    );
}

#[test]
fn an_id_is_never_used_again() {
    let members = three().after(&ChangeStep::Simple(add(7))).unwrap();
    let members = members.after(&ChangeStep::Simple(Change::Remove(id(7)))).unwrap();
    for used in [1, 5, 7] {
        assert_eq!(members.after(&ChangeStep::Simple(add(used))), None);
    }
    assert!(members.after(&ChangeStep::Simple(add(8))).is_some());
    assert_eq!(members.highest(), id(7));
}

#[test]
fn invalid_steps_are_refused() {
    let members = three().after(&ChangeStep::Simple(add(4))).unwrap();
    let joint = members.after(&ChangeStep::EnterJoint(vec![Change::Promote(id(4))])).unwrap();
    assert_eq!(joint.after(&ChangeStep::EnterJoint(vec![Change::Remove(id(1))])), None, "one at a time");
    assert_eq!(joint.after(&ChangeStep::Simple(add(5))), None);
    assert_eq!(members.after(&ChangeStep::LeaveJoint), None);
    assert_eq!(
        members.after(&ChangeStep::Simple(Change::Promote(id(4)))),
        None,
        "a vote needs two majorities"
    );
    assert_eq!(members.after(&ChangeStep::Simple(Change::Remove(id(1)))), None);
    assert_eq!(members.after(&ChangeStep::EnterJoint(vec![Change::Promote(id(9))])), None);
    assert_eq!(members.after(&ChangeStep::EnterJoint(vec![Change::Promote(id(1))])), None);
    let all = [1, 2, 3].map(|number| Change::Remove(id(number)));
    assert_eq!(members.after(&ChangeStep::EnterJoint(all.to_vec())), None, "a group needs a voter");
    let both = vec![Change::Promote(id(4)), Change::Remove(id(4))];
    assert_eq!(members.after(&ChangeStep::EnterJoint(both)), None);
}

#[test]
fn raft_and_the_log_agree_on_the_members() {
    // Random sequences of steps, each applied by both.
    let mut dice = 1_u64;
    let mut roll = |sides: u64| {
        dice = dice.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (dice >> 33) % sides
    };
    let (mut taken, mut joints) = (0, 0);
    for _ in 0..200 {
        let mut members = three();
        let mut raft = raft::ProgressTracker::new(10);
        for voter in members.conf_state().voters {
            let mut single = ConfChangeSingle { node_id: voter, ..ConfChangeSingle::default() };
            single.set_change_type(ConfChangeType::AddNode);
            let (conf, changes) = raft::Changer::new(&raft).simple(&[single]).unwrap();
            raft.apply_conf(conf, changes, 1);
        }
        for _ in 0..40 {
            let highest = members.highest().get();
            let change = |roll: &mut dyn FnMut(u64) -> u64| match roll(4) {
                0 => add(highest + 1 + roll(2)),
                1 => Change::Promote(id(roll(highest + 2))),
                2 => Change::Demote(id(roll(highest + 2))),
                _ => Change::Remove(id(roll(highest + 2))),
            };
            let step = match (members.next_step(), roll(4)) {
                (Some(step), 0..3) => step,
                (_, 3) => ChangeStep::Simple(change(&mut roll)),
                _ => {
                    let count = roll(3);
                    ChangeStep::EnterJoint((0..=count).map(|_| change(&mut roll)).collect())
                }
            };
            let Some(next) = members.after(&step) else { continue };
            let change = members.conf_change(&step).unwrap();
            let mut changer = raft::Changer::new(&raft);
            let (conf, changes) = if change.leave_joint() {
                changer.leave_joint().unwrap()
            } else if let Some(auto) = change.enter_joint() {
                assert!(!auto);
                changer.enter_joint(auto, &change.changes).unwrap()
            } else {
                changer.simple(&change.changes).unwrap()
            };
            raft.apply_conf(conf, changes, 1);
            assert!(same(&raft.conf().to_conf_state(), &next), "{members:?} {step:?} {next:?}");
            taken += 1;
            joints += usize::from(next.is_joint());
            members = next;
        }
    }
    assert!(taken > 1_000 && joints > 300, "{taken} {joints}");
}

fn same(conf: &ConfState, members: &Members) -> bool {
    let sorted = |ids: &[u64]| {
        let mut ids = ids.to_vec();
        ids.sort_unstable();
        ids
    };
    let want = members.conf_state();
    [
        (&conf.voters, &want.voters),
        (&conf.voters_outgoing, &want.voters_outgoing),
        (&conf.learners, &want.learners),
        (&conf.learners_next, &want.learners_next),
    ]
    .iter()
    .all(|(got, want)| sorted(got) == sorted(want))
}

#[test]
fn a_step_round_trips_and_all_damage_is_detected() {
    let steps = [
        ChangeStep::EnterJoint(vec![add(9), Change::Promote(id(3)), Change::Remove(id(u64::MAX))]),
        ChangeStep::LeaveJoint,
        ChangeStep::Simple(add(4)),
        ChangeStep::EnterJoint(vec![Change::Demote(id(2))]),
        recover(3, &[], 3),
        recover(3, &[1, 7], 9),
    ];
    for step in steps {
        let bytes = step.encode();
        assert_eq!(ChangeStep::decode(bytes.clone()), Some(step));
        for at in 0..bytes.len() {
            assert_eq!(ChangeStep::decode(bytes.slice(..at)), None, "cut at {at}");
            let mut bad = bytes.to_vec();
            bad[at] ^= 1;
            assert_eq!(ChangeStep::decode(bad.into()), None, "byte {at}");
        }
    }
}

fn recover(voter: u64, learners: &[u64], highest: u64) -> ChangeStep {
    let member = |number: &u64| (id(*number), NodeId::new(number * 10));
    ChangeStep::Recover {
        voter: member(&voter),
        learners: learners.iter().map(member).collect(),
        highest: id(highest),
    }
}

#[test]
fn recovery_may_keep_learners_and_ids_that_only_other_replicas_knew() {
    let members = three().after(&recover(2, &[3, 5], 8)).unwrap();
    assert_eq!(standings(&members), [(2, Standing::Voter), (3, Standing::Learner), (5, Standing::Learner)]);
    assert_eq!((members.voter_sets(), members.highest()), (vec![vec![id(2)]], id(8)));
    let joint = members.after(&ChangeStep::EnterJoint(vec![Change::Promote(id(5))])).unwrap();
    assert_eq!(joint.voter_sets(), [vec![id(2), id(5)], vec![id(2)]]);
}

#[test]
fn recovery_leaves_one_replica_and_the_highest_id() {
    let members = three().after(&recover(2, &[], 2)).unwrap();
    assert_eq!(standings(&members), [(2, Standing::Voter)]);
    assert!(members.is_only_member(id(2)) && members.is_only_voter(id(2)));
    assert_eq!(members.after(&ChangeStep::Simple(add(3))), None);
}
