//! State of one simulation: nodes with their disks, clients, and the sockets between them.

use std::any::Any;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use holdfast_chaos_checkers::history::{EventKind, OrderEvent};
use holdfast_chaos_net::seed::Seed;

use super::client::Client;
use super::clock::Time;
use super::features::Features;
use super::host::{Host, Presence};
use super::isolation::Isolations;
use super::net::{NetworkSettings, SimNetwork};
use super::node::{Node, RESHAPED};
use super::node_config::NodeConfig;
use super::order_observer::OrderObserver;
use super::owner::{Owner, Owners};
use super::raft::{self, KnownCommits};
use super::recorder::{ConnectionRef, Recorder};
use super::reshapes::Reshapes;
use super::scenario::Scenario;
use super::socket::Socket;
use super::targets::Targets;
use super::webhook::Webhook;
use super::worker_thread::Sockets;
use super::{Sim, cast, devices, scenario, trace};

/// Totals that are not in the history.
#[derive(Clone, Debug, Default)]
pub(super) struct Counts {
    pub(super) crashes: u32,
    pub(super) failed_starts: u32,
    pub(super) stops: u32,
    pub(super) takeovers: u32,
    pub(super) jumps: u32,
    pub(super) cuts: u32,
    pub(super) entries: u64,
    /// Number of injected faults, by kind.
    pub(super) fault_counts: BTreeMap<&'static str, u64>,
}

impl Counts {
    /// Counts a fault.
    pub(super) fn add(&mut self, what: &'static str) {
        *self.fault_counts.entry(what).or_default() += 1;
    }
}

/// What stays the same throughout a simulation.
pub(super) struct Conditions {
    scenario: Scenario,
    /// Whether disks may become full.
    pub(super) may_be_full: bool,
    /// Index of the only node whose wall clock may be wrong.
    pub(super) skewed: usize,
}

impl Conditions {
    /// Whether the publishers are devices with bursts.
    pub(super) fn has_devices(&self) -> bool {
        !matches!(
            self.scenario,
            Scenario::Standard | Scenario::Kafka | Scenario::ThinLink | Scenario::Crossings
        )
    }
}

pub(super) struct World {
    pub(super) seed: Seed,
    pub(super) time: Arc<Time>,
    pub(super) hosts: Vec<Host>,
    /// The network between the nodes; `None` on a single node.
    pub(super) network: Option<Arc<SimNetwork>>,
    pub(super) sockets: Sockets,
    next_socket: u64,
    pub(super) clients: Vec<Client>,
    /// The target of the integration, if there is one.
    pub(super) webhook: Option<Webhook>,
    pub(super) recorder: Recorder,
    pub(super) counts: Counts,
    pub(super) owners: Owners,
    pub(super) conditions: Conditions,
    pub(super) isolations: Isolations,
    pub(super) reshapes: Reshapes,
    known: KnownCommits,
    pub(super) order: OrderObserver,
    /// Failures that are no violations of a promise.
    pub(super) failures: Vec<String>,
}

impl World {
    /// Whether no client has anything open, and no node will send a message later.
    pub(super) fn is_idle(&self) -> bool {
        let mut nodes = self.hosts.iter().filter_map(|host| host.node.as_ref());
        self.clients.iter().all(|client| client.is_idle()) && !nodes.any(|node| node.has_delayed_message())
    }

