//! The clients and topics of a simulation.

use clap::ValueEnum;
use holdfast_chaos_checkers::history::{History, PublisherFacts, SubscriberFacts};
use holdfast_chaos_net::seed::Seed;
use holdfast_chaos_net::wire::Level;

use super::client::{Client, Role, WillMessage};
use super::publisher::Publisher;
use super::subscriber::Subscriber;

/// The clients of a simulation, and what may fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// Publishers with one QoS each, under all faults
    Standard,
    /// Devices with bursts of mixed QoS, and prompt subscribers. Only devices disconnect, and no wait may time out
    OrderCalm,
    /// The same devices, and subscribers that are slow and disconnect
    OrderReconnects,
    /// The same clients under all faults
    OrderFaults,
    /// The standard clients, and Kafka consumers in groups.
    Kafka,
    /// The standard clients, and one that publishes more than the links carry. No faults; checks that the cluster makes progress
    ThinLink,
    /// The devices under all faults, with tight retention, and subscribers that stay away while the logs are cleaned
    Forgotten,
    /// A random part of the features under all faults, and an operator who acts under traffic
    Crossings,
}

/// Publishers that are made impatient in some simulations. Each scenario has one of them.
const IMPATIENT: [&str; 2] = ["pub-q1-b", "device-1"];
/// Number of topics of the publishers without RETAIN. Each of them uses all.
const PLAIN_TOPICS: u16 = 4;
/// Number of publishers; they are the first clients.
pub(super) const PUBLISHERS_COUNT: usize = PUBLISHERS.len();
/// Publishers: name, QoS, RETAIN, topics.
const PUBLISHERS: [(&str, u8, bool, std::ops::Range<u16>); 6] = [
    ("pub-q0", 0, false, 0..PLAIN_TOPICS),
    ("pub-q1-a", 1, false, 0..PLAIN_TOPICS),
    ("pub-q1-b", 1, false, 0..PLAIN_TOPICS),
    ("pub-q2", 2, false, 0..PLAIN_TOPICS),
    ("keep-q1", 1, true, 4..5),
    ("keep-q2", 2, true, 5..6),
];
/// Clients with a will: name, Will Delay in seconds, clean session.
const WILL_CLIENTS: [(&str, u32, bool); 3] =
    [("will-now", 0, false), ("will-clean", 0, true), ("will-late", 2, false)];
