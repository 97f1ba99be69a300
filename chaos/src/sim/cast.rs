//! The clients of the scenario `crossings`, for the features of a seed.
//!
//! Nearly all topics lie below `d/`, and those of the tenant below its mount point. So each kind of publisher meets each kind of
//! consumer.

use std::time::Duration;

use holdfast_chaos_checkers::history::{History, PublisherFacts, SubscriberFacts};
use holdfast_chaos_net::seed::Seed;
use holdfast_chaos_net::wire::Level;

use super::bridge::{self, BridgeQueue, ForbiddenTopic};
use super::client::{Client, Role, WillMessage};
use super::consumer::{Consumer, INTEGRATION, INTEGRATION_LETTERS, Lifetime, RULE_LETTERS, RULED_TOPICS};
use super::features::{
    BATCH_JOB, BRIDGE, CAMERA, CAMERA_PADDING_BYTES, COLLECTOR, DELAYER, ERASER, OLD_DEVICE, PROBE, SENSOR,
    SMALL,
};
use super::features::{Feature, Features, INTEGRATION_FILTER, PRIVATE_TOPIC, PROBE_TOPICS, REFUSED_TOPIC};
use super::features::{cannot_be_told, message_expiry, mount_point_of, packet_bytes_max};
use super::publisher::{Payloads, Publisher};
use super::scenario;
use super::subscriber::Subscriber;

const PLAIN_TOPICS: [&str; 4] = ["d/0", "d/1", "d/2", "d/3"];
const TENANT_TOPICS: [&str; 2] = ["tenants/ann/d/0", "tenants/ann/d/1"];
/// The topics on which retained messages, their deletions and retained wills meet.
const STATE_TOPICS: [&str; 3] = ["state/0", "state/1", "state/2"];

