//! Appends over a link of 20 Mbit/s: one budget for all groups, each entry once, and no wait for a quiet group.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use holdfast_log::*;

use crate::common::records;
use crate::fleet::TICK;

/// Groups with a history. The group after them has none.
const PARTITIONS: u32 = 8;
const LINK_BYTES_PER_TICK: usize = 125_000;
const ENTRY_BYTES: usize = 20_000;
const THIN: usize = 2;

/// Three nodes, of which the first leads all groups. Its appends to the third share a thin link; all else arrives at once.
struct Cluster {
    engines: Vec<Engine>,
    now: Duration,
    sequences: [u64; PARTITIONS as usize + 1],
    is_thin_node_down: bool,
    queue: VecDeque<Message>,
    /// Bytes that the link has carried of the first message of the queue.
    carried_bytes: usize,
    sent_bytes: usize,
    queued_bytes_max: usize,
}

fn engine(number: u64) -> Engine {
    let voters: Vec<_> = (1..=3).map(|id| (ReplicaId::new(id), NodeId::new(id))).collect();
    let spec = |group| GroupSpec {
        id: GroupId::new(group),
        history: group < PARTITIONS,
        replica: ReplicaId::new(number),
        voters: voters.clone(),
    };
    let config = Config { tail_cache_bytes: 1 << 20, ..Config::default() };
    let specs = (0..=PARTITIONS).map(spec).collect();
    let mut startup = Startup::new(Arc::new(MemoryStore::new()), config, number, specs).unwrap();
    for group in (0..=PARTITIONS).map(GroupId::new) {
        while startup.replay(group, u64::MAX).unwrap().is_some() {}
    }
    startup.start(Duration::ZERO).unwrap()
}

impl Cluster {
    fn new() -> Self {
        let mut cluster = Self {
            engines: (1..=3).map(engine).collect(),
            now: Duration::ZERO,
            sequences: Default::default(),
            is_thin_node_down: false,
            queue: VecDeque::new(),
            carried_bytes: 0,
            sent_bytes: 0,
            queued_bytes_max: 0,
        };
        (0..=PARTITIONS).for_each(|group| cluster.engines[0].campaign(GroupId::new(group)).unwrap());
        cluster.ticks(5);
        assert_eq!(cluster.engines[0].leads().len(), PARTITIONS as usize + 1);
        cluster
    }

    fn propose(&mut self, group: u32, bytes: usize) {
        self.sequences[group as usize] += 1;
        let proposal = Proposal {
            group: GroupId::new(group),
            node: NodeId::new(1),
            boot: BootEpoch::new(1),
            seq: Sequence::new(self.sequences[group as usize]),
            body: if group < PARTITIONS { records(1, bytes) } else { Body::Command(vec![0; bytes].into()) },
            stamp: Stamp::default(),
        };
        self.engines[0].propose(proposal).unwrap();
    }

    fn ticks(&mut self, count: usize) {
        for _ in 0..count {
            self.now += TICK;
            self.engines.iter_mut().for_each(|engine| engine.tick(self.now));
            self.carried_bytes =
                if self.queue.is_empty() { 0 } else { self.carried_bytes + LINK_BYTES_PER_TICK };
            while let Some(message) =
                self.queue.pop_front_if(|first| first.encoded_len() <= self.carried_bytes)
            {
                self.carried_bytes -= message.encoded_len();
                self.engines[THIN].step(message);
            }
            (0..3).for_each(|at| self.turn(at));
            while let Some(at) = self.engines.iter().position(Engine::is_busy) {
                self.turn(at);
            }
            self.queued_bytes_max =
                self.queued_bytes_max.max(self.queue.iter().map(Message::encoded_len).sum());
        }
    }

    fn turn(&mut self, at: usize) {
        let mut effects = Effects::default();
        self.engines[at].collect(&mut effects).unwrap();
        self.engines[at].commit(&mut effects).unwrap();
        for message in effects.send_now.into_iter().chain(effects.send_after) {
            let to = message.node().unwrap().get() as usize - 1;
            if self.is_thin_node_down && (at == THIN || to == THIN) {
                continue;
            }
            if to == THIN && message.is_append() {
                self.sent_bytes += message.encoded_len();
                self.queue.push_back(message);
            } else {
                self.engines[to].step(message);
            }
        }
    }

