//! Table of the compared workloads and of the figures shown for each.

use holdfast_chaos_load::{LoadArgs, Workload as LoadKind};
use holdfast_chaos_net::transport::Transport;

/// A workload; one row of the report for each of its figures.
pub(super) struct Workload {
    pub(super) name: &'static str,
    pub(super) kind: LoadKind,
    pub(super) setup: Setup,
    /// Changes the default arguments of the load; the flag asks for small numbers (`--quick`).
    pub(super) adjust: fn(&mut LoadArgs, bool),
    pub(super) figures: &'static [Figure],
}

/// How the broker is started.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Setup {
    /// Every client may do everything, over TCP.
    Default,
    /// With rules for topics, in the format of mosquitto.
    Acl(&'static str),
    /// With another listener, which all clients use.
    Listener(Transport),
    /// Credentials are stored, and no load runs. Only `holdfast` has them.
    Credentials,
    /// The role of all clients is changed while the load runs. Only `holdfast` has roles.
    ChangedRoles,
    /// With integrations or events. Only `holdfast` has them.
    Integration(IntegrationSetup),
    /// The caches of `holdfast` are small and expire soon, so that a short load finds them at their bounds.
    SmallCaches,
    /// Each sync takes this much longer. Other brokers do not sync.
    SlowDisk { sync_micros: u32 },
}

/// The integrations of a workload.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IntegrationSetup {
    /// To an HTTP server, over 16 connections.
    Http { messages_max: usize },
    /// To Kafka. A backlog is published while the integration is paused.
    Kafka { is_backlog: bool },
    /// To a second `holdfast`.
    Mqtt,
    /// Three that match no message, compared with none.
    NotMatching,
    /// Lifecycle events, compared with none.
    Events,
}

impl Setup {
    /// Whether other brokers can be compared.
    pub(super) fn is_for_holdfast_alone(self) -> bool {
        matches!(self, Self::Credentials | Self::ChangedRoles | Self::Integration(_))
    }

    pub(super) fn needs_kafka(self) -> bool {
        matches!(self, Self::Integration(IntegrationSetup::Kafka { .. }))
    }
}

pub(super) struct Figure {
    /// Name of the figure in [`holdfast_chaos_load::Figures`].
    pub(super) key: &'static str,
    pub(super) label: &'static str,
    pub(super) better: Better,
}

#[derive(Clone, Copy)]
pub(super) enum Better {
    Higher,
    Lower,
}

pub(super) const fn higher(key: &'static str, label: &'static str) -> Figure {
    Figure { key, label, better: Better::Higher }
}

pub(super) const fn lower(key: &'static str, label: &'static str) -> Figure {
    Figure { key, label, better: Better::Lower }
}

pub(super) const STEADY: &[Figure] = &[
    higher("messages_per_second", "messages/s"),
    higher("messages_per_broker_cpu_second", "messages per broker CPU second"),
    lower("latency_p99_us", "latency p99, us"),
    lower("lost_deliveries", "lost"),
];
pub(super) const STEADY_ON_DISK: &[Figure] = &[
    higher("messages_per_second", "messages/s"),
    higher("messages_per_broker_cpu_second", "messages per broker CPU second"),
    lower("latency_p99_us", "latency p99, us"),
    lower("latency_p99_to_mean", "latency p99 to its mean"),
    higher("payload_mb_per_second", "payload published, MB/s"),
    lower("write_amplification", "bytes to disk per payload byte"),
    higher("messages_per_sync", "messages published per sync"),
    lower("cpu_percent_worker", "processor time of the workers, %"),
    lower("cpu_percent_hub", "processor time of the hub, %"),
    lower("cpu_percent_rocksdb", "processor time of flushes and compactions, %"),
    lower("cpu_percent_log", "processor time of the log writer, %"),
    lower("cpu_percent_link", "processor time of the link to other nodes, %"),
];
const PACED: &[Figure] = &[
    lower("latency_p50_us", "latency p50, us"),
    lower("latency_p99_us", "latency p99, us"),
    lower("latency_p999_us", "latency p99.9, us"),
    lower("broker_cpu_seconds", "broker CPU seconds"),
];
const SINGLE_MESSAGES: &[Figure] = &[
    lower("broker_cpu_us_per_publish", "broker CPU per message, us"),
    lower("context_switches_per_publish", "context switches per message"),
    lower("ack_latency_p50_us", "PUBACK p50, us"),
    lower("latency_p99_us", "latency p99, us"),
    lower("cpu_percent_worker", "processor time of the workers, %"),
    lower("cpu_percent_hub", "processor time of the hub, %"),
    lower("cpu_percent_log", "processor time of the log writer, %"),
    lower("cpu_percent_link", "processor time of the link to other nodes, %"),
];
const CONNECT: &[Figure] = &[
    higher("connects_per_second", "connects/s"),
    higher("connects_per_broker_cpu_second", "connects per broker CPU second"),
];
const HANDSHAKES: &[Figure] = &[
    higher("connects_per_second", "handshakes/s"),
    higher("connects_per_broker_cpu_second", "handshakes per broker CPU second"),
];
const IDLE: &[Figure] = &[
    lower("rss_growth_bytes_per_connection", "resident bytes per connection"),
    higher("opened_per_second", "opened/s"),
    lower("broker_cpu_seconds", "broker CPU seconds while idle"),
];
const LASTING: &[Figure] =
    &[lower("rss_growth_bytes_per_connection", "lasting bytes per further connection")];
