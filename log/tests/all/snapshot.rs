//! A replica that was away for longer than the others keep their logs gets a snapshot and then the history:
//! with message loss, with power cuts at every step on both sides, on both stores, and in bounded memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use holdfast_log::*;

use crate::machine::Machine;

const TICK: Duration = Duration::from_millis(50);
const GROUP: GroupId = GroupId::new(7);
const CHUNK_BYTES: u64 = 200;

/// A store, and the same store as a [`MemoryStore`] if it can fail on demand.
type Disk = (Arc<dyn Store>, Option<Arc<MemoryStore>>);

struct Member {
    store: Arc<dyn Store>,
    memory: Option<Arc<MemoryStore>>,
    engine: Option<Engine>,
    machine: Machine,
    ticks: u32,
    /// Bytes of chunks and entries that the member may still send at the configured rate; at most one frame
    /// below 0.
    allowed: i64,
}

/// Three replicas of one group, which take turns.
struct Trio {
    history: bool,
    members: Vec<Member>,
    /// The disconnected member.
    away: Option<usize>,
    random_state: u64,
    loss: u64,
    next: u64,
    boot: u64,
    installed: Vec<(usize, Index)>,
    /// The most bytes of bulk frames in one turn, and the number of frames by kind.
    bulk_max: usize,
    /// `Config::bulk_bytes_per_tick`.
    rate: u64,
    /// `Config::message_bytes_max`, and the most bytes of messages that one turn sent to member 2.
    message: u64,
    sent_max: usize,
    kinds: BTreeMap<&'static str, usize>,
}

impl Trio {
    fn new(history: bool) -> Self {
        let members = (0..3).map(|_| {
            let memory = Arc::new(MemoryStore::new());
            (memory.clone() as Arc<dyn Store>, Some(memory))
        });
        Self::on(history, members.collect())
    }

    fn on(history: bool, stores: Vec<Disk>) -> Self {
        let member = |(store, memory)| Member {
            store,
            memory,
            engine: None,
            machine: Machine::default(),
            ticks: 0,
            allowed: 0,
        };
        let mut trio = Self {
            history,
            members: stores.into_iter().map(member).collect(),
            away: None,
            random_state: 1,
            loss: 0,
            next: 0,
            boot: 1,
            installed: Vec::new(),
            bulk_max: 0,
            rate: Config::default().bulk_bytes_per_tick,
            message: Config::default().message_bytes_max,
            sent_max: 0,
            kinds: BTreeMap::new(),
        };
        (0..3).for_each(|at| trio.start(at).unwrap());
        trio
    }

    fn start(&mut self, at: usize) -> Result<(), LogError> {
        let voters: Vec<_> = (1..4).map(|id| (ReplicaId::new(id), NodeId::new(id))).collect();
        let spec = GroupSpec { id: GROUP, history: self.history, replica: voters[at].0, voters };
        let config = Config {
            mark_bytes: 400,
            tail_cache_bytes: 2_000,
            keep_entries: 5,
            keep_bytes: 1_000,
            chunk_bytes: CHUNK_BYTES,
            bulk_bytes_per_tick: self.rate,
            message_bytes_max: self.message,
            catch_up_bytes_per_tick: 500,
            ..Config::default()
        };
        let mut startup = Startup::new(Arc::clone(&self.members[at].store), config, 3, vec![spec])?;
        let mut machine = Machine::default();
        startup.state(GROUP, &mut |key, value| machine.load(key, value))?;
        while let Some(batch) = startup.replay(GROUP, 300)? {
            for entry in batch {
                startup.persist(GROUP, entry.index, machine.apply(&entry))?;
            }
        }
        let member = &mut self.members[at];
        (member.engine, member.machine, member.ticks) = (Some(startup.start(Duration::ZERO)?), machine, 0);
        Ok(())
    }

    fn crash(&mut self, at: usize) {
        self.members[at].engine = None;
        self.members[at].memory.as_ref().unwrap().crash(0);
        self.start(at).unwrap();
    }

