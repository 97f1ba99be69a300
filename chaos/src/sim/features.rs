//! The features that one seed of the scenario `crossings` turns on, and the names of its clients, which tell their habits.

use std::time::Duration;

use holdfast_chaos_checkers::history::PublisherFacts;
use holdfast_chaos_net::seed::Seed;

use super::Sim;
use super::consumer::RULED_TOPICS;
use super::node_config::NodeConfig;

/// Added to the seed, to get another random stream.
const STREAM: u64 = 0x6665_6174;
/// The mount point of the clients whose names begin with [`TENANT`].
const MOUNT_POINT: &str = "tenants/ann/";
const TENANT: &str = "tenant-";
/// The topics that rules concern.
pub(super) const RULED: &str = "d/ruled/";
/// The one of them whose messages a rule may refuse.
pub(super) const REFUSED_TOPIC: &str = RULED_TOPICS[1];
/// A publisher with MQTT 3.x, which cannot be told that its message is refused.
pub(super) const OLD_DEVICE: &str = "old-device";
pub(super) const DELAYER: &str = "delayer";
/// Another broker, which passes its messages on with MQTT 3.1.1.
pub(super) const BRIDGE: &str = "bridge";
/// The topic that the role of the bridge forbids.
pub(super) const PRIVATE_TOPIC: &str = "d/private";
/// The publisher whose messages have an expiry.
pub(super) const SENSOR: &str = "sensor";
/// The publisher whose messages exceed each Maximum Packet Size. No other message does.
pub(super) const CAMERA: &str = "camera";
pub(super) const CAMERA_PADDING_BYTES: usize = 1_000;
/// Start of the names of the consumers with a Maximum Packet Size.
pub(super) const SMALL: &str = "small-";
/// The publisher whose messages delete the retained ones.
pub(super) const ERASER: &str = "eraser";
/// The subscriber that is away during the storm, and resumes its session with an expiry of 0.
pub(super) const BATCH_JOB: &str = "batch-job";
/// The filter of the integration.
pub(super) const INTEGRATION_FILTER: &str = "d/#";
/// Start of the names of the subscribers of dead letters.
pub(super) const COLLECTOR: &str = "collector";
/// Start of the names of the clients that each try one node after the faults.
pub(super) const PROBE: &str = "probe-";
/// Each consumer reads at least one of them.
pub(super) const PROBE_TOPICS: [&str; 3] = ["d/0", "d/ruled/0", "tenants/ann/d/0"];

/// The space of a small disk beside its reserve, at least. The largest has four times as much.
const ROOM_BYTES_MIN: u64 = 96 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Feature {
    /// Durable sessions stay away for a long time.
    AbsentSessions,
    Qos2,
    Shares,
    /// Shares have policies.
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
    /// Some consumers speak MQTT 3.1, and some more publishers 3.x.
    Mqtt3,
    Bridge,
    /// A consumer also publishes, and subscribes with No Local.
    NoLocal,
    MessageExpiry,
    /// Some consumers have a small Maximum Packet Size, and some messages are larger.
    SmallPackets,
    ResumeWithoutExpiry,
    CleanMember,
    /// Retained messages and their deletions. With [`Feature::Wills`], also retained wills on their topics.
    Retained,
    SmallDisk,
    /// After the faults, a node of a cluster hands its leaders over under traffic.
    PlannedMove,
    /// An integration sends to an HTTP target.
    Integration,
    /// It is told to drop its dead letters, and its target refuses nothing.
    IntegrationDrops,
    /// After the faults, the operator drains nodes, and one fails if the health says that it may.
    Drains,
    /// At the end the operator takes a backup, and has to restore it.
    LostSite,
}

/// Each feature with its name, and the number of seeds in 8 that have it.
const FEATURES: [(Feature, &str, u64); 29] = [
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
    (Feature::Mqtt3, "seeds with MQTT 3.1", 4),
    (Feature::Bridge, "seeds with a bridge", 3),
    (Feature::NoLocal, "seeds with No Local", 4),
    (Feature::MessageExpiry, "seeds with messages that expire", 3),
    (Feature::SmallPackets, "seeds with a small Maximum Packet Size", 3),
    (Feature::ResumeWithoutExpiry, "seeds with a resume without an expiry", 2),
    (Feature::CleanMember, "seeds with a clean member", 3),
    (Feature::Retained, "seeds with retained messages", 4),
    (Feature::SmallDisk, "seeds with small disks", 1),
    (Feature::PlannedMove, "seeds with a planned move", 2),
    (Feature::Integration, "seeds with an integration", 4),
    (Feature::IntegrationDrops, "seeds in which an integration would drop its dead letters", 3),
    (Feature::Drains, "seeds with drains after the faults", 2),
    (Feature::LostSite, "seeds with a lost site", 2),
];

#[derive(Clone, Debug)]
pub(super) struct Features(Vec<Feature>);

impl Features {
    pub(super) fn draw(sim: &Sim) -> Self {
        let mut seed = Seed::new(sim.seed ^ STREAM);
        let drawn = FEATURES.iter().filter(|(.., often)| seed.below(8) < *often);
        let mut features: Vec<Feature> = drawn.map(|(feature, ..)| *feature).collect();
        if features.contains(&Feature::DefaultSettings) {
            features.retain(|feature| !matches!(feature, Feature::TightRetention | Feature::SmallDisk));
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

    /// Whether retention deletes history during the simulation.
    pub(super) fn has_short_history(&self) -> bool {
        self.has(Feature::TightRetention) || self.has(Feature::SmallDisk)
    }

    pub(super) fn configure(&self, config: &mut NodeConfig) {
        if self.has(Feature::DefaultSettings) {
            return config.use_defaults();
        }
        config.limits.age = Duration::from_secs(if self.has(Feature::TightRetention) { 1 } else { 3_600 });
        if self.has(Feature::SmallDisk) {
            // The default is half of the space too, but never less than 16 MiB.
            config.limits.node_bytes = Some(ROOM_BYTES_MIN / 2);
        }
    }
}

/// The space of a small disk beside its reserve.
pub(super) fn draw_room_bytes(seed: &mut Seed) -> u64 {
    ROOM_BYTES_MIN << seed.below(3)
}

/// The topic to which the role of a client denies publishing.
pub(super) fn forbidden_topic(client: &str) -> Option<&'static str> {
    (client == BRIDGE).then_some(PRIVATE_TOPIC)
}

/// Whether a publisher has MQTT 3.x and a topic that a rule may refuse. Its acknowledgement may then stand for a refusal.
pub(super) fn cannot_be_told(publisher: &str) -> bool {
    publisher == OLD_DEVICE || publisher == BRIDGE
}

/// The Message Expiry Interval that a publisher gives its messages, in seconds.
pub(super) fn message_expiry(publisher: &str) -> Option<u32> {
    (publisher == SENSOR).then_some(3)
}

/// The Maximum Packet Size of a client.
pub(super) fn packet_bytes_max(client: &str) -> Option<u32> {
    client.starts_with(SMALL).then_some(CAMERA_PADDING_BYTES as u32)
}

/// Whether the messages of a publisher may be published long after their acknowledgement.
pub(super) fn may_delay(publisher: &PublisherFacts) -> bool {
    publisher.will || publisher.name == DELAYER || publisher.name.starts_with(TENANT)
}

/// Empty if the client has none.
pub(super) fn mount_point_of(client: &str) -> &'static str {
    if client.starts_with(TENANT) { MOUNT_POINT } else { "" }
}
