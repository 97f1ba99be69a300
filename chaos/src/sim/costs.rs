//! Counts what the nodes of a large simulated cluster do for their clients. There are no faults, and all nodes take turns.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use holdfast_node::admin::Query;
use holdfast_node::worker::Settings;

use super::clock::Time;
use super::host::Host;
use super::net::{NetworkSettings, SimNetwork};
use super::node::Node;
use super::node_config::NodeConfig;
use super::socket::Socket;
use super::worker_thread::Sockets;
use crate::seed::Seed;
use crate::wire::{self, Ack, Connect, Level, Packet, Publish};

const STEP_MICROS: u64 = 20_000;
/// Time of a phase, unless its work takes longer, and the time after which it has failed.
const PHASE_MICROS: u64 = 3_000_000;
const PHASE_MICROS_MAX: u64 = 300_000_000;
/// Steps over which the devices of a phase begin.
const ARRIVAL_STEPS: usize = 10;
/// The full load, as in the benchmark `qos1 p2p 50`: its pairs, the messages in flight, and all messages.
const PAIRS: usize = 50;
const IN_FLIGHT: usize = 5_000;
const MESSAGES: usize = 60_000;
/// Its steps are as short as a fast sync, and bring so many messages at most.
const LOAD_STEP_MICROS: u64 = 500;
const LOAD_STEP_MESSAGES: usize = 500;

/// Arguments of `holdfast-chaos costs`.
#[derive(Args, Clone, Debug)]
pub struct CostsArgs {
    /// Sizes of the clusters
    #[arg(long, value_delimiter = ',', default_value = "10,25,40", value_parser = clap::value_parser!(u16).range(3..=64))]
    nodes: Vec<u16>,
    /// Partitions
    #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u16).range(1..=1024))]
    partitions: u16,
    /// Session groups
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u16).range(1..=512))]
    session_groups: u16,
    /// Devices per node; each has its own topic, and all share one wildcard filter
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u16).range(1..))]
    clients: u16,
    /// Count per 1,000 messages of 50 busy pairs instead
    #[arg(long, conflicts_with = "clients")]
    full_load: bool,
}

/// What each device does in a phase, and how many answers it gets.
type Phase = (&'static str, fn(&mut Cluster, usize), usize);
const PHASES: [Phase; 6] = [
    ("connect", |cluster, device| cluster.connect(device, device), 1),
    (
        "subscribe",
        |cluster, device| {
            wire::subscribe(
                cluster.output(device),
                Level::V5,
                1,
                &[(&format!("down/{device}"), 1), ("all/#", 1)],
            )
        },
        1,
    ),
    ("rest", |_, _| {}, 0),
    ("leave", |cluster, device| wire::disconnect(cluster.output(device)), 0),
    ("publish", Cluster::publish_to, 1),
    ("resume", |cluster, device| cluster.connect(device, device + 1), 2),
];

struct Cluster {
    time: Arc<Time>,
    network: Arc<SimNetwork>,
    nodes: Vec<Node>,
    /// A device has the socket of its number. Behind them is a publisher for each node.
    sockets: Sockets,
    devices: usize,
    /// Successful CONNACKs, SUBACKs and PUBACKs, and messages.
    answers: usize,
}

impl CostsArgs {
    /// Writes a table with the mean counts of a node.
    ///
    /// # Errors
    /// [`io::Error`] if a node fails, or a device misses an answer.
    pub fn run(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.full_load { self.count_full_load(out) } else { self.count_phases(out) }
    }

    fn count_full_load(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "| nodes | frames | entries | syncs |\n|{}", " --- |".repeat(4))?;
        for &nodes in &self.nodes {
            let counts = Cluster::found(self, nodes.into(), false)
                .and_then(Cluster::run_full_load)
                .map_err(io::Error::other)?;
            let [frames, entries, syncs] = counts.map(|count| count as f64 * 1e3 / MESSAGES as f64);
            writeln!(out, "| {nodes} | {frames:.0} | {entries:.0} | {syncs:.1} |")?;
        }
        Ok(())
    }

    fn count_phases(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(
            out,
            "| nodes | phase | seconds | frames | entries | queries | reads |\n|{}",
            " --- |".repeat(7)
        )?;
        for &nodes in &self.nodes {
            let mut cluster = Cluster::found(self, nodes.into(), false).map_err(io::Error::other)?;
            for (name, act, answers) in PHASES {
                let (began, before) = (cluster.time.micros(), cluster.counts());
                cluster
                    .run_phase(act, answers)
                    .map_err(|error| io::Error::other(format!("{name}: {error}")))?;
                let counts = cluster
                    .counts()
                    .into_iter()
                    .zip(before)
                    .map(|(after, before)| (after.saturating_sub(before) / u64::from(nodes)).to_string());
                let seconds = (cluster.time.micros() - began) as f64 / 1e6;
                writeln!(
                    out,
                    "| {nodes} | {name} | {seconds:.1} | {} |",
                    Vec::from_iter(counts).join(" | ")
                )?;
            }
        }
        Ok(())
    }
}