    fn random(&mut self, sides: u64) -> u64 {
        self.random_state =
            self.random_state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random_state >> 33) % sides
    }

    fn round(&mut self) {
        let mut wire: Vec<(usize, usize, bool, Bytes)> = Vec::new();
        for at in 0..3 {
            let member = &mut self.members[at];
            let Some(engine) = &mut member.engine else { continue };
            member.ticks += 1;
            engine.tick(TICK * member.ticks);
            let mut effects = Effects::default();
            engine.collect(&mut effects).unwrap();
            engine.commit(&mut effects).unwrap();
            for (group, index) in effects.installed {
                self.installed.push((at, index));
                member.machine = Machine::default();
                engine.state(group, &mut |key, value| member.machine.load(key, value)).unwrap();
            }
            for entry in &effects.committed {
                engine.persist(GROUP, entry.index, member.machine.apply(entry)).unwrap();
            }
            if engine.wants_flush() {
                engine.flush_state().unwrap();
            }
            self.bulk_max = self.bulk_max.max(effects.bulk.iter().map(Bulk::encoded_len).sum());
            let rate = i64::try_from(self.rate).unwrap();
            member.allowed = (member.allowed + rate).min(rate);
            let long =
                effects.bulk.iter().filter(|bulk| ["snapshot_chunk", "history"].contains(&bulk.kind()));
            member.allowed -= long.map(|bulk| bulk.encoded_len() as i64).sum::<i64>();
            assert!(member.allowed > -700, "{}", member.allowed);
            let mut out = BytesMut::new();
            for bulk in effects.bulk {
                *self.kinds.entry(bulk.kind()).or_default() += 1;
                bulk.encode(&mut out);
                wire.push((at, usize::try_from(bulk.to().get() - 1).unwrap(), true, out.split().freeze()));
            }
            let mut sent = 0;
            for message in effects.send_now.into_iter().chain(effects.send_after) {
                *self.kinds.entry(message.kind()).or_default() += 1;
                message.encode(&mut out);
                sent += if message.to().get() == 3 { out.len() } else { 0 };
                wire.push((
                    at,
                    usize::try_from(message.to().get() - 1).unwrap(),
                    false,
                    out.split().freeze(),
                ));
            }
            self.sent_max = self.sent_max.max(sent);
            wire.retain(|(from, ..)| self.away != Some(*from));
        }
        while !wire.is_empty() {
            let pick =
                if self.loss > 0 { usize::try_from(self.random(wire.len() as u64)).unwrap() } else { 0 };
            let (from, to, bulk, bytes) = wire.remove(pick);
            if self.away == Some(to) || (self.loss > 0 && self.random(100) < self.loss) {
                continue;
            }
            if bulk && self.loss > 0 && self.random(4) == 0 {
                wire.push((from, to, bulk, bytes.clone()));
            }
            let Some(engine) = &mut self.members[to].engine else { continue };
            if bulk {
                engine.step_bulk(Bulk::decode(bytes).unwrap()).unwrap();
            } else {
                engine.step(Message::decode(bytes).unwrap());
            }
        }
    }

    fn rounds(&mut self, count: usize) {
        (0..count).for_each(|_| self.round());
    }

    fn status(&self, at: usize) -> GroupStatus {
        self.members[at].engine.as_ref().unwrap().status(GROUP).unwrap()
    }

    fn propose(&mut self, body: Body) {
        let node = NodeId::new(1);
        for _ in 0..400 {
            let leader = (0..3).find(|at| self.away != Some(*at) && self.status(*at).role.leads);
            if let Some(leader) = leader {
                let (boot, seq) = (BootEpoch::new(self.boot), Sequence::new(self.next + 1));
                let proposal =
                    Proposal { group: GROUP, node, boot, seq, body: body.clone(), stamp: Stamp::new(1) };
                match self.members[leader].engine.as_mut().unwrap().propose(proposal) {
                    Ok(()) | Err(Refusal::Repeat { .. }) => {
                        self.next += 1;
                        return;
                    }
                    Err(Refusal::Gap { expected }) => self.next = expected.get() - 1,
                    Err(_) => {}
                }
            }
            self.round();
        }
        panic!("no leader");
    }

    fn append(&mut self, count: usize) {
        for number in 0..count {
            let bytes = Bytes::from(format!("{} {number} {}", self.next, "x".repeat(60)));
            self.propose(Body::Records { count: 2, bytes });
            self.round();
        }
        self.rounds(20);
    }

    /// Disconnects member 2 while the others cut entries that it lacks.
    fn leave_behind(&mut self) {
        self.append(20);
        self.away = Some(2);
        self.append(120);
        self.propose(Body::LogStart(Offset::new(120)));
        self.rounds(10);
        for member in &mut self.members[..2] {
            let engine = member.engine.as_mut().unwrap();
            engine.flush_state().unwrap();
            engine.cut_logs().unwrap();
        }
        let lacks = self.status(2).last;
        assert!((0..2).all(|at| self.status(at).first > lacks.next()), "{:?} {lacks}", self.status(0));
        self.away = None;
    }

    fn is_back(&self) -> bool {
        let (mine, theirs) = (self.status(2), self.status(0));
        !mine.recovering && mine.applied == theirs.applied && mine.history_whole && theirs.history_whole
    }

    fn come_back(&mut self, rounds: usize) {
        for _ in 0..rounds {
            self.round();
            if self.is_back() {
                break;
            }
        }
        assert!(self.is_back(), "{:#?}\n{:#?}", self.status(2), self.status(0));
        assert_eq!(self.members[2].machine, self.members[0].machine);
        assert!(self.members[0].machine.rows.len() > 10);
    }

    fn entries(&self, at: usize, from: Offset) -> Vec<Arc<Entry>> {
        let reader = self.members[at].engine.as_ref().unwrap().reader();
        let (mut at, next) = (from, reader.bounds(GROUP).unwrap().1);
        let mut found: Vec<Arc<Entry>> = Vec::new();
        while at < next {
            found.extend(reader.read(GROUP, at, 900).unwrap());
            at = found.last().unwrap().end();
        }
        found
    }

    /// Checks that both members have the same bytes of history, also after a restart.
    fn compare_histories(&mut self) {
        let from = self.status(0).first_offset.max(self.status(2).first_offset);
        assert_eq!(
            from,
            Offset::new(120),
            "{:#?} {:#?} {:?}",
            self.status(0),
            self.status(2),
            self.installed
        );
        let all = self.entries(0, from);
        assert!(all.len() > 50);
        assert_eq!(self.entries(2, from), all);
        let bytes = self.status(2).log_bytes;
        self.crash(2);
        assert!(self.status(2).history_whole);
        assert_eq!(self.entries(2, from), all);
        assert_eq!(self.status(2).log_bytes, bytes);
    }
}

