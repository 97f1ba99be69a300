//! The clients of the scenarios of order: devices with bursts and wills, their subscribers, and groups with a key.

use std::sync::Arc;

use holdfast_chaos_checkers::history::{History, PublisherFacts, ShareKey};
use holdfast_chaos_net::seed::Seed;
use holdfast_chaos_net::wire::Level;
use holdfast_node_base::strategy::SharedStrategy;

use super::bursts::{Bursts, Stream};
use super::client::{Client, Role, WillMessage};
use super::node_config::NodeConfig;
use super::publisher::Publisher;
use super::scenario::{self, PUBLISHERS_COUNT, Scenario, SubscriberSpec};
use super::subscriber::Subscriber;

/// The topics of a stream.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Topics {
    /// Those of all devices, without RETAIN.
    Plain,
    /// Its own, with RETAIN.
    Kept,
    /// Those of all devices, with RETAIN.
    Common,
}

/// A device: whether its session is clean, and QoS and topics of its streams.
type DeviceSpec = (bool, &'static [(u8, Topics)]);

const DEVICES: [DeviceSpec; PUBLISHERS_COUNT] = [
    (false, &[(0, Topics::Plain), (1, Topics::Plain), (2, Topics::Plain), (1, Topics::Kept)]),
    (true, &[(0, Topics::Plain), (1, Topics::Plain), (0, Topics::Kept)]),
    (true, &[(0, Topics::Plain)]),
    (false, &[(1, Topics::Plain), (2, Topics::Plain)]),
    (false, &[(1, Topics::Plain), (1, Topics::Common)]),
    (true, &[(0, Topics::Plain), (1, Topics::Common)]),
];
const SUBSCRIBERS: [SubscriberSpec; 12] = [
    ("sub-all-q1", &["#"], 1, None, false),
    ("sub-all-q2", &["#"], 2, None, false),
    ("sub-exact-q1", &["plain/0/0", "plain/1/1", "plain/0/2"], 1, None, false),
    ("sub-half-q2", &["+/1/+", "will/#"], 2, None, false),
    ("clean-q0", &["#"], 0, None, true),
    ("clean-q1", &["plain/#", "will/#"], 1, None, true),
    ("by-topic-0", &["plain/#"], 1, Some("by-topic"), false),
    ("by-topic-1", &["plain/#"], 1, Some("by-topic"), false),
    ("by-topic-2", &["plain/#"], 2, Some("by-topic"), false),
    ("by-client-0", &["plain/#"], 1, Some("by-client"), false),
    ("by-client-1", &["plain/#"], 1, Some("by-client"), false),
    ("by-client-2", &["plain/#"], 2, Some("by-client"), false),
];
/// Times for which a member holds its acknowledgements back, in microseconds.
const ACK_DELAYS_MICROS: [u64; 3] = [0, 5_000, 40_000];

/// Gives the nodes at least two partitions, and the groups their keys. In a calm scenario no window slows a subscriber.
pub(super) fn configure(config: &mut NodeConfig, scenario: Scenario, seed: &mut Seed) {
    config.identity.partitions += 1;
    let settings = Arc::get_mut(&mut config.settings).expect("no node has the settings yet");
    let by_client = [SharedStrategy::HashClientId, SharedStrategy::Sticky][seed.below(2) as usize];
    settings.shared_strategies.default = SharedStrategy::HashTopic;
    settings.shared_strategies.by_name.insert("by-client".to_owned(), by_client);
    if scenario == Scenario::Forgotten {
        config.limits.age = std::time::Duration::from_secs(1);
    }
    if scenario == Scenario::OrderCalm {
        (settings.inflight_max, settings.share_window) = (100, 64);
    }
}

/// Creates the history and the clients, the devices first. `refused` is as for [`scenario::clients`].
pub(super) fn populate(scenario: Scenario, refused: bool, seed: &mut Seed) -> (History, Vec<Client>) {
    let mut history =
        History::new(Vec::new(), Vec::new(), SUBSCRIBERS.iter().map(scenario::subscriber).collect());
    history.share_keys =
        [("by-topic".into(), ShareKey::Topic), ("by-client".into(), ShareKey::Publisher)].into();
    let mut clients = Vec::new();
    for (number, spec) in DEVICES.into_iter().enumerate() {
        let level = if refused { Level::V5 } else { scenario::level(seed) };
        clients.push(device(&mut history, format!("device-{number}"), spec, level, seed.branch()));
    }
    for (index, facts) in (0u16..).zip(&history.subscribers) {
        let level = scenario::level(seed);
        let mut role = Subscriber::new(index, facts.clone(), level);
        role.ack_delay_micros = facts.group.as_ref().map(|_| ACK_DELAYS_MICROS[seed.below(3) as usize]);
        let mut client = Client::new(facts.name.clone(), level, facts.clean, Role::Subscriber(role));
        if scenario != Scenario::OrderCalm {
            client.receive_maximum = [0, 1, 2, 5, 20][seed.below(5) as usize];
        }
        clients.push(client);
    }
    clients.push(scenario::reader("reader", false));
    (history, clients)
}

fn device(
    history: &mut History,
    name: String,
    (clean, specs): DeviceSpec,
    level: Level,
    seed: Seed,
) -> Client {
    let mut streams = Vec::new();
    for &(qos, kind) in specs {
        let names: Vec<String> = match kind {
            Topics::Plain => (0..6).map(|topic| format!("plain/{}/{}", topic % 2, topic / 2)).collect(),
            Topics::Kept => (0..2).map(|topic| format!("kept/{topic}/{name}")).collect(),
            Topics::Common => (0..3).map(|topic| format!("common/{topic}/0")).collect(),
        };
        let topics = names.iter().map(|name| topic_index(history, name)).collect();
        let publisher = history.publishers.len() as u16;
        streams.push(Stream { publisher, qos, retain: kind != Topics::Plain, topics });
        // The checkers of retained messages take one publisher for each topic. `order_per_connection` has the common ones.
        let retain = kind == Topics::Kept;
        history.publishers.push(PublisherFacts { name: name.clone(), qos, retain, will: false });
    }
    let topics = (0..).zip(history.topics.iter().cloned()).collect();
    let mut role = Publisher::of_bursts(Bursts::new(seed, streams), level, topics);
    if clean {
        role.set_impatient();
    }
    let mut client = Client::new(name.clone(), level, clean, Role::Publisher(role));
    let will_topic = format!("will/{name}");
    let (publisher, topic) = (history.publishers.len() as u16, topic_index(history, &will_topic));
    history.publishers.push(PublisherFacts { name, qos: 2, retain: false, will: true });
    client.will_message = Some(WillMessage { publisher, topic, name: will_topic, delay: 0, seq: 0 });
    client
}

/// Index of a topic in the history, which gets it if it is new.
fn topic_index(history: &mut History, name: &str) -> u16 {
    let known = history.topics.iter().position(|topic| topic == name);
    known.unwrap_or_else(|| {
        history.topics.push(name.to_owned());
        history.topics.len() - 1
    }) as u16
}