/// Creates the history and the clients, the publishers first. They stay away until the cluster is set up.
pub(super) fn populate(features: &Features, nodes: usize, seed: &mut Seed) -> (History, Vec<Client>) {
    let mut cast = Cast { history: History::default(), clients: Vec::new(), features, seed };
    cast.add_publishers();
    cast.add_publishers_with_habits();
    cast.add_consumers();
    cast.add_consumers_with_habits();
    if features.has(Feature::Integration) {
        cast.add_integration();
    }
    if features.has(Feature::Wills) {
        cast.add_will("will-now", "d/will-now", 0);
        cast.add_will("will-late", "d/will-late", 2);
    }
    if features.has(Feature::Retained) {
        cast.add_retained_wills_and_reader();
    }
    for node in 0..nodes {
        cast.add_publisher(&format!("{PROBE}{}", node + 1), 1, &PROBE_TOPICS, "").only_node = Some(node);
    }
    cast.clients.iter_mut().for_each(|client| client.retired = true);
    (cast.history, cast.clients)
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
        self.add_consumer(COLLECTOR, "$dead_letter_shared/#", 1, None);
    }

    fn add_publishers_with_habits(&mut self) {
        let qos = self.highest_qos();
        if self.features.has(Feature::Bridge) {
            self.add_bridge();
        }
        if self.features.has(Feature::MessageExpiry) {
            self.add_publisher(SENSOR, qos, &[PLAIN_TOPICS[1], PLAIN_TOPICS[3]], "");
        }
        if self.features.has(Feature::SmallPackets) {
            self.add_publisher(CAMERA, qos, &[PLAIN_TOPICS[0], PLAIN_TOPICS[3]], "");
        }
        // A late will repeats a retained message, so those have QoS 1.
        if self.features.has(Feature::Retained) {
            self.add_publisher("switch", 1, &STATE_TOPICS, "");
            self.add_publisher(ERASER, 1, &STATE_TOPICS[1..], "");
        }
        if self.features.has(Feature::NoLocal) {
            let topics = [STATE_TOPICS[0], STATE_TOPICS[1], PLAIN_TOPICS[2]];
            let publisher = self.publisher("panel", 1, &topics, Level::V5);
            let mut consumer = self.consumer("panel", "#", qos, None, Level::V5);
            consumer.subscriber.set_no_local();
            consumer.publisher = Some(publisher);
            self.add_client_of(consumer);
        }
    }

    fn add_bridge(&mut self) {
        let mut topics = vec![PLAIN_TOPICS[0], PLAIN_TOPICS[3], REFUSED_TOPIC];
        let mut forbidden = None;
        if self.features.controls_access() && self.seed.below(2) == 0 {
            topics.push(PRIVATE_TOPIC);
            forbidden =
                Some(ForbiddenTopic { topic: self.topic(PRIVATE_TOPIC), turns: 1 + self.seed.below(8) });
        }
        let mut publisher = self.publisher(BRIDGE, 1, &topics, Level::V4);
        publisher.queue = Some(BridgeQueue::new(forbidden));
        let mut client = Client::new(BRIDGE.to_owned(), Level::V4, false, Role::Publisher(publisher));
        client.restart_micros = bridge::RESTART_MICROS;
        self.clients.push(client);
    }

    fn add_consumers_with_habits(&mut self) {
        let qos = self.highest_qos();
        let has_shares = self.features.has(Feature::Shares);
        if self.features.has(Feature::SmallPackets) {
            let subscriber = self.consumer(&format!("{SMALL}sub"), "d/#", qos, None, Level::V5);
            self.add_client_of(subscriber);
            if has_shares {
                let member = self.consumer(&format!("{SMALL}member"), "d/+", qos, Some("crew"), Level::V5);
                self.add_client_of(member);
            }
        }
        if self.features.has(Feature::ResumeWithoutExpiry) {
            // It cannot know whether a later connection has a new session, and with that free identifiers of QoS 2.
            let mut job = self.consumer(BATCH_JOB, "d/+", 1, None, Level::V5);
            job.lifetime = Lifetime::DurableOnce;
            self.add_client_of(job);
        }
        if self.features.has(Feature::CleanMember) && has_shares {
            let level = scenario::level(self.seed);
            let mut member = self.consumer("clean-member", "d/#", qos, Some("jobs"), level);
            member.lifetime = Lifetime::EndsWithConnection;
            self.history.subscribers[usize::from(member.subscriber.index())].clean = true;
            self.add_client_of(member).clean = true;
        }
    }

    /// It is a subscriber in the history, but no client. The ledger has what its target takes.
    fn add_integration(&mut self) {
        self.consumer(INTEGRATION, INTEGRATION_FILTER, 1, None, Level::V5);
        self.add_consumer(&format!("{COLLECTOR}-of-integration"), INTEGRATION_LETTERS, 1, None);
    }

    fn add_retained_wills_and_reader(&mut self) {
        if self.features.has(Feature::Wills) {
            for (number, topic) in STATE_TOPICS[..2].iter().enumerate() {
                let pings = self.seed.below(2) == 0;
                self.add_will(&format!("lamp-{number}"), topic, 0).pings = pings;
            }
        }
        let role = Role::Reader { filter: "#", asked: Duration::ZERO, last: true };
        self.clients.push(Client::new("reader".to_owned(), Level::V5, true, role));
    }

    /// One of the levels of MQTT 3.x.
    fn old_level(&mut self) -> Level {
        if self.features.has(Feature::Mqtt3) && self.seed.below(2) == 0 { Level::V3 } else { Level::V4 }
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
        // No rule or role refuses the messages of these two, so each acknowledgement is true in any version.
        let may_be_old = self.features.has(Feature::Mqtt3) && ["device-a", "device-q0"].contains(&name);
        let level = if name == OLD_DEVICE || may_be_old { self.old_level() } else { Level::V5 };
        let mut publisher = self.publisher(name, qos, topics, level);
        publisher.delay = delay;
        self.clients.push(Client::new(name.to_owned(), level, false, Role::Publisher(publisher)));
        self.clients.last_mut().expect("it was just added")
    }

    /// Enters a publisher into the history.
    fn publisher(&mut self, name: &str, qos: u8, topics: &[&str], level: Level) -> Publisher {
        let has_state = name == OLD_DEVICE || topics.iter().any(|topic| STATE_TOPICS.contains(topic));
        let retain = has_state && self.features.has(Feature::Retained);
        let topics = topics.iter().map(|topic| (self.topic(topic), (*topic).to_owned())).collect();
        let mut publisher =
            Publisher::new(self.history.publishers.len() as u16, (qos, retain), level, topics);
        publisher.mount_point = mount_point_of(name);
        publisher.has_silent_refusals = cannot_be_told(name);
        publisher.expiry = message_expiry(name);
        publisher.payloads = match name {
            ERASER => Payloads::Empty,
            CAMERA => Payloads::Padded(CAMERA_PADDING_BYTES),
            _ => Payloads::Padded(0),
        };
        self.history.publishers.push(PublisherFacts { name: name.to_owned(), qos, retain, will: false });
        publisher
    }

    fn add_consumer(&mut self, name: &str, filter: &str, qos: u8, share: Option<&str>) {
        let level = if self.seed.below(2) == 0 { self.old_level() } else { Level::V5 };
        let consumer = self.consumer(name, filter, qos, share, level);
        self.add_client_of(consumer);
    }

    /// Enters a consumer into the history. `filter` and `share` are as the client writes them. The history has them as the broker
    /// knows them.
    fn consumer(&mut self, name: &str, filter: &str, qos: u8, share: Option<&str>, level: Level) -> Consumer {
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
        let mut consumer = Consumer::new(Subscriber::new(index, written, level), level);
        consumer.mount_point = mount_point;
        consumer.share = share;
        consumer.fails = self.features.has(Feature::FailingMembers);
        consumer
    }

    fn add_client_of(&mut self, consumer: Consumer) -> &mut Client {
        let name = consumer.subscriber.name().to_owned();
        let mut client = Client::new(name, consumer.level, false, Role::Consumer(Box::new(consumer)));
        client.receive_maximum = [0, 1, 2, 5, 20][self.seed.below(5) as usize];
        client.packet_bytes_max = packet_bytes_max(&client.name);
        self.clients.push(client);
        self.clients.last_mut().expect("it was just added")
    }

    /// `delay` is in seconds.
    fn add_will(&mut self, name: &str, topic_name: &str, delay: u32) -> &mut Client {
        let publisher = self.history.publishers.len() as u16;
        let retain = STATE_TOPICS.contains(&topic_name);
        self.history.publishers.push(PublisherFacts { name: name.to_owned(), qos: 2, retain, will: true });
        let mut client = Client::new(name.to_owned(), Level::V5, false, Role::WillOnly);
        let topic = self.topic(topic_name);
        client.will_message =
            Some(WillMessage { publisher, topic, name: topic_name.to_owned(), delay, seq: 0 });
        self.clients.push(client);
        self.clients.last_mut().expect("it was just added")
    }
}