#[test]
fn a_replica_that_was_away_too_long_gets_a_snapshot_and_catches_up() {
    let mut trio = Trio::new(false);
    trio.leave_behind();
    trio.come_back(200);
    assert_eq!(trio.installed.len(), 1, "{:?}", trio.installed);
    assert!(trio.kinds["snapshot_chunk"] >= 5, "{:?}", trio.kinds);
    trio.append(5);
    trio.come_back(50);
}

#[test]
fn a_history_is_copied_after_the_snapshot_and_is_the_same_bytes() {
    let mut trio = Trio::new(true);
    trio.leave_behind();
    let mut refused = 0;
    for _ in 0..200 {
        trio.round();
        let reader = trio.members[2].engine.as_ref().unwrap().reader();
        let status = trio.status(2);
        if !status.recovering && !status.history_whole {
            refused += 1;
            let outcome = reader.read(GROUP, Offset::new(200), 1);
            assert!(matches!(outcome, Err(ReadError::NotHeld { .. })), "{outcome:?}");
            assert!(matches!(reader.read(GROUP, Offset::new(1), 1), Err(ReadError::Truncated { .. })));
            let start = reader.log_start(GROUP).unwrap();
            assert!((2..=200).contains(&start.get()), "what is not copied yet is not cut: {start:?}");
        }
    }
    assert!(refused > 0, "it is not whole at once");
    trio.come_back(1);
    assert!(trio.kinds["history"] >= 10, "it comes in ranges: {:?}", trio.kinds);
    trio.compare_histories();
    trio.rounds(50);
    trio.append(5);
    trio.come_back(50);
}

