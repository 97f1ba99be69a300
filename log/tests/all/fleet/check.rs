//! Checks of every step, and after all faults have ended.

use super::*;

impl Fleet {
    /// State machine safety: no two replicas apply different entries at an offset.
    pub(super) fn check(&mut self, batch: &[CommittedEntry]) {
        for entry in batch.iter().filter(|entry| entry.count > 0) {
            let first =
                self.content.entry((entry.group, entry.base)).or_insert_with(|| entry.entry().clone());
            assert_eq!(first, entry.entry(), "seed {}: {} {}", self.seed, entry.group, entry.base);
        }
    }

    /// Forgets the records that were acknowledged in a group from an offset on: they are lost, and others may
    /// take their places.
    pub(crate) fn forget_acknowledged(&mut self, group: GroupId, offset: Offset) {
        let lost = |(id, base): &(GroupId, Offset)| *id == group && *base >= offset;
        self.content.retain(|key, _| !lost(key));
        self.acknowledged.retain(|key, _| !lost(key));
        self.leaders.retain(|(id, _), _| *id != group);
    }

    /// The members of a group according to its leader.
    pub(crate) fn members(&self, group: GroupId) -> Option<Members> {
        self.engine(self.leader(group)?).members(group).cloned()
    }

    /// Whether every group has a leader and no change in progress, and all its members have all its data.
    pub(crate) fn is_converged(&self) -> bool {
        self.groups.iter().all(|(group, _)| {
            let Some(members) = self.members(*group) else { return false };
            let end = self.engine(self.leader(*group).unwrap()).status(*group).unwrap().applied;
            members.is_stable()
                && members.all().all(|(replica, node, _)| {
                    let engine = self.nodes[node_index(node)].engine.as_ref();
                    engine.and_then(|engine| engine.status(*group)).is_some_and(|status| {
                        status.replica == replica
                            && status.applied == end
                            && status.history_whole
                            && !status.recovering
                    })
                })
        })
    }

    /// Ends all faults, starts all nodes, and checks that they agree and have all acknowledged records.
    pub(crate) fn heal(&mut self) {
        (self.cut, self.loss) = (BTreeSet::new(), 0);
        let before = self.acknowledged.len();
        for _ in 0..200 {
            self.start_all();
            self.round();
        }
        assert!(self.acknowledged.len() > before, "seed {}: the groups accept proposals again", self.seed);
        self.heal_quietly();
    }

    /// Same as [`Fleet::heal`], without further proposals.
    pub(crate) fn heal_quietly(&mut self) {
        self.quiet = true;
        self.start_all();
        for _ in 0..100 {
            self.take_out_the_lost();
            self.rounds(20);
            if self.is_converged() && self.lost.is_empty() {
                break;
            }
        }
        for _ in 0..5 {
            self.read_all();
            self.rounds(40);
        }
        assert!(self.is_converged(), "seed {}: {}", self.seed, self.describe());
        self.verify();
    }

    fn take_out_the_lost(&mut self) {
        let lost: Vec<_> = self.lost.iter().copied().collect();
        for (group, replica) in lost {
            // Refused while another change is in progress, or before there is a leader.
            let _refused = self.change(group, &[Change::Remove(replica)]);
        }
    }

    /// Describes every replica in one line, for the message of a failed test.
    pub(crate) fn describe(&self) -> String {
        let mut lines = format!("round {}, lost {:?}, gone {:?}\n", self.now, self.lost, self.gone);
        for (at, node) in self.nodes.iter().enumerate() {
            let Some(engine) = &node.engine else { continue };
            for group in engine.groups() {
                let status = engine.status(group).unwrap();
                let GroupStatus { replica, role, recovering, history_whole, .. } = &status;
                let GroupStatus { first, applied, committed, last, .. } = &status;
                let members: Vec<_> = status
                    .replicas
                    .iter()
                    .map(|one| format!("{} {} {:?}", one.replica, one.node, one.standing))
                    .collect();
                lines += &format!(
                    "node {at} {group} {replica} {role:?} recovering {recovering} whole {history_whole} {first} \
                     {applied} {committed} {last} {members:?}\n"
                );
            }
        }
        lines
    }

    /// Reads everything, so that damaged entries are found and repaired.
    fn read_all(&self) {
        for engine in self.nodes.iter().filter_map(|node| node.engine.as_ref()) {
            for group in engine.groups() {
                let reader = engine.reader();
                let (mut at, next) = reader.bounds(group).unwrap();
                while at < next {
                    match reader.read(group, at, 1) {
                        Ok(found) if found.is_empty() => panic!("seed {}: {group} {at} of {next}", self.seed),
                        Ok(entries) => at = entries.last().unwrap().end(),
                        Err(ReadError::Damaged { .. }) => at = at.after(1),
                        Err(error) => panic!("seed {}: {group} {at}: {error:?}", self.seed),
                    }
                }
            }
        }
    }

    /// Checks that all members have the same state, and that acknowledged records that are not cut are on a
    /// majority of the voters.
    pub(crate) fn verify(&self) {
        for (group, history) in &self.groups {
            let members = self.members(*group).unwrap();
            let places: Vec<_> = members.all().map(|(_, node, _)| node_index(node)).collect();
            let first = &self.nodes[places[0]].machines[group];
            for at in &places {
                assert_eq!(first, &self.nodes[*at].machines[group], "seed {}: {group} node {at}", self.seed);
                assert_eq!(self.engine(*at).members(*group), Some(&members), "seed {}", self.seed);
                self.verify_log(*group, *at);
            }
            if *history {
                self.verify_acknowledged(*group, &members);
            }
        }
    }

    fn verify_log(&self, group: GroupId, at: usize) {
        let reader = self.engine(at).reader();
        let (mut offset, next) = reader.bounds(group).unwrap();
        while offset < next {
            let found = reader.read(group, offset, 500);
            let found = found.unwrap_or_else(|error| panic!("seed {}: {offset}: {error:?}", self.seed));
            for entry in found {
                assert_eq!(self.content[&(group, entry.base)], entry, "seed {}", self.seed);
                offset = entry.end();
            }
        }
    }

    fn verify_acknowledged(&self, group: GroupId, members: &Members) {
        let voters: Vec<_> = members.voters().map(|voter| node_index(members.node(voter).unwrap())).collect();
        let first = voters.iter().map(|at| self.engine(*at).status(group).unwrap().first_offset).max();
        let range = (group, first.unwrap())..(group, Offset::new(u64::MAX));
        for ((_, base), payload) in self.acknowledged.range(range) {
            let holders = voters.iter().filter(|at| {
                let read = self.engine(**at).reader().read(group, *base, 1);
                read.is_ok_and(|found| found.first().is_some_and(|entry| entry.payload == *payload))
            });
            let holders = holders.count();
            assert!(holders * 2 > voters.len(), "seed {}: {group} {base}: {holders}", self.seed);
        }
    }
}
