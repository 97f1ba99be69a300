//! Two nodes with real lineages, on a network that the test drives.

use std::sync::{Arc, Mutex};

use holdfast_log::{Config, Effects, Engine, GroupId, GroupSpec, MemoryStore, ReplicaId, Startup};

use super::*;

const LEASE: Duration = Duration::from_secs(6);
const STEP: Duration = Duration::from_millis(100);
const GROUP: GroupId = GroupId::new(1);
/// Each node knows the other by this number.
const PEER: NodeId = NodeId::new(9);
const OLD_COPY: Result<(), RollbackError> = Err(RollbackError::OldCopy { witness: 9 });

#[derive(Clone, Default)]
struct Wire {
    sent: Arc<Mutex<Vec<Frame>>>,
    arrived: Arc<Mutex<Vec<Incoming>>>,
    skips_lineages: bool,
}

impl Net for Wire {
    fn send(&mut self, to: NodeId, _: Lane, frame: &Frame) -> Result<(), SendError> {
        self.sent.lock().unwrap().extend((to == PEER).then(|| frame.clone()));
        Ok(())
    }

    fn take(&mut self, out: &mut Vec<Incoming>) {
        out.append(&mut self.arrived.lock().unwrap());
    }

    fn set_peers(&mut self, _: Vec<Peer>) {}

    fn checks_lineage(&self, _: NodeId) -> bool {
        !self.skips_lineages
    }
}

struct Node {
    store: Arc<MemoryStore>,
    engine: Engine,
    net: CheckedNet,
    wire: Wire,
    now: Duration,
    serving: bool,
    is_up: bool,
    frames: usize,
    outcome: Result<(), RollbackError>,
}

impl Node {
    fn new(seed: u64) -> Self {
        Self::start(Arc::new(MemoryStore::new()), seed, Wire::default())
    }

    fn start(store: Arc<MemoryStore>, seed: u64, wire: Wire) -> Self {
        let replica = ReplicaId::new(1);
        let spec = GroupSpec { id: GROUP, history: false, replica, voters: vec![(replica, NodeId::new(1))] };
        let mut startup = Startup::new(store.clone(), Config::default(), seed, vec![spec]).unwrap();
        while startup.replay(GROUP, u64::MAX).unwrap().is_some() {}
        let mut engine = startup.start(Duration::ZERO).unwrap();
        engine.track_lineage().unwrap();
        let net = CheckedNet::new(Box::new(wire.clone()), seed << 32, LEASE);
        let now = Duration::ZERO;
        let mut node =
            Self { store, engine, net, wire, now, serving: false, is_up: false, frames: 0, outcome: Ok(()) };
        node.sync();
        node
    }

    fn after_power_cut(self, seed: u64) -> Self {
        self.store.crash(0);
        Self::start(self.store, seed, Wire::default())
    }

    fn sync(&mut self) {
        let mut effects = Effects::default();
        while self.engine.is_busy() {
            self.engine.collect(&mut effects).unwrap();
            self.engine.commit(&mut effects).unwrap();
        }
    }

    /// Appends an entry, without a sync.
    fn append(&mut self) {
        let boot = holdfast_log::BootEpoch::new(1);
        let seq = self.engine.last_sequence(GROUP, PEER, boot).unwrap().next();
        let body = holdfast_log::Body::Command("x".into());
        let stamp = holdfast_log::Stamp::new(1);
        self.engine
            .propose(holdfast_log::Proposal { group: GROUP, node: PEER, boot, seq, body, stamp })
            .unwrap();
        self.engine.collect(&mut Effects::default()).unwrap();
    }

    fn write(&mut self) {
        self.append();
        self.sync();
    }

    fn arrive(&self, incoming: Incoming) {
        self.wire.arrived.lock().unwrap().push(incoming);
    }

    fn turn(&mut self) {
        if self.outcome.is_err() {
            return;
        }
        self.now += STEP;
        self.engine.tick(self.now);
        self.sync();
        self.outcome = self.net.check(self.engine.lineage_mut().unwrap(), self.now, self.serving);
        let mut taken = Vec::new();
        self.net.take(&mut taken);
        for incoming in taken {
            match incoming {
                Incoming::Frame { .. } => self.frames += 1,
                other => self.is_up = matches!(other, Incoming::Up { .. }),
            }
        }
    }

    fn deliver_to(&self, other: &Self) -> usize {
        let frames = std::mem::take(&mut *self.wire.sent.lock().unwrap());
        let count = frames.len();
        frames.into_iter().for_each(|frame| other.arrive(Incoming::Frame { from: PEER, frame }));
        count
    }
}

/// Runs both nodes for three seconds. Returns the number of frames.
fn exchange(one: &mut Node, other: &mut Node) -> usize {
    let mut frames = 0;
    for _ in 0..30 {
        one.turn();
        other.turn();
        frames += one.deliver_to(other) + other.deliver_to(one);
    }
    frames
}

