//! The simulated network between nodes. Its connections have lanes, like a link over QUIC.
//!
//! ```text
//!              both run, nothing is cut
//!   apart ------------------------------> connected
//!     ^                                       |
//!     '------ killed, closed, broken, --------'
//!               or silent for too long
//! ```
//! Frames of one lane arrive in order, or are lost with their connection. Lanes may overtake each other. A cut delays
//! frames. They are lost only when an end gives up the connection, which each end does by itself. Frames are
//! transferred as bytes. A frame leaves at once, unless [`SimNetwork::limit_bandwidth`] makes it wait for its turn.

mod bandwidth;
mod link;
mod send_queues;
mod frame;
mod contents;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use holdfast_cluster::link::{Frame, Incoming, Lane, Net, Peer, Reply, SendError};
use holdfast_log::NodeId;

use bandwidth::{Bandwidth, Departure};
use contents::FrameContents;
use frame::OutgoingFrame;
use holdfast_chaos_net::seed::Seed;
use link::{Degradation, Link};

use super::clock::Time;
use super::disk::SimDisk;
use super::durability;
use super::raft::LeaderSightings;

pub(super) use link::FrameCounts;

/// Length field in front of an encoded frame, in bytes.
const LENGTH_BYTES: usize = 4;
/// Time until a node connects again after a start and after a lost connection, in microseconds.
const DIAL_MICROS: (u64, u64) = (20_000, 500_000);
/// Longest time until an end knows of a new connection, in microseconds.
const CONNECT_MICROS_MAX: u64 = 5_000;

/// All connections between all nodes.
pub(super) struct SimNetwork(Mutex<State>);

/// Settings of the network, the same for a whole simulation.
#[derive(Clone, Copy, Debug)]
pub(super) struct NetworkSettings {
    /// Silence after which a connection is given up, in microseconds.
    pub(super) idle_micros: u64,
    /// Size of the queue of one lane, in bytes.
    pub(super) lane_bytes_max: usize,
    /// Smallest delay of a frame and its variation, in microseconds.
    pub(super) delay: (u64, u64),
    /// Whether the nodes compare their data directories before they use a connection.
    pub(super) checks_lineage: bool,
}

impl NetworkSettings {
    /// A quick network with room for everything.
    pub(super) const CALM: Self =
        Self { idle_micros: 10_000_000, lane_bytes_max: 1 << 24, delay: (200, 50), checks_lineage: false };

    pub(super) fn draw(seed: &mut Seed) -> NetworkSettings {
        let mut of = |choices: [u64; 3]| choices[seed.below(3) as usize];
        NetworkSettings {
            idle_micros: of([1_500_000, 3_000_000, 10_000_000]),
            lane_bytes_max: of([8_192, 65_536, 1 << 24]) as usize,
            delay: (of([50, 200, 1_000]), of([50, 500, 5_000])),
            checks_lineage: false,
        }
    }
}

struct State {
    settings: NetworkSettings,
    seed: Seed,
    statuses: Vec<NodeStatus>,
    /// Links by direction: `from * nodes + to`.
    links: Vec<Link>,
    /// `None`: no limit.
    bandwidth: Option<Bandwidth>,
    /// Arrived items that a node has not taken yet, with their times.
    inboxes: Vec<Vec<(u64, Item)>>,
    /// Number of connections so far.
    opened: u64,
    leaders: LeaderSightings,
    frame_counts: FrameCounts,
    frame_contents: FrameContents,
}

#[derive(Clone, Copy, Debug, Default)]
struct NodeStatus {
    alive: bool,
    frozen: bool,
}

/// An item in the inbox of a node.
enum Item {
    Up(usize, u64),
    Down(usize),
    Frame(usize, bytes::Bytes),
    /// The question of a node that is no member.
    Ask(bytes::Bytes, Reply),
}

impl SimNetwork {
    pub(super) fn new(nodes: usize, settings: NetworkSettings, seed: Seed) -> SimNetwork {
        let links = (0..nodes * nodes).map(|_| Link::new(settings.delay)).collect();
        SimNetwork(Mutex::new(State {
            settings,
            seed,
            statuses: vec![NodeStatus::default(); nodes],
            links,
            bandwidth: None,
            inboxes: (0..nodes).map(|_| Vec::new()).collect(),
            opened: 0,
            leaders: LeaderSightings::default(),
            frame_counts: FrameCounts::default(),
            frame_contents: FrameContents::default(),
        }))
    }

