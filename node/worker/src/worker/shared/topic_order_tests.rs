//! A shared subscription by topic, whose stored and routed messages overtake each other on their way to the dispatcher.

use holdfast_codec::Qos;
use holdfast_log::{Entry, Offset, Stamp};
use holdfast_node_base::message::{
    Awaits, Dependencies, Dependency, EntryFlags, Order, Path, PathPoint, Record, Via, append_dependencies,
    records,
};
use holdfast_node_base::routing::Partition;
use holdfast_node_base::strategy::SharedStrategy;
use holdfast_node_channel::shared_state::LeaderView;
use holdfast_node_channel::{AssignedMessage, BatchOrder, Qos0Batch, ShareMember};
use holdfast_node_state::session::op::ShareWindow;

use super::tests::{Node, SHARE, TERM, member};
use super::*;

const FIRST_OFFSET: u64 = 9;
const ROUTER: Path = Path { sender: 2, via: Via::Router(3) };
const POINT: PathPoint = PathPoint { boot: 1, sequence: 1 };

/// The dispatcher, and the numbered messages of one connection to the topic `a`.
struct Dispatch {
    node: Node,
    next_offset: u64,
}

impl Dispatch {
    /// Its member has room for so many unacknowledged messages.
    fn new(capacity: u32) -> Self {
        let mut node = Node::new();
        let window = ShareWindow { share: SHARE.into(), ..ShareWindow::default() };
        node.worker.event(Event::ShareStarted(Box::new(window)));
        node.worker.event(Event::ShareFed(1));
        node.worker.event(Event::ShareMember(Box::new(ShareMember { capacity, ..member() })));
        node.set_strategy(SharedStrategy::HashTopic);
        node.flush();
        Self { node, next_offset: FIRST_OFFSET }
    }

    fn log(&self) -> Path {
        Path { sender: 2, via: Via::Log(self.node.shared.route.partition("a").get()) }
    }

    /// An entry arrives whose message follows what its connection has sent on these paths. At QoS 0 it is retained.
    fn store(&mut self, qos: Qos, order: Order, follows: &[Path]) {
        let mut payload = vec![EntryFlags::default().get()];
        Record { retain: qos == Qos::AtMostOnce, ..numbered(qos, order) }.encode(&mut payload);
        append_dependencies(&mut payload, Dependencies(&encoded(follows)));
        let partition = self.node.shared.route.partition("a");
        let offset = Offset::new(self.next_offset);
        let entry = Entry::excerpt(partition.group(), offset, 1, Stamp::new(50_000), payload.into());
        self.next_offset += 1;
        self.node.worker.event(Event::Entry(partition, Arc::new(entry)));
    }

    /// The same for a message that is routed.
    fn route(&mut self, order: Order, follows: &[Path]) {
        let mut bytes = Vec::new();
        numbered(Qos::AtMostOnce, order).encode(&mut bytes);
        self.node.shared.add_qos0_bytes(0, bytes.len());
        self.node.worker.event(Event::Qos0(Qos0Batch {
            order: BatchOrder { dependencies: encoded(follows), ..BatchOrder::default() },
            partition: Partition::new(0),
            lead: LeaderView::SINGLE_NODE,
            count: 1,
            bytes: bytes.into(),
            stamp: self.node.worker.now.group,
            terms: [TERM].into(),
            hashes: Arc::default(),
        }));
    }

    fn reach(&mut self, path: Path) {
        self.node.worker.event(Event::PathsReached([(path, POINT)].into()));
    }

    /// Ends a turn, and returns the numbers of the messages that it assigns.
    fn assigned(&mut self) -> Vec<u64> {
        let route = self.node.shared.route;
        let assignments = self.node.flush().1.into_iter().flat_map(|event| match event {
            Event::AssignRun(run) => run.into_assignments(route).collect(),
            Event::Assign(assign) => vec![assign],
            _ => Vec::new(),
        });
        let number = |body: &AssignedMessage| match body {
            AssignedMessage::Qos0 { record, .. } => Record::decode(record).unwrap().0.order.number(),
            AssignedMessage::Log { entry, .. } => {
                records(&entry.as_ref().unwrap().payload).next().unwrap().order.number()
            }
        };
        assignments.map(|assign| number(&assign.body)).collect()
    }
}

fn numbered(qos: Qos, order: Order) -> Record<'static> {
    Record { qos, order, epoch: 1, ..Record::sample("a", b"x") }
}

fn encoded(paths: &[Path]) -> bytes::Bytes {
    let dependency = |path: &Path| Dependency { path: *path, committed: POINT, pending: 0 };
    Dependency::encode_all(paths.iter().map(dependency).collect())
}

#[test]
fn a_stored_message_waits_for_the_routed_one_that_it_has_overtaken() {
    for qos in [Qos::AtMostOnce, Qos::AtLeastOnce] {
        let mut dispatch = Dispatch::new(10);
        let log = dispatch.log();
        dispatch.store(qos, Order::new(2, Awaits::Routers), &[ROUTER]);
        assert!(dispatch.assigned().is_empty(), "{qos:?}");
        // The end of a round follows all batches of its frame, so the next plain message comes before it.
        dispatch.reach(log);
        dispatch.route(Order::default(), &[]);
        dispatch.route(Order::new(3, Awaits::Committed), &[log]);
        assert_eq!(dispatch.assigned(), [0], "{qos:?}");
        dispatch.reach(ROUTER);
        assert_eq!(dispatch.assigned(), [2, 3], "{qos:?}");
    }
}

#[test]
fn a_routed_message_waits_for_the_stored_one_that_it_has_overtaken_and_is_not_passed_by_the_next() {
    let mut dispatch = Dispatch::new(10);
    let log = dispatch.log();
    dispatch.route(Order::new(1, Awaits::Committed), &[log]);
    assert!(dispatch.assigned().is_empty());
    dispatch.store(Qos::AtMostOnce, Order::default(), &[]);
    dispatch.store(Qos::AtMostOnce, Order::new(2, Awaits::Committed), &[]);
    assert_eq!(dispatch.assigned(), [0]);
    dispatch.reach(log);
    assert_eq!(dispatch.assigned(), [1, 2]);
}

#[test]
fn a_routed_message_waits_for_a_retained_one_that_has_found_no_room() {
    let mut dispatch = Dispatch::new(1);
    let log = dispatch.log();
    dispatch.store(Qos::AtLeastOnce, Order::default(), &[]);
    dispatch.store(Qos::AtMostOnce, Order::new(1, Awaits::Nothing), &[]);
    dispatch.reach(log);
    dispatch.route(Order::new(2, Awaits::Committed), &[log]);
    assert_eq!(dispatch.assigned(), [0]);
    dispatch.node.worker.event(Event::ShareMessageDone {
        share: SHARE.into(),
        client_id: "diver".into(),
        done: (dispatch.node.shared.route.partition("a").get(), FIRST_OFFSET),
        notify: None,
        outcome: holdfast_node_channel::MessageOutcome::Acknowledged,
    });
    assert_eq!(dispatch.assigned(), [1, 2]);
}

#[test]
fn a_stored_message_does_not_wait_for_other_partitions() {
    let mut dispatch = Dispatch::new(10);
    let silent = Path { sender: 2, via: Via::Log((dispatch.node.shared.route.partition("a").get() + 1) % 4) };
    dispatch.store(Qos::AtLeastOnce, Order::new(1, Awaits::Proposed), &[silent]);
    assert_eq!(dispatch.assigned(), [1]);
}