#[test]
fn bytes_sent_in_a_turn_are_bounded() {
    let mut trio = Trio::new(true);
    trio.leave_behind();
    trio.come_back(300);
    // A window of chunks, each with one row or entry above the limit.
    assert!(trio.bulk_max > CHUNK_BYTES as usize && trio.bulk_max < 8 * 700, "{}", trio.bulk_max);
}

#[test]
fn transfers_keep_to_their_rate_and_complete() {
    let mut rounds = Vec::new();
    for rate in [40, 1_000_000] {
        let mut trio = Trio::new(true);
        trio.rate = rate;
        (0..3).for_each(|at| trio.crash(at));
        trio.leave_behind();
        let before = trio.members[2].ticks;
        trio.come_back(3_000);
        rounds.push(trio.members[2].ticks - before);
        trio.compare_histories();
    }
    assert!(rounds[0] > rounds[1] + 50, "{rounds:?}");
}

#[test]
fn loss_repeats_and_reordering_only_delay_a_transfer() {
    for seed in 0..30 {
        let mut trio = Trio::new(seed % 2 == 0);
        trio.leave_behind();
        (trio.random_state, trio.loss) = (seed, 20);
        trio.rounds(60);
        trio.loss = 5;
        trio.come_back(2_000);
        trio.loss = 0;
        if trio.history {
            trio.compare_histories();
        }
    }
}

#[test]
fn a_power_cut_of_the_receiver_at_any_step_is_survived() {
    for step in 0..60 {
        let mut trio = Trio::new(step % 2 == 0);
        trio.leave_behind();
        trio.rounds(step);
        trio.crash(2);
        trio.rounds(3);
        trio.crash(2);
        trio.come_back(600);
        if trio.history {
            trio.compare_histories();
        }
    }
}

#[test]
fn a_power_cut_of_the_senders_at_any_step_is_survived() {
    for step in 0..40 {
        let mut trio = Trio::new(step % 2 == 0);
        trio.leave_behind();
        trio.rounds(step);
        trio.crash(0);
        trio.rounds(step % 7);
        trio.crash(1);
        trio.come_back(800);
        trio.boot += 1;
        trio.next = 0;
        trio.append(3);
        trio.come_back(100);
    }
}

#[test]
fn a_snapshot_is_consistent_while_the_group_changes() {
    for history in [false, true] {
        let mut trio = Trio::new(history);
        trio.leave_behind();
        for number in 0..60 {
            let bytes = Bytes::from(format!("more {number} {}", "y".repeat(50)));
            trio.propose(Body::Records { count: 1, bytes });
            trio.round();
        }
        trio.come_back(300);
        assert!(!trio.installed.is_empty());
    }
}

#[test]
fn a_snapshot_and_a_history_are_copied_between_rocksdb_stores() {
    let dirs: Vec<_> = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
    let open = |dir: &tempfile::TempDir| -> Disk {
        (Arc::new(RocksStore::open(dir.path(), &RocksConfig::default()).unwrap()), None)
    };
    let mut trio = Trio::on(true, dirs.iter().map(open).collect());
    trio.leave_behind();
    trio.come_back(300);
    let all = trio.entries(0, Offset::new(120));
    assert_eq!(trio.entries(2, Offset::new(120)), all);
    trio.members[2].engine = None;
    trio.members[2].store = Arc::new(MemoryStore::new());
    trio.members[2].store = open(&dirs[2]).0;
    trio.start(2).unwrap();
    assert!(trio.status(2).history_whole);
    assert_eq!(trio.entries(2, Offset::new(120)), all);
}

#[test]
fn a_follower_acknowledges_an_entry_once() {
    let mut trio = Trio::new(true);
    trio.append(5);
    trio.rounds(10);
    trio.kinds.clear();
    for _ in 0..10 {
        trio.append(1);
        trio.rounds(10);
    }
    // Each follower also gets each new commit index, and does not answer that.
    assert_eq!(trio.kinds["append"] - trio.kinds["append_response"], 20, "{:?}", trio.kinds);
}

