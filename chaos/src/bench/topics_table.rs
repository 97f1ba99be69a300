//! Workloads whose publishers use many topics in turn, so that the broker has to keep their order across partitions.

use holdfast_chaos_load::{LoadArgs, Workload as LoadKind};

use super::table::{BACKLOG, STEADY, STEADY_ON_DISK, Setup, Workload, windowed};

/// Topics of each publisher.
const TOPICS: u32 = 64;

pub(super) const TOPICS_TABLE: &[Workload] = &[
    Workload {
        name: "64 topics: qos1 p2p 50",
        kind: LoadKind::P2p,
        setup: Setup::Default,
        adjust: acknowledged,
        figures: STEADY_ON_DISK,
    },
    Workload {
        name: "64 topics: qos1 fan-in 50 to 1",
        kind: LoadKind::FanIn,
        setup: Setup::Default,
        adjust: acknowledged,
        figures: STEADY_ON_DISK,
    },
    Workload {
        name: "64 topics: qos0 p2p 50",
        kind: LoadKind::P2p,
        setup: Setup::Default,
        adjust: |load, _| load.topics = TOPICS,
        figures: STEADY,
    },
    Workload {
        name: "64 topics: backlog 100,000",
        kind: LoadKind::Backlog,
        setup: Setup::Default,
        adjust: |load, quick| backlog(load, if quick { 20_000 } else { 100_000 }),
        figures: BACKLOG,
    },
    // It exceeds the tails of a worker, so the drain reads the log.
    Workload {
        name: "64 topics: backlog 1,000,000",
        kind: LoadKind::Backlog,
        setup: Setup::Default,
        adjust: |load, quick| backlog(load, if quick { 20_000 } else { 1_000_000 }),
        figures: BACKLOG,
    },
];

fn acknowledged(load: &mut LoadArgs, quick: bool) {
    windowed(load, quick);
    load.topics = TOPICS;
}

fn backlog(load: &mut LoadArgs, messages: u64) {
    (load.qos, load.topics, load.publishers) = (1, TOPICS, Some(50));
    load.messages = Some(messages);
}
