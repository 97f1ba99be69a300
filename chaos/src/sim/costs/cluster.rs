//! A simulated cluster without faults, whose nodes have one worker each and take turns.

use std::sync::Arc;
use std::time::Duration;

use holdfast_chaos_net::seed::Seed;
use holdfast_node_channel::query::Query;
use holdfast_node_context::settings::Settings;

use crate::sim::clock::Time;
use crate::sim::host::Host;
use crate::sim::net::{NetworkSettings, SimNetwork};
use crate::sim::node::Node;
use crate::sim::node_config::{FixedTiming, NodeConfig};
use crate::sim::worker_thread::Sockets;

/// A step while nothing is timed exactly.
pub(super) const STEP_MICROS: u64 = 20_000;
/// Time of a phase, unless its work takes longer, and the time after which it has failed.
pub(super) const PHASE_MICROS: u64 = 3_000_000;
pub(super) const PHASE_MICROS_MAX: u64 = 300_000_000;

pub(super) struct ClusterPlan {
    pub(super) nodes: usize,
    pub(super) partitions: u16,
    pub(super) session_groups: u16,
    /// See [`NodeConfig::is_fleet`].
    pub(super) is_fleet: bool,
    pub(super) timing: Option<FixedTiming>,
}

pub(super) struct Cluster {
    pub(super) time: Arc<Time>,
    pub(super) network: Arc<SimNetwork>,
    pub(super) nodes: Vec<Node>,
    pub(super) sockets: Sockets,
}

impl ClusterPlan {
    fn node_config(&self, seed: &mut Seed) -> NodeConfig {
        let mut config = NodeConfig::draw(seed, None, false);
        config.identity.partitions = self.partitions;
        config.identity.session_groups = self.session_groups;
        config.identity.routing_rules.clear();
        config.limits.age = Duration::from_secs(3_600);
        let mut settings = Settings {
            receive_maximum: u16::MAX,
            outstanding_bytes_max: 1 << 24,
            ..(*config.settings).clone()
        };
        if self.timing.is_some() {
            // The tiny limits of other simulations would decide the batches.
            settings.inflight_max = u16::MAX;
            settings.out_bytes_max = 1 << 20;
            settings.outputs_bytes_max = 1 << 28;
        }
        NodeConfig {
            settings: Arc::new(settings),
            log: Default::default(),
            workers: 1,
            step: None,
            is_fleet: self.is_fleet,
            timing: self.timing,
            ..config
        }
    }
}

impl Cluster {
    /// Starts the nodes, and waits until all replicas and leaders are in their places.
    pub(super) fn found(plan: &ClusterPlan) -> Result<Self, String> {
        let (mut seed, time, count) = (Seed::new(1), Arc::new(Time::default()), plan.nodes);
        let configs = plan.node_config(&mut seed).of_founders(count, &mut seed);
        let network = Arc::new(SimNetwork::new(count, NetworkSettings::CALM, seed.branch()));
        let mut nodes = Vec::new();
        for (at, config) in configs.into_iter().enumerate() {
            let mut host = Host::new(config, &time, Some((Arc::clone(&network), at)), &Arc::default());
            host.open(seed.bits())?;
            nodes.extend(host.node);
        }
        let mut cluster = Self { time, network, nodes, sockets: Sockets::new() };
        // Two looks in a row, because moves are planned a moment after the founding.
        while !(cluster.is_placed()? && cluster.is_placed()?) {
            if cluster.time.micros() > PHASE_MICROS_MAX {
                return Err("the replicas have not reached their nodes".to_owned());
            }
        }
        Ok(cluster)
    }

    fn is_placed(&mut self) -> Result<bool, String> {
        let (reply, mut answer) = tokio::sync::oneshot::channel();
        self.nodes[0].ask(Query::Cluster { reply });
        for _ in 0..PHASE_MICROS / STEP_MICROS {
            self.advance(STEP_MICROS);
            self.run_turns(|_| {})?;
        }
        let view = answer.try_recv().map_err(|error| error.to_string())?;
        Ok(self.nodes.iter().all(Node::is_serving)
            && view.moves.running + view.moves.waiting == 0
            && view.partitions.iter().all(|one| one.leader.is_some() && one.leader == one.preferred_leader))
    }

    pub(super) fn advance(&self, micros: u64) {
        self.time.advance(micros);
        self.network.update(self.time.micros());
    }

    /// Lets the worker of a socket read all of it.
    pub(super) fn read(&mut self, number: u64) {
        let node = &mut self.nodes[self.sockets[&number].host];
        node.accept(number, &mut self.sockets);
        node.read(number, usize::MAX, &mut self.sockets);
    }

    /// Runs each thread of each node. `on_write` gets the number of each socket that a worker writes to.
    pub(super) fn run_turns(&mut self, mut on_write: impl FnMut(u64)) -> Result<(), String> {
        for node in &mut self.nodes {
            // The first choice runs the timers, if they are due.
            let mut choice = 3;
            loop {
                node.next_written_socket(0).into_iter().for_each(&mut on_write);
                if !node.worker_turn(0, choice, &mut self.sockets) && choice == 1 {
                    break;
                }
                choice = 1;
            }
            node.hub_turn()?;
            if node.catchup_due() {
                node.catchup_turn()?;
            }
        }
        Ok(())
    }

    pub(super) fn sum(&self, count: impl Fn(&Node) -> u64) -> u64 {
        self.nodes.iter().map(count).sum()
    }
}
