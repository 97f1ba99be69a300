//! Values for the tests of a worker's parts.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use holdfast_node_base::metrics::Counters;
use holdfast_node_base::routing::Routing;
use holdfast_node_channel::shared_state::SharedState;

use super::counters::WorkerCounters;
use super::environment::{Environment, Now, WorkerContext};
use super::settings::Settings;

impl WorkerContext {
    /// Worker 0 of 1 on node 1, which is the whole cluster. It has 4 partitions and 1 session group.
    pub fn sample() -> Self {
        let route = Routing::new(4, 1);
        Self {
            worker: 0,
            workers: 1,
            node: 1,
            boot: 1,
            route,
            shared: Arc::new(SharedState::new(route, 1, true)),
            connected_clients: Arc::new(AtomicUsize::new(0)),
        }
    }
}

impl Environment {
    /// The surroundings of a worker in a test.
    pub fn sample() -> Self {
        let counters = WorkerCounters::new(Counters::new());
        let mut env = Self::new(WorkerContext::sample(), Arc::new(Settings::default()), counters);
        env.now = Now { monotonic: 1_000, group: 50_000 };
        env
    }
}