const CREDENTIALS: &[Figure] = &[
    lower("rss_growth_bytes_per_credential", "resident bytes per credential"),
    higher("imported_per_second", "stored/s"),
];
const CHANGED_ROLES: &[Figure] =
    &[lower("syncs_per_change", "synced writes per change"), lower("change_ms", "change until in force, ms")];
pub(super) const BACKLOG: &[Figure] = &[
    higher("stored_per_second", "stored/s"),
    higher("drained_per_second", "drained/s"),
    higher("drained_per_broker_cpu_second", "drained per broker CPU second"),
    lower("stored_rss_bytes", "resident bytes with the backlog"),
    lower("write_amplification", "bytes to disk per payload byte"),
];
const RESUME: &[Figure] = &[
    lower("resume_ms", "resume in the long log, ms"),
    lower("resume_broker_cpu_ms", "its broker CPU, ms"),
    lower("compare_resume_ms", "resume in the short log, ms"),
    lower("compare_resume_broker_cpu_ms", "its broker CPU, ms"),
    higher("stored_per_second", "stored/s"),
];
const RETAINED: &[Figure] = &[
    higher("set_per_second", "set/s"),
    higher("read_per_second", "read/s"),
    lower("broker_rss_bytes", "resident bytes"),
];
const FORWARDED: &[Figure] = &[
    higher("messages_per_second", "messages/s"),
    lower("broker_cpu_us_per_message", "broker CPU per message, us"),
];
const PAIRED: &[Figure] = &[
    higher("without_per_second", "per second without"),
    higher("with_per_second", "per second with"),
    higher("with_percent", "with, % of without"),
];

/// Each client has a rule of its own beside those of all.
const ACL: &str = "pattern readwrite load/#\npattern deny load/private/%c/#\n";

