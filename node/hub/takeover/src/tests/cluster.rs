//! Four nodes with one session group and two partitions, without logs and threads.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use holdfast_log::{Body, BootEpoch, GroupId, NodeId, Proposal, Sequence, Stamp};
use holdfast_node_base::message::{PackedRecords, Record, low_epoch};
use holdfast_node_base::routing::Routing;
use holdfast_node_state::changes::Changes;
use holdfast_node_state::partition::{Admission, CommandKind, PartitionState};
use holdfast_node_state::producer::ProducerEpoch;
use holdfast_node_state::session::op::{Attach, Detach, Kind};
use holdfast_node_state::session::record::{Flight, Owner, Window};
use holdfast_node_state::session::{Attached, Outcome, Sessions};

use crate::message::{Batch, ConnectRefusal, MessageKind};
use crate::producer_gate::producer_of;
use crate::{Action, Event, Takeovers, View};

pub(super) const GROUP: GroupId = GroupId::new(1);

/// The replicated state and the network.
#[derive(Default)]
pub(super) struct World {
    pub(super) millis: u64,
    pub(super) sessions: Sessions,
    partitions: [PartitionState; 2],
    leader: u64,
    term: u64,
    /// Nodes that do nothing. Messages to them are lost.
    pub(super) frozen: BTreeSet<u64>,
    /// A node whose hub waits for its disk. Its link acknowledges messages, and they wait.
    pub(super) stalled: Option<u64>,
    /// Two nodes that do not reach each other.
    pub(super) cut: Option<[u64; 2]>,
    /// The session group commits nothing.
    pub(super) holds_log: bool,
    /// The second partition commits nothing.
    pub(super) holds_partition: bool,
    /// A connection whose publishes are not settled.
    pub(super) unsettled: Option<Owner>,
}

impl World {
    fn runs(&self, node: u64) -> bool {
        !self.frozen.contains(&node) && self.stalled != Some(node)
    }

    fn reaches(&self, from: u64, to: u64) -> bool {
        !self.frozen.contains(&to) && self.cut != Some([from, to]) && self.cut != Some([to, from])
    }
}

struct NodeView<'a>(&'a World, u64);

impl View for NodeView<'_> {
    fn now(&self) -> Duration {
        Duration::from_millis(self.0.millis)
    }

    fn leader(&self, _: GroupId) -> Option<(u64, u64)> {
        Some((self.0.leader, self.0.term))
    }

    fn led(&self, _: GroupId) -> Option<(u64, &Sessions)> {
        (self.0.leader == self.1).then_some((self.0.term, &self.0.sessions))
    }

    fn connected(&self) -> Vec<u64> {
        (1..=4).filter(|node| *node != self.1).collect()
    }

    fn is_serving(&self, _: u64) -> bool {
        true
    }

    fn acknowledgements(&self, node: u64) -> u64 {
        if self.0.reaches(self.1, node) { self.0.millis } else { 0 }
    }

    fn publisher(&self, _: &str) -> u64 {
        1
    }
}

/// Work that has to wait while its node or group cannot do it.
enum Work {
    Deliver(u64, Batch),
    Commit(Box<Kind>),
    Fence(usize, ProducerEpoch),
    Release(Owner),
}

/// Decides whether a message is lost.
type Loss = Box<dyn FnMut(&MessageKind) -> bool>;

/// The nodes, and what their clients have seen.
#[derive(Default)]
pub(super) struct Cluster {
    pub(super) world: World,
    pub(super) nodes: BTreeMap<u64, Takeovers>,
    work: VecDeque<(u64, Work)>,
    pub(super) loss: Option<Loss>,
    pub(super) sent: Vec<Batch>,
    pub(super) accepted: BTreeMap<Owner, Attached>,
    pub(super) refused: BTreeMap<Owner, ConnectRefusal>,
    pub(super) closed: BTreeSet<Owner>,
    /// Connections with a DISCONNECT in their socket.
    pub(super) disconnecting: BTreeSet<Owner>,
    pub(super) fences: usize,
    pub(super) stopped: BTreeSet<u64>,
    connections: u64,
}

