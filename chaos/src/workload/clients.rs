//! The clients of each scenario: publishers of every QoS, durable and clean subscribers, members of shared
//! subscriptions, clients with wills, and clients that share a client id.

use std::ops::Range;

use holdfast_chaos_checkers::history::{History, PublisherFacts, SubscriberFacts};
use holdfast_chaos_net::seed::Seed;
use holdfast_chaos_net::wire::Level;

use super::client_thread::{Behavior, ClientThread, Role};
use super::publisher::Publisher;
use super::reader::Reader;
use super::subscriber::Subscriber;
use super::will_message::WillMessage;

/// A publisher: name, QoS, RETAIN, topics, behavior.
type PublisherSpec = (&'static str, u8, bool, Range<u16>, Behavior);
/// A subscriber: name, filters, QoS, Share Name, clean session.
type SubscriberSpec = (&'static str, &'static [&'static str], u8, Option<&'static str>, bool);
/// A client with a will: name, Will Delay in seconds, clean session.
type WillSpec = (&'static str, u32, bool);

/// Topics and clients of a test.
struct Scenario {
    topics: &'static [&'static str],
    publishers: &'static [PublisherSpec],
    subscribers: &'static [SubscriberSpec],
    will_clients: &'static [WillSpec],
    reader: bool,
}

/// Scenario of the kill test. All subscribers are durable.
const KILL: Scenario = Scenario {
    topics: &[
        "plain/0/0",
        "plain/1/0",
        "plain/0/1",
        "plain/1/1",
        "kept/0/0",
        "kept/0/1",
        "kept/1/0",
        "kept/1/1",
    ],
    publishers: &[
        ("pub-q1-a", 1, false, 0..4, Behavior::Steady),
        ("pub-q1-b", 1, false, 0..4, Behavior::Steady),
        ("pub-q2-a", 2, false, 0..4, Behavior::Steady),
        ("pub-q2-b", 2, false, 0..4, Behavior::Steady),
        ("keep-q1", 1, true, 4..6, Behavior::Steady),
        ("keep-q2", 2, true, 6..8, Behavior::Steady),
    ],
    subscribers: &[
        ("sub-exact-q1", &["plain/0/0", "plain/1/1"], 1, None, false),
        ("sub-exact-q2", &["plain/0/1", "plain/1/0", "kept/0/0"], 2, None, false),
        ("sub-all-q2", &["#"], 2, None, false),
        ("sub-plus-q1", &["plain/+/0", "kept/#"], 1, None, false),
        ("sub-away-q1", &["plain/#"], 1, None, false),
        ("sub-away-q2", &["+/1/+"], 2, None, false),
        ("member-0", &["plain/#"], 1, Some("crew"), false),
        ("member-1", &["plain/#"], 1, Some("crew"), false),
        ("member-2", &["plain/#"], 1, Some("crew"), false),
    ],
    will_clients: &[],
    reader: false,
};

/// Scenario of a storm over a cluster. Two publishers with the same name are two clients with one client id.
const STORM: Scenario = Scenario {
    topics: &[
        "plain/0/0",
        "plain/1/0",
        "plain/0/1",
        "plain/1/1",
        "plain/2/0",
        "plain/2/1",
        "kept/0/0",
        "kept/0/1",
        "kept/1/0",
        "kept/1/1",
        "twin/0",
        "twin/1",
        "will/now",
        "will/clean",
        "will/late",
    ],
    publishers: &[
        ("pub-q0", 0, false, 0..6, Behavior::Steady),
        ("pub-q1-a", 1, false, 0..6, Behavior::Steady),
        ("pub-q1-b", 1, false, 0..6, Behavior::Steady),
        ("pub-q2-a", 2, false, 0..6, Behavior::Steady),
        ("pub-q2-b", 2, false, 0..6, Behavior::Steady),
        ("keep-q1", 1, true, 6..8, Behavior::Steady),
        ("keep-q2", 2, true, 8..10, Behavior::Steady),
        ("twin-a", 1, false, 10..12, Behavior::SharesClientId),
        ("twin-a", 1, false, 10..12, Behavior::SharesClientId),
        ("twin-b", 1, false, 10..12, Behavior::SharesClientId),
        ("twin-b", 1, false, 10..12, Behavior::SharesClientId),
    ],
    subscribers: &[
        ("sub-exact-q1", &["plain/0/0", "plain/1/1", "twin/0"], 1, None, false),
        ("sub-exact-q2", &["plain/0/1", "plain/1/0", "kept/0/0"], 2, None, false),
        ("sub-all-q2", &["#"], 2, None, false),
        ("sub-plus-q1", &["plain/+/0", "kept/#", "will/+"], 1, None, false),
        ("sub-away-q1", &["plain/#", "twin/#"], 1, None, false),
        ("sub-away-q2", &["+/1/+", "will/#"], 2, None, false),
        ("clean-q0", &["plain/#"], 0, None, true),
        ("clean-q1", &["plain/+/1"], 1, None, true),
        ("clean-q2", &["#"], 2, None, true),
        ("crew-0", &["plain/#"], 1, Some("crew"), false),
        ("crew-1", &["plain/#"], 1, Some("crew"), false),
        ("crew-away", &["plain/#"], 1, Some("crew"), false),
        ("guard-0", &["plain/#"], 2, Some("guard"), false),
        ("guard-1", &["plain/#"], 2, Some("guard"), false),
        ("guard-away", &["plain/#"], 2, Some("guard"), false),
    ],
    will_clients: &[("will-now", 0, false), ("will-clean", 0, true), ("will-late", 2, false)],
    reader: true,
};

/// Creates the clients of a kill test, and the history with their names. `run` is part of the names.
pub(crate) fn for_kill_test(run: u64, rate: u32, seed: &mut Seed) -> (History, Vec<ClientThread>) {
    KILL.clients(run, rate, seed)
}

/// Creates the clients of a storm, and the history with their names.
pub(crate) fn for_storm(run: u64, rate: u32, seed: &mut Seed) -> (History, Vec<ClientThread>) {
    STORM.clients(run, rate, seed)
}

impl Scenario {
    fn clients(&self, run: u64, rate: u32, seed: &mut Seed) -> (History, Vec<ClientThread>) {
        let mut history = self.facts(run);
        let mut clients = Vec::new();
        for (index, spec) in (0u16..).zip(self.publishers) {
            let level = level(index);
            let facts = history.publishers[usize::from(index)].clone();
            let topics =
                spec.3.clone().map(|topic| (topic, history.topics[usize::from(topic)].clone())).collect();
            let (name, role) = (facts.name.clone(), Publisher::new(index, facts, level, topics));
            let role = Role::Publisher(role.with_rate(rate));
            clients.push(ClientThread { behavior: spec.4, ..client(name, level, role, seed) });
        }
        for (index, facts) in (0u16..).zip(&history.subscribers) {
            let level = level(index);
            let role = Role::Subscriber(Subscriber::new(index, facts.clone(), level));
            let behavior = if facts.name.contains("away") { Behavior::OftenAway } else { Behavior::Steady };
            let clean = facts.clean;
            clients.push(ClientThread { behavior, clean, ..client(facts.name.clone(), level, role, seed) });
        }
        for (number, (_, delay, clean)) in (0u16..).zip(self.will_clients) {
            let publisher = self.publishers.len() as u16 + number;
            let topic = (self.topics.len() - self.will_clients.len()) as u16 + number;
            let name = history.publishers[usize::from(publisher)].name.clone();
            let topic_name = &history.topics[usize::from(topic)];
            // Only 5.0 has a Will Delay.
            let level = if *delay > 0 { Level::V5 } else { level(number) };
            let will_message = Some(WillMessage::new(publisher, topic, topic_name, *delay));
            let (behavior, clean) = (Behavior::ShortLived, *clean);
            clients.push(ClientThread {
                behavior,
                clean,
                will_message,
                ..client(name, level, Role::WillOnly, seed)
            });
        }
        if self.reader {
            let role = Role::Reader(Reader::default());
            let reader = client(format!("chaos-{run:x}-reader"), Level::V5, role, seed);
            clients.push(ClientThread { behavior: Behavior::OftenAway, clean: true, ..reader });
        }
        for client in &mut clients {
            let known = history.clients.iter().position(|name| *name == client.name);
            client.client_index = known.unwrap_or(history.clients.len()) as u16;
            client.first = known.is_none();
            if client.first {
                history.clients.push(client.name.clone());
            }
        }
        (history, clients)
    }

    /// Creates the history with all names and their facts.
    fn facts(&self, run: u64) -> History {
        let name = |name: &str| format!("chaos-{run:x}-{name}");
        let topics = self.topics.iter().map(|topic| (*topic).to_owned()).collect();
        let publisher = |own: &str, qos, retain, will| PublisherFacts { name: name(own), qos, retain, will };
        let mut publishers: Vec<_> = self
            .publishers
            .iter()
            .map(|(own, qos, retain, ..)| publisher(own, *qos, *retain, false))
            .collect();
        publishers.extend(self.will_clients.iter().map(|(own, ..)| publisher(own, 2, false, true)));
        let subscribers = self.subscribers.iter().map(|(own, filters, qos, group, clean)| SubscriberFacts {
            name: name(own),
            filters: filters.iter().map(|filter| (*filter).to_owned()).collect(),
            qos: *qos,
            group: group.map(str::to_owned),
            clean: *clean,
        });
        History::new(topics, publishers, subscribers.collect())
    }
}

fn client(name: String, level: Level, role: Role, seed: &mut Seed) -> ClientThread {
    ClientThread {
        name,
        client_index: 0,
        level,
        clean: false,
        role,
        behavior: Behavior::Steady,
        will_message: None,
        first: true,
        seed: seed.branch(),
        counted: false,
        abandoned: None,
    }
}

/// Protocol version of a client; both versions are used alternately.
fn level(index: u16) -> Level {
    if index.is_multiple_of(2) { Level::V5 } else { Level::V4 }
}
