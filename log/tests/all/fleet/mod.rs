//! Nodes whose groups change their members, under power cuts and disk losses, with a network that loses and
//! reorders messages. One seed decides the run, and every step is checked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use holdfast_log::*;

use crate::machine::Machine;

mod check;

pub(crate) const TICK: Duration = Duration::from_millis(50);
/// Small, so that a snapshot has several chunks.
const CHUNK_BYTES: u64 = 300;

pub(crate) struct Node {
    pub(crate) store: Arc<MemoryStore>,
    pub(crate) engine: Option<Engine>,
    /// The write in flight.
    write: Option<LogWrite>,
    started: u64,
    boot: u64,
    pub(crate) machines: BTreeMap<GroupId, Machine>,
}

/// A frame on the network.
#[derive(Clone)]
enum Frame {
    Raft(Bytes),
    Bulk(Bytes),
    /// A node heartbeat and its sender.
    Heartbeat(NodeId, NodeHeartbeat),
}

pub(crate) struct Fleet {
    pub(crate) seed: u64,
    random_state: u64,
    pub(crate) now: u64,
    pub(crate) nodes: Vec<Node>,
    /// Each group, and whether it has a history.
    pub(crate) groups: Vec<(GroupId, bool)>,
    /// Number of nodes that found the groups, with replica ids 1, 2, ...
    founders: usize,
    /// Encoded frames on the network, with their receiver.
    wire: Vec<(usize, Frame)>,
    /// Disconnected nodes.
    pub(crate) cut: BTreeSet<usize>,
    pub(crate) loss: u64,
    /// Whether proposals and power cuts have ended.
    pub(crate) quiet: bool,
    /// Whether the power is cut at random until then.
    pub(crate) cuts_power: bool,
    /// The disk on which entries are damaged, if there is one.
    pub(crate) damaged_disk: Option<usize>,
    /// The first content that was applied at an offset.
    content: BTreeMap<(GroupId, Offset), Arc<Entry>>,
    /// Records that were acknowledged to a proposer.
    pub(crate) acknowledged: BTreeMap<(GroupId, Offset), Bytes>,
    acknowledged_index: BTreeMap<GroupId, Index>,
    leaders: BTreeMap<(GroupId, Term), ReplicaId>,
    sequences: BTreeMap<(GroupId, usize, u64), u64>,
    /// Removed replicas: some list of members has a higher id, and not theirs.
    pub(crate) gone: BTreeSet<(GroupId, ReplicaId)>,
    /// Place of each replica, from the change that added it.
    pub(crate) homes: BTreeMap<(GroupId, ReplicaId), usize>,
    /// Voters whose disk was emptied, until they are removed.
    pub(crate) lost: BTreeSet<(GroupId, ReplicaId)>,
    /// Numbers of frames by kind, of installed snapshots, of damaged entries, and of changes of members.
    pub(crate) kinds: BTreeMap<&'static str, usize>,
    pub(crate) installed: usize,
    pub(crate) damaged_entries: usize,
    pub(crate) member_changes: usize,
    /// Answers to `Engine::read_index`.
    pub(crate) reads: Vec<ReadReady>,
    pub(crate) trace: u64,
    /// Whether nodes retire removed replicas.
    pub(crate) retires_removed: bool,
    /// Whether replicas may stop, and those that have.
    pub(crate) may_stop: bool,
    pub(crate) stopped: Vec<(usize, GroupId, Fault)>,
}

impl Fleet {
    /// Creates `nodes` nodes, of which the first `founders` found `groups`.
    pub(crate) fn new(seed: u64, nodes: usize, founders: usize, groups: &[(u32, bool)]) -> Self {
        let node = || Node {
            store: Arc::new(MemoryStore::new()),
            engine: None,
            write: None,
            started: 0,
            boot: 0,
            machines: BTreeMap::new(),
        };
        let groups: Vec<_> =
            groups.iter().map(|(number, history)| (GroupId::new(*number), *history)).collect();
        let homes = groups
            .iter()
            .flat_map(|(group, _)| (0..founders).map(|at| ((*group, ReplicaId::new(at as u64 + 1)), at)));
        let mut fleet = Self {
            seed,
            random_state: seed,
            now: 0,
            homes: homes.collect(),
            nodes: (0..nodes).map(|_| node()).collect(),
            groups,
            founders,
            wire: Vec::new(),
            cut: BTreeSet::new(),
            loss: 0,
            quiet: false,
            cuts_power: true,
            damaged_disk: None,
            content: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            acknowledged_index: BTreeMap::new(),
            leaders: BTreeMap::new(),
            sequences: BTreeMap::new(),
            gone: BTreeSet::new(),
            lost: BTreeSet::new(),
            kinds: BTreeMap::new(),
            installed: 0,
            damaged_entries: 0,
            member_changes: 0,
            reads: Vec::new(),
            trace: 0,
            retires_removed: true,
            may_stop: false,
            stopped: Vec::new(),
        };
        (0..nodes).for_each(|at| fleet.start(at));
        fleet
    }

