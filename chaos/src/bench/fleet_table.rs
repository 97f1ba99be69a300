//! The workloads of real fleets and real disks: many clients that seldom send, and syncs that take milliseconds.

use holdfast_chaos_load::{LoadArgs, Workload as LoadKind};

use super::table::{Figure, Setup, Workload, higher, lower};

const FLEET: &[Figure] = &[
    higher("messages_per_second", "messages/s"),
    higher("messages_per_broker_cpu_second", "messages per broker CPU second"),
    lower("latency_p50_us", "latency p50, us"),
    lower("latency_p99_us", "latency p99, us"),
    lower("ack_latency_p50_us", "PUBACK p50, us"),
    lower("lost_deliveries", "lost"),
];
/// A message counts once. The first figure shows whether the broker has kept up.
const FLEET_AT_RATE: &[Figure] = &[
    higher("delivered_per_second", "delivered/s"),
    lower("broker_cores", "broker cores"),
    lower("broker_cpu_us_per_publish", "broker CPU per message, us"),
    lower("latency_p50_us", "latency p50, us"),
    lower("latency_p99_us", "latency p99, us"),
    lower("ack_latency_p50_us", "PUBACK p50, us"),
    lower("lost_deliveries", "lost"),
];
const WINDOWS: &[Figure] = &[
    higher("messages_per_broker_cpu_second", "messages per broker CPU second"),
    lower("window_commits_per_message", "commits of windows per message"),
];
const REQUESTS: &[Figure] = &[
    lower("qos0_ms", "QoS 0, ms"),
    lower("subscribe_ms", "SUBSCRIBE, ms"),
    lower("qos1_ms", "QoS 1, ms"),
    lower("connect_ms", "CONNECT, ms"),
    lower("durable_subscribe_ms", "durable SUBSCRIBE, ms"),
    lower("durable_qos2_ms", "durable QoS 2, ms"),
];

pub(super) const FLEET_TABLE: &[Workload] = &[
    Workload {
        name: "fleet: fan-in 14,000 to 5 shared",
        kind: LoadKind::FanIn,
        setup: Setup::Default,
        adjust: |load, quick| {
            devices(load, if quick { 2_000 } else { 14_000 });
            (load.subscribers, load.shared, load.durable) = (Some(5), true, false);
        },
        figures: FLEET,
    },
    Workload {
        name: "fleet: pairs 7,000 durable",
        kind: LoadKind::P2p,
        setup: Setup::Default,
        adjust: pairs,
        figures: FLEET,
    },
    Workload {
        name: "fleet: trickle 500 durable at 500/s",
        kind: LoadKind::P2p,
        setup: Setup::Default,
        adjust: |load, _| devices(load, 500),
        figures: FLEET_AT_RATE,
    },
    Workload {
        name: "fleet: pairs 2,000 durable at 2,000/s",
        kind: LoadKind::P2p,
        setup: Setup::Default,
        adjust: |load, _| devices(load, 2_000),
        figures: FLEET_AT_RATE,
    },
    Workload {
        name: "fleet: pairs 7,000 durable at 20,000/s",
        kind: LoadKind::P2p,
        setup: Setup::Default,
        // The sockets of 20,000 pairs would not fit a limit of 20,000 open files.
        adjust: |load, quick| {
            pairs(load, quick);
            load.rate = 20_000;
        },
        figures: FLEET_AT_RATE,
    },
    Workload {
        name: "fleet: PUBACK after 50 ms",
        kind: LoadKind::P2p,
        setup: Setup::Default,
        adjust: |load, _| {
            devices(load, 2_000);
            load.ack_delay = 50;
        },
        figures: WINDOWS,
    },
    Workload {
        name: "fleet: broadcast to 3,000",
        kind: LoadKind::FanOut,
        setup: Setup::Default,
        adjust: |load, quick| {
            devices(load, 100);
            (load.qos, load.durable, load.rate, load.window) = (0, false, 1_000, Some(1_000));
            load.subscribers = Some(if quick { 300 } else { 3_000 });
        },
        figures: FLEET,
    },
    Workload {
        name: "fleet: one client awaits each PUBACK",
        kind: LoadKind::P2p,
        setup: Setup::Default,
        adjust: |load, _| (load.qos, load.publishers, load.inflight) = (1, Some(1), 1),
        figures: FLEET,
    },
    Workload {
        name: "sync of 2 ms: pairs 7,000 durable",
        kind: LoadKind::P2p,
        setup: Setup::SlowDisk { sync_micros: 2_000 },
        adjust: pairs,
        figures: FLEET,
    },
    Workload {
        name: "sync of 60 ms: at rest",
        kind: LoadKind::Latency,
        setup: Setup::SlowDisk { sync_micros: 60_000 },
        adjust: |_, _| {},
        figures: REQUESTS,
    },
    Workload {
        name: "sync of 60 ms: busy",
        kind: LoadKind::Latency,
        setup: Setup::SlowDisk { sync_micros: 60_000 },
        adjust: |load, _| {
            devices(load, 60);
            load.duration *= 2.0;
        },
        figures: REQUESTS,
    },
];

/// Each publisher sends one message of QoS 1 a second.
fn devices(load: &mut LoadArgs, count: usize) {
    (load.publishers, load.rate) = (Some(count), count as u64);
    (load.qos, load.fleet, load.durable) = (1, true, true);
}

fn pairs(load: &mut LoadArgs, quick: bool) {
    devices(load, if quick { 1_000 } else { 7_000 });
}
