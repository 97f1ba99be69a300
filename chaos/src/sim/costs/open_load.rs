//! Counts what a fleet costs that sends at a fixed rate. Threads take no simulated time, so the machine changes no count,
//! only the CPU time.

use std::time::Duration;

use holdfast_chaos_load::Habits;
use holdfast_chaos_load::device_fleet::{DeviceFleet, FleetPlan, Pace};
use holdfast_chaos_net::wire::Level;
use holdfast_node_base::clock::thread_cpu_time;

use super::cluster::{Cluster, ClusterPlan, PHASE_MICROS_MAX, STEP_MICROS};
use super::device_sockets::SimSockets;
use crate::sim::node::Node;
use crate::sim::node_config::{FixedTiming, REPLICAS};

/// A step under load. It is as long as the delay of the network.
const LOAD_STEP_MICROS: u64 = 200;
/// Time after the last SUBACK, in which the new sessions commit their first windows.
const SETTLE_MICROS: u64 = 1_000_000;
/// A step while the last messages arrive, and the time that they have.
const DRAIN_STEP_MICROS: u64 = 2_000;
const DRAIN_MICROS_MAX: u64 = 30_000_000;
const PAYLOAD_BYTES: usize = 100;
const IN_FLIGHT_MAX: usize = 100;
const OPENING_PER_NODE_MAX: usize = 1_000;

/// Durable devices that send QoS 1 messages to random partners on a simulated cluster.
#[derive(Clone, Copy, Debug)]
pub struct OpenLoad {
    /// Number of nodes, at least three.
    pub nodes: u16,
    /// Number of partitions.
    pub partitions: u16,
    /// Number of session groups.
    pub session_groups: u16,
    /// Messages a second for each node.
    pub rate_per_node: u32,
    /// Devices for each node.
    pub devices_per_node: u32,
    /// What the devices do.
    pub habits: Habits,
    /// The fixed commit interval.
    pub commit_interval: Duration,
    /// Time of a sync.
    pub sync: Duration,
    /// Time of load before the count.
    pub warmup: Duration,
    /// Time that is counted.
    pub duration: Duration,
    /// Seed of partners and habits.
    pub seed: u64,
}

/// The work of all nodes together for 1,000 messages.
#[derive(Clone, Copy, Debug)]
pub struct LoadCounts {
    /// Proposals that went to a leader on another node.
    pub proposals: f64,
    /// Entries of all groups. Each counts once, not for each replica.
    pub entries: f64,
    /// Raft messages that were sent.
    pub raft_messages: f64,
    /// Synced writes of the log.
    pub syncs: f64,
    /// Writes of derived state.
    pub state_writes: f64,
    /// Operations that workers gave to session groups.
    pub session_operations: f64,
    /// Those of them that commit a window.
    pub window_commits: f64,
    /// Batches of one partition for a node without its replica.
    pub feed_pieces: f64,
    /// Paths about which a node has asked another one.
    pub path_questions: f64,
    /// Frames of all kinds.
    pub frames: f64,
    /// Their bytes, without those of QUIC.
    pub link_bytes: f64,
    /// Median time from a publish to its delivery. It is no sum.
    pub latency: Duration,
    /// CPU time of the whole simulation, with its devices, network and disks.
    pub cpu_time: Duration,
}

impl LoadCounts {
    pub(super) const COLUMNS: [&str; 13] = [
        "proposals",
        "entries",
        "Raft messages",
        "syncs",
        "state writes",
        "session operations",
        "window commits",
        "feed pieces",
        "path questions",
        "frames",
        "link bytes",
        "median ms",
        "CPU ms",
    ];

    pub(super) fn cells(&self) -> Vec<String> {
        let counts = [
            self.proposals,
            self.entries,
            self.raft_messages,
            self.syncs,
            self.state_writes,
            self.session_operations,
            self.window_commits,
            self.feed_pieces,
            self.path_questions,
            self.frames,
            self.link_bytes,
        ];
        let times = [self.latency, self.cpu_time].map(|time| format!("{:.1}", time.as_secs_f64() * 1e3));
        counts.iter().map(|count| format!("{count:.0}")).chain(times).collect()
    }
}

impl OpenLoad {
    /// Each device sends every two seconds, and the groups grow with the nodes.
    pub fn new(nodes: u16, rate_per_node: u32, habits: Habits) -> Self {
        let partitions = (2 * nodes).next_power_of_two().max(16);
        Self {
            nodes,
            partitions,
            session_groups: partitions / 2,
            rate_per_node,
            devices_per_node: 2 * rate_per_node,
            habits,
            commit_interval: Duration::from_millis(16),
            sync: Duration::from_millis(1),
            warmup: Duration::from_millis(1_500),
            duration: Duration::from_secs(1),
            seed: 1,
        }
    }