    /// The process of a node has started.
    pub(super) fn started(&self, node: usize, now: u64) {
        let mut state = self.lock();
        state.statuses[node] = NodeStatus { alive: true, frozen: false };
        for other in 0..state.statuses.len() {
            let pause = state.seed.below(DIAL_MICROS.0);
            for at in [state.at(node, other), state.at(other, node)] {
                state.links[at].dial_at = now + pause;
            }
        }
    }

    /// The process of a node has ended. With `graceful`, its frames arrive first, then the end of its connections.
    pub(super) fn ended(&self, node: usize, now: u64, graceful: bool) {
        let mut state = self.lock();
        state.statuses[node] = NodeStatus::default();
        state.inboxes[node].clear();
        for other in (0..state.statuses.len()).filter(|other| *other != node) {
            let (inward, outward) = (state.at(other, node), state.at(node, other));
            state.links[inward].clear();
            state.links[inward].connection = 0;
            if graceful {
                state.links[outward].close_at = Some(state.links[outward].last_arrival().max(now));
            } else {
                let State { links, seed, .. } = &mut *state;
                links[outward].truncate(seed);
            }
        }
    }

    /// Passes the question of a node that is no member to a node that runs.
    pub(super) fn ask(&self, node: usize, now: u64, question: bytes::Bytes, reply: Reply) {
        self.lock().deliver(node, now, Item::Ask(question, reply));
    }

    /// Freezes a node, or resumes it.
    pub(super) fn freeze(&self, node: usize, frozen: bool) {
        self.lock().statuses[node].frozen = frozen;
    }

    /// Cuts the link from one node to another until this time.
    pub(super) fn cut(&self, from: usize, to: usize, until: u64) {
        let mut state = self.lock();
        let at = state.at(from, to);
        let cut_until = &mut state.links[at].cut_until;
        *cut_until = until.max(*cut_until);
    }

    /// Delays all frames from one node to another until this time.
    pub(super) fn slow_down(&self, (from, to): (usize, usize), until: u64, delay: (u64, u64)) {
        let mut state = self.lock();
        let at = state.at(from, to);
        state.links[at].degradation =
            Degradation { until, least: delay.0, more: delay.1, ..Degradation::default() };
    }

    /// Loses, duplicates or reorders frames from one node to another until this time, each per thousand. Only Raft
    /// frames are duplicated and reordered.
    pub(super) fn degrade(&self, (from, to): (usize, usize), until: u64, odds: (u64, u64, u64)) {
        let mut state = self.lock();
        let at = state.at(from, to);
        let (loss, duplicate, reorder) = odds;
        state.links[at].degradation =
            Degradation { until, least: 1_000, more: 1_000, loss, duplicate, reorder };
    }

    /// From now on each node can send this much to all its peers together, and receive as much. Lanes then have the queues and
    /// priorities of the real link. [`SimNetwork::heal`] does not end this.
    pub(super) fn limit_bandwidth(&self, bytes_per_second: u64, now: u64) {
        let mut state = self.lock();
        state.bandwidth = Some(Bandwidth::new(state.statuses.len(), bytes_per_second, now));
    }

    /// Ends all faults of all links.
    pub(super) fn heal(&self) {
        self.lock()
            .links
            .iter_mut()
            .for_each(|link| (link.cut_until, link.degradation) = (0, Degradation::default()));
    }

    /// Breaks the connection of two nodes.
    pub(super) fn disconnect(&self, one: usize, other: usize, now: u64) {
        let mut state = self.lock();
        state.close(one, other, now);
        state.close(other, one, now);
    }

    /// Sends what the bandwidth permits, gives up connections that were silent for too long, and connects nodes that are apart.
    pub(super) fn update(&self, now: u64) {
        let mut state = self.lock();
        state.send_waiting(now);
        let nodes = state.statuses.len();
        for (from, to) in (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to))) {
            if from != to {
                state.update_receiver(from, to, now);
            }
        }
        for (one, other) in (0..nodes).flat_map(|one| (0..one).map(move |other| (one, other))) {
            state.connect(one, other, now);
        }
    }

    /// Whether something has arrived for a node.
    pub(super) fn has_input(&self, node: usize, now: u64) -> bool {
        let state = self.lock();
        let arrived = |other| {
            let link = &state.links[state.at(other, node)];
            link.connection > 0 && link.next_arrival().is_some_and(|at| at <= now)
        };
        state.inboxes[node].first().is_some_and(|(at, _)| *at <= now)
            || (0..state.statuses.len()).any(arrived)
    }

    /// Time of the next arrival at any node.
    pub(super) fn next_event_at(&self) -> Option<u64> {
        let state = self.lock();
        let inboxes = state.inboxes.iter().filter_map(|inbox| inbox.first().map(|(at, _)| *at));
        let links = state.links.iter().filter(|link| link.connection > 0).filter_map(Link::next_arrival);
        let slot_end = state.bandwidth.as_ref().and_then(|bandwidth| bandwidth.next_slot_end(&state.links));
        inboxes.chain(links).chain(slot_end).min()
    }

    /// Leaders that were seen for the first time since the last call: node, group, term.
    pub(super) fn take_new_leaders(&self) -> Vec<(usize, u32, u64)> {
        self.lock().leaders.take_new()
    }

    /// Last leader of each group: term and node.
    pub(super) fn leaders(&self) -> BTreeMap<u32, (u64, usize)> {
        self.lock().leaders.latest().clone()
    }

    /// Totals of all frames so far.
    pub(super) fn frame_counts(&self) -> FrameCounts {
        self.lock().frame_counts
    }

    pub(super) fn frame_contents(&self) -> FrameContents {
        self.lock().frame_contents
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no holder of this lock panics")
    }
}

