//! Ownership of sessions in a worker: how an owner releases its session to the next one.
//!
//! There are no sockets and no hub: the test answers the requests of the worker.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use holdfast_node_base::message::PackedRecords;
use holdfast_node_base::metrics::Counters;
use holdfast_node_base::routing::{Partition, Routing};
use holdfast_node_channel::shared_state::{LeaderView, SharedState};
use holdfast_node_channel::{
    ConnectionKey, Event, PublishBatch, Qos0Batch, Refused, ReplyTo, Request, RetainedPage,
};
use holdfast_node_context::counters::WorkerCounters;
use holdfast_node_context::environment::{Now, Outgoing, WorkerContext};
use holdfast_node_context::settings::Settings;
use holdfast_node_state::changes::Changes;
use holdfast_node_state::session::op::Kind;
use holdfast_node_state::session::{Outcome, Sessions};
use holdfast_node_worker::worker::UnreadInput;
use holdfast_node_worker::worker::Worker;

use crate::wire::{self, Connect, Message};

/// A worker, and the session group that handles its requests.
struct Fixture {
    worker: Worker,
    sessions: Sessions,
    route: Routing,
    shared: Arc<SharedState>,
    key: ConnectionKey,
    /// Requests to the session group and the hub that are not answered.
    reported: Vec<String>,
}

impl Fixture {
    /// Connects a 5.0 client.
    fn connected(connect: Connect<'_>) -> Self {
        let route = Routing::new(4, 1);
        let shared = Arc::new(SharedState::new(route, 1, true));
        let context = WorkerContext {
            worker: 0,
            workers: 1,
            node: 1,
            boot: 1,
            route,
            shared: Arc::clone(&shared),
            connected_clients: Arc::new(AtomicUsize::new(0)),
        };
        let mut worker =
            Worker::new(context, Arc::new(Settings::default()), WorkerCounters::new(Counters::new()));
        worker.now = Now { monotonic: 1_000, group: 50_000 };
        let key = worker.accept("127.0.0.1:9".parse().expect("an address"));
        let mut fixture =
            Self { worker, sessions: Sessions::new(1), route, shared, key, reported: Vec::new() };
        fixture.send(&connect.bytes(5));
        fixture.answer();
        assert_eq!(fixture.received()[0], wire::CONNACK);
        fixture
    }

    fn send(&mut self, bytes: &[u8]) {
        assert_eq!(self.worker.input(self.key, bytes), bytes.len());
    }

    /// Bytes that the client has received since the last call.
    fn received(&mut self) -> Vec<u8> {
        self.worker.conn(self.key).map(|conn| std::mem::take(&mut conn.output)).unwrap_or_default()
    }

    fn publish(&mut self, topic: &str, qos: u8, id: u16) {
        self.send(&Message::new(topic, qos, b"x").id(id).bytes(5));
    }

    /// Commits one operation, and gives the worker its outcome.
    fn commit(&mut self, from: ReplyTo, op: &Kind) {
        let event = match (self.sessions.apply(0, op, &mut Changes::default()), op) {
            (Outcome::Attached, Kind::Attach(op)) => {
                let attached = self.sessions.attached(&op.client_id).expect("it is attached");
                Event::Attached(from.connection, attached)
            }
            (outcome, _) => {
                Event::OpCommitted { connection: from.connection, tag: from.tag, outcome: Ok(outcome) }
            }
        };
        self.worker.event(event);
    }

    /// Commits all requests to the session group until there are no more. Returns the publishes of the worker.
    fn answer(&mut self) -> Vec<PublishBatch> {
        let mut batches = Vec::new();
        loop {
            let mut out = Outgoing::default();
            self.worker.end_turn(&mut out);
            if out.requests.is_empty() {
                return batches;
            }
            for request in out.requests {
                match request {
                    Request::Publish(batch) => batches.push(batch),
                    Request::SessionOp { from, op, .. } => self.commit(from, &op),
                    Request::UnansweredSessionOp { op, .. } => match *op {
                        Kind::Detach(detach) => self.reported.push(format!("detach {}", detach.epoch)),
                        Kind::Window(op) => {
                            self.reported.push(format!("window live={}", op.window.follows_tail))
                        }
                        other => panic!("{other:?}"),
                    },
                    Request::Interest(_) => {}
                    Request::Barrier(from, _) => {
                        let (connection, tag, starts) = (from.connection, from.tag, Arc::from([0; 4]));
                        self.worker.event(Event::BarrierPassed { connection, tag, starts });
                    }
                    Request::Retained(scan) => {
                        let (connection, tag) = (scan.from.connection, scan.from.tag);
                        let page =
                            RetainedPage { connection, tag, hits: Vec::new(), next: None, charge: None };
                        self.worker.event(Event::Retained(Box::new(page)));
                    }
                    Request::Released(released) => {
                        self.reported.push(format!("released window={}", released.window.is_some()));
                    }
                    other => panic!("{other:?}"),
                }
            }
        }
    }

