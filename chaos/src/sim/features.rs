//! The features that one seed of the scenario `crossings` turns on, and the clients that use them.
//!
//! All topics lie below `d/`, and those of the tenant below its mount point. So each kind of publisher meets each kind of consumer.

use std::time::Duration;

use holdfast_chaos_checkers::history::{History, PublisherFacts, SubscriberFacts};
use holdfast_chaos_net::seed::Seed;
use holdfast_chaos_net::wire::Level;

use super::Sim;
use super::client::{Client, Role, WillMessage};
use super::consumer::{Consumer, RULE_LETTERS, RULED_TOPICS};
use super::node_config::NodeConfig;
use super::publisher::Publisher;
use super::scenario;
use super::subscriber::Subscriber;

/// Added to the seed, to get another random stream.
const STREAM: u64 = 0x6665_6174;
/// The mount point of the clients whose names begin with [`TENANT`].
const MOUNT_POINT: &str = "tenants/ann/";
const TENANT: &str = "tenant-";
/// The topics that rules concern.
pub(super) const RULED: &str = "d/ruled/";
/// The one of them whose messages a rule may refuse.
pub(super) const REFUSED_TOPIC: &str = RULED_TOPICS[1];
/// The publisher with MQTT 3.1.1, which cannot be told that its message is refused.
pub(super) const OLD_DEVICE: &str = "old-device";
pub(super) const DELAYER: &str = "delayer";
/// Start of the names of the subscribers of dead letters.
pub(super) const COLLECTOR: &str = "collector";
/// Start of the names of the clients that each try one node after the faults.
pub(super) const PROBE: &str = "probe-";
/// Each consumer reads at least one of them.
pub(super) const PROBE_TOPICS: [&str; 3] = ["d/0", "d/ruled/0", "tenants/ann/d/0"];

const PLAIN_TOPICS: [&str; 4] = ["d/0", "d/1", "d/2", "d/3"];
const TENANT_TOPICS: [&str; 2] = ["tenants/ann/d/0", "tenants/ann/d/1"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Feature {
    /// Durable sessions stay away for a long time.
    AbsentSessions,
    Qos2,
    Shares,
    /// Shares have policies, and their dead letters are retried.
    Policies,
    FailingMembers,
    Delayed,
    Wills,
    Tenants,
    TopicRules,
    TightRetention,
    /// The operator withdraws roles and credentials, and blocks clients.
    Withdrawals,
    OrderlyStops,
    /// The operator forgets sessions, and resets shared subscriptions.
    GivingUp,
    /// Workers and storage have the settings of a node that is started without any.
    DefaultSettings,
    /// A subscriber takes the dead letters of the topic rule. Otherwise they stay until the end.
    CollectedRuleLetters,
}

/// Each feature with its name, and the number of seeds in 8 that have it.
const FEATURES: [(Feature, &str, u64); 15] = [
    (Feature::AbsentSessions, "seeds with absent sessions", 4),
    (Feature::Qos2, "seeds with QoS 2", 6),
    (Feature::Shares, "seeds with shared subscriptions", 7),
    (Feature::Policies, "seeds with policies", 5),
    (Feature::FailingMembers, "seeds with failing members", 4),
    (Feature::Delayed, "seeds with delayed messages", 4),
    (Feature::Wills, "seeds with wills", 4),
    (Feature::Tenants, "seeds with a tenant", 3),
    (Feature::TopicRules, "seeds with topic rules", 4),
    (Feature::TightRetention, "seeds with tight retention", 3),
    (Feature::Withdrawals, "seeds with withdrawals", 6),
    (Feature::OrderlyStops, "seeds with orderly stops", 4),
    (Feature::GivingUp, "seeds in which the operator gives up messages", 3),
    (Feature::DefaultSettings, "seeds with default settings", 2),
    (Feature::CollectedRuleLetters, "seeds that collect the dead letters of rules", 3),
];

#[derive(Clone, Debug)]
pub(super) struct Features(Vec<Feature>);

impl Features {
    pub(super) fn draw(sim: &Sim) -> Self {
        let mut seed = Seed::new(sim.seed ^ STREAM);
        let drawn = FEATURES.iter().filter(|(.., often)| seed.below(8) < *often);
        let mut features: Vec<Feature> = drawn.map(|(feature, ..)| *feature).collect();
        if features.contains(&Feature::DefaultSettings) {
            features.retain(|feature| *feature != Feature::TightRetention);
        }
        Self(features)
    }

    pub(super) fn has(&self, feature: Feature) -> bool {
        self.0.contains(&feature)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &'static str> {
        FEATURES.iter().filter(|(feature, ..)| self.has(*feature)).map(|(_, name, _)| *name)
    }

    /// Whether each client has a credential and a role.
    pub(super) fn controls_access(&self) -> bool {
        self.has(Feature::Withdrawals) || self.has(Feature::Tenants)
    }

    pub(super) fn configure(&self, config: &mut NodeConfig) {
        if self.has(Feature::DefaultSettings) {
            return config.use_defaults();
        }
        config.limits.age = Duration::from_secs(if self.has(Feature::TightRetention) { 1 } else { 3_600 });
    }

    /// Creates the history and the clients, the publishers first. They stay away until the cluster is set up.
    pub(super) fn populate(&self, nodes: usize, seed: &mut Seed) -> (History, Vec<Client>) {
        let mut cast = Cast { history: History::default(), clients: Vec::new(), features: self, seed };
        cast.add_publishers();
        cast.add_consumers();
        if self.has(Feature::Wills) {
            cast.add_will("will-now", 0);
            cast.add_will("will-late", 2);
        }
        for node in 0..nodes {
            cast.add_publisher(&format!("{PROBE}{}", node + 1), 1, &PROBE_TOPICS, "").only_node = Some(node);
        }
        cast.clients.iter_mut().for_each(|client| client.retired = true);
        (cast.history, cast.clients)
    }
}

/// The clients so far.
struct Cast<'a> {
    history: History,
    clients: Vec<Client>,
    features: &'a Features,
    seed: &'a mut Seed,
}