impl State {
    fn at(&self, from: usize, to: usize) -> usize {
        from * self.statuses.len() + to
    }

    /// Updates the end of a connection at `to`: it has received from `from`, or gives up.
    fn update_receiver(&mut self, from: usize, to: usize, now: u64) {
        let (sender, receiver) = (self.statuses[from], self.statuses[to]);
        let at = self.at(from, to);
        let idle = self.settings.idle_micros;
        let link = &mut self.links[at];
        if link.connection == 0 || !receiver.alive || receiver.frozen {
            return;
        }
        let closed = link.close_at.is_some_and(|at| at <= now) && !link.is_cut(now);
        if !closed && now <= link.last_heard + idle {
            let same = self.links[self.at(to, from)].connection == self.links[at].connection;
            if sender.alive && !sender.frozen && !self.links[at].is_cut(now) && same {
                self.links[at].last_heard = now;
            }
            return;
        }
        self.close(from, to, now);
        // The other end learns of it, if the link permits.
        let back = self.at(to, from);
        let delay = self.seed.below(CONNECT_MICROS_MAX);
        if self.links[back].connection > 0 {
            self.links[back].close_at.get_or_insert(now + delay);
        }
    }

    /// Closes the end of the connection with `from` at `to`.
    fn close(&mut self, from: usize, to: usize, now: u64) {
        let (at, back) = (self.at(from, to), self.at(to, from));
        if self.links[at].connection == 0 {
            return;
        }
        self.collect(from, to, now);
        let State { links, seed, .. } = self;
        links[at].clear();
        links[at].connection = 0;
        links[back].truncate(seed);
        let pause = DIAL_MICROS.0 + self.seed.below(DIAL_MICROS.1 - DIAL_MICROS.0);
        (self.links[at].dial_at, self.links[back].dial_at) = (now + pause, now + pause);
        // A node must not learn of the end of a connection before its beginning.
        let known = self.links[at].known_at.max(now);
        self.deliver(to, known, Item::Down(from));
    }

    fn connect(&mut self, one: usize, other: usize, now: u64) {
        let well = |at: usize| self.statuses[at].alive && !self.statuses[at].frozen;
        let (there, back) = (self.at(one, other), self.at(other, one));
        let (outward, inward) = (&self.links[there], &self.links[back]);
        let apart = outward.connection == 0 || inward.connection == 0;
        let dials = now >= outward.dial_at && !outward.is_cut(now) && !inward.is_cut(now);
        if !apart || !dials || !well(one) || !well(other) {
            return;
        }
        // An end of an old connection that is still open is closed first.
        self.close(one, other, now);
        self.close(other, one, now);
        self.opened += 1;
        for (from, to) in [(one, other), (other, one)] {
            let at = self.at(from, to);
            let known = (now + self.seed.below(CONNECT_MICROS_MAX)).max(self.links[at].known_at) + 1;
            self.links[at].open(self.opened, now, known);
            self.deliver(to, known, Item::Up(from, self.opened));
        }
    }

    /// Moves arrived frames to the inbox.
    fn collect(&mut self, from: usize, to: usize, now: u64) {
        let at = self.at(from, to);
        while let Some((arrived, bytes)) = self.links[at].arrived(now) {
            self.deliver(to, arrived, Item::Frame(from, bytes));
        }
    }

    /// Inserts an item in order of time; items of the same time stay in the order of the calls.
    fn deliver(&mut self, to: usize, at: u64, item: Item) {
        let inbox = &mut self.inboxes[to];
        let place = inbox.partition_point(|(other, _)| *other <= at);
        inbox.insert(place, (at, item));
    }

