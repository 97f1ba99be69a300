//! Devices that all do the same at the same time, and the full load of a few pairs.

use holdfast_chaos_net::wire;
use holdfast_chaos_net::wire::{Ack, Connect, Level, Packet, Publish};

use super::cluster::{Cluster, PHASE_MICROS, PHASE_MICROS_MAX, STEP_MICROS};
use crate::sim::node::Node;
use crate::sim::socket::Socket;

/// Steps over which the devices of a phase begin.
const ARRIVAL_STEPS: usize = 10;
/// The full load, as in the benchmark `qos1 p2p 50`: its pairs, the messages in flight, and all messages.
pub(super) const PAIRS: usize = 50;
const IN_FLIGHT: usize = 5_000;
pub(super) const MESSAGES: usize = 60_000;
/// Its steps are as short as a fast sync, and bring so many messages at most.
const LOAD_STEP_MICROS: u64 = 500;
const LOAD_STEP_MESSAGES: usize = 500;

/// What each device does in a phase, and how many answers it gets.
type Phase = (&'static str, fn(&mut Devices, usize), usize);
pub(super) const PHASES: [Phase; 6] = [
    ("connect", |devices, device| devices.connect(device, device), 1),
    (
        "subscribe",
        |devices, device| {
            wire::subscribe(
                devices.output(device),
                Level::V5,
                1,
                &[(&format!("down/{device}"), 1), ("all/#", 1)],
            )
        },
        1,
    ),
    ("rest", |_, _| {}, 0),
    ("leave", |devices, device| wire::disconnect(devices.output(device)), 0),
    ("publish", Devices::publish_to, 1),
    ("resume", |devices, device| devices.connect(device, device + 1), 2),
];

pub(super) struct Devices {
    /// A device has the socket of its number. Behind them is a publisher for each node.
    pub(super) cluster: Cluster,
    devices: usize,
    /// Successful CONNACKs, SUBACKs and PUBACKs, and messages.
    answers: usize,
}

impl Devices {
    /// Connects the publishers.
    pub(super) fn new(cluster: Cluster, count: usize) -> Result<Self, String> {
        let mut devices = Self { cluster, devices: count, answers: 0 };
        (0..devices.cluster.nodes.len()).for_each(|node| devices.connect(count + node, node));
        devices.run_phase(|_, _| {}, 0)?;
        Ok(devices)
    }

    /// Frames, applied entries, queries and reads of all nodes.
    pub(super) fn counts(&self) -> [u64; 4] {
        [
            self.cluster.network.frame_counts().sent,
            self.cluster.sum(|node| node.hub.entries_and_queries().0),
            self.cluster.sum(|node| node.hub.entries_and_queries().1),
            self.cluster.sum(Node::reads),
        ]
    }

    fn connect(&mut self, client: usize, node: usize) {
        let client_id = &format!("client-{client}");
        self.cluster
            .sockets
            .insert(client as u64, Socket::new(client, client_id, (node % self.cluster.nodes.len(), 0)));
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
        &mut self.cluster.sockets.get_mut(&(client as u64)).expect("it has connected").to_worker
    }

    fn publish_to(&mut self, device: usize) {
        self.publish(device, device, (device / self.cluster.nodes.len()) as u16 + 1);
    }

    fn publish(&mut self, node: usize, device: usize, packet_id: u16) {
        let topic = &format!("down/{device}");
        let publish = Publish { topic, payload: b"on", qos: 1, dup: false, retain: false, packet_id };
        wire::publish(self.output(self.devices + node % self.cluster.nodes.len()), Level::V5, &publish);
    }

    /// Returns the frames, applied entries and syncs of all nodes.
    pub(super) fn run_full_load(mut self) -> Result<[u64; 3], String> {
        let [connect, subscribe, ..] = PHASES;
        for (_, act, answers) in [connect, subscribe] {
            self.run_phase(act, answers)?;
        }
        let counts = |devices: &Self| {
            let [frames, entries, ..] = devices.counts();
            [frames, entries, devices.cluster.sum(Node::syncs)]
        };
        let before = counts(&self);
        let deadline = self.cluster.time.micros() + PHASE_MICROS_MAX;
        let mut unsent = 0..MESSAGES;
        self.answers = 0;
        // A message has two answers: its PUBACK and its delivery.
        while self.answers < 2 * MESSAGES {
            if self.cluster.time.micros() > deadline {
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

    pub(super) fn run_phase(&mut self, act: fn(&mut Self, usize), answers: usize) -> Result<(), String> {
        let (began, wanted, mut devices) =
            (self.cluster.time.micros(), self.answers + answers * self.devices, 0..self.devices);
        while self.answers < wanted || self.cluster.time.micros() < began + PHASE_MICROS {
            if self.cluster.time.micros() > began + PHASE_MICROS_MAX {
                return Err(format!("{} answers are missing", wanted - self.answers));
            }
            devices.by_ref().take(self.devices.div_ceil(ARRIVAL_STEPS)).for_each(|device| act(self, device));
            self.step(STEP_MICROS)?;
        }
        Ok(())
    }

    fn step(&mut self, micros: u64) -> Result<(), String> {
        self.cluster.advance(micros);
        let senders = self
            .cluster
            .sockets
            .iter()
            .filter(|(_, socket)| !socket.to_worker.is_empty() || socket.client >= self.devices);
        for number in Vec::from_iter(senders.map(|(number, _)| *number)) {
            self.cluster.read(number);
        }
        self.cluster.run_turns(|_| {})?;
        for socket in self.cluster.sockets.values_mut() {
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
    use crate::sim::costs::cluster::ClusterPlan;

    #[test]
    fn the_nodes_of_a_fleet_sync_about_once_in_a_commit_interval() {
        let plan = ClusterPlan { nodes: 3, partitions: 16, session_groups: 1, is_fleet: true, timing: None };
        let mut devices = Devices::new(Cluster::found(&plan).unwrap(), 0).unwrap();
        let syncs = |devices: &Devices| devices.cluster.sum(Node::syncs) / 3;
        let (before, answered) = (syncs(&devices), devices.answers);
        // 100 intervals of 40 ms.
        for message in 0..8_000 {
            devices.publish_to(message);
            devices.step(500).unwrap();
        }
        let count = syncs(&devices) - before;
        assert!((100..150).contains(&count), "{count} syncs of each node");
        devices.run_phase(|_, _| {}, 0).unwrap();
        assert_eq!(devices.answers - answered, 8_000);
    }
}