fn entry_key(index: u64) -> Vec<u8> {
    [&[1][..], &GROUP.get().to_be_bytes(), &index.to_be_bytes()].concat()
}

#[test]
fn a_damaged_entry_is_never_served_and_is_repaired_by_a_peer() {
    let mut trio = Trio::new(true);
    trio.append(60);
    let memory = trio.members[2].memory.clone().unwrap();
    let before = memory.get(store::Space::Entry, &entry_key(20)).unwrap();
    assert!(memory.rot(store::Space::Entry, &entry_key(20)));
    let reader = trio.members[2].engine.as_ref().unwrap().reader();
    let damaged = |offset: &Offset| matches!(reader.read(GROUP, *offset, 1), Err(ReadError::Damaged { .. }));
    let offset = (0..120).map(Offset::new).find(damaged).expect("it is found and not served");
    trio.rounds(20);
    assert!(reader.read(GROUP, offset, 1).is_ok());
    assert_eq!(memory.get(store::Space::Entry, &entry_key(20)).unwrap(), before, "the same bytes");
}

#[test]
fn an_entry_that_no_replica_can_read_is_lost_on_all_and_stops_nothing() {
    let mut trio = Trio::new(true);
    trio.append(60);
    for member in &mut trio.members[..3] {
        member.engine.as_mut().unwrap().flush_state().unwrap();
        assert!(member.memory.clone().unwrap().rot(store::Space::Entry, &entry_key(20)));
    }
    let reader = |trio: &Trio, at: usize| trio.members[at].engine.as_ref().unwrap().reader();
    let read = |trio: &Trio, at: usize, offset| reader(trio, at).read(GROUP, offset, 1);
    let damaged = |offset: &Offset| matches!(read(&trio, 0, *offset), Err(ReadError::Damaged { .. }));
    let offset = (0..120).map(Offset::new).find(damaged).expect("it is found and not served");
    trio.away = Some(2);
    trio.rounds(100);
    assert!(matches!(read(&trio, 0, offset), Err(ReadError::Damaged { .. })), "the third may have it");
    trio.away = None;
    trio.rounds(100);
    let Err(ReadError::Lost { next }) = read(&trio, 0, offset) else {
        panic!("{:?}", read(&trio, 0, offset))
    };
    assert!(next > offset && read(&trio, 0, next).is_ok());
    // The others find it by their own reads.
    drop(read(&trio, 1, offset));
    trio.rounds(100);
    assert_eq!(read(&trio, 1, offset), Err(ReadError::Lost { next }));
}

#[test]
fn a_follower_that_lacks_an_entry_which_no_other_can_read_catches_up() {
    let mut trio = Trio::new(true);
    trio.append(5);
    trio.away = Some(2);
    trio.append(60);
    for member in &trio.members[..2] {
        assert!(member.memory.clone().unwrap().rot(store::Space::Entry, &entry_key(20)));
    }
    trio.away = None;
    trio.come_back(1_000);
    let reader = trio.members[2].engine.as_ref().unwrap().reader();
    let reads =
        (0..trio.status(2).next_offset.get()).map(|offset| reader.read(GROUP, Offset::new(offset), 1));
    let mut errors: Vec<_> = reads.filter_map(Result::err).collect();
    errors.dedup();
    assert!(matches!(errors[..], [ReadError::Lost { .. }]), "{errors:?}");
}

#[test]
fn damage_found_at_startup_is_repaired_before_the_replica_takes_part() {
    let mut trio = Trio::new(true);
    trio.append(60);
    let memory = trio.members[2].memory.clone().unwrap();
    let last = trio.status(2).last.get();
    trio.members[2].engine = None;
    memory.crash(0);
    for index in [last, last - 1, last - 3] {
        assert!(memory.rot(store::Space::Entry, &entry_key(index)));
    }
    trio.start(2).unwrap();
    assert!(trio.status(2).recovering, "it neither votes nor acknowledges");
    let reader = trio.members[2].engine.as_ref().unwrap().reader();
    assert!(matches!(reader.read(GROUP, Offset::new(0), 1), Err(ReadError::NotHeld { .. })));
    trio.come_back(200);
    assert_eq!(trio.entries(2, Offset::new(0)), trio.entries(0, Offset::new(0)));
}