impl Cluster {
    pub(super) fn led_by(leader: u64) -> Self {
        let node = |node| (node, Takeovers::new(node, 1, Routing::new(2, 1), Duration::from_secs(6)));
        let world = World { sessions: Sessions::new(1), leader, term: 1, ..World::default() };
        let mut cluster = Self { world, nodes: (1..=4).map(node).collect(), ..Self::default() };
        cluster.run(10);
        cluster
    }

    /// Begins a CONNECT.
    pub(super) fn begin(&mut self, node: u64, attach: Attach) -> Owner {
        self.connections += 1;
        let owner = Owner { node, boot: 1, worker: 0, connection: self.connections };
        self.event(
            node,
            Event::Connect { attach: Box::new(Attach { owner, ..attach }), only_replaces: false },
        );
        owner
    }

    /// Connects a durable session, as far as that needs no time.
    pub(super) fn connect(&mut self, node: u64, client_id: &str) -> Owner {
        let owner = self.begin(node, Attach { client_id: client_id.into(), expiry: 60, ..Attach::default() });
        self.run_until_idle();
        owner
    }

    pub(super) fn is_open(&self, owner: Owner) -> bool {
        self.accepted.contains_key(&owner) && !self.closed.contains(&owner)
    }

    /// Milliseconds until a CONNECT is answered.
    pub(super) fn wait_for(&mut self, owner: Owner) -> u64 {
        let start = self.world.millis;
        while !self.accepted.contains_key(&owner) {
            assert!(self.world.millis < start + 10_000, "{owner:?} gets no answer");
            self.run(10);
        }
        self.world.millis - start
    }

    pub(super) fn elect(&mut self, leader: u64) {
        (self.world.leader, self.world.term) = (leader, self.world.term + 1);
        self.on_all(|| Event::GroupChanged(GROUP));
        self.on_all(|| Event::LeaderChanged(GROUP));
        self.run_until_idle();
    }

    pub(super) fn close_boot(&mut self, node: u64) {
        self.world.sessions.close_boot(self.world.millis, node, 1, &mut Changes::default());
        self.on_all(|| Event::GroupChanged(GROUP));
        self.run_until_idle();
    }

    /// Proposes a record of a connection. Returns whether the partition appends it.
    pub(super) fn publish(&mut self, owner: Owner, partition: usize) -> bool {
        let epoch = low_epoch(self.accepted[&owner].record.core.epoch);
        let bytes =
            PackedRecords::from_iter([Record { epoch, ..Record::sample("t", b"x") }]).into_payload().into();
        let (node, boot, seq) = (NodeId::new(owner.node), BootEpoch::new(1), Sequence::new(1));
        let proposal = Proposal {
            group: GROUP,
            node,
            boot,
            seq,
            body: Body::Records { count: 1, bytes },
            stamp: Stamp::default(),
        };
        let Ok(proposal) = self.nodes[&owner.node].gate().pass(proposal) else { return false };
        if Admission::default().is_fenced(&self.world.partitions[partition], producer_of(&proposal)) {
            self.event(1, Event::RecordsRefused(producer_of(&proposal)));
            return false;
        }
        matches!(proposal.body, Body::Records { .. })
    }

    pub(super) fn run(&mut self, millis: u64) {
        for _ in 0..millis / 10 {
            self.run_until_idle();
            self.world.millis += 10;
            self.on_all(|| Event::Tick);
            self.run_until_idle();
        }
    }

    fn on_all(&mut self, event: impl Fn() -> Event<'static>) {
        for node in 1..=4 {
            if self.world.runs(node) {
                self.event(node, event());
            }
        }
    }

    fn run_until_idle(&mut self) {
        loop {
            self.on_all(|| Event::Flush);
            let mut any = false;
            for (node, work) in std::mem::take(&mut self.work) {
                if self.is_possible(node, &work) {
                    any = true;
                    self.finish(node, work);
                } else {
                    self.work.push_back((node, work));
                }
            }
            if !any {
                return;
            }
        }
    }