impl Cluster {
    fn found(args: &CostsArgs, count: usize, is_fleet: bool) -> Result<Self, String> {
        let (mut seed, time) = (Seed::new(1), Arc::new(Time::default()));
        let mut config = NodeConfig::draw(&mut seed, None, false);
        (config.identity.partitions, config.identity.session_groups) = (args.partitions, args.session_groups);
        config.identity.routing_rules.clear();
        config.limits.age = Duration::from_secs(3_600);
        config.settings = Arc::new(Settings {
            receive_maximum: u16::MAX,
            outstanding_bytes_max: 1 << 24,
            ..(*config.settings).clone()
        });
        let configs =
            NodeConfig { log: Default::default(), workers: 1, step: None, is_fleet, ..config.clone() }
                .of_cluster(count, &mut seed);
        let members = configs[count - 1].members.clone();
        let settings = NetworkSettings {
            idle_micros: 10_000_000,
            lane_bytes_max: 1 << 24,
            delay: (200, 50),
            checks_lineage: false,
        };
        let (network, mut nodes) = (Arc::new(SimNetwork::new(count, settings, seed.branch())), Vec::new());
        for (at, own) in configs.into_iter().enumerate() {
            let own = NodeConfig {
                members: members.clone(),
                joins: false,
                lease: config.lease,
                placement: config.placement.clone(),
                ..own
            };
            let mut host = Host::new(own, &time, Some((Arc::clone(&network), at)));
            host.open(seed.bits())?;
            nodes.extend(host.node);
        }
        let mut cluster = Self {
            time,
            network,
            nodes,
            sockets: Sockets::new(),
            devices: if args.full_load { PAIRS } else { count * usize::from(args.clients) },
            answers: 0,
        };
        // Two looks in a row, because moves are planned a moment after the founding.
        while !(cluster.is_placed()? && cluster.is_placed()?) {
            if cluster.time.micros() > PHASE_MICROS_MAX {
                return Err("the replicas have not reached their nodes".to_owned());
            }
        }
        (0..count).for_each(|node| cluster.connect(cluster.devices + node, node));
        cluster.run_phase(|_, _| {}, 0)?;
        Ok(cluster)
    }

    fn is_placed(&mut self) -> Result<bool, String> {
        let (reply, mut answer) = tokio::sync::oneshot::channel();
        self.nodes[0].ask(Query::Cluster { reply });
        self.run_phase(|_, _| {}, 0)?;
        let view = answer.try_recv().map_err(|error| error.to_string())?;
        Ok(self.nodes.iter().all(Node::is_serving)
            && view.moves.running + view.moves.waiting == 0
            && view.partitions.iter().all(|one| one.leader.is_some() && one.leader == one.preferred_leader))
    }

    /// Frames, applied entries, queries and reads of all nodes.
    fn counts(&self) -> [u64; 4] {
        let sum = |count: fn(&Node) -> u64| self.nodes.iter().map(count).sum();
        [
            self.network.frame_counts().sent,
            sum(|node| node.hub.entries_and_queries().0),
            sum(|node| node.hub.entries_and_queries().1),
            sum(Node::reads),
        ]
    }

    fn connect(&mut self, client: usize, node: usize) {
        let client_id = &format!("client-{client}");
        self.sockets.insert(client as u64, Socket::new(client, client_id, (node % self.nodes.len(), 0)));
        wire::connect(
            self.output(client),
            &Connect {
                level: Level::V5,
                client_id,
                clean: false,
                keep_alive: 0,
                expiry: 3_600,
                receive_maximum: 0,
            },
        );
    }

    fn output(&mut self, client: usize) -> &mut Vec<u8> {
        &mut self.sockets.get_mut(&(client as u64)).expect("it has connected").to_worker
    }

    fn publish_to(&mut self, device: usize) {
        self.publish(device, device, (device / self.nodes.len()) as u16 + 1);
    }