#[test]
fn a_log_whose_first_entry_was_damaged_when_its_front_was_deleted_is_repaired() {
    let mark_key = |index: u64| [&[2][..], &entry_key(index)[1..]].concat();
    for has_later_marks in [false, true] {
        let mut trio = Trio::new(true);
        trio.append(60);
        let first = trio.entries(2, Offset::new(0))[0].index.get();
        let last = trio.status(2).last.get();
        let damaged = if has_later_marks { vec![] } else { vec![last - first] };
        damage(&mut trio, 2, last, &damaged);
        // Such an entry has got no mark, because its offset could not be read.
        let end = if has_later_marks { first + 1 } else { last + 1 };
        let mut batch = store::Batch::default();
        batch.delete_range(store::Space::Meta, &mark_key(0), &mark_key(end));
        trio.members[2].store.write_log(&batch, true).unwrap();
        trio.start(2).unwrap();
        trio.come_back(200);
        assert_eq!(trio.entries(2, Offset::new(0)), trio.entries(0, Offset::new(0)));
    }
}

/// Damages entries of a stopped replica, counted from the last one.
fn damage(trio: &mut Trio, at: usize, last: u64, from_end: &[u64]) {
    trio.members[at].engine = None;
    let memory = trio.members[at].memory.clone().unwrap();
    memory.crash(0);
    for back in from_end {
        assert!(memory.rot(store::Space::Entry, &entry_key(last - back)), "{at}: {back}");
    }
}

#[test]
fn replicas_that_are_damaged_in_different_places_repair_each_other() {
    for (damaged, away) in [
        ([&[0, 2, 4][..], &[1, 3], &[5]], None),
        ([&[1, 2], &[3, 0], &[]], Some(2)),
        ([&[0], &[], &[]], Some(2)),
    ] {
        let mut trio = Trio::new(true);
        trio.append(60);
        let last = trio.status(0).last.get();
        let before = trio.entries(0, Offset::new(0));
        for (at, from_end) in damaged.into_iter().enumerate() {
            damage(&mut trio, at, last, from_end);
        }
        trio.away = away;
        let present: Vec<usize> = (0..3).filter(|at| Some(*at) != away).collect();
        present.iter().for_each(|at| trio.start(*at).unwrap());
        trio.rounds(1_000);
        for at in present {
            assert!(!trio.status(at).recovering, "{at} waits for the others: {damaged:?}");
            assert_eq!(trio.entries(at, Offset::new(0))[..before.len()], before);
        }
    }
}

#[test]
fn a_follower_catches_up_under_load_at_a_limited_rate() {
    let mut trio = Trio::new(true);
    trio.message = 2_000;
    (0..3).for_each(|at| trio.crash(at));
    trio.append(20);
    trio.away = Some(2);
    let load = |trio: &mut Trio, bytes| {
        trio.propose(Body::Records { count: 1, bytes: Bytes::from("x".repeat(bytes)) });
        trio.round();
    };
    (0..100).for_each(|_| load(&mut trio, 5_000));
    (trio.away, trio.sent_max) = (None, 0);
    let lag = |trio: &Trio| trio.status(0).last.get() - trio.status(2).last.get();
    let first = lag(&trio);
    let rounds = (0..400).position(|_| {
        load(&mut trio, 5_000);
        lag(&trio) < 5
    });
    // New entries, old entries at half the rate of the new ones, and one read above the limit. Without the
    // throttle Raft sends 64 entries at once.
    assert!((10_000..40_000).contains(&trio.sent_max), "{}", trio.sent_max);
    assert!(rounds.is_some_and(|rounds| rounds > 50), "{first} entries took {rounds:?} rounds");
    // Without load all entries are sent at once.
    trio.away = Some(2);
    (0..100).for_each(|_| load(&mut trio, 5_000));
    trio.away = None;
    let rounds = (0..100).position(|_| {
        trio.round();
        lag(&trio) < 5
    });
    assert!(rounds.is_some_and(|rounds| rounds < 30), "{rounds:?}");
}