impl Cast<'_> {
    fn highest_qos(&self) -> u8 {
        if self.features.has(Feature::Qos2) { 2 } else { 1 }
    }

    fn add_publishers(&mut self) {
        let qos = self.highest_qos();
        self.add_publisher("device-a", qos, &PLAIN_TOPICS, "");
        self.add_publisher("device-b", 1, &[&PLAIN_TOPICS[..], &RULED_TOPICS[..]].concat(), "");
        self.add_publisher("device-c", qos, &[PLAIN_TOPICS[1], RULED_TOPICS[0], RULED_TOPICS[1]], "");
        self.add_publisher("device-q0", 0, &PLAIN_TOPICS, "");
        if self.features.has(Feature::TopicRules) {
            self.add_publisher(OLD_DEVICE, 1, &RULED_TOPICS, "");
        }
        let delays = self.features.has(Feature::Delayed);
        if delays {
            self.add_publisher(DELAYER, qos, &[PLAIN_TOPICS[0], PLAIN_TOPICS[2]], "$delayed/1/");
        }
        if self.features.has(Feature::Tenants) {
            let delay = if delays && self.seed.below(2) == 0 { "$delayed/2/" } else { "" };
            self.add_publisher("tenant-device", qos, &TENANT_TOPICS, delay);
        }
    }

    fn add_consumers(&mut self) {
        let qos = self.highest_qos();
        self.add_consumer("sub-all", "#", qos, None);
        self.add_consumer("sub-narrow", "d/0", 1, None);
        if self.features.has(Feature::TopicRules) {
            self.add_consumer("sub-ruled", "d/ruled/#", qos, None);
            if self.features.has(Feature::CollectedRuleLetters) {
                self.add_consumer(&format!("{COLLECTOR}-of-rules"), RULE_LETTERS, 1, None);
            }
        }
        if self.features.has(Feature::Tenants) {
            self.add_consumer("tenant-sub", "d/#", qos, None);
        }
        if !self.features.has(Feature::Shares) {
            return;
        }
        for number in 0..1 + self.seed.below(3) {
            self.add_consumer(&format!("jobs-{number}"), "d/#", qos, Some("jobs"));
        }
        for (number, qos) in [1, qos].into_iter().enumerate() {
            self.add_consumer(&format!("crew-{number}"), "d/+", qos, Some("crew"));
        }
        if self.features.has(Feature::Tenants) {
            self.add_consumer("tenant-member-0", "d/#", qos, Some("team"));
            self.add_consumer("tenant-member-1", "d/#", qos, Some("team"));
        }
        if self.features.has(Feature::Policies) {
            self.add_consumer(COLLECTOR, "$dead_letter_shared/#", 1, None);
        }
    }

    fn topic(&mut self, name: &str) -> u16 {
        let known = self.history.topics.iter().position(|topic| topic == name);
        known.unwrap_or_else(|| {
            self.history.topics.push(name.to_owned());
            self.history.topics.len() - 1
        }) as u16
    }

    /// `delay` stands before each of its topics.
    fn add_publisher(&mut self, name: &str, qos: u8, topics: &[&str], delay: &'static str) -> &mut Client {
        // Only MQTT 5.0 tells a publisher that its message is refused.
        let level = if name == OLD_DEVICE { Level::V4 } else { Level::V5 };
        let topics = topics.iter().map(|topic| (self.topic(topic), (*topic).to_owned())).collect();
        let mut role = Publisher::new(self.history.publishers.len() as u16, (qos, false), level, topics);
        role.mount_point = mount_point_of(name);
        role.delay = delay;
        role.has_silent_refusals = name == OLD_DEVICE;
        self.history.publishers.push(PublisherFacts {
            name: name.to_owned(),
            qos,
            retain: false,
            will: false,
        });
        self.clients.push(Client::new(name.to_owned(), level, false, Role::Publisher(role)));
        self.clients.last_mut().expect("it was just added")
    }

    /// `filter` and `share` are as the client writes them. The history has them as the broker knows them.
    fn add_consumer(&mut self, name: &str, filter: &str, qos: u8, share: Option<&str>) {
        let level = scenario::level(self.seed);
        let mount_point = mount_point_of(name);
        let written = SubscriberFacts {
            name: name.to_owned(),
            filters: vec![filter.to_owned()],
            qos,
            group: share.map(str::to_owned),
            clean: false,
        };
        let share = share.map(|share| format!("{}{share}", mount_point.replace('/', ":")));
        let filters = vec![format!("{mount_point}{filter}")];
        let index = self.history.subscribers.len() as u16;
        self.history.subscribers.push(SubscriberFacts { filters, group: share.clone(), ..written.clone() });
        let subscriber = Subscriber::new(index, written, level);
        let fails = self.features.has(Feature::FailingMembers);
        let role = Role::Consumer(Consumer { subscriber, level, mount_point, share, fails, hangs: false });
        let mut client = Client::new(name.to_owned(), level, false, role);
        client.receive_maximum = [0, 1, 2, 5, 20][self.seed.below(5) as usize];
        self.clients.push(client);
    }

    /// `delay` is in seconds.
    fn add_will(&mut self, name: &str, delay: u32) {
        let topic_name = format!("d/{name}");
        let publisher = self.history.publishers.len() as u16;
        self.history.publishers.push(PublisherFacts {
            name: name.to_owned(),
            qos: 2,
            retain: false,
            will: true,
        });
        let mut client = Client::new(name.to_owned(), Level::V5, false, Role::WillOnly);
        let topic = self.topic(&topic_name);
        client.will_message = Some(WillMessage { publisher, topic, name: topic_name, delay, seq: 0 });
        self.clients.push(client);
    }
}

/// Whether the messages of a publisher may be published long after their acknowledgement.
pub(super) fn may_delay(publisher: &PublisherFacts) -> bool {
    publisher.will || publisher.name == DELAYER || publisher.name.starts_with(TENANT)
}

/// Empty if the client has none.
pub(super) fn mount_point_of(client: &str) -> &'static str {
    if client.starts_with(TENANT) { MOUNT_POINT } else { "" }
}