    fn publish(&mut self, node: usize, device: usize, packet_id: u16) {
        let topic = &format!("down/{device}");
        let publish = Publish { topic, payload: b"on", qos: 1, dup: false, retain: false, packet_id };
        wire::publish(self.output(self.devices + node % self.nodes.len()), Level::V5, &publish);
    }

    /// Returns the frames, applied entries and syncs of all nodes.
    fn run_full_load(mut self) -> Result<[u64; 3], String> {
        let [connect, subscribe, ..] = PHASES;
        for (_, act, answers) in [connect, subscribe] {
            self.run_phase(act, answers)?;
        }
        let counts = |cluster: &Self| {
            let [frames, entries, ..] = cluster.counts();
            [frames, entries, cluster.nodes.iter().map(Node::syncs).sum()]
        };
        let before = counts(&self);
        let deadline = self.time.micros() + PHASE_MICROS_MAX;
        let mut unsent = 0..MESSAGES;
        self.answers = 0;
        // A message has two answers: its PUBACK and its delivery.
        while self.answers < 2 * MESSAGES {
            if self.time.micros() > deadline {
                return Err(format!("{} answers are missing", 2 * MESSAGES - self.answers));
            }
            let room = IN_FLIGHT + self.answers / 2 - unsent.start;
            for message in unsent.by_ref().take(room.min(LOAD_STEP_MESSAGES)) {
                let device = message % PAIRS;
                self.publish(device + 1, device, message as u16 + 1);
            }
            self.step(LOAD_STEP_MICROS)?;
        }
        let after = counts(&self);
        Ok(std::array::from_fn(|at| after[at] - before[at]))
    }

    fn run_phase(&mut self, act: fn(&mut Self, usize), answers: usize) -> Result<(), String> {
        let (began, wanted, mut devices) =
            (self.time.micros(), self.answers + answers * self.devices, 0..self.devices);
        while self.answers < wanted || self.time.micros() < began + PHASE_MICROS {
            if self.time.micros() > began + PHASE_MICROS_MAX {
                return Err(format!("{} answers are missing", wanted - self.answers));
            }
            devices.by_ref().take(self.devices.div_ceil(ARRIVAL_STEPS)).for_each(|device| act(self, device));
            self.step(STEP_MICROS)?;
        }
        Ok(())
    }

    fn step(&mut self, micros: u64) -> Result<(), String> {
        self.time.advance(micros);
        self.network.update(self.time.micros());
        let senders = self
            .sockets
            .iter()
            .filter(|(_, socket)| !socket.to_worker.is_empty() || socket.client >= self.devices);
        for (number, host) in Vec::from_iter(senders.map(|(number, socket)| (*number, socket.host))) {
            self.nodes[host].accept(number, &mut self.sockets);
            self.nodes[host].read(number, usize::MAX, &mut self.sockets);
        }
        for node in &mut self.nodes {
            node.worker_turn(0, 3, &mut self.sockets);
            while node.worker_turn(0, 1, &mut self.sockets) {}
            node.hub_turn()?;
            if node.catchup_due() {
                node.catchup_turn()?;
            }
        }
        for socket in self.sockets.values_mut() {
            while let Some((packet, bytes)) =
                wire::take(&socket.to_client, Level::V5).map_err(|error| format!("{error:?}"))?
            {
                match packet {
                    Packet::Publish { packet_id, .. } => {
                        wire::ack(&mut socket.to_worker, Ack::Puback, packet_id)
                    }
                    Packet::Connack { code: 0, .. }
                    | Packet::Suback { codes: [1, 1], .. }
                    | Packet::Ack { code: ..0x80, .. } => {}
                    other => return Err(format!("{} got {other:?}", socket.client_id)),
                }
                self.answers += 1;
                socket.to_client.drain(..bytes);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nodes_of_a_fleet_sync_about_once_in_a_commit_interval() {
        let args =
            CostsArgs { nodes: Vec::new(), partitions: 16, session_groups: 1, clients: 0, full_load: false };
        let mut cluster = Cluster::found(&args, 3, true).unwrap();
        let syncs = |cluster: &Cluster| cluster.nodes.iter().map(Node::syncs).sum::<u64>() / 3;
        let (before, answered) = (syncs(&cluster), cluster.answers);
        // 100 intervals of 40 ms.
        for message in 0..8_000 {
            cluster.publish_to(message);
            cluster.step(500).unwrap();
        }
        let count = syncs(&cluster) - before;
        assert!((100..150).contains(&count), "{count} syncs of each node");
        cluster.run_phase(|_, _| {}, 0).unwrap();
        assert_eq!(cluster.answers - answered, 8_000);
    }
}
