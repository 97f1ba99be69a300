//! A hub with 100,000 sessions, without sockets: every turn is short, whatever it has to count or list.
//!
//! `./just bench at-size` prints what each question costs.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use holdfast_cluster::link::SingleNodeNet;
use holdfast_cluster::{FORMAT, Identity};
use holdfast_log::{Config, RocksConfig, RocksStore};
use holdfast_node_access::hosts::Hosts;
use holdfast_node_admin::{ApiState as Setup, BrokerHandle, HttpAccess, LiveReaders};
use holdfast_node_base::clock::Clock;
use holdfast_node_base::feature::LEVEL;
use holdfast_node_base::routing::Routing;
use holdfast_node_channel::query::PublishedMessage;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::append::{Append, Writer};
use holdfast_node_channel::{
    ConnectionKey, Event, Mailbox, ReplyTo, Request, RetainedPosition, RetainedScan,
};
use holdfast_node_hub as hub;
use holdfast_node_hub::{Hub, HubConfig, StorageLimits};
use holdfast_node_ingress::{Admitted, AdmittedEntry};
use holdfast_node_state::meta::ClusterKey;
use holdfast_node_state::session::op::{Attach, Detach, Kind, Subscribe};
use holdfast_node_state::session::record::{NEVER, Owner, Position, Subscription, Will};
use nix::time::{ClockId, clock_gettime};

use crate::clock::TestClock;

const PARTITIONS: u16 = 16;
/// Growth of the longest turn with ten times the sessions, at most. A walk over all sessions takes ten times as long.
const GROWTH_MAX: u32 = 2;
/// Rounds of each measurement. A shared machine runs at half its speed for many seconds, so there are more while in doubt.
const ROUNDS_MIN: usize = 12;
const ROUNDS_MAX: usize = 120;

struct Bench {
    hub: Hub,
    route: Routing,
    boot: u64,
    clock: Arc<TestClock>,
    inbox: Arc<Mailbox<Request>>,
    worker: Arc<Mailbox<Event>>,
    requests: Vec<Request>,
    _dir: tempfile::TempDir,
}

impl Bench {
    fn new(sessions: u32) -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        let uuid = |number: u32| format!("00000000-0000-4000-8000-{number:012}");
        let clock = Arc::new(TestClock::default());
        let (inbox, worker) = (Arc::new(Mailbox::blocking()), Arc::new(Mailbox::blocking()));
        let opened = hub::open(HubConfig {
            founding_key: ClusterKey::new([7; 32]),
            identity: Identity {
                format: FORMAT,
                cluster_id: uuid(1),
                node_id: 1,
                node_uuid: uuid(2),
                partitions: PARTITIONS,
                session_groups: 8,
                routing_rules: Vec::new(),
                former_cluster_ids: Vec::new(),
                lost_nodes: Vec::new(),
                sealed: Vec::new(),
            },
            store: Arc::new(RocksStore::open(dir.path(), &RocksConfig::default()).expect("a store")),
            log: Config::default(),
            seed: 1,
            limits: StorageLimits {
                age: Duration::from_secs(86_400),
                bytes: 1 << 30,
                node_bytes: None,
                hard_bytes: 1 << 34,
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
            clock: Arc::clone(&clock) as Arc<dyn Clock>,
            inbox: Arc::clone(&inbox),
            workers: vec![Arc::clone(&worker)],
            flush_on_thread: true,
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
            access: Arc::default(),
            sys_interval: Duration::from_secs(10),
        })
        .expect("a hub");
        let (hub, route, boot) = (opened.hub, opened.route, opened.boot);
        let mut bench = Self { hub, route, boot, clock, inbox, worker, requests: Vec::new(), _dir: dir };
        bench.load(sessions);
        bench
    }

    /// Every other session is connected, and each has two subscriptions.
    fn load(&mut self, sessions: u32) {
        let mut epochs = BTreeMap::new();
        for number in 0..sessions {
            // Neighbours in the order of client ids are no neighbours in time.
            let client_id = id(u64::from(number) * 7_919 % u64::from(sessions));
            let group = self.route.session_group(&client_id);
            let epoch = epochs.entry(group).or_insert(0);
            *epoch += 1;
            let owner = Owner { node: 1, boot: self.boot, worker: 0, connection: u64::from(number) };
            let attach = Attach {
                client_id: client_id.clone(),
                owner,
                expiry: NEVER,
                level: 5,
                peer: "192.0.2.1:50000".to_owned(),
                will: Some(Will { topic: format!("gone/{client_id}"), qos: 1, ..Will::default() }),
                ..Attach::default()
            };
            let starts = |topic: &str| {
                let cover = self.route.covers(topic);
                let covered = self.route.all_partitions().filter(|partition| cover.contains(*partition));
                covered.map(|partition| Position { partition: partition.get().into(), next: 0 }).collect()
            };
            let subscription = |filter: String| {
                let starts = starts(&filter);
                Subscription { filter, options: 1, id: 0, starts, replayed_from: String::new() }
            };
            let subscribe = Subscribe {
                client_id: client_id.clone(),
                epoch: *epoch,
                subscriptions: vec![
                    subscription(format!("devices/{client_id}/#")),
                    subscription("news".to_owned()),
                ],
                owed: Vec::new(),
            };
            let mut ops = vec![Kind::Attach(attach), Kind::Subscribe(subscribe)];
            if number % 2 == 1 {
                let detach = Detach { client_id, epoch: *epoch, discard_will: true, ..Detach::default() };
                ops.push(Kind::Detach(detach));
            }
            self.requests
                .extend(ops.into_iter().map(|op| Request::UnansweredSessionOp { group, op: Box::new(op) }));
            // No more than a turn takes.
            if number % 500 == 499 {
                self.turn();
            }
        }
        self.turn();
        self.turn();
    }