    pub(super) fn new(sim: &Sim) -> World {
        let (mut seed, nodes) = (Seed::new(sim.seed), usize::from(sim.nodes));
        let mut config = NodeConfig::draw(&mut seed, sim.fault, sim.ignore_local_replicas);
        config.has_kafka = sim.scenario == Scenario::Kafka;
        config.is_fleet = nodes > 1 && sim.seed % 5 == 4;
        if sim.scenario == Scenario::ThinLink {
            config.allow_flood();
        } else if sim.fault.is_none() {
            // A planted fault keeps the storm that is known to reveal it.
            config.draw_tiny_sizes(sim.seed);
        }
        let time = Arc::new(Time::default());
        let is_narrow = sim.ignore_local_replicas && seed.below(2) == 0;
        let may_be_full = seed.below(2) == 0
            && matches!(sim.scenario, Scenario::Standard | Scenario::OrderFaults | Scenario::Crossings);
        let (mut history, clients) = match sim.scenario {
            Scenario::Standard | Scenario::Kafka | Scenario::ThinLink => {
                let mut history = scenario::facts(nodes);
                if is_narrow {
                    scenario::narrow_filters(&mut history);
                }
                let clients = scenario::clients(&history, may_be_full, &mut seed);
                (history, clients)
            }
            Scenario::Crossings => {
                let features = Features::draw(sim);
                features.configure(&mut config);
                cast::populate(&features, nodes, &mut seed)
            }
            _ => {
                devices::configure(&mut config, sim.scenario, &mut seed);
                devices::populate(sim.scenario, may_be_full, &mut seed)
            }
        };
        history.nodes = nodes as u16;
        history.clients = clients.iter().map(|client| client.name.clone()).collect();
        let targets = Arc::new(Targets::default());
        let (network, hosts) = if nodes > 1 {
            // A planted fault that loses writes has to reach its checker, and not end in a refused node.
            let checks_lineage = sim.scenario == Scenario::ThinLink && sim.fault.is_none();
            let settings = NetworkSettings { checks_lineage, ..NetworkSettings::draw(&mut seed) };
            let network = Arc::new(SimNetwork::new(nodes, settings, seed.branch()));
            let configs = config.of_cluster(nodes, &mut seed).into_iter().enumerate();
            let host = |(at, config)| Host::new(config, &time, Some((Arc::clone(&network), at)), &targets);
            let hosts = configs.map(host).collect();
            (Some(network), hosts)
        } else {
            (None, vec![Host::new(config, &time, None, &targets)])
        };
        let skewed = if nodes > 1 { seed.below(nodes as u64) as usize } else { 0 };
        World {
            recorder: Recorder::new(Arc::clone(&time), history),
            hosts,
            network,
            sockets: Sockets::new(),
            next_socket: 1,
            clients,
            webhook: None,
            counts: Counts::default(),
            owners: Owners::default(),
            failures: Vec::new(),
            conditions: Conditions { scenario: sim.scenario, may_be_full, skewed },
            isolations: Isolations::default(),
            reshapes: Reshapes::draw(sim),
            known: KnownCommits::default(),
            order: OrderObserver::default(),
            seed,
            time,
        }
    }

    pub(super) fn now(&self) -> u64 {
        self.time.micros()
    }

    /// Records which nodes are lost, and starts those that are down and due.
    pub(super) fn start_nodes(&mut self) {
        self.order.record_lost_nodes(&self.hosts, &mut self.recorder);
        for host in 0..self.hosts.len() {
            let one = &self.hosts[host];
            if one.node.is_some() || self.now() < one.start_at || one.presence != Presence::Member {
                continue;
            }
            let seed = self.seed.bits();
            trace::turn(self.now(), Some(host));
            self.recorder.order(OrderEvent::Started(host as u16));
            match self.hosts[host].open(seed) {
                Ok(()) => self.read_log(host),
                Err(error) => {
                    self.counts.failed_starts += 1;
                    self.node_ended(host, &error);
                }
            }
        }
    }

    /// A node has ended by itself, which is a failure unless its disk has failed or it has a new shape.
    pub(super) fn node_ended(&mut self, host: usize, error: &str) {
        tracing::debug!("the node has ended: {error}");
        if error == RESHAPED {
            self.counts.add("starts with a new shape");
            self.reshapes.record_new_shape(&self.hosts[host], &mut self.recorder);
        } else if !self.hosts[host].environment.disk.may_fail() {
            self.failures.push(format!("node {} ended by itself: {error}", host + 1));
        }
        self.crash(host);
    }

    /// Kills a node or cuts its power. Unsynced writes are lost, completely or in part.
    pub(super) fn crash(&mut self, host: usize) {
        self.counts.crashes += 1;
        self.recorder.record(EventKind::Killed(self.counts.crashes));
        let kept = if self.seed.below(3) == 0 { usize::MAX } else { self.seed.below(6) as usize };
        if self.hosts[host].environment.disk.power_cut(kept) {
            self.counts.add("power cuts that lost unsynced writes");
        }
        self.hosts[host].close(false);
        self.drop_sockets(host);
        self.hosts[host].start_at = self.now() + self.seed.below(100_000);
    }

    /// Lets the operator request a reshape, now and then in the `steps` of a storm.
    pub(super) fn inject_reshape(&mut self, steps: u64) {
        let now = self.now();
        self.reshapes.inject(now, steps, &self.hosts, &mut self.recorder);
    }