pub(super) const TABLE: &[Workload] = &[
    Workload {
        name: "qos0 fan-in 50 to 1",
        kind: LoadKind::FanIn,
        setup: Setup::Default,
        adjust: |_, _| {},
        figures: STEADY,
    },
    Workload {
        name: "qos0 fan-in 50 to 1 with rules",
        kind: LoadKind::FanIn,
        setup: Setup::Acl(ACL),
        adjust: |_, _| {},
        figures: STEADY,
    },
    Workload {
        name: "qos0 fan-out 1 to 200",
        kind: LoadKind::FanOut,
        setup: Setup::Default,
        adjust: |_, _| {},
        figures: STEADY,
    },
    Workload {
        name: "qos0 p2p 50",
        kind: LoadKind::P2p,
        setup: Setup::Default,
        adjust: |_, _| {},
        figures: STEADY,
    },
    Workload {
        name: "qos1 fan-in 50 to 1",
        kind: LoadKind::FanIn,
        setup: Setup::Default,
        adjust: windowed,
        figures: STEADY_ON_DISK,
    },
    Workload {
        name: "qos1 fan-in 50 to 1, 1 KiB",
        kind: LoadKind::FanIn,
        setup: Setup::Default,
        adjust: |load, quick| {
            windowed(load, quick);
            load.payload = 1_024;
        },
        figures: STEADY_ON_DISK,
    },
    Workload {
        name: "qos1 fan-in 50 to 1, 16 KiB",
        kind: LoadKind::FanIn,
        setup: Setup::Default,
        adjust: |load, quick| {
            windowed(load, quick);
            (load.payload, load.window) = (16 * 1_024, Some(500));
        },
        figures: STEADY_ON_DISK,
    },
    Workload {
        name: "qos1 fan-out 1 to 200",
        kind: LoadKind::FanOut,
        setup: Setup::Default,
        adjust: |load, quick| {
            windowed(load, quick);
            load.window = Some(50);
        },
        figures: STEADY_ON_DISK,
    },
    Workload {
        name: "qos1 p2p 50",
        kind: LoadKind::P2p,
        setup: Setup::Default,
        adjust: windowed,
        figures: STEADY_ON_DISK,
    },
    Workload {
        name: "qos1 p2p 50 durable",
        kind: LoadKind::P2p,
        setup: Setup::Default,
        adjust: |load, _| (load.qos, load.durable) = (1, true),
        figures: STEADY_ON_DISK,
    },
    Workload {
        name: "qos2 p2p 50",
        kind: LoadKind::P2p,
        setup: Setup::Default,
        adjust: |load, _| load.qos = 2,
        figures: STEADY_ON_DISK,
    },
    Workload {
        name: "qos0 p2p 50 at 2,000/s",
        kind: LoadKind::P2p,
        setup: Setup::Default,
        adjust: |load, _| load.rate = 2000,
        figures: PACED,
    },
    Workload {
        name: "qos1 p2p 50 at 2,000/s",
        kind: LoadKind::P2p,
        setup: Setup::Default,
        adjust: |load, _| (load.qos, load.rate) = (1, 2000),
        figures: PACED,
    },
    Workload {
        name: "qos1 single messages at 1,000/s",
        kind: LoadKind::P2p,
        setup: Setup::Default,
        adjust: |load, _| (load.qos, load.rate) = (1, 1000),
        figures: SINGLE_MESSAGES,
    },
    Workload {
        name: "connect clean",
        kind: LoadKind::Connect,
        setup: Setup::Default,
        adjust: |_, _| {},
        figures: CONNECT,
    },
    Workload {
        name: "idle clean 10,000",
        kind: LoadKind::Idle,
        setup: Setup::Default,
        adjust: idle,
        figures: IDLE,
    },
    Workload {
        name: "idle durable 10,000",
        kind: LoadKind::Idle,
        setup: Setup::Default,
        adjust: |load, quick| {
            idle(load, quick);
            (load.qos, load.durable) = (1, true);
        },
        figures: IDLE,
    },
    Workload {
        name: "idle durable 18,000, caches full",
        kind: LoadKind::Idle,
        setup: Setup::SmallCaches,
        adjust: idle_with_full_caches,
        figures: LASTING,
    },
    Workload {
        name: "backlog 100,000",
        kind: LoadKind::Backlog,
        setup: Setup::Default,
        adjust: |load, quick| {
            qos1(load, quick);
            load.messages = Some(if quick { 20_000 } else { 100_000 });
            load.publishers = Some(50);
        },
        figures: BACKLOG,
    },
    Workload {
        name: "resume 1,000 of 1,000,000 (100,000)",
        kind: LoadKind::Resume,
        setup: Setup::Default,
        adjust: |load, quick| {
            qos1(load, quick);
            load.messages = Some(if quick { 100_000 } else { 1_000_000 });
            load.compare = if quick { 10_000 } else { 100_000 };
            load.publishers = Some(50);
        },
        figures: RESUME,
    },
    Workload {
        name: "retained 10,000",
        kind: LoadKind::Retained,
        setup: Setup::Default,
        adjust: qos1,
        figures: RETAINED,
    },
    Workload {
        name: "qos0 fan-in 50 to 1 over TLS",
        kind: LoadKind::FanIn,
        setup: Setup::Listener(Transport::Tls),
        adjust: |_, _| {},
        figures: STEADY,
    },
    Workload {
        name: "qos0 fan-in 50 to 1 over WebSocket",
        kind: LoadKind::FanIn,
        setup: Setup::Listener(Transport::WebSocket),
        adjust: |_, _| {},
        figures: STEADY,
    },
    Workload {
        name: "connect clean over TLS",
        kind: LoadKind::Connect,
        setup: Setup::Listener(Transport::Tls),
        adjust: |_, _| {},
        figures: HANDSHAKES,
    },
    Workload {
        name: "idle clean 10,000 over TLS",
        kind: LoadKind::Idle,
        setup: Setup::Listener(Transport::Tls),
        adjust: idle,
        figures: IDLE,
    },
    Workload {
        name: "idle clean 10,000 over WebSocket",
        kind: LoadKind::Idle,
        setup: Setup::Listener(Transport::WebSocket),
        adjust: idle,
        figures: IDLE,
    },
    Workload {
        name: "credentials 1,000,000",
        kind: LoadKind::Idle,
        setup: Setup::Credentials,
        adjust: |_, _| {},
        figures: CREDENTIALS,
    },
    Workload {
        name: "role of 10,000 clients",
        kind: LoadKind::Idle,
        setup: Setup::ChangedRoles,
        adjust: idle,
        figures: CHANGED_ROLES,
    },
    Workload {
        name: "integration: http, one message a request",
        kind: LoadKind::FanIn,
        setup: Setup::Integration(IntegrationSetup::Http { messages_max: 1 }),
        adjust: |load, _| forwarded(load, 25_000.0),
        figures: FORWARDED,
    },
    Workload {
        name: "integration: http, batches of 100",
        kind: LoadKind::FanIn,
        setup: Setup::Integration(IntegrationSetup::Http { messages_max: 100 }),
        adjust: |load, _| forwarded(load, 300_000.0),
        figures: FORWARDED,
    },
    Workload {
        name: "integration: kafka, live",
        kind: LoadKind::FanIn,
        setup: Setup::Integration(IntegrationSetup::Kafka { is_backlog: false }),
        adjust: |load, _| forwarded(load, 400_000.0),
        figures: FORWARDED,
    },
    Workload {
        name: "integration: kafka, backlog 10,000,000",
        kind: LoadKind::Backlog,
        setup: Setup::Integration(IntegrationSetup::Kafka { is_backlog: true }),
        adjust: |load, quick| load.messages = Some(if quick { 1_000_000 } else { 10_000_000 }),
        figures: FORWARDED,
    },
    Workload {
        name: "integration: mqtt out",
        kind: LoadKind::FanIn,
        setup: Setup::Integration(IntegrationSetup::Mqtt),
        adjust: |load, _| forwarded(load, 300_000.0),
        figures: FORWARDED,
    },
    Workload {
        name: "integration: qos0 fan-in, none matches",
        kind: LoadKind::FanIn,
        setup: Setup::Integration(IntegrationSetup::NotMatching),
        adjust: |_, _| {},
        figures: PAIRED,
    },
    Workload {
        name: "integration: connect with events",
        kind: LoadKind::Connect,
        setup: Setup::Integration(IntegrationSetup::Events),
        adjust: |_, _| {},
        figures: PAIRED,
    },
];

