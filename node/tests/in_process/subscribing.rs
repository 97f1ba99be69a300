//! Events during a SUBSCRIBE that is not committed yet: hub, worker and log reader of one node, which the test runs
//! step by step on its own clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use holdfast_cluster::link::SingleNodeNet;
use holdfast_cluster::{FORMAT, Identity};
use holdfast_log::{Config, MemoryStore};
use holdfast_node_base::feature::LEVEL;
use holdfast_node_base::metrics::Counters;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::{ConnectionKey, Event, Mailbox, ReadRequest, Request};
use holdfast_node_context::counters::WorkerCounters;
use holdfast_node_context::environment::{Now, Outgoing, WorkerContext};
use holdfast_node_context::settings::Settings;
use holdfast_node_hub as hub;
use holdfast_node_hub::{HubConfig, OpenedHub, StorageLimits};
use holdfast_node_reader::LogReader;
use holdfast_node_state::meta::ClusterKey;
use holdfast_node_state::session::op::Kind;
use holdfast_node_worker::worker::UnreadInput;
use holdfast_node_worker::worker::Worker;

use crate::clock::TestClock;
use crate::wire::{self, Connect, Message, Packet};

/// Interval of the retention checks, in milliseconds.
const RETENTION_EVERY: u64 = 10_000;

/// Number of offsets that share an index.
const SEGMENT: u64 = 65_536;

/// A node with one partition and one worker.
pub(crate) struct Fixture {
    pub(crate) opened: OpenedHub,
    pub(crate) worker: Worker,
    catchup: LogReader,
    clock: Arc<TestClock>,
    pub(crate) events: Arc<Mailbox<Event>>,
    /// Unanswered requests to the log reader.
    reads: Vec<ReadRequest>,
    /// Commits of SUBSCRIBEs that are withheld from the hub; `None`: they are not withheld.
    held: Option<Vec<Request>>,
}

impl Fixture {
    /// Starts the node. `start` counts its starts.
    pub(crate) fn open(store: &Arc<MemoryStore>, start: u64) -> Self {
        Self::open_with(store, start, Settings::default())
    }

    /// The same with other settings of the worker.
    pub(crate) fn open_with(store: &Arc<MemoryStore>, start: u64, settings: Settings) -> Self {
        let (clock, events) = (Arc::new(TestClock::default()), Arc::new(Mailbox::blocking()));
        let opened =
            hub::open(HubConfig { seed: start, ..plan(store, &clock, &events) }).expect("a sound store");
        let context = WorkerContext {
            worker: 0,
            workers: 1,
            node: 1,
            boot: opened.boot,
            route: opened.route,
            shared: Arc::clone(&opened.shared),
            connected_clients: Arc::new(AtomicUsize::new(0)),
        };
        let worker = Worker::new(context, Arc::new(settings), WorkerCounters::new(Counters::new()));
        let (reads, stop) = (Arc::new(Mailbox::blocking()), Arc::new(AtomicBool::new(false)));
        let catchup = LogReader::new(opened.log_access(), reads, vec![Arc::clone(&events)], 1, stop);
        Self { opened, worker, catchup, clock, events, reads: Vec::new(), held: None }
    }

    /// Runs hub and worker until neither has anything to do.
    fn pass(&mut self) {
        loop {
            let mut out = Outgoing::default();
            out.peers.push(Vec::new());
            self.worker.end_turn(&mut out);
            self.reads.append(&mut out.reads);
            if let Some(held) = &mut self.held {
                held.extend(out.requests.extract_if(.., |request| commits_subscribe(request)));
            }
            let quiet = out.requests.is_empty();
            self.opened.hub.turn(&mut out.requests).expect("nothing fails");
            let mut events = Vec::new();
            self.events.take(&mut events);
            // A dispatcher answers its members like those of any other worker.
            events.append(&mut out.peers[0]);
            if quiet && events.is_empty() {
                return;
            }
            events.into_iter().for_each(|event| self.worker.event(event));
        }
    }

    /// Stores messages without subscribers until a segment of the log is full and has its index.
    fn fill_segment(&mut self, publisher: ConnectionKey) {
        let burst: Vec<u8> = (1..=100).flat_map(|id| Message::new("noise", 1, b"").id(id).bytes(5)).collect();
        while self.bounds().1 <= SEGMENT {
            self.send(publisher, &burst);
        }
        self.catchup.turn(&mut Vec::new()).expect("a sound log");
    }