/// A subscriber: name, filters, QoS, Share Name, clean session.
pub(super) type SubscriberSpec = (&'static str, &'static [&'static str], u8, Option<&'static str>, bool);

const SUBSCRIBERS: [SubscriberSpec; 14] = [
    ("sub-exact-q1", &["plain/0/0", "plain/1/1"], 1, None, false),
    ("sub-exact-q2", &["plain/0/1", "kept/0/0"], 2, None, false),
    ("sub-all-q2", &["#"], 2, None, false),
    ("sub-plus-q1", &["plain/+/0", "kept/#"], 1, None, false),
    ("sub-away-q2", &["+/1/+", "will/#"], 2, None, false),
    ("clean-q0", &["plain/#"], 0, None, true),
    ("clean-q1", &["plain/+/1"], 1, None, true),
    ("clean-q2", &["#"], 2, None, true),
    ("member-0", &["plain/#"], 1, Some("crew"), false),
    ("member-1", &["plain/#"], 1, Some("crew"), false),
    ("member-2", &["plain/#"], 2, Some("crew"), false),
    ("guard-0", &["plain/#"], 2, Some("guard"), false),
    ("guard-1", &["plain/#"], 2, Some("guard"), false),
    ("guard-2", &["plain/#"], 2, Some("guard"), false),
];
/// Number of subscribers in a simulation of one node.
const SUBSCRIBERS_OF_ONE: usize = 11;

/// Creates the history with all names and their facts.
pub(super) fn facts(nodes: usize) -> History {
    let mut topics: Vec<String> = (0..PLAIN_TOPICS).map(|t| format!("plain/{}/{}", t % 2, t / 2)).collect();
    topics.extend(["kept/0/0".to_owned(), "kept/1/0".to_owned()]);
    topics.extend(WILL_CLIENTS.iter().map(|(name, ..)| format!("will/{name}")));
    let publisher =
        |name: &str, qos, retain, will| PublisherFacts { name: name.to_owned(), qos, retain, will };
    let mut publishers: Vec<_> =
        PUBLISHERS.iter().map(|(name, qos, retain, _)| publisher(name, *qos, *retain, false)).collect();
    publishers.extend(WILL_CLIENTS.iter().map(|(name, ..)| publisher(name, 2, false, true)));
    let count = if nodes > 1 { SUBSCRIBERS.len() } else { SUBSCRIBERS_OF_ONE };
    History::new(topics, publishers, SUBSCRIBERS[..count].iter().map(subscriber).collect())
}

pub(super) fn subscriber((name, filters, qos, group, clean): &SubscriberSpec) -> SubscriberFacts {
    SubscriberFacts {
        name: (*name).to_owned(),
        filters: filters.iter().map(|filter| (*filter).to_owned()).collect(),
        qos: *qos,
        group: group.map(str::to_owned),
        clean: *clean,
    }
}

/// Leaves each subscriber one of the plain topics. With wide filters nearly every node
/// wants every record, so its feeds leave nothing out.
pub(super) fn narrow_filters(history: &mut History) {
    for (index, subscriber) in history.subscribers.iter_mut().enumerate() {
        // The members of a shared subscription have the same filter.
        let topic = if subscriber.group.is_some() { 0 } else { index % usize::from(PLAIN_TOPICS) };
        subscriber.filters.retain(|filter| filter.starts_with("kept/") || filter.starts_with("will/"));
        subscriber.filters.push(history.topics[topic].clone());
    }
}

/// Creates the clients. `refused`: the disk may be full, so publishers use 5.0. In 3.1.1 a refusal closes the
/// connection, later messages may have been accepted by then, and the refused one is sent again.
pub(super) fn clients(facts: &History, refused: bool, seed: &mut Seed) -> Vec<Client> {
    let mut clients = Vec::new();
    for (index, (name, qos, retain, topics)) in (0u16..).zip(PUBLISHERS) {
        let level = if refused { Level::V5 } else { level(seed) };
        let topics = topics.map(|topic| (topic, facts.topics[usize::from(topic)].clone())).collect();
        let role = Role::Publisher(Publisher::new(index, (qos, retain), level, topics));
        clients.push(Client::new(name.to_owned(), level, false, role));
    }
    for (index, subscriber) in (0u16..).zip(&facts.subscribers) {
        let level = level(seed);
        let role = Role::Subscriber(Subscriber::new(index, subscriber.clone(), level));
        let mut client = Client::new(subscriber.name.clone(), level, subscriber.clean, role);
        client.receive_maximum = [0, 1, 2, 5, 20][seed.below(5) as usize];
        clients.push(client);
    }
    for (number, (name, delay, clean)) in (0u16..).zip(WILL_CLIENTS) {
        let level = if delay > 0 { Level::V5 } else { level(seed) };
        let mut client = Client::new(name.to_owned(), level, clean, Role::WillOnly);
        let (publisher, topic) = (PUBLISHERS.len() as u16 + number, PLAIN_TOPICS + 2 + number);
        let topic_name = facts.topics[usize::from(topic)].clone();
        client.will_message = Some(WillMessage { publisher, topic, name: topic_name, delay, seq: 0 });
        clients.push(client);
    }
    clients.push(reader("reader", false));
    for client in &mut clients {
        client.pings = seed.below(4) == 0;
    }
    clients
}

/// Makes one publisher impatient: it reconnects elsewhere if an answer takes too long, and drops what is in flight.
pub(super) fn make_impatient(clients: &mut [Client]) {
    for client in clients.iter_mut().filter(|client| IMPATIENT.contains(&client.name.as_str())) {
        (client.impatient, client.clean) = (true, true);
        if let Role::Publisher(publisher) = &mut client.role {
            publisher.set_impatient();
        }
    }
}

/// A clean client that reads retained messages.
pub(super) fn reader(name: &str, last: bool) -> Client {
    let role = Role::Reader { filter: "kept/#", asked: std::time::Duration::ZERO, last };
    Client::new(name.to_owned(), Level::V5, true, role)
}

pub(super) fn level(seed: &mut Seed) -> Level {
    if seed.below(2) == 0 { Level::V4 } else { Level::V5 }
}
