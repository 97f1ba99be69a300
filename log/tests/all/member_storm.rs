//! Five nodes, of which three found the groups, under message loss, power cuts and emptied disks, while
//! members are added, promoted, replaced and removed.
//!
//! Checks: nothing acknowledged is lost, one offset has the same content on all replicas at all times, each
//! term has one leader, every change is completed, all states are equal in the end, and the same seed gives
//! the same run.

use holdfast_log::*;

use crate::fleet::{Fleet, node_id};

const GROUPS: [(u32, bool); 2] = [(1, true), (2, false)];

const VOTERS_MAX: usize = 5;

/// Requests a random change, valid or not.
fn propose_change(fleet: &mut Fleet) {
    let group = fleet.any_group();
    let Some(members) = fleet.members(group) else { return };
    // Ids are never used again, even if the change that had one was refused.
    let given = fleet.homes.keys().filter(|(id, _)| *id == group).map(|(_, replica)| replica.get());
    let next = ReplicaId::new(given.max().unwrap() + 1);
    let any = ReplicaId::new(1 + fleet.random(members.highest().get()));
    let learners = of(&members, Standing::Learner);
    let voters = of(&members, Standing::Voter);
    // If disks are lost, every group has so many voters that one of them is a minority.
    let voters_min = if fleet.seed % 3 == 2 { 1 } else { 3 };
    let changes = match fleet.random(8) {
        // An id that was used, or a replica that is no learner.
        0 => vec![if fleet.random(2) == 0 {
            Change::AddLearner(any, node_id(0))
        } else {
            Change::Promote(any)
        }],
        1 | 2 => {
            // A node without a replica of the group, and with none about to be opened.
            let used = |at: &usize| {
                fleet.homes.iter().any(|((id, replica), node_index)| {
                    *id == group && node_index == at && !fleet.gone.contains(&(group, *replica))
                })
            };
            let free = (0..fleet.nodes.len()).filter(|at| !used(at) || is_lost(fleet, group, *at));
            let free: Vec<_> = free.collect();
            if free.is_empty() {
                return;
            }
            let at = free[fleet.pick(free.len())];
            vec![Change::AddLearner(next, node_id(at))]
        }
        3 | 4 if !learners.is_empty() && voters.len() < VOTERS_MAX => {
            vec![Change::Promote(learners[fleet.pick(learners.len())])]
        }
        5 | 6 if !learners.is_empty() => {
            let (comes, goes) = (learners[fleet.pick(learners.len())], voters[fleet.pick(voters.len())]);
            let goes = if fleet.random(3) == 0 { Change::Demote(goes) } else { Change::Remove(goes) };
            vec![Change::Promote(comes), goes]
        }
        7 if voters.len() > voters_min || !learners.is_empty() => {
            let all = if voters.len() > voters_min { [learners, voters].concat() } else { learners };
            vec![Change::Remove(all[fleet.pick(all.len())])]
        }
        _ => {
            let leader = fleet.leader(group).unwrap();
            fleet.engine_mut(leader).transfer_away(group);
            return;
        }
    };
    let _may_be_refused = fleet.change(group, &changes);
}

fn of(members: &Members, wanted: Standing) -> Vec<ReplicaId> {
    members.all().filter(|(_, _, standing)| *standing == wanted).map(|(replica, ..)| replica).collect()
}

/// Whether the replica on a node was lost with its disk, so that another may be placed there.
fn is_lost(fleet: &Fleet, group: GroupId, at: usize) -> bool {
    let mut there = fleet.homes.iter().filter(|((id, replica), node_index)| {
        *id == group && **node_index == at && !fleet.gone.contains(&(group, *replica))
    });
    there.all(|(key, _)| fleet.lost.contains(key))
}

/// Empties a disk, if only a minority is lost with it: every group on it has at least three voters, and has
/// lost none so far.
fn wipe(fleet: &mut Fleet) {
    let at = fleet.pick(fleet.nodes.len());
    let held = Startup::groups(&*fleet.nodes[at].store).unwrap();
    let safe = fleet.lost.is_empty()
        && held.iter().all(|spec| {
            fleet.members(spec.id).is_some_and(|members| {
                let voters = of(&members, Standing::Voter).len();
                members.is_stable() && voters >= 3
            })
        });
    if safe && !held.is_empty() {
        fleet.wipe(at);
    }
}

fn storm(fleet: &mut Fleet, rounds: u64) {
    let nodes = fleet.nodes.len();
    for _ in 0..rounds {
        match fleet.random(70) {
            0 => {
                let at = fleet.pick(nodes);
                fleet.cut = [at].into();
            }
            1 => fleet.cut.clear(),
            2 => {
                let (one, two) = (fleet.pick(nodes), fleet.pick(nodes));
                fleet.cut = [one, two].into();
            }
            3 => fleet.loss = fleet.random(30),
            4 => {
                let at = fleet.pick(nodes);
                if fleet.nodes[at].engine.is_some() {
                    fleet.crash(at);
                }
            }
            5 if fleet.seed % 3 == 1 => wipe(fleet),
            6..20 => propose_change(fleet),
            _ => {}
        }
        for at in 0..nodes {
            if fleet.nodes[at].engine.is_none() && fleet.random(10) == 0 {
                fleet.start(at);
            }
        }
        fleet.round();
    }
}

fn run(seed: u64, rounds: u64) -> (u64, [usize; 5]) {
    let mut fleet = Fleet::new(seed, 5, 3, &GROUPS);
    // Only one kind of loss per seed, emptied disks, damaged entries or small groups, because two together
    // could destroy a majority.
    fleet.damaged_disk = seed.is_multiple_of(3).then_some((seed / 3 % 5) as usize);
    storm(&mut fleet, rounds);
    fleet.heal();
    let counts = [
        fleet.acknowledged.len(),
        fleet.member_changes,
        fleet.gone.len(),
        fleet.installed,
        fleet.damaged_entries,
    ];
    (fleet.trace, counts)
}

#[test]
fn nothing_acknowledged_is_lost_while_members_come_and_go() {
    let mut sums = [0; 5];
    let (first, count) = seeds();
    for seed in first..first + count {
        let counts = run(seed, 500).1;
        sums = std::array::from_fn(|at| sums[at] + counts[at]);
    }
    let [acknowledged, member_changes, gone, installed, damaged_entries] = sums.map(|sum| sum as u64);
    assert!(acknowledged > 100 * count, "{acknowledged} were acknowledged");
    assert!(member_changes > 10 * count, "{member_changes} times some member list has changed");
    assert!(gone > count / 2, "{gone} replicas are gone");
    assert!(installed > count, "{installed} snapshots or repairs at the open");
    assert!(damaged_entries > count / 20, "{damaged_entries} entries were damaged");
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let first = run(77, 400);
    assert_eq!(first, run(77, 400));
    assert_ne!(first.0, run(78, 400).0);
}

/// The first seed and the number of seeds, from the environment or by default.
fn seeds() -> (u64, u64) {
    let number = |name| std::env::var(name).ok().map(|text| text.parse().unwrap());
    (number("HOLDFAST_STORM_FIRST").unwrap_or(0), number("HOLDFAST_STORM_COUNT").unwrap_or(60))
}