    /// Lets the third node miss so many entries of each of these groups. Returns their bytes.
    fn miss(&mut self, groups: std::ops::Range<u32>, entries: usize) -> usize {
        self.is_thin_node_down = true;
        for group in groups.clone() {
            self.engines[0].unreachable(GroupId::new(group), ReplicaId::new(3));
            (0..entries).for_each(|_| self.propose(group, ENTRY_BYTES));
        }
        self.ticks(2);
        self.is_thin_node_down = false;
        groups.len() * entries * ENTRY_BYTES
    }

    fn lag(&self, group: u32) -> u64 {
        let applied = |at: usize| self.engines[at].status(GroupId::new(group)).unwrap().applied.get();
        applied(0) - applied(THIN)
    }

    fn ticks_until_caught_up(&mut self) -> usize {
        for ticks in 0..1_000 {
            if (0..=PARTITIONS).all(|group| self.lag(group) == 0) {
                return ticks;
            }
            self.ticks(1);
        }
        panic!("the follower does not catch up");
    }
}

#[test]
fn a_returning_node_gets_one_copy_at_the_rate_of_its_link_beside_new_entries() {
    let mut cluster = Cluster::new();
    let mut bytes = cluster.miss(0..PARTITIONS, 100);
    for group in (0..PARTITIONS).cycle().take(100) {
        cluster.propose(group, ENTRY_BYTES);
        bytes += ENTRY_BYTES;
        cluster.ticks(1);
    }
    let ticks = 100 + cluster.ticks_until_caught_up();
    assert!(cluster.sent_bytes < bytes + bytes / 20, "{} bytes for {bytes}", cluster.sent_bytes);
    assert!(ticks < bytes / LINK_BYTES_PER_TICK + 25, "{ticks} ticks for {bytes} bytes");
    assert!(cluster.queued_bytes_max < 13 * LINK_BYTES_PER_TICK, "{}", cluster.queued_bytes_max);
}

#[test]
fn a_burst_above_the_rate_of_one_link_is_committed_by_the_others_and_sent_once() {
    let mut cluster = Cluster::new();
    let bytes = 800 * ENTRY_BYTES;
    (0..PARTITIONS).cycle().take(800).for_each(|group| cluster.propose(group, ENTRY_BYTES));
    cluster.ticks(10);
    assert_eq!(cluster.engines[0].reader().bounds(GroupId::new(0)).unwrap().1, Offset::new(100));
    assert!(cluster.lag(0) > 50);
    cluster.ticks_until_caught_up();
    assert!(cluster.sent_bytes < bytes + bytes / 20, "{} bytes for {bytes}", cluster.sent_bytes);
    assert!(cluster.queued_bytes_max < 13 * LINK_BYTES_PER_TICK, "{}", cluster.queued_bytes_max);
}

#[test]
fn a_quiet_partition_and_a_group_without_history_do_not_wait_for_the_budget_of_others() {
    let mut cluster = Cluster::new();
    cluster.miss(1..PARTITIONS, 100);
    cluster.ticks(30);
    cluster.propose(0, 100);
    cluster.propose(PARTITIONS, 100_000);
    cluster.turn(0);
    for group in [0, PARTITIONS].map(GroupId::new) {
        assert!(
            cluster.queue.iter().any(|message| message.group() == group && message.has_entries()),
            "{group}"
        );
    }
    assert!(cluster.lag(1) > 50);
}

#[test]
fn a_replica_that_is_gone_does_not_keep_the_budget_of_its_node() {
    let mut cluster = Cluster::new();
    cluster.engines[THIN].retire(GroupId::new(0)).unwrap();
    (0..100).for_each(|_| cluster.propose(0, ENTRY_BYTES));
    cluster.ticks(1);
    (0..100).for_each(|_| cluster.propose(1, ENTRY_BYTES));
    cluster.ticks(60);
    assert_eq!(cluster.lag(1), 0);
    assert_eq!(cluster.engines[THIN].reader().bounds(GroupId::new(1)).unwrap().1, Offset::new(100));
}

#[test]
fn a_snapshot_is_seldom_requested_again_while_a_frame_is_arriving() {
    let requests = [false, true].map(|is_arriving| {
        let mut engine = engine(1);
        let voters = vec![(ReplicaId::new(2), NodeId::new(2))];
        let id = GroupId::new(PARTITIONS + 1);
        engine.open(GroupSpec { id, history: false, replica: ReplicaId::new(4), voters }).unwrap();
        let mut effects = Effects::default();
        for tick in 1..=40 {
            engine.tick(TICK * tick);
            engine.collect(&mut effects).unwrap();
            engine.set_bulk_arriving(is_arriving);
        }
        effects.bulk.len()
    });
    assert_eq!(requests, [10, 1]);
}