    fn is_possible(&self, node: u64, work: &Work) -> bool {
        let world = &self.world;
        world.runs(node)
            && match work {
                Work::Deliver(..) => true,
                Work::Commit(_) => {
                    !world.holds_log && world.runs(world.leader) && world.reaches(node, world.leader)
                }
                Work::Fence(partition, _) => *partition == 0 || !world.holds_partition,
                Work::Release(owner) => world.unsettled != Some(*owner),
            }
    }

    fn finish(&mut self, node: u64, work: Work) {
        match work {
            Work::Deliver(from, batch) => self.event(node, Event::Received(from, batch)),
            Work::Commit(op) => self.commit(&op),
            Work::Fence(partition, producer) => {
                self.world.partitions[partition].command(
                    0,
                    CommandKind::Fence(producer),
                    &mut Changes::default(),
                );
                self.event(node, Event::PartitionFenced(producer));
            }
            Work::Release(owner) => {
                let window = self.detach(owner);
                self.event(node, Event::Released(owner, window));
            }
        }
    }

    pub(super) fn commit(&mut self, op: &Kind) {
        let World { sessions, term, millis, .. } = &mut self.world;
        let counts = op.counts_in(*term) && !sessions.is_obsolete(op);
        let outcome =
            if counts { sessions.apply(*millis, op, &mut Changes::default()) } else { Outcome::Stale };
        self.event(self.world.leader, Event::Applied(GROUP, op, &outcome));
    }

    /// Proposes the end of a connection. Its window has one flight, whose offset is the number of the connection.
    fn detach(&mut self, owner: Owner) -> Option<Window> {
        let core = &self.accepted.get(&owner)?.record.core;
        let flights = vec![Flight { offset: owner.connection, ..Flight::default() }];
        let window = Some(Window { flights, ..Window::default() });
        let detach = Detach {
            client_id: core.client_id.clone(),
            epoch: core.epoch,
            window: window.clone(),
            discard_will: self.disconnecting.contains(&owner),
            ..Detach::default()
        };
        self.work.push_back((owner.node, Work::Commit(Box::new(Kind::Detach(detach)))));
        window
    }

    pub(super) fn event(&mut self, node: u64, event: Event<'_>) {
        let mut actions = Vec::new();
        let takeovers = self.nodes.get_mut(&node).expect("one of the four");
        takeovers.handle(event, &NodeView(&self.world, node), &mut actions);
        actions.into_iter().for_each(|action| self.carry_out(node, action));
    }

    fn carry_out(&mut self, node: u64, action: Action) {
        match action {
            Action::Send(to, mut batch) => {
                self.sent.push(batch.clone());
                if let Some(loss) = &mut self.loss {
                    batch.messages.retain(|message| !message.kind.as_ref().is_some_and(&mut *loss));
                }
                if self.world.reaches(node, to) {
                    self.work.push_back((to, Work::Deliver(node, batch)));
                }
            }
            Action::Admit(request, attach) => self.event(node, Event::Admitted(request, Ok(attach))),
            Action::Propose(_, op) => self.work.push_back((node, Work::Commit(op))),
            Action::Fence(producer) => {
                self.fences += 1;
                self.work.extend([0, 1].map(|partition| (node, Work::Fence(partition, producer))));
            }
            Action::Accept(owner, attached) => assert!(self.accepted.insert(owner, *attached).is_none()),
            Action::Refuse(owner, reason) => assert!(self.refused.insert(owner, reason).is_none()),
            Action::DrainInput(owner, _) if self.disconnecting.contains(&owner) => drop(self.detach(owner)),
            Action::DrainInput(_, by) => self.event(node, Event::InputDrained(by)),
            Action::Close { owner, .. } => {
                self.closed.insert(owner);
                self.work.push_back((node, Work::Release(owner)));
            }
            Action::GroupStale(_) => {
                self.closed.extend(self.accepted.keys().filter(|owner| owner.node == node))
            }
            Action::PublishConnected(_) => unreachable!("these tests report no resumed session"),
            Action::StopServing => drop(self.stopped.insert(node)),
        }
    }
}