    /// Stops the only node of the cluster gracefully. It starts again later.
    pub(super) fn stop(&mut self) {
        let Some(node) = self.hosts[0].node.take() else { return };
        self.counts.stops += 1;
        self.recorder.record(EventKind::Weather("the node is asked to stop"));
        let stopped = node.stop(&mut self.sockets);
        self.drop_sockets(0);
        match stopped {
            Ok(()) => drop(self.hosts[0].environment.disk.power_cut(0)),
            Err(error) => self.node_ended(0, &error),
        }
        self.hosts[0].start_at = self.now() + self.seed.below(100_000);
    }

    /// Closes the sockets of a node. Part of its output may still reach the clients.
    pub(super) fn drop_sockets(&mut self, host: usize) {
        for (number, socket) in self.sockets.iter_mut().filter(|(_, socket)| socket.host == host) {
            if std::mem::take(&mut socket.open) {
                self.owners.closed(&socket.client_id, *number, &mut self.recorder);
            }
            (socket.key, socket.accepted) = (None, true);
            let kept = self.seed.below(socket.to_client.len() as u64 + 1) as usize;
            socket.to_client.truncate(kept);
            socket.to_worker.clear();
        }
    }

    /// Connects a client to one of the nodes. Returns false if it cannot connect.
    pub(super) fn connect(&mut self, client: usize) -> bool {
        let avoids = self.clients[client].avoids;
        let accepts_clients = |host: &usize| self.hosts[*host].accepts_clients() && avoids != Some(*host);
        let hosts: Vec<usize> = (0..self.hosts.len()).filter(accepts_clients).collect();
        let host = match (&*hosts, self.clients[client].only_node) {
            ([], _) => return false,
            (hosts, Some(home)) if hosts.contains(&home) => home,
            (_, Some(_)) => return false,
            ([one], None) => *one,
            (hosts, None) => hosts[self.seed.below(hosts.len() as u64) as usize],
        };
        let Some(node) = &self.hosts[host].node else { return false };
        if self.clients[client].socket().is_some() || self.clients[client].retired {
            return false;
        }
        let number = self.next_socket;
        self.next_socket += 1;
        let worker = self.seed.below(node.workers() as u64) as usize;
        let mut socket = Socket::new(client, &self.clients[client].name, (host, worker));
        self.recorder.current =
            ConnectionRef { client: client as u16, connection: number, node: host as u16 };
        self.order.connecting(self.recorder.current, &mut self.recorder);
        socket.to_worker = self.clients[client].connect(number, &mut self.recorder);
        self.sockets.insert(number, socket);
        true
    }

    /// Disconnects the clients with a Will Delay permanently, so that their wills become due.
    pub(super) fn end_delayed_wills(&mut self) {
        for client in 0..self.clients.len() {
            let patient = self.clients[client].will_message.as_ref().is_some_and(|will| will.delay > 0);
            if patient && self.failures.is_empty() {
                self.clients[client].retired = true;
                self.disconnect(client, true, true);
            }
        }
    }

    /// Disconnects a client. `ended`: the worker learns of it. `arrives`: all sent bytes reach the worker, not only a
    /// part.
    pub(super) fn disconnect(&mut self, client: usize, ended: bool, arrives: bool) {
        let Some(number) = self.clients[client].socket() else { return };
        if !self.clients[client].is_online() {
            self.order.left_unanswered(client);
        }
        self.clients[client].disconnected(&mut self.recorder);
        let Some(socket) = self.sockets.get_mut(&number) else { return };
        (socket.abandoned, socket.ended) = (true, ended);
        if !arrives {
            let kept = self.seed.below(socket.to_worker.len() as u64 + 1) as usize;
            socket.to_worker.truncate(kept);
        }
    }

    /// Adds a client.
    pub(super) fn add_client(&mut self, client: Client) {
        self.recorder.history.clients.push(client.name.clone());
        self.clients.push(client);
    }

    /// The worker accepts a connection and reads from it.
    pub(super) fn serve(&mut self, number: u64, bytes: usize) {
        let Some(host) = self.sockets.get(&number).map(|socket| socket.host) else { return };
        let Some(node) = &mut self.hosts[host].node else { return };
        if self.sockets.get(&number).is_some_and(|socket| !socket.accepted) {
            node.accept(number, &mut self.sockets);
        }
        node.read(number, bytes, &mut self.sockets);
        self.record_sessions(host);
    }