    /// Lets the log reader answer all requests.
    fn read(&mut self) {
        self.catchup.turn(&mut self.reads).expect("a sound log");
        self.pass();
    }

    /// Passes the withheld commits to the hub.
    fn release(&mut self) {
        let mut requests = self.held.take().expect("they were held");
        assert!(!requests.is_empty());
        self.opened.hub.turn(&mut requests).expect("nothing fails");
        self.pass();
    }

    /// Lets so many milliseconds pass without a turn. Returns the new time.
    pub(crate) fn advance_clock(&mut self, milliseconds: u64) -> u64 {
        let now = self.clock.0.fetch_add(milliseconds, Ordering::Relaxed) + milliseconds;
        self.worker.now = Now { monotonic: now, group: 1_700_000_000_000 + now };
        now
    }

    /// Advances the clock to this time, in milliseconds.
    pub(crate) fn wait_until(&mut self, until: u64) {
        loop {
            let now = self.advance_clock(50);
            self.worker.tick(|_| false, &UnreadInput::NONE);
            self.pass();
            if now >= until {
                return;
            }
        }
    }

    pub(crate) fn connect(&mut self, connect: Connect<'_>) -> ConnectionKey {
        let client = self.worker.accept(([127, 0, 0, 1], 9).into());
        assert_eq!(self.send(client, &connect.bytes(5))[0].kind(), wire::CONNACK);
        client
    }

    /// Sends bytes of a client. Returns the packets that it receives until nothing more happens.
    fn send(&mut self, client: ConnectionKey, bytes: &[u8]) -> Vec<Packet> {
        assert_eq!(self.worker.input(client, bytes), bytes.len());
        self.pass();
        self.received(client)
    }

    fn received(&mut self, client: ConnectionKey) -> Vec<Packet> {
        let bytes = self.worker.conn(client).map(|conn| std::mem::take(&mut conn.output)).unwrap_or_default();
        let mut rest = &bytes[..];
        let mut packets = Vec::new();
        while let Some((packet, taken)) = wire::take(rest) {
            packets.push(packet);
            rest = &rest[taken..];
        }
        packets
    }

    fn store(&mut self, publisher: ConnectionKey, topic: &str, payload: &[u8]) {
        let answer = self.send(publisher, &Message::new(topic, 1, payload).id(1).bytes(5));
        assert_eq!(answer[0].kind(), wire::PUBACK);
    }

    /// First readable offset of the log, and the next offset.
    fn bounds(&self) -> (u64, u64) {
        let (first, next) = self.opened.reader.bounds(Partition::new(0).group()).expect("it is here");
        (first.get(), next.get())
    }
}

fn commits_subscribe(request: &Request) -> bool {
    let Request::SessionOp { op, .. } = request else { return false };
    matches!(**op, Kind::Subscribe(_))
}

/// The settings of a single node.
pub(crate) fn plan(
    store: &Arc<MemoryStore>,
    clock: &Arc<TestClock>,
    events: &Arc<Mailbox<Event>>,
) -> HubConfig {
    let uuid = |number: u32| format!("00000000-0000-4000-8000-{number:012}");
    HubConfig {
        founding_key: ClusterKey::new([7; 32]),
        access: Arc::default(),
        sys_interval: Duration::from_secs(10),
        identity: Identity {
            format: FORMAT,
            cluster_id: uuid(1),
            node_id: 1,
            node_uuid: uuid(2),
            partitions: 1,
            session_groups: 1,
            routing_rules: Vec::new(),
            former_cluster_ids: Vec::new(),
            lost_nodes: Vec::new(),
            sealed: Vec::new(),
        },
        store: store.clone(),
        log: Config { mark_bytes: 512, ..Config::default() },
        seed: 1,
        limits: StorageLimits {
            age: Duration::from_secs(3_600),
            bytes: 4_096,
            node_bytes: None,
            hard_bytes: 1 << 30,
            store_bytes_max: 0,
            reserve_bytes: 0,
            low_percent: 80,
            drops_oldest: false,
            queues_qos0: true,
            retained_index_bytes: u64::MAX,
            retained_cache_bytes: u64::MAX,
        },
        replicas: 1,
        placement: holdfast_node_hub::PlacementSettings {
            zone: None,
            replace_after: Duration::MAX,
            bytes_per_second: 1,
        },
        clock: clock.clone(),
        inbox: Arc::new(Mailbox::blocking()),
        workers: vec![Arc::clone(events)],
        flush_on_thread: false,
        commit_interval: Duration::ZERO,
        fsync: "always".to_owned(),
        level: LEVEL,
        fault: None,
        ignore_local_replicas: false,
        advertised: String::new(),
        members: Vec::new(),
        joined: false,
        net: Box::new(SingleNodeNet),
        answer_non_member: Box::new(|_| None),
        lease: Duration::from_secs(6),
    }
}