    /// One turn, 50 ms after the last one: the processor time that it took.
    fn turn(&mut self) -> Duration {
        self.clock.0.fetch_add(50, Ordering::Relaxed);
        let began = processor_time();
        self.hub.turn(&mut self.requests).expect("it goes on");
        let took = processor_time() - began;
        self.work();
        took
    }

    /// Serves the admin API while `ask` uses it: what it returns, and the longest turn meanwhile.
    fn serve<T: Send + 'static>(
        &mut self,
        ask: impl FnOnce(SocketAddr) -> T + Send + 'static,
    ) -> (T, Duration) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let inbox = Arc::clone(&self.inbox);
        let gate = BrokerHandle {
            send: Box::new(move |query| inbox.send_one(Request::Query(query))),
            read: Box::new(drop),
        };
        let setup = Setup {
            node: Default::default(),
            broker: gate,
            metrics: None,
            answer_max: Duration::from_secs(60),
            hosts: Hosts::default(),
            connections_max: 16,
            access: HttpAccess::default(),
            tls: None,
            backup: Arc::default(),
            monitor: holdfast_node_admin::Monitor::default(),
            live: LiveReaders::default(),
            integrations: Arc::default(),
            removals: Default::default(),
        };
        let server = holdfast_node_admin::open(listener, setup).expect("a server");
        let address = server.address();
        let asking = std::thread::spawn(move || ask(address));
        let mut longest = Duration::ZERO;
        while !asking.is_finished() {
            let inbox = Arc::clone(&self.inbox);
            inbox.wait(Duration::from_millis(50), &mut self.requests);
            longest = longest.max(self.turn());
        }
        server.close().expect("closes");
        (asking.join().expect("it asks"), longest)
    }

    /// The worker has no connections.
    fn work(&mut self) {
        let mut events = Vec::new();
        self.worker.take(&mut events);
        for event in events {
            if let Event::Subscriptions(question) = event {
                question.gather.add(Vec::new(), None);
            }
        }
    }
}

fn id(number: u64) -> String {
    format!("device-{number:06}")
}

fn processor_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).expect("the kernel counts it").into()
}

/// The longest turn of a hub, each from its best round: what the hub does is the same each time, and what else the
/// machine does is not. Unit: processor time.
#[derive(Debug)]
struct LongestTurns {
    by_clock: Duration,
    with_lists: Duration,
    /// The time of each first page.
    pages: BTreeMap<&'static str, Duration>,
}

impl LongestTurns {
    const UNKNOWN: Self = Self { by_clock: Duration::MAX, with_lists: Duration::MAX, pages: BTreeMap::new() };

    fn add_round(&mut self, bench: &mut Bench) {
        // Half a minute: all that is done by the clock comes several times.
        self.by_clock = self.by_clock.min((0..600).map(|_| bench.turn()).max().expect("turns"));
        let (found, longest) = bench.serve(first_pages);
        self.with_lists = self.with_lists.min(longest);
        for (path, took) in found {
            let fastest = self.pages.entry(path).or_insert(took);
            *fastest = took.min(*fastest);
        }
    }
}

#[test]
#[ignore = "it needs a quiet machine; ./just test-long and ./just bench at-size run it"]
fn no_turn_takes_long_with_a_hundred_thousand_sessions() {
    let (mut small, mut large) = (Bench::new(10_000), Bench::new(100_000));
    let (mut few, mut many) = (LongestTurns::UNKNOWN, LongestTurns::UNKNOWN);
    // The hubs alternate, so both meet the same speeds of the machine.
    let is_short = (1..=ROUNDS_MAX).any(|round| {
        few.add_round(&mut small);
        many.add_round(&mut large);
        // One step of a list is the measure of a short turn on this machine.
        round >= ROUNDS_MIN && many.by_clock.max(many.with_lists) < GROWTH_MAX * few.with_lists
    });
    eprintln!("10,000 sessions: {few:#?}\n100,000 sessions: {many:#?}");
    assert!(is_short, "the longest turn grows with the sessions");
}