    fn send(
        &mut self,
        (from, to): (usize, usize),
        lane: Lane,
        frame: &Frame,
        now: u64,
    ) -> Result<(), SendError> {
        // An end can send as soon as it knows of the connection, and until it gives it up.
        if self.links[self.at(to, from)].connection == 0 {
            return Err(SendError::NotConnected);
        }
        self.leaders.on_frame(from, frame);
        let of_raft = match frame {
            Frame::App(bytes) => holdfast_node_hub::is_node_heartbeat(bytes),
            other => matches!(other, Frame::Raft(_)),
        };
        let bytes = frame.encode().map_err(|_| SendError::TooLarge)?.slice(LENGTH_BYTES..);
        self.frame_contents.add(frame, LENGTH_BYTES + bytes.len());
        let frame = OutgoingFrame { lane, bytes, of_raft };
        let link = self.at(from, to);
        match self.bandwidth {
            Some(_) => self.links[link].unsent.push(frame),
            None => self.depart(Departure { link, at: now, frame }, self.settings.lane_bytes_max),
        }
    }

    /// Puts the frames on their way that have left by now.
    fn send_waiting(&mut self, now: u64) {
        let Some(bandwidth) = &mut self.bandwidth else { return };
        for departure in bandwidth.send_until(now, &mut self.links) {
            self.depart(departure, usize::MAX).expect("only a full lane refuses a frame");
        }
    }

    fn depart(
        &mut self,
        Departure { link, at, frame }: Departure,
        lane_bytes_max: usize,
    ) -> Result<(), SendError> {
        let link = &mut self.links[link];
        // Frames to an end that has given up the connection are lost.
        let lost = link.connection == 0;
        link.send(frame, (at, lane_bytes_max, lost), &mut self.seed, &mut self.frame_counts)
    }
}

/// Network interface of one node.
pub(super) struct SimNet {
    pub(super) network: Arc<SimNetwork>,
    pub(super) time: Arc<Time>,
    pub(super) disk: Arc<SimDisk>,
    /// Index of the node.
    pub(super) node: usize,
}

/// Number of a node, from its index.
pub(super) fn number(node: usize) -> NodeId {
    NodeId::new(node as u64 + 1)
}

impl Net for SimNet {
    fn send(&mut self, to: NodeId, lane: Lane, frame: &Frame) -> Result<(), SendError> {
        let to = usize::try_from(to.get() - 1).map_err(|_| SendError::NotConnected)?;
        if let Frame::Raft(messages) = frame {
            messages
                .iter()
                .try_for_each(|message| durability::check(message, &self.disk))
                .expect("reads do not fail");
        }
        let now = self.time.micros() + self.disk.sync_wait();
        self.network.lock().send((self.node, to), lane, frame, now)
    }

    fn take(&mut self, out: &mut Vec<Incoming>) {
        let now = self.time.micros();
        let mut state = self.network.lock();
        for other in 0..state.statuses.len() {
            if state.links[state.at(other, self.node)].connection > 0 {
                state.collect(other, self.node, now);
            }
        }
        let mut items = std::mem::take(&mut state.inboxes[self.node]);
        let later = items.split_off(items.partition_point(|(at, _)| *at <= now));
        state.inboxes[self.node] = later;
        state.frame_counts.breaks +=
            items.iter().filter(|(_, item)| matches!(item, Item::Down(_))).count() as u64;
        out.extend(items.into_iter().map(|(_, item)| match item {
            Item::Up(node, incarnation) => Incoming::Up { node: number(node), start_number: incarnation },
            Item::Ask(question, reply) => {
                Incoming::Ask { from_address: ([127, 0, 0, 1], 1).into(), frame: Frame::App(question), reply }
            }
            Item::Down(node) => Incoming::Down { node: number(node) },
            Item::Frame(from, bytes) => {
                let frame = Frame::decode(bytes).expect("a frame comes back as it was encoded");
                Incoming::Frame { from: number(from), frame }
            }
        }));
    }

    fn set_peers(&mut self, _: Vec<Peer>) {}

    fn checks_lineage(&self, _: NodeId) -> bool {
        self.network.lock().settings.checks_lineage
    }

    fn bulk_senders(&self) -> Vec<NodeId> {
        let state = self.network.lock();
        let sends_bulk = |from: &usize| state.links[state.at(*from, self.node)].unsent.is_within_bulk_frame();
        (0..state.statuses.len()).filter(sends_bulk).map(number).collect()
    }
}