    /// Runs the load.
    ///
    /// # Errors
    /// A description, if a node fails, or a message is not acknowledged and delivered.
    pub fn count(&self) -> Result<LoadCounts, String> {
        let mut fleet = DeviceFleet::new(self.fleet_plan());
        let mut sockets = SimSockets::new(Cluster::found(&self.cluster_plan())?, fleet.clients());
        run_until(&mut sockets, &mut fleet, STEP_MICROS, PHASE_MICROS_MAX, DeviceFleet::is_ready)?;
        if !fleet.is_ready() {
            return Err("not all devices could connect and subscribe".to_owned());
        }
        run_until(&mut sockets, &mut fleet, STEP_MICROS, SETTLE_MICROS, |_| false)?;
        fleet.start_traffic(sockets.cluster.time.micros());
        run_until(&mut sockets, &mut fleet, LOAD_STEP_MICROS, self.warmup.as_micros() as u64, |_| false)?;
        let counts = self.count_steady_load(&mut sockets, &mut fleet)?;

        fleet.stop_traffic();
        let is_finished = |fleet: &DeviceFleet| fleet.counts().unfinished == 0;
        run_until(&mut sockets, &mut fleet, DRAIN_STEP_MICROS, DRAIN_MICROS_MAX, is_finished)?;
        fleet.check_finished()?;
        Ok(counts)
    }

    /// Runs the time that is counted.
    fn count_steady_load(
        &self,
        sockets: &mut SimSockets,
        fleet: &mut DeviceFleet,
    ) -> Result<LoadCounts, String> {
        let before = totals(&sockets.cluster);
        let created_before = fleet.counts().created;
        fleet.reset_latencies();
        let cpu_before = thread_cpu_time();
        run_until(sockets, fleet, LOAD_STEP_MICROS, self.duration.as_micros() as u64, |_| false)?;
        let cpu_time = thread_cpu_time() - cpu_before;
        let after = totals(&sockets.cluster);
        let thousands = (fleet.counts().created - created_before) as f64 / 1e3;
        if thousands == 0.0 {
            return Err("no message was sent in the time that is counted".to_owned());
        }
        let [
            proposals,
            applied,
            raft_messages,
            syncs,
            state_writes,
            session_operations,
            window_commits,
            feed_pieces,
            path_questions,
            frames,
            link_bytes,
        ] = std::array::from_fn(|at| after[at].saturating_sub(before[at]) as f64 / thousands);
        Ok(LoadCounts {
            proposals,
            entries: applied / REPLICAS as f64,
            raft_messages,
            syncs,
            state_writes,
            session_operations,
            window_commits,
            feed_pieces,
            path_questions,
            frames,
            link_bytes,
            latency: fleet.median_latency(),
            cpu_time: cpu_time.div_f64(thousands),
        })
    }

    fn cluster_plan(&self) -> ClusterPlan {
        ClusterPlan {
            nodes: self.nodes.into(),
            partitions: self.partitions,
            session_groups: self.session_groups,
            is_fleet: false,
            timing: Some(FixedTiming { commit_interval: self.commit_interval, sync: self.sync }),
        }
    }

    fn fleet_plan(&self) -> FleetPlan {
        let nodes = usize::from(self.nodes);
        FleetPlan {
            name: "device".to_owned(),
            nodes,
            devices: nodes * self.devices_per_node as usize,
            pace: Pace::Rate(u64::from(self.nodes) * u64::from(self.rate_per_node)),
            habits: self.habits,
            payload_bytes: PAYLOAD_BYTES,
            in_flight_max: IN_FLIGHT_MAX,
            opening_max: nodes * OPENING_PER_NODE_MAX,
            level: Level::V5,
            seed: self.seed,
        }
    }
}

/// Runs steps until `is_done`, but at most for `micros_max`.
fn run_until(
    sockets: &mut SimSockets,
    fleet: &mut DeviceFleet,
    step_micros: u64,
    micros_max: u64,
    is_done: impl Fn(&DeviceFleet) -> bool,
) -> Result<(), String> {
    let ends_at = sockets.cluster.time.micros() + micros_max;
    while !is_done(fleet) && sockets.cluster.time.micros() < ends_at {
        sockets.step(fleet, step_micros)?;
    }
    Ok(())
}

/// In the order of [`LoadCounts`].
fn totals(cluster: &Cluster) -> [u64; 11] {
    let contents = cluster.network.frame_contents();
    [
        contents.proposals,
        cluster.sum(|node| node.hub.entries_and_queries().0),
        contents.raft_messages,
        cluster.sum(Node::syncs),
        cluster.sum(Node::state_writes),
        cluster.sum(|node| node.session_operations),
        cluster.sum(|node| node.window_commits),
        contents.feed_pieces,
        contents.path_questions,
        cluster.network.frame_counts().sent,
        contents.bytes,
    ]
}