    /// Unanswered requests since the last call.
    fn reported(&mut self) -> Vec<String> {
        self.answer();
        std::mem::take(&mut self.reported)
    }

    /// Delivers a QoS 0 record that was routed at `stamp`. Returns whether the client receives it.
    fn receives_qos0(&mut self, records: &PackedRecords, stamp: u64) -> bool {
        let mut bytes = Vec::new();
        records.records().for_each(|record| record.encode(&mut bytes));
        self.shared.add_qos0_bytes(0, bytes.len());
        let (partition, bytes) = (Partition::new(0), bytes.into());
        let terms = Arc::default();
        self.worker.event(Event::Qos0(Qos0Batch {
            hashes: Default::default(),
            order: Default::default(),
            partition,
            lead: LeaderView::SINGLE_NODE,
            count: 1,
            bytes,
            stamp,
            terms,
        }));
        self.answer();
        !self.received().is_empty()
    }

    fn settled(&mut self, topic: &str, refused: Option<Refused>) {
        let partition = self.route.partition(topic);
        self.worker.event(Event::Settled { partition, count: 1, refused });
    }
}

/// A topic in another partition than `topic`.
fn elsewhere(topic: &str) -> String {
    let route = Routing::new(4, 1);
    let other = |name: &String| -> bool {
        let partition: Partition = route.partition(name);
        partition != route.partition(topic)
    };
    (0..).map(|number| format!("t{number}")).find(other).expect("there are four partitions")
}

#[test]
fn mqtt_3_1_4_3_an_owner_behind_a_fence_acknowledges_nothing_and_is_closed() {
    for qos in [1, 2] {
        let mut fixture = Fixture::connected(Connect::durable("c"));
        fixture.publish("a", qos, 1);
        fixture.publish("a", qos, 2);
        assert_eq!(fixture.answer()[0].records.count(), 2);
        fixture.worker.event(Event::CloseConnection { connection: fixture.key, taken_over: true });
        fixture.settled("a", None);
        let received = fixture.received();
        assert_eq!(received, [wire::DISCONNECT, 1, 0x8e], "{received:x?}");
        // Later results are ignored.
        fixture.settled("a", None);
        assert!(fixture.received().is_empty() && fixture.worker.conn(fixture.key).unwrap().is_closing());
    }
}

#[test]
fn the_end_of_a_connection_is_told_behind_its_publishes() {
    let mut fixture = Fixture::connected(Connect::durable("c"));
    let other = elsewhere("a");
    for (topic, qos, id) in [("a", 1, 1), (&other, 2, 2), ("a", 1, 3)] {
        fixture.publish(topic, qos, id);
    }
    fixture.answer();
    fixture.settled("a", None);
    fixture.worker.remove(fixture.key);
    // The window is saved at once, so that the session does not follow the tail while it is disconnected.
    assert_eq!(fixture.reported(), ["window live=false"]);
    fixture.settled(&other, None);
    assert_eq!(fixture.reported(), [""; 0]);
    fixture.settled("a", Some(Refused::Full));
    assert_eq!(fixture.reported(), ["detach 1"]);
}

#[test]
fn the_end_of_a_connection_with_nothing_under_way_is_told_at_once() {
    let mut fixture = Fixture::connected(Connect::durable("c"));
    fixture.publish("a", 1, 1);
    fixture.answer();
    fixture.settled("a", None);
    fixture.worker.remove(fixture.key);
    assert_eq!(fixture.reported(), ["detach 1"]);
}

#[test]
fn an_old_owner_lets_go_when_nothing_of_it_is_under_way() {
    for closed_before in [false, true] {
        let mut fixture = Fixture::connected(Connect::durable("c"));
        fixture.send(&Message::new("a", 0, b"x").retained().bytes(5));
        fixture.publish("a", 1, 1);
        fixture.answer();
        if closed_before {
            fixture.worker.remove(fixture.key);
        }
        fixture.worker.event(Event::CloseConnection { connection: fixture.key, taken_over: true });
        assert_eq!(fixture.reported(), ["window live=false"]);
        fixture.settled("a", None);
        assert_eq!(fixture.reported(), [""; 0]);
        fixture.settled("a", None);
        assert_eq!(fixture.reported(), ["detach 1", "released window=true"]);
    }
}

#[test]
fn a_worker_that_stops_waits_for_what_is_under_way() {
    let mut fixture = Fixture::connected(Connect::durable("c"));
    fixture.publish("a", 1, 1);
    fixture.answer();
    fixture.worker.event(Event::Stop);
    fixture.worker.remove(fixture.key);
    fixture.answer();
    assert!(!fixture.worker.has_ended());
    fixture.settled("a", None);
    assert!(!fixture.worker.has_ended(), "the end of the connection is still to be reported");
    assert_eq!(fixture.reported(), ["window live=false", "detach 1"]);
    assert!(fixture.worker.has_ended());
}

