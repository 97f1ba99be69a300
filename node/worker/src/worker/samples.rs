//! Values for the tests of a worker's parts.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use holdfast_codec::Version;
use holdfast_node_base::metrics::Counters;
use holdfast_node_base::routing::Routing;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_session::{Inbound, Lifetime, Outbound, Session, TopicAliases};

use super::connection::connections::Connections;
use super::context::environment::{Environment, Now, WorkerContext};
use super::{Settings, WorkerCounters};

impl WorkerContext {
    /// Worker 0 of 1 on node 1, which is the whole cluster. It has 4 partitions and 1 session group.
    pub(crate) fn sample() -> Self {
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
    pub(crate) fn sample() -> Self {
        let counters = WorkerCounters::new(Counters::new());
        let mut env = Self::new(WorkerContext::sample(), Arc::new(Settings::default()), counters);
        env.now = Now { monotonic: 1_000, wall: 50_000 };
        env
    }
}

impl Connections {
    pub(crate) fn sample() -> Self {
        Self::new(Environment::sample())
    }

    /// Adds a connection with an open session. `expiry` is its Session Expiry Interval, seconds.
    pub(crate) fn add_client(&mut self, client_id: &str, version: Version, expiry: u32) -> ConnectionKey {
        let key = self.insert(([127, 0, 0, 1], 9).into());
        let session = Session {
            client_id: client_id.into(),
            publisher: 1,
            group: self.env.context.route.session_group(client_id),
            epoch: 1,
            incarnation: 1,
            version,
            client: Default::default(),
            packet_max: u32::MAX,
            lifetime: Lifetime { expiry, resumed: false },
            subscriptions: Default::default(),
            requests: Default::default(),
            inbound: Inbound::default(),
            outbound: Outbound::clean(10),
            aliases: TopicAliases::default(),
        };
        self.open(key, session);
        key
    }
}