/// The first page of each list, and how long it took.
fn first_pages(address: SocketAddr) -> Vec<(&'static str, Duration)> {
    let paths = [
        "/api/v1/clients",
        "/api/v1/clients?limit=1000",
        "/api/v1/clients?state=connected",
        "/api/v1/clients?prefix=device-099",
        "/api/v1/clients?prefix=nobody",
        "/api/v1/clients/device-005000/subscriptions",
        "/api/v1/subscriptions",
        "/api/v1/subscriptions?limit=1000",
        "/api/v1/subscriptions?topic=devices/device-099999/x",
        "/api/v1/subscriptions?filter=nothing",
        "/api/v1/retained",
    ];
    let time = |path| {
        let began = Instant::now();
        get(address, path);
        (path, began.elapsed())
    };
    paths.map(time).to_vec()
}

#[test]
fn pages_hold_everything_once_however_little_a_filter_matches() {
    let mut bench = Bench::new(40_000);
    let (found, _) = bench.serve(|address| {
        let lists = [
            "clients?limit=1000",
            "subscriptions?topic=devices/device-039999/x",
            "subscriptions?filter=none",
        ];
        lists.map(|list| every(address, &format!("/api/v1/{list}")))
    });
    let [clients, matching, none] = found;
    let ids = clients.iter().map(|client| client["client_id"].as_str().expect("an id"));
    assert!(ids.eq((0..40_000).map(id)), "{} clients", clients.len());
    assert_eq!(matching.len(), 1);
    assert_eq!(matching[0]["client_id"], "device-039999");
    assert!(none.is_empty());
}

/// All items of a list, page by page.
fn every(address: SocketAddr, path: &str) -> Vec<serde_json::Value> {
    let (mut items, mut cursor) = (Vec::new(), String::new());
    loop {
        let page: serde_json::Value =
            serde_json::from_str(&get(address, &format!("{path}{cursor}"))).expect("json");
        items.extend(page["items"].as_array().expect("items").iter().cloned());
        match page["next_cursor"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => return items,
        }
    }
}

fn get(address: SocketAddr, path: &str) -> String {
    let mut answer = ureq::get(format!("http://{address}{path}")).call().expect("a page");
    answer.body_mut().read_to_string().expect("a text")
}

#[test]
fn searches_of_the_retained_topics_take_turns_and_find_everything() {
    const TOPICS: u64 = 6_000;
    const SEARCHES: u32 = 20;
    let mut bench = Bench::new(0);
    for number in 0..TOPICS {
        let topic = format!("site/{number}/{}", if number % 1_000 == 0 { "alarm" } else { "state" });
        let (payload, properties) = (b"x".to_vec(), Vec::new());
        let message = PublishedMessage {
            topic,
            payload,
            qos: 1,
            retain: true,
            expiry: None,
            properties,
            is_silent: false,
        };
        let reply = tokio::sync::oneshot::channel().0;
        let entry = AdmittedEntry::new(bench.route, Admitted::of_broker(message.record(0)));
        bench.requests.push(Request::Query(Query::Append(Append { entry, writer: Writer::Api, reply })));
    }
    (0..20).for_each(|_| _ = bench.turn());
    let search = |slot, after| {
        let from = ReplyTo { worker: 0, connection: ConnectionKey { slot, generation: 1 }, tag: 0 };
        Request::Retained(Box::new(RetainedScan {
            from,
            filter: "site/+/alarm".to_owned(),
            below: Vec::new(),
            after,
            hits_max: RetainedScan::HITS_MAX,
            bytes_max: usize::MAX,
            includes_replaced: false,
            is_prefetch: false,
        }))
    };
    bench.requests.extend((0..SEARCHES).map(|slot| search(slot, RetainedPosition::default())));
    let (mut open, mut hits, mut turns) = (SEARCHES, 0, 0);
    while open > 0 && turns < 1_000 {
        bench.hub.turn(&mut bench.requests).expect("it goes on");
        turns += 1;
        let mut events = Vec::new();
        bench.worker.take(&mut events);
        for event in events {
            let Event::Retained(page) = event else { continue };
            hits += page.hits.len();
            open -= u32::from(page.next.is_none());
            bench.requests.extend(page.next.map(|next| search(page.connection.slot, next)));
        }
    }
    assert_eq!((open, hits), (0, 6 * SEARCHES as usize));
    let topics_per_turn = TOPICS * u64::from(SEARCHES) / turns;
    assert!(topics_per_turn < 12_000, "{topics_per_turn}");
}