    pub(crate) fn random(&mut self, sides: u64) -> u64 {
        self.random_state =
            self.random_state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random_state >> 33) % sides
    }

    pub(crate) fn pick(&mut self, among: usize) -> usize {
        usize::try_from(self.random(among as u64)).unwrap()
    }

    pub(crate) fn any_group(&mut self) -> GroupId {
        let at = self.pick(self.groups.len());
        self.groups[at].0
    }

    fn note(&mut self, value: u64) {
        self.trace = (self.trace.rotate_left(7) ^ value).wrapping_mul(0x0100_0000_01b3);
    }

    fn founding(&self, at: usize) -> Vec<GroupSpec> {
        let voters: Vec<_> =
            (0..self.founders).map(|at| (ReplicaId::new(at as u64 + 1), node_id(at))).collect();
        let spec = |(id, history): &(GroupId, bool)| GroupSpec {
            id: *id,
            history: *history,
            replica: voters[at].0,
            voters: voters.clone(),
        };
        self.groups.iter().map(spec).collect()
    }

    /// Opens the groups on the disk or, at the first start of a founder, the founding groups.
    pub(crate) fn start(&mut self, at: usize) {
        let store = Arc::clone(&self.nodes[at].store);
        let first = self.nodes[at].boot == 0 && at < self.founders;
        let specs = if first { self.founding(at) } else { Startup::groups(&*store).unwrap() };
        let config = Config {
            mark_bytes: 500,
            tail_cache_bytes: 4_000,
            keep_entries: 5,
            keep_bytes: 1_500,
            chunk_bytes: CHUNK_BYTES,
            // With some seeds, transfers are slow.
            bulk_bytes_per_tick: if self.seed % 5 == 4 { 200 } else { 1 << 20 },
            ..Config::default()
        };
        let groups: Vec<_> = specs.iter().map(|spec| spec.id).collect();
        let mut startup = Startup::new(store, config, self.seed, specs)
            .unwrap_or_else(|error| panic!("seed {}: node {at}: {error:?}", self.seed));
        self.nodes[at].write = None;
        self.nodes[at].machines.clear();
        for group in groups {
            let mut machine = Machine::default();
            startup.state(group, &mut |key, value| machine.load(key, value)).unwrap();
            while let Some(batch) = startup.replay(group, 300).unwrap() {
                self.check(&batch);
                for entry in batch {
                    startup.persist(group, entry.index, machine.apply(&entry)).unwrap();
                }
            }
            self.nodes[at].machines.insert(group, machine);
        }
        self.nodes[at].engine = Some(startup.start(Duration::ZERO).unwrap());
        // The other seeds are clusters below the feature level of hibernation.
        if self.seed % 4 != 3 {
            self.engine_mut(at).allow_hibernation();
        }
        self.nodes[at].started = self.now;
        self.nodes[at].boot += 1;
    }

    pub(crate) fn start_all(&mut self) {
        for at in 0..self.nodes.len() {
            if self.nodes[at].engine.is_none() {
                self.start(at);
            }
        }
    }

    pub(crate) fn crash(&mut self, at: usize) {
        self.nodes[at].engine = None;
        let kept = self.pick(3);
        if let Some(write) = self.nodes[at].write.take().filter(|_| kept > 1) {
            drop(write.run());
        }
        self.nodes[at].store.crash(kept);
        if self.damaged_disk == Some(at) && self.random(3) == 0 {
            self.rot(at);
        }
    }

    fn rot(&mut self, at: usize) {
        let group = self.any_group();
        let highest = self.acknowledged_index.get(&group).map_or(6, |index| index.get());
        let index = highest.saturating_sub(self.random(30));
        let key = [&[1][..], &group.get().to_be_bytes(), &index.to_be_bytes()].concat();
        self.damaged_entries += usize::from(self.nodes[at].store.rot(store::Space::Entry, &key));
    }

    /// Replaces the disk by an empty one.
    pub(crate) fn wipe(&mut self, at: usize) {
        let engine = self.nodes[at].engine.take();
        let held = Startup::groups(&*self.nodes[at].store).unwrap();
        self.lost.extend(held.iter().map(|spec| (spec.id, spec.replica)));
        drop(engine);
        self.nodes[at].store = Arc::new(MemoryStore::new());
        self.start(at);
    }

    pub(crate) fn engine(&self, at: usize) -> &Engine {
        self.nodes[at].engine.as_ref().unwrap()
    }

    pub(crate) fn engine_mut(&mut self, at: usize) -> &mut Engine {
        self.nodes[at].engine.as_mut().unwrap()
    }

    /// The node that leads a group and accepts proposals. If two nodes claim it, the one with the higher
    /// term.
    pub(crate) fn leader(&self, group: GroupId) -> Option<usize> {
        let leads = (0..self.nodes.len()).filter_map(|at| {
            let status = self.nodes[at].engine.as_ref()?.status(group)?;
            status.role.leads.then_some((status.role.term, at))
        });
        leads.max().map(|(_, at)| at)
    }

    fn turn(&mut self, at: usize) {
        let Some(mut engine) = self.nodes[at].engine.take() else { return };
        let mut effects = Effects::default();
        let now = TICK * u32::try_from(self.now - self.nodes[at].started).unwrap();
        engine.tick(now);
        if self.nodes[at].write.is_some()
            && self.random(3) != 0
            && let Some(write) = self.nodes[at].write.take()
        {
            engine.written(write.run()).unwrap();
        }
        engine.collect(&mut effects).unwrap();
        let bulk: usize = effects.bulk.iter().map(Bulk::encoded_len).sum();
        assert!(bulk < 40 * CHUNK_BYTES as usize, "seed {}: {bulk} bytes of bulk in a turn", self.seed);
        self.post(at, &mut effects.send_now);
        self.post_heartbeats(at, &mut effects.heartbeats);
        self.post_bulk(at, &mut effects.bulk);
        // A power cut between sending and syncing: the messages of a leader have left, and its disk has
        // nothing.
        if !self.quiet && self.random(400) == 0 && self.cuts_power {
            drop(engine);
            self.crash(at);
            return;
        }
        // With every other seed, writes take some turns.
        if self.seed.is_multiple_of(2) && !self.quiet {
            self.nodes[at].write = engine.take_write().or(self.nodes[at].write.take());
        } else {
            engine.commit(&mut effects).unwrap();
        }
        self.post(at, &mut effects.send_after);
        for (group, index) in effects.installed.drain(..) {
            self.installed += 1;
            self.note(index.get());
            let mut machine = Machine::default();
            engine.state(group, &mut |key, value| machine.load(key, value)).unwrap();
            self.nodes[at].machines.insert(group, machine);
        }
        self.reads.append(&mut effects.reads);
        self.check(&effects.committed);
        for entry in effects.committed.drain(..) {
            self.note(entry.index.get() ^ (u64::from(entry.group.get()) << 32) ^ (at as u64) << 40);
            if entry.proposer.node == node_id(at) && entry.count > 0 {
                self.acknowledged.insert((entry.group, entry.base), entry.payload.clone());
                let highest = self.acknowledged_index.entry(entry.group).or_default();
                *highest = entry.index.max(*highest);
            }
            let machine = self.nodes[at].machines.entry(entry.group).or_default();
            engine.persist(entry.group, entry.index, machine.apply(&entry)).unwrap();
        }
        for (group, role) in effects.roles.drain(..).filter(|(_, role)| role.leads) {
            let me = engine.status(group).unwrap().replica;
            let leader = *self.leaders.entry((group, role.term)).or_insert(me);
            assert_eq!(leader, me, "seed {}: two leaders of {group} {}", self.seed, role.term);
        }
        let fine = effects.stopped.is_empty() || self.may_stop;
        assert!(fine, "seed {}: node {at}: {:?}", self.seed, effects.stopped);
        let stopped = effects.stopped.drain(..).map(|(group, fault)| (at, group, fault));
        self.stopped.extend(stopped);
        for (group, members) in effects.members.drain(..) {
            self.note_members(group, &members);
        }
        self.upkeep(at, &mut engine);
        self.nodes[at].engine = Some(engine);
    }

    /// Notes a change of members that a replica has applied.
    fn note_members(&mut self, group: GroupId, members: &Members) {
        self.member_changes += 1;
        self.note(members.highest().get() << 8 ^ members.voters().count() as u64);
        for id in (1..=members.highest().get()).map(ReplicaId::new) {
            if members.standing(id).is_none() {
                self.gone.insert((group, id));
                self.lost.remove(&(group, id));
            }
        }
    }

    fn upkeep(&mut self, at: usize, engine: &mut Engine) {
        if engine.wants_flush() || self.random(20) == 0 {
            engine.flush_state().unwrap();
        }
        if self.random(20) == 0 {
            engine.cut_logs().unwrap();
        }
        for group in engine.groups() {
            let replica = engine.status(group).unwrap().replica;
            let retire = self.retires_removed && self.gone.contains(&(group, replica));
            if retire && (self.quiet || self.random(20) == 0) {
                engine.retire(group).unwrap();
                assert!(engine.status(group).is_none());
                self.nodes[at].machines.remove(&group);
            }
        }
        // Replicas that a change has placed on this node are opened sooner or later.
        let mine: Vec<_> =
            self.homes.iter().filter(|(_, node_id)| **node_id == at).map(|(k, _)| *k).collect();
        for (group, replica) in mine {
            let over = self.gone.contains(&(group, replica)) || self.lost.contains(&(group, replica));
            if over || engine.status(group).is_some() || (!self.quiet && self.random(10) != 0) {
                continue;
            }
            let history = self.groups.iter().find(|(id, _)| *id == group).unwrap().1;
            let voters = self.voters_to_ask(group, replica);
            if !voters.is_empty() {
                engine.open(GroupSpec { id: group, history, replica, voters }).unwrap();
            }
        }
    }

    /// The voters that a new replica is told to ask: any list of members that some node has.
    fn voters_to_ask(&mut self, group: GroupId, replica: ReplicaId) -> Vec<(ReplicaId, NodeId)> {
        let lists: Vec<Vec<_>> = self
            .nodes
            .iter()
            .filter_map(|node| {
                let members = node.engine.as_ref()?.members(group)?;
                Some(members.voters().map(|voter| (voter, members.node(voter).unwrap())).collect())
            })
            .collect();
        if lists.is_empty() {
            return Vec::new();
        }
        let pick = self.pick(lists.len());
        lists[pick].iter().copied().filter(|(voter, _)| *voter != replica).collect()
    }

    fn post(&mut self, at: usize, messages: &mut Vec<Message>) {
        for message in messages.drain(..) {
            *self.kinds.entry(message.kind()).or_default() += 1;
            let Some(to) = message.node().map(node_index) else {
                panic!("seed {}: node {at}: no address for {message:?}", self.seed)
            };
            if self.gets_lost(at, to) {
                continue;
            }
            let mut bytes = BytesMut::new();
            message.encode(&mut bytes);
            self.wire.push((to, Frame::Raft(bytes.freeze())));
        }
    }

    fn post_heartbeats(&mut self, at: usize, heartbeats: &mut Vec<(NodeId, NodeHeartbeat)>) {
        for (to, heartbeat) in heartbeats.drain(..) {
            *self.kinds.entry("node_heartbeat").or_default() += 1;
            if !self.gets_lost(at, node_index(to)) {
                self.wire.push((node_index(to), Frame::Heartbeat(node_id(at), heartbeat)));
            }
        }
    }

    fn gets_lost(&mut self, from: usize, to: usize) -> bool {
        let lost = self.loss > 0 && self.random(100) < self.loss;
        lost || self.cut.contains(&to) || self.cut.contains(&from)
    }

    fn post_bulk(&mut self, at: usize, frames: &mut Vec<Bulk>) {
        for bulk in frames.drain(..) {
            *self.kinds.entry(bulk.kind()).or_default() += 1;
            let to = node_index(bulk.node().unwrap());
            if self.gets_lost(at, to) {
                continue;
            }
            let mut bytes = BytesMut::new();
            bulk.encode(&mut bytes);
            self.wire.push((to, Frame::Bulk(bytes.freeze())));
        }
    }

    /// Delivers all frames in a random order, some of them twice.
    fn deliver(&mut self) {
        let mut wire = std::mem::take(&mut self.wire);
        while !wire.is_empty() {
            let pick = self.pick(wire.len());
            // Mostly in order, as over a stream. With reordering alone the groups never make progress.
            let pick = if self.random(8) == 0 { pick } else { 0 };
            let (to, bytes) = wire.remove(pick);
            if self.loss > 0 && self.random(30) == 0 {
                self.wire.push((to, bytes.clone()));
            }
            let flush = self.random(50) == 0;
            let Some(engine) = &mut self.nodes[to].engine else { continue };
            match bytes {
                Frame::Raft(bytes) => engine.step(Message::decode(bytes).unwrap()),
                Frame::Heartbeat(from, heartbeat) => engine.step_heartbeat(from, heartbeat),
                Frame::Bulk(bytes) => engine.step_bulk(Bulk::decode(bytes).unwrap()).unwrap(),
            }
            // The entries of this message are not on disk yet, and a flush must not treat them as if they
            // were.
            if flush {
                engine.flush_state().unwrap();
                if !self.quiet && self.random(8) == 0 && self.cuts_power {
                    self.crash(to);
                }
            }
        }
    }

    /// Every node proposes an entry to a group, which refuses it if the node does not lead.
    fn propose(&mut self) {
        for at in 0..self.nodes.len() {
            let group = self.any_group();
            let count = u32::try_from(self.random(3)).unwrap();
            let truncate = self.random(25) == 0;
            let (boot, now) = (self.nodes[at].boot, self.now);
            let Some(engine) = &mut self.nodes[at].engine else { continue };
            let Some(status) = engine.status(group) else { continue };
            let seq = self.sequences.entry((group, at, boot)).or_insert(1);
            let bytes = Bytes::from(format!("{group} {at} {boot} {seq} {}", "x".repeat(40)));
            let body = match count {
                _ if truncate => Body::LogStart(Offset::new(status.next_offset.get().saturating_sub(40))),
                0 => Body::Command(bytes),
                _ => Body::Records { count, bytes },
            };
            let (boot, number, stamp) = (BootEpoch::new(boot), Sequence::new(*seq), Stamp::new(now));
            let node = node_id(at);
            match engine.propose(Proposal { group, node, boot, seq: number, body, stamp }) {
                // It was proposed in an earlier term of this boot. The log decides.
                Ok(()) | Err(Refusal::Repeat { .. }) => *seq += 1,
                Err(Refusal::Gap { expected }) => *seq = expected.get(),
                Err(_) => {}
            }
        }
    }

    pub(crate) fn round(&mut self) {
        self.now += 1;
        if !self.quiet {
            self.propose();
        }
        (0..self.nodes.len()).for_each(|at| self.turn(at));
        self.deliver();
    }

    pub(crate) fn rounds(&mut self, count: usize) {
        (0..count).for_each(|_| self.round());
    }

    /// Requests a change of members from the leader.
    pub(crate) fn change(&mut self, group: GroupId, changes: &[Change]) -> Result<(), ChangeRefusal> {
        let Some(leader) = self.leader(group) else { return Err(ChangeRefusal::NotLeader { leader: None }) };
        let outcome = self.engine_mut(leader).change(group, changes);
        for change in changes {
            if let (Change::AddLearner(replica, node), Ok(())) = (change, outcome) {
                self.homes.insert((group, *replica), node_index(*node));
            }
        }
        outcome
    }
}

/// The id of the node at an index.
pub(crate) fn node_id(at: usize) -> NodeId {
    NodeId::new(at as u64 * 10 + 10)
}

fn node_index(node: NodeId) -> usize {
    usize::try_from(node.get() / 10 - 1).unwrap()
}