    /// Runs one part of a worker's turn. Returns false if there was no work.
    pub(super) fn run_worker(&mut self, host: usize, worker: usize, choice: u64) -> bool {
        trace::turn(self.now(), Some(host));
        let Some(node) = &mut self.hosts[host].node else { return false };
        let (number, sockets) = (worker % node.workers(), &mut self.sockets);
        let worked = catch_unwind(AssertUnwindSafe(|| node.worker_turn(number, choice, sockets)));
        self.record_sessions(host);
        worked.unwrap_or_else(|panic| self.panicked(host, &*panic))
    }

    /// Runs one turn of a hub. Returns false if there was no work.
    pub(super) fn run_hub(&mut self, host: usize) -> bool {
        trace::turn(self.now(), Some(host));
        let Some(node) = &mut self.hosts[host].node else { return false };
        let breaks = || self.network.as_ref().map(|network| network.frame_counts().breaks);
        let (breaks_before, was_serving) = (breaks(), node.is_serving());
        let turned = catch_unwind(AssertUnwindSafe(|| node.hub_turn()));
        if node.is_serving() && !was_serving {
            self.recorder.order(OrderEvent::Started(host as u16));
        }
        if breaks() != breaks_before {
            self.recorder.order(OrderEvent::LinkBroken);
        }
        // A read can reveal damage, which would change the course of the standard scenario.
        if self.conditions.has_devices() {
            self.order.record_stored(node, &mut self.recorder);
        }
        self.record_new_leaders();
        match turned {
            Ok(turned) => self.turned(host, Some(turned)),
            Err(panic) => self.panicked(host, &*panic),
        }
    }

    fn panicked(&mut self, host: usize, panic: &(dyn Any + Send)) -> bool {
        self.failures.push(format!("node {} panicked: {}", host + 1, panic_message(panic)));
        self.crash(host);
        true
    }

    /// Records leaders that were seen for the first time.
    fn record_new_leaders(&mut self) {
        let leads = self.network.as_ref().map(|network| network.take_new_leaders()).unwrap_or_default();
        if leads.is_empty() {
            return;
        }
        let disks: Vec<_> = self.hosts.iter().map(|host| Arc::clone(&host.environment.disk)).collect();
        if let Err(error) = self.known.record_leaders(leads, &disks, &mut self.recorder) {
            self.failures.push(error.to_string());
        }
    }

    /// Records the entries on all disks.
    pub(super) fn read_disks(&mut self) {
        for (node, host) in (0u16..).zip(&self.hosts) {
            if let Err(error) = raft::record_entries(node, &*host.environment.disk, &mut self.recorder) {
                self.failures.push(error);
            }
        }
    }

