//! Whole nodes on virtual time, for tests of single rules. Nothing fails here unless a test says so.
//!
//! The nodes have the settings of real ones. They take turns, and time advances when none of them has work.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdfast_chaos_net::seed::Seed;
use holdfast_node::bootstrap::file_access;
use holdfast_node_base::clock::Clock;
use holdfast_node_channel::Request;
use holdfast_node_channel::query::Query;

use super::clock::{EPOCH_MS, Time};
use super::exchange::{ApiRequest, Exchange};
use super::host::Host;
use super::net::{NetworkSettings, SimNetwork};
use super::node::{Node, RESHAPED};
use super::node_config::NodeConfig;
use super::node_files::NodeFiles;
use super::socket::Socket;
use super::targets::Targets;
use super::trace;
use super::worker_thread::Sockets;

/// Time of a step in which something happens, in microseconds.
const BUSY_MICROS: u64 = 100;
/// Longest time of a step in which nothing happens, in microseconds.
const IDLE_MICROS_MAX: u64 = 5_000;
/// Time that a stopping node gets to hand over its leaders, and then to close its connections.
pub const STOP_PHASE: Duration = Duration::from_secs(1);

/// The nodes of one cluster, by their indexes from 0. The methods panic if a node fails.
pub struct Testbed {
    time: Arc<Time>,
    seed: Seed,
    hosts: Vec<Host>,
    network: Option<Arc<SimNetwork>>,
    sockets: Sockets,
    next_socket: u64,
    /// The servers that integrations call.
    pub targets: Arc<Targets>,
}

impl Testbed {
    /// The right date at the start, in ms since 1970.
    pub const EPOCH_MS: u64 = EPOCH_MS;

    /// Starts one node for each of these settings, which are TOML. They do not serve yet.
    pub fn start(settings: &[&str]) -> Self {
        Self::start_with_clocks(settings, 0)
    }

    /// The same with wall clocks that have this distance from the right time.
    pub fn start_with_clocks(settings: &[&str], ahead_ms: i64) -> Self {
        if std::env::var_os("TESTBED_TRACE").is_some() {
            trace::begin();
        }
        let mut seed = Seed::new(1);
        let time = Arc::new(Time::default());
        let targets = Arc::new(Targets::default());
        let first = NodeConfig::draw(&mut seed, None, false);
        let (network, configs) = if settings.len() > 1 {
            let network = SimNetwork::new(settings.len(), NetworkSettings::CALM, seed.branch());
            (Some(Arc::new(network)), first.of_founders(settings.len(), &mut seed))
        } else {
            (None, vec![first])
        };
        let mut hosts = Vec::new();
        for (at, (mut config, settings)) in configs.into_iter().zip(settings).enumerate() {
            config.use_files(NodeFiles::new(settings));
            config.use_shape_of_files();
            hosts.push(Host::new(config, &time, network.clone().map(|network| (network, at)), &targets));
        }
        let mut testbed =
            Self { time, seed, hosts, network, sockets: Sockets::new(), next_socket: 1, targets };
        for node in 0..settings.len() {
            testbed.set_clock(node, ahead_ms);
            testbed.restart(node);
        }
        testbed
    }

    /// Time since the start.
    pub fn now(&self) -> Duration {
        Duration::from_micros(self.time.micros())
    }

    /// The wall clock of a node, in ms since 1970.
    pub fn wall(&self, node: usize) -> u64 {
        self.hosts[node].environment.clock.wall()
    }

    /// Lets every thread of every node do its work once, and advances the time.
    pub fn step(&mut self) {
        let mut has_worked = false;
        for at in 0..self.hosts.len() {
            trace::turn(self.time.micros(), Some(at));
            match self.run_node(at) {
                Ok(worked) => has_worked |= worked,
                Err(error) if error == RESHAPED => {
                    self.end(at, true);
                    self.restart(at);
                }
                Err(error) => panic!("node {} has ended: {error}", at + 1),
            }
        }
        let next = self.network.as_ref().and_then(|network| network.next_event_at()).unwrap_or(u64::MAX);
        let idle = next.saturating_sub(self.time.micros()).clamp(BUSY_MICROS, IDLE_MICROS_MAX);
        self.time.advance(if has_worked { BUSY_MICROS } else { idle });
        self.network.iter().for_each(|network| network.update(self.time.micros()));
    }

