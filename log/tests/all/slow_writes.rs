//! Three engines, of which one does not finish its write.

use holdfast_log::*;

use crate::fleet::{Fleet, TICK, node_id};

const GROUP: GroupId = GroupId::new(1);
const MIB: usize = 1 << 20;

struct Trio {
    fleet: Fleet,
    leader: usize,
    slow: usize,
    write: Option<LogWrite>,
    proposed: u64,
    /// Whether the slow follower also gets the entries for the other one, as from a leader of an earlier release, which has no budget.
    gets_all_entries: bool,
}

impl Trio {
    fn new(is_leader_slow: bool) -> Self {
        let mut fleet = Fleet::new(1, 3, 3, &[(GROUP.get(), true)]);
        fleet.quiet = true;
        fleet.rounds(60);
        let leader = fleet.leader(GROUP).unwrap();
        Self {
            fleet,
            leader,
            slow: if is_leader_slow { leader } else { (leader + 1) % 3 },
            write: None,
            proposed: 0,
            gets_all_entries: false,
        }
    }

    fn propose(&mut self, bytes: usize) -> Result<(), Refusal> {
        let (boot, seq, stamp) = (BootEpoch::new(1), Sequence::new(self.proposed + 1), Stamp::new(1));
        let body = Body::Records { count: 1, bytes: vec![0; bytes].into() };
        self.fleet.engine_mut(self.leader).propose(Proposal {
            group: GROUP,
            node: node_id(0),
            boot,
            seq,
            body,
            stamp,
        })?;
        self.proposed += 1;
        self.settle();
        Ok(())
    }

    fn tick(&mut self, ticks: u32) {
        for _ in 0..ticks {
            self.fleet.now += 1;
            let now = TICK * self.fleet.now as u32;
            (0..3).for_each(|at| self.fleet.engine_mut(at).tick(now));
            self.settle();
        }
    }

    fn settle(&mut self) {
        let index = |node| (0..3).find(|at| node_id(*at) == node).unwrap();
        while let Some(at) = (0..3).find(|at| self.fleet.engine(*at).is_busy()) {
            let (engine, mut effects) = (self.fleet.engine_mut(at), Effects::default());
            engine.collect(&mut effects).unwrap();
            if at == self.slow {
                self.write = engine.take_write().or(self.write.take());
            } else {
                engine.commit(&mut effects).unwrap();
            }
            self.fleet.reads.append(&mut effects.reads);
            for message in effects.send_now.into_iter().chain(effects.send_after) {
                let to = index(message.node().unwrap());
                if self.gets_all_entries && message.has_entries() && to != self.slow {
                    let copy = readdressed(&message, self.status(self.slow).replica);
                    self.fleet.engine_mut(self.slow).step(copy);
                }
                self.fleet.engine_mut(to).step(message);
            }
            for (to, heartbeat) in effects.heartbeats {
                self.fleet.engine_mut(index(to)).step_heartbeat(node_id(at), heartbeat);
            }
        }
    }

    fn finish_write(&mut self) {
        if let Some(write) = self.write.take() {
            self.fleet.engine_mut(self.slow).written(write.run()).unwrap();
        }
        self.settle();
    }

    fn status(&self, at: usize) -> GroupStatus {
        self.fleet.engine(at).status(GROUP).unwrap()
    }

    fn applied_records(&self) -> [u64; 3] {
        [0, 1, 2].map(|at| self.status(at).next_offset.get())
    }
}

/// The same message for another replica.
fn readdressed(message: &Message, to: ReplicaId) -> Message {
    const TO_FIELD: std::ops::Range<usize> = 8..16;
    let mut bytes = bytes::BytesMut::new();
    message.encode(&mut bytes);
    bytes[TO_FIELD].copy_from_slice(&to.get().to_le_bytes());
    Message::decode(bytes.freeze()).unwrap()
}

#[test]
fn no_follower_applies_an_entry_before_its_leader() {
    let mut trio = Trio::new(true);
    (0..2).for_each(|_| trio.propose(1).unwrap());
    for writes in 0..=2 {
        assert_eq!(trio.applied_records(), [writes; 3]);
        trio.finish_write();
    }
}

#[test]
fn a_read_index_waits_for_no_write() {
    for is_leader_slow in [true, false] {
        let mut trio = Trio::new(is_leader_slow);
        trio.propose(1).unwrap();
        trio.fleet.engine_mut(trio.slow).read_index(GROUP, 7);
        trio.settle();
        assert_eq!(
            trio.fleet.reads,
            [ReadReady { group: GROUP, token: 7, index: trio.status(trio.leader).applied }]
        );
    }
}

#[test]
fn a_stalled_leader_has_a_successor_after_one_election_timeout() {
    let mut trio = Trio::new(true);
    trio.propose(1).unwrap();
    trio.tick(Config::default().election_ticks.end() - 1);
    assert_eq!(trio.fleet.leader(GROUP), Some(trio.slow));
    trio.tick(1);
    assert_eq!(trio.applied_records()[trio.fleet.leader(GROUP).unwrap()], 1);
}

#[test]
fn a_follower_whose_disk_hangs_is_sent_one_budget_and_the_rest_later() {
    let mut trio = Trio::new(false);
    let before = trio.status(trio.slow).last.get();
    (0..10).for_each(|_| trio.propose(8 * MIB).unwrap());
    assert_eq!(trio.status(trio.slow).last.get(), before + 1);
    // The leader reads old entries at a limited rate.
    for _ in 0..100 {
        trio.finish_write();
        trio.tick(1);
    }
    assert_eq!(trio.applied_records(), [10; 3]);
}

#[test]
fn a_follower_drops_appends_above_64_mib_of_unsynced_entries_and_gets_them_later() {
    let mut trio = Trio { gets_all_entries: true, ..Trio::new(false) };
    let before = trio.status(trio.slow).last.get();
    (0..10).for_each(|_| trio.propose(8 * MIB).unwrap());
    assert_eq!(trio.status(trio.slow).last.get(), before + 8);
    for _ in 0..40 {
        trio.finish_write();
        trio.tick(1);
    }
    assert_eq!(trio.applied_records(), [10; 3]);
}

#[test]
fn the_unsynced_entries_of_one_partition_fill_the_others_of_the_node_but_no_session_group() {
    let mut fleet = Fleet::new(1, 1, 1, &[(1, true), (2, true), (3, true), (4, false)]);
    fleet.quiet = true;
    fleet.rounds(60);
    let proposal = |group, seq, bytes| Proposal {
        group: GroupId::new(group),
        node: node_id(0),
        boot: BootEpoch::new(1),
        seq: Sequence::new(seq),
        body: Body::Records { count: 1, bytes: vec![0; bytes].into() },
        stamp: Stamp::new(1),
    };
    let (engine, mut effects) = (fleet.engine_mut(0), Effects::default());
    for (group, seq) in [(1, 1), (1, 2), (2, 1), (2, 2)] {
        engine.propose(proposal(group, seq, 8 * MIB)).unwrap();
        engine.collect(&mut effects).unwrap();
    }
    assert_eq!([3, 4].map(|group| engine.propose(proposal(group, 1, 1))), [Err(Refusal::Full), Ok(())]);
    engine.commit(&mut effects).unwrap();
    assert_eq!(engine.propose(proposal(3, 1, 1)), Ok(()));
}