#[test]
fn qos_0_that_was_routed_before_a_connect_is_not_for_the_session_that_it_began() {
    let mut fixture = Fixture::connected(Connect::clean("c"));
    fixture.send(&wire::subscribe(5, 1, "a", 0));
    fixture.answer();
    fixture.publish("a", 1, 1);
    let batches = fixture.answer();
    assert_eq!(fixture.received()[0], wire::SUBACK);
    let connected = fixture.worker.now;
    assert!(
        !fixture.receives_qos0(&batches[0].records, connected.group - 1),
        "it was for whoever was there then"
    );
    assert!(fixture.receives_qos0(&batches[0].records, connected.group));
    // No message is in transit for so long: the clock of its router must be wrong.
    fixture.worker.now = Now { monotonic: connected.monotonic + 10_000, group: connected.group + 10_000 };
    assert!(fixture.receives_qos0(&batches[0].records, connected.group - 1));
}

impl Fixture {
    /// Advances the clock to this second. `unread`: the socket has unread input.
    fn tick(&mut self, second: u64, unread: bool) {
        self.worker.now.monotonic = second * 1_000;
        self.worker.tick(|_| unread, &UnreadInput::NONE);
    }

    fn is_open(&mut self) -> bool {
        self.worker.conn(self.key).is_some_and(|conn| !conn.is_closing())
    }
}

#[test]
fn a_client_is_not_silent_while_something_of_it_waits_to_be_read() {
    let connect = Connect { keep_alive: 10, ..Connect::clean("diver") };
    let mut fixture = Fixture::connected(connect);
    (2..=100).for_each(|second| fixture.tick(second, second > 5));
    assert!(fixture.is_open());
    (101..=150).for_each(|second| fixture.tick(second, false));
    assert!(!fixture.is_open(), "it was read, and then there was nothing more");

    let mut fixture = Fixture::connected(connect);
    fixture.worker.conn(fixture.key).expect("it is connected").output = vec![0; 5 << 20];
    (2..=20).for_each(|second| fixture.tick(second, true));
    assert!(!fixture.is_open(), "it does not take its answers");
}

#[test]
fn a_connect_that_this_node_is_slow_to_read_or_to_answer_has_its_time_all_the_same() {
    let mut fixture = Fixture::connected(Connect::clean("first"));
    fixture.key = fixture.worker.accept("127.0.0.1:9".parse().expect("an address"));
    (2..=30).for_each(|second| fixture.tick(second, true));
    assert!(fixture.is_open());
    fixture.send(&Connect::clean("second").bytes(5));
    (31..=40).for_each(|second| fixture.tick(second, false));
    assert!(fixture.is_open());
    (41..=45).for_each(|second| fixture.tick(second, false));
    assert!(!fixture.is_open(), "nobody answers it");

    fixture.key = fixture.worker.accept("127.0.0.1:9".parse().expect("an address"));
    (46..=60).for_each(|second| fixture.tick(second, false));
    assert!(!fixture.is_open(), "it said nothing");
}

#[test]
fn a_connect_is_answered_although_the_boot_has_changed_since_its_socket_was_opened() {
    let mut fixture = Fixture::connected(Connect::clean("c"));
    for (boot, code) in [(0, 0x88), (2, 0)] {
        fixture.key = fixture.worker.accept("127.0.0.1:9".parse().expect("an address"));
        fixture.worker.event(Event::Boot(boot));
        fixture.send(&Connect::clean("late").bytes(5));
        fixture.answer();
        let received = fixture.received();
        assert_eq!((received[0], received[3]), (wire::CONNACK, code));
    }
}

#[test]
fn a_connack_is_held_for_less_than_a_second() {
    let mut fixture = Fixture::connected(Connect::durable("c"));
    fixture.send(&wire::subscribe(5, 1, "t", 1));
    fixture.answer();
    fixture.worker.remove(fixture.key);
    fixture.answer();
    fixture.key = fixture.worker.accept("127.0.0.1:9".parse().expect("an address"));
    fixture.send(&Connect::durable("c").bytes(5));
    // Only the session group answers, as if no partition had a leader.
    let mut out = Outgoing::default();
    fixture.worker.end_turn(&mut out);
    for request in out.requests {
        if let Request::SessionOp { from, op, .. } = request {
            fixture.commit(from, &op);
        }
    }
    let mut is_written_at = |monotonic: u64| {
        fixture.worker.now.monotonic = monotonic;
        fixture.worker.tick(|_| false, &UnreadInput::NONE);
        fixture.worker.end_turn(&mut Outgoing::default());
        let mut slots = Vec::new();
        fixture.worker.take_dirty(&mut slots);
        slots.contains(&fixture.key.slot)
    };
    assert!(!is_written_at(1_800));
    assert!(is_written_at(1_900));
    assert_eq!(fixture.received()[0], wire::CONNACK);
}