#[test]
fn retention_leaves_what_a_subscribe_starts_at_that_is_not_committed() {
    let mut fixture = Fixture::open(&Arc::new(MemoryStore::new()), 1);
    let publisher = fixture.connect(Connect::clean("publisher"));
    let diver = fixture.connect(Connect::durable("diver"));
    let store = |fixture: &mut Fixture| (0..100).for_each(|_| fixture.store(publisher, "kelp", &[b'.'; 200]));
    store(&mut fixture);
    fixture.wait_until(RETENTION_EVERY - 500);
    let (_, start) = fixture.bounds();
    fixture.held = Some(Vec::new());
    assert!(fixture.send(diver, &wire::subscribe(5, 1, "kelp", 1)).is_empty());
    store(&mut fixture);
    fixture.wait_until(RETENTION_EVERY + 500);
    assert!(fixture.bounds().0 <= start, "cut up to {}, and it starts at {start}", fixture.bounds().0);
    fixture.release();
    assert!(fixture.received(diver).iter().any(|packet| packet.kind() == wire::SUBACK));
    // The client has acknowledged nothing since: the session needs the log from `start` on, and nobody needs earlier
    // messages.
    fixture.wait_until(4 * RETENTION_EVERY);
    assert!(
        (1..=start).contains(&fixture.bounds().0),
        "cut up to {}, and it starts at {start}",
        fixture.bounds().0
    );
}

#[test]
fn a_new_subscription_misses_nothing_while_the_log_is_read_for_the_others() {
    let store = Arc::new(MemoryStore::new());
    let mut fixture = Fixture::open(&store, 1);
    let diver = fixture.connect(Connect::durable("diver"));
    fixture.send(diver, &wire::subscribe(5, 1, "old", 1));
    fixture.worker.remove(diver);
    let publisher = fixture.connect(Connect::clean("publisher"));
    fixture.store(publisher, "old", b"waits");
    drop(fixture);

    // Messages from before the start of a node are only on disk.
    let mut fixture = Fixture::open(&store, 2);
    let diver = fixture.connect(Connect::durable("diver"));
    assert_eq!(fixture.reads.len(), 1, "its backlog is asked for");
    assert_eq!(fixture.send(diver, &wire::subscribe(5, 1, "new", 1))[0].kind(), wire::SUBACK);
    let publisher = fixture.connect(Connect::clean("publisher"));
    fixture.store(publisher, "new", b"late");
    fixture.fill_segment(publisher);
    let mut came = Vec::new();
    while !fixture.reads.is_empty() {
        fixture.read();
        came.extend(fixture.received(diver).iter().map(|packet| packet.message(5).payload));
    }
    assert_eq!(came, [b"waits".to_vec(), b"late".to_vec()]);
}

#[test]
fn at_the_limit_of_shared_subscriptions_a_client_can_join_one_but_create_none() {
    let mut fixture = Fixture::open(&Arc::new(MemoryStore::new()), 1);
    fixture.opened.shared.share_limit.set(2);
    let first = fixture.connect(Connect::durable("first"));
    let second = fixture.connect(Connect::durable("second"));
    let mut now = 0;
    let mut reason_for = |fixture: &mut Fixture, client, packet: Vec<u8>| {
        let mut answers = fixture.send(client, &packet);
        now += 500;
        fixture.wait_until(now);
        answers.extend(fixture.received(client));
        *answers[0].body.last().expect("a reason")
    };
    let subscribe = |name: &str| wire::subscribe(5, 1, &format!("$share/crew/{name}"), 1);
    let unsubscribe = |name: &str| wire::unsubscribe(5, 1, &format!("$share/crew/{name}"));
    assert_eq!(["a", "b", "c"].map(|name| reason_for(&mut fixture, first, subscribe(name))), [1, 1, 0x97]);
    assert_eq!(["a", "c"].map(|name| reason_for(&mut fixture, second, subscribe(name))), [1, 0x97]);
    assert_eq!(reason_for(&mut fixture, first, unsubscribe("c")), 0x11, "nothing of it has stayed");
    assert_eq!(reason_for(&mut fixture, first, unsubscribe("b")), 0);
    assert_eq!(reason_for(&mut fixture, second, subscribe("c")), 1);
}