/// A new connection. Frames that were queued for the last one arrive on it.
fn connect(one: &mut Node, other: &mut Node) {
    for node in [&*one, &*other] {
        node.arrive(Incoming::Down { node: PEER });
        node.arrive(Incoming::Up { node: PEER, start_number: 1 });
    }
    exchange(one, other);
}

/// A snapshot of a running node, and a peer that has seen one more write of it.
fn snapshot_and_witness() -> (Node, Node) {
    let [mut snapshot, mut original, mut witness] = [1, 1, 2].map(Node::new);
    connect(&mut snapshot, &mut Node::new(2));
    connect(&mut original, &mut witness);
    original.write();
    exchange(&mut original, &mut witness);
    (snapshot, witness.after_power_cut(3))
}

#[test]
fn a_node_is_admitted_after_a_power_cut_during_a_write_and_idle_nodes_fall_silent() {
    let [mut node, mut witness] = [1, 2].map(Node::new);
    for seed in 3..8 {
        connect(&mut node, &mut witness);
        assert!(node.is_up && witness.is_up && node.outcome.is_ok() && witness.outcome.is_ok());
        assert_eq!(exchange(&mut node, &mut witness), 0);
        node.write();
        node.append();
        let _lost = node.engine.take_write().unwrap();
        node.net.check(node.engine.lineage_mut().unwrap(), node.now + STEP, false).unwrap();
        assert_eq!(node.deliver_to(&witness), 1);
        node = node.after_power_cut(seed);
    }
}

#[test]
fn an_old_copy_is_refused_before_any_frame_crosses() {
    let (snapshot, mut witness) = snapshot_and_witness();
    let mut copy = snapshot.after_power_cut(4);
    copy.wire.send(PEER, Lane::Control, &Frame::Raft(Vec::new())).unwrap();
    connect(&mut copy, &mut witness);
    assert_eq!((copy.outcome, copy.is_up), (OLD_COPY, false));
    assert_eq!(witness.net.send(PEER, Lane::Rpc, &Frame::Leaving), Err(SendError::NotConnected));
    assert_eq!((witness.outcome, witness.is_up, witness.frames), (Ok(()), false, 0));
}

#[test]
fn a_resumed_snapshot_is_refused_however_much_it_writes() {
    let (mut resumed, mut witness) = snapshot_and_witness();
    (resumed.serving, witness.serving) = (true, true);
    for _ in 0..20 {
        resumed.write();
        resumed.turn();
    }
    connect(&mut resumed, &mut witness);
    assert_eq!((resumed.outcome, witness.is_up), (OLD_COPY, false));
}

#[test]
fn a_resumed_snapshot_is_refused_when_its_lease_ends_also_if_the_witness_is_gone() {
    let (mut resumed, mut witness) = snapshot_and_witness();
    resumed.serving = true;
    connect(&mut resumed, &mut witness);
    assert!(resumed.outcome.is_ok() && witness.outcome.is_ok() && !witness.is_up);
    resumed.arrive(Incoming::Down { node: PEER });
    resumed.serving = false;
    resumed.turn();
    assert_eq!(resumed.outcome, OLD_COPY);
}

#[test]
fn a_witness_stops_if_a_majority_has_continued_with_the_old_copy() {
    let (mut copy, mut witness) = snapshot_and_witness();
    copy.serving = true;
    connect(&mut copy, &mut witness);
    copy.now += LEASE;
    exchange(&mut copy, &mut witness);
    assert_eq!((witness.outcome, witness.is_up), (Err(RollbackError::ClusterContinued { node: 9 }), false));
    copy.arrive(Incoming::Down { node: PEER });
    copy.turn();
    copy.serving = false;
    copy.turn();
    assert_eq!(copy.outcome, Ok(()));
}

#[test]
fn a_network_that_compares_no_lineages_admits_a_peer_without_reports() {
    let wire = Wire { skips_lineages: true, ..Wire::default() };
    let mut node = Node::start(Arc::new(MemoryStore::new()), 1, wire);
    node.arrive(Incoming::Up { node: PEER, start_number: 1 });
    node.turn();
    assert!(node.is_up && node.wire.sent.lock().unwrap().is_empty());
}

#[test]
fn a_starting_node_waits_a_lease_for_a_peer_that_still_opens_its_log() {
    let [mut node, mut peer] = [1, 2].map(Node::new);
    node.arrive(Incoming::Up { node: NodeId::new(5), start_number: 1 });
    connect(&mut node, &mut peer);
    assert!(!node.is_up && !peer.is_up);
    node.now += LEASE;
    exchange(&mut node, &mut peer);
    assert!(node.is_up && peer.is_up);
}