    /// Returns whether the node had work, or has some in a moment.
    fn run_node(&mut self, at: usize) -> Result<bool, String> {
        let host = &mut self.hosts[at];
        let is_running = host.is_running();
        let Some(node) = host.node.as_mut().filter(|_| is_running) else { return Ok(false) };
        let own = self.sockets.iter().filter(|(_, socket)| socket.host == at);
        let readable: Vec<u64> =
            own.filter(|(_, socket)| node.readable(socket)).map(|(number, _)| *number).collect();
        let mut has_worked = !readable.is_empty();
        for number in readable {
            node.accept(number, &mut self.sockets);
            node.read(number, usize::MAX, &mut self.sockets);
        }
        for worker in 0..node.workers() {
            has_worked |= node.run_worker_turn(worker, &mut self.sockets);
        }
        has_worked |= node.hub_turn()?;
        has_worked |= node.catchup_turn_if_due()?;
        has_worked |= node.tasks_due() && node.tasks_turn();
        Ok(has_worked || node.has_woken_tasks() || node.is_writing())
    }

    /// Whether a node has a lease.
    pub fn is_serving(&self, node: usize) -> bool {
        self.hosts[node].is_serving()
    }

    /// Sends a request to the admin API of a node.
    pub fn request(&self, node: usize, request: ApiRequest) -> Exchange {
        self.node(node).request(request)
    }

    /// Opens an MQTT connection to a node, and returns its number. The workers of a node take turns.
    pub fn connect(&mut self, node: usize) -> u64 {
        let number = self.next_socket;
        self.next_socket += 1;
        let worker = number as usize % self.node(node).workers();
        self.sockets.insert(number, Socket::new(0, "", (node, worker)));
        number
    }

    /// Lets a new connection come through the listener with this name, and not through the first one.
    pub fn set_listener(&mut self, connection: u64, name: &str) {
        let node = self.socket(connection).host;
        let number = self.files(node).config.listeners.mqtt.iter().position(|listener| listener.name == name);
        self.socket(connection).listener = number.expect("the node has the listener") as u16;
    }

    /// Lets a new connection come from this address, and not from 127.0.0.1.
    pub fn set_address(&mut self, connection: u64, address: IpAddr) {
        self.socket(connection).address = address;
    }

    /// Plays the HTTP services of all providers. `service` makes the status and body of a response from the body of a request.
    pub fn answer_service_calls(&mut self, mut service: impl FnMut(&[u8]) -> (u16, Vec<u8>)) {
        for node in self.hosts.iter_mut().filter_map(|host| host.node.as_mut()) {
            node.answer_service_calls(&mut service);
        }
    }

    /// Sends bytes on a connection.
    pub fn send(&mut self, connection: u64, bytes: &[u8]) {
        self.socket(connection).to_worker.extend_from_slice(bytes);
    }

    /// Takes the bytes that have arrived on a connection. `None`: the node has closed it, and all are read.
    pub fn receive(&mut self, connection: u64) -> Option<Vec<u8>> {
        let socket = self.socket(connection);
        (!socket.is_finished()).then(|| std::mem::take(&mut socket.to_client))
    }

    /// Leaves a connection. Unless `is_noticed`, its node learns nothing of that.
    pub fn close(&mut self, connection: u64, is_noticed: bool) {
        let socket = self.socket(connection);
        socket.abandoned = true;
        socket.ended = is_noticed;
        self.sockets.retain(|_, socket| !(socket.abandoned && socket.accepted && socket.key.is_none()));
    }

    /// Kills a node. What it has written stays.
    pub fn kill(&mut self, node: usize) {
        self.end(node, false);
    }

    /// The first phase of a stop. Returns whether the integrations of the node have ended.
    pub fn stop_integrations(&mut self, node: usize) -> bool {
        self.node(node).stop_runner()
    }

    /// The second phase of a stop: the node hands over its leaders.
    pub fn hand_over(&mut self, node: usize) {
        self.node(node).ask(Query::HandOver { reply: tokio::sync::oneshot::channel().0 });
    }

    /// The third phase of a stop: the node closes its connections.
    pub fn stop_workers(&mut self, node: usize) {
        self.node(node).stop_workers();
    }