    /// Runs one turn of the admin API, the runner and the reader of the history.
    pub(super) fn run_tasks(&mut self, host: usize) {
        trace::turn(self.now(), Some(host));
        let Some(node) = &mut self.hosts[host].node else { return };
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| node.tasks_turn())) {
            self.panicked(host, &*panic);
        }
        self.webhook.iter_mut().for_each(|webhook| webhook.turn(&mut self.recorder));
    }

    /// Runs one turn of a log reader. Returns false if there was no work.
    pub(super) fn run_catchup(&mut self, host: usize) -> bool {
        let turned = self.hosts[host].node.as_mut().map(Node::catchup_turn);
        self.turned(host, turned)
    }

    fn turned(&mut self, host: usize, turned: Option<Result<bool, String>>) -> bool {
        match turned {
            None => false,
            Some(Ok(worked)) => worked,
            Some(Err(error)) => {
                self.node_ended(host, &error);
                true
            }
        }
    }

    fn record_sessions(&mut self, host: usize) {
        let Some(node) = &mut self.hosts[host].node else { return };
        self.order.record_timeouts((host, node), &self.clients, &self.sockets, &mut self.recorder);
        for (connection, epoch) in node.changed_sessions(&mut self.sockets) {
            let client = &self.sockets[&connection].client_id;
            match epoch {
                Some(epoch) => {
                    self.owners.opened(client, Owner { host, connection, epoch }, &mut self.recorder);
                    self.order.opened(connection, &self.sockets[&connection], &mut self.recorder);
                }
                None => {
                    self.owners.closed(client, connection, &mut self.recorder);
                    self.order.closed(connection, &self.sockets[&connection], &mut self.recorder);
                }
            }
        }
    }

    /// A client reads up to `bytes` from its socket, and answers.
    pub(super) fn receive(&mut self, number: u64, bytes: usize) {
        let Some(socket) = self.sockets.get_mut(&number) else { return };
        if socket.abandoned {
            if socket.is_finished() || socket.accepted && socket.key.is_none() {
                self.sockets.remove(&number);
            }
            return;
        }
        trace::turn(self.time.micros(), None);
        let current =
            ConnectionRef { client: socket.client as u16, connection: number, node: socket.host as u16 };
        self.recorder.current = current;
        let client = &mut self.clients[socket.client];
        let read: Vec<u8> = socket.to_client.drain(..bytes.min(socket.to_client.len())).collect();
        let mut out = Vec::new();
        let heard = client.input(&read, &mut out, &mut self.recorder);
        client.send_due(&mut out, &mut self.recorder);
        socket.to_worker.extend_from_slice(&out);
        let finished = socket.is_finished();
        let at = socket.client;
        match heard {
            Ok(true) if !finished => {}
            Ok(_) => self.connection_closed(at, number),
            Err(fault) => {
                self.failures.push(fault);
                self.connection_closed(at, number);
            }
        }
    }

    fn connection_closed(&mut self, client: usize, number: u64) {
        self.disconnect(client, true, true);
        let pause = self.seed.below(50_000);
        self.clients[client].reconnect_at = self.now() + pause + self.clients[client].restart_micros;
        if self.sockets.get(&number).is_some_and(|socket| socket.accepted && socket.key.is_none()) {
            self.sockets.remove(&number);
        }
    }

    /// Publishes one message or burst, if the client is a connected publisher. Returns whether it did.
    pub(super) fn publish(&mut self, client: usize) -> bool {
        let client = &mut self.clients[client];
        let socket = client.socket().filter(|_| client.is_online());
        let Some(publisher) = client.role.publisher_mut() else { return false };
        let Some(socket) = socket else {
            publisher.enqueue();
            return false;
        };
        let mut out = Vec::new();
        self.recorder.current.connection = socket;
        publisher.publish(&mut out, &mut self.recorder);
        if let Some(socket) = self.sockets.get_mut(&socket) {
            socket.to_worker.extend_from_slice(&out);
        }
        !out.is_empty()
    }

    /// Reads new entries of a node's log; after a start, all of them.
    pub(super) fn read_log(&mut self, host: usize) {
        if self.hosts.len() > 1
            && self.hosts[host].node.is_some()
            && let Err(error) =
                raft::record_derived(host as u16, &*self.hosts[host].environment.disk, &mut self.recorder)
        {
            self.failures.push(error);
        }
        match self.hosts[host].read_log() {
            Ok(sums) => {
                self.counts.entries += sums.len() as u64;
                for (partition, offset, sum) in sums {
                    self.recorder.record(EventKind::Entry { partition, offset, sum });
                }
            }
            Err(error) => self.failures.push(error),
        }
    }

    /// Cluster of one: every part does its work once, without faults, and time advances.
    pub(super) fn run_all_once(&mut self, micros: u64) {
        self.start_nodes();
        for client in 0..self.clients.len() {
            if self.now() >= self.clients[client].reconnect_at {
                self.connect(client);
            }
        }
        let numbers: Vec<u64> = self.sockets.keys().copied().collect();
        numbers.iter().for_each(|number| self.serve(*number, usize::MAX));
        self.run_workers(true);
        self.run_hub(0);
        self.run_catchup(0);
        self.run_workers(false);
        numbers.iter().for_each(|number| self.receive(*number, usize::MAX));
        self.time.advance(micros);
    }

    fn run_workers(&mut self, tick: bool) {
        for worker in 0..self.hosts[0].node.as_ref().map_or(0, Node::workers) {
            self.run_worker(0, worker, if tick { 0 } else { 1 });
            self.run_worker(0, worker, 1);
            for _ in 0..200 {
                self.run_worker(0, worker, 1);
                if self.hosts[0].node.as_mut().is_none_or(|node| node.worker_idle(worker)) {
                    break;
                }
            }
        }
    }
}

/// Message of a panic.
fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_else(|| "unknown".to_owned())
}