/// As many messages as fill the duration at the rate that is the goal.
fn forwarded(load: &mut LoadArgs, goal_per_second: f64) {
    load.messages = Some((load.duration * goal_per_second) as u64);
}

fn qos1(load: &mut LoadArgs, _quick: bool) {
    load.qos = 1;
}

/// With so few messages on their way that their latency means something.
pub(super) fn windowed(load: &mut LoadArgs, _quick: bool) {
    (load.qos, load.inflight, load.window) = (1, 100, Some(5_000));
}

/// Seconds in which a node with [`Setup::SmallCaches`] finds that it is idle, flushes its memtables, and frees them.
const CACHE_EXPIRY_SECONDS: f64 = 5.0;

fn idle_with_full_caches(load: &mut LoadArgs, quick: bool) {
    load.qos = 1;
    load.durable = true;
    load.keeps_sessions = true;
    load.subscribers = Some(if quick { 2_000 } else { 18_000 });
    // More than a node keeps decoded, and with more events than it keeps of clients.
    load.fill_caches = if quick { 2_000 } else { 30_000 };
    if !quick {
        load.warmup = CACHE_EXPIRY_SECONDS;
        load.duration = CACHE_EXPIRY_SECONDS;
    }
}

fn idle(load: &mut LoadArgs, quick: bool) {
    load.subscribers = Some(if quick { 2000 } else { 10_000 });
    load.duration = load.duration.min(5.0);
}