    /// The last phase of a stop: the node exits.
    pub fn exit(&mut self, node: usize) {
        if self.hosts.len() == 1
            && let Some(only) = self.hosts[node].node.take()
        {
            only.stop(&mut self.sockets).expect("the node stops");
        }
        self.end(node, true);
    }

    fn end(&mut self, node: usize, is_graceful: bool) {
        self.hosts[node].environment.disk.power_cut(usize::MAX);
        self.hosts[node].close(is_graceful);
        for socket in self.sockets.values_mut().filter(|socket| socket.host == node) {
            socket.key = None;
            socket.accepted = true;
        }
    }

    /// Starts a node that has ended.
    pub fn restart(&mut self, node: usize) {
        assert!(self.hosts[node].node.is_none(), "node {} runs", node + 1);
        while let Err(error) = self.hosts[node].open(self.seed.bits()) {
            assert_eq!(error, RESHAPED, "node {} cannot start", node + 1);
        }
    }

    /// Replaces the settings of a node, from its next start on.
    pub fn set_settings(&mut self, node: usize, settings: &str) {
        let files = self.files(node).with_settings(settings);
        self.hosts[node].config.use_files(files);
    }

    /// Lets a node act as one without replicas, from its next start on.
    pub fn ignore_local_replicas(&mut self, node: usize) {
        self.hosts[node].config.ignore_local_replicas = true;
    }

    /// Lets a node read its files of users, rules and secrets again.
    pub fn reload_access(&self, node: usize) {
        let access = file_access(&self.files(node).config).expect("the files are valid");
        self.node(node).send(Request::AccessFiles(Arc::new(access)));
    }

    /// Lets a node read `integrations.dir` at once, as SIGHUP does.
    pub fn reload_integrations(&self, node: usize) {
        self.node(node).reload_integrations();
    }

    /// The data directory of a node, without its log.
    pub fn data_dir(&self, node: usize) -> &Path {
        &self.files(node).config.data_dir
    }

    /// Freezes a node as SIGSTOP does, or lets it go on.
    pub fn set_frozen(&mut self, node: usize, is_frozen: bool) {
        self.hosts[node].frozen_until = if is_frozen { u64::MAX } else { 0 };
        self.network.iter().for_each(|network| network.freeze(node, is_frozen));
    }

    /// Cuts the link between two nodes, in both directions.
    pub fn cut(&self, one: usize, other: usize) {
        self.network().cut(one, other, u64::MAX);
        self.network().cut(other, one, u64::MAX);
    }

    /// Delays what one node sends to another.
    pub fn slow_down(&self, from: usize, to: usize, delay: Duration) {
        self.network().slow_down((from, to), u64::MAX, (delay.as_micros() as u64, 0));
    }

    /// Ends all cuts and delays.
    pub fn heal(&self) {
        self.network().heal();
    }

    /// Sets the wall clock of a node to this distance from the right time.
    pub fn set_clock(&self, node: usize, ahead_ms: i64) {
        self.hosts[node].environment.clock.jump(ahead_ms);
    }

    /// Lets the disk of a node report that it has no free space, or that it has.
    pub fn set_disk_full(&self, node: usize, is_full: bool) {
        self.hosts[node].environment.disk.set_full(is_full);
    }

    /// Gives the disk of a node a size. Only then does it count its bytes.
    pub fn set_disk_size(&self, node: usize, bytes: u64) {
        self.hosts[node].environment.disk.shrink(bytes);
    }

    /// Lets each sync of a node take this time longer.
    pub fn set_sync_time(&self, node: usize, time: Duration) {
        self.hosts[node].environment.disk.set_sync_micros(time.as_micros() as u64);
    }

    fn node(&self, node: usize) -> &Node {
        self.hosts[node].node.as_ref().unwrap_or_else(|| panic!("node {} does not run", node + 1))
    }

    fn files(&self, node: usize) -> &NodeFiles {
        self.hosts[node].config.files.as_ref().expect("each node has files")
    }

    fn network(&self) -> &SimNetwork {
        self.network.as_ref().expect("there are several nodes")
    }

    fn socket(&mut self, connection: u64) -> &mut Socket {
        self.sockets.get_mut(&connection).expect("the connection is not left")
    }
}
