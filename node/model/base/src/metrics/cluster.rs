//! Metrics of a cluster: Raft messages, leaders, and connections to the other nodes.

use std::collections::BTreeMap;

use holdfast_cluster::link::{PeerFigures, QUEUE_NAMES};
use holdfast_cluster::placement::MoveTotals;
use holdfast_log::NodeId;
use metrics::{Counter, counter, gauge};

use super::links::{LinkReport, set_verdict};

/// Direction of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    /// From another node.
    In,
    /// To another node.
    Out,
}

impl Direction {
    fn label(self) -> &'static str {
        match self {
            Self::In => "in",
            Self::Out => "out",
        }
    }
}

/// Kinds of groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupKind {
    /// The group of members and leases.
    Meta,
    /// A group of sessions.
    Session,
    /// A partition of the messages.
    Partition,
}

impl GroupKind {
    const LABELS: [&str; 3] = ["meta", "session", "partition"];
}

/// Counters of a hub.
#[derive(Debug)]
pub struct Traffic {
    raft: BTreeMap<(&'static str, Direction), (Counter, Counter)>,
    forwarded: [Counter; 2],
    changes: [Counter; 3],
    won: [Counter; 3],
    resent: Counter,
}

impl Traffic {
    /// Creates handles of this process's recorder. Called after it is installed.
    pub fn new() -> Self {
        let by_group = |name: &'static str| GroupKind::LABELS.map(|group| counter!(name, "group" => group));
        Self {
            raft: BTreeMap::new(),
            forwarded: [Direction::In, Direction::Out].map(
                |direction| counter!("holdfast_forwarded_messages_total", "direction" => direction.label()),
            ),
            changes: by_group("holdfast_leader_changes_total"),
            won: by_group("holdfast_elections_won_total"),
            resent: counter!("holdfast_proposals_resent_total"),
        }
    }

    /// Counts a Raft message, or a part of a snapshot or of history.
    pub fn raft(&mut self, kind: &'static str, direction: Direction, bytes: usize) {
        let (messages, total) = self.raft.entry((kind, direction)).or_insert_with(|| {
            let label = direction.label();
            (
                counter!("holdfast_raft_messages_total", "kind" => kind, "direction" => label),
                counter!("holdfast_raft_bytes_total", "kind" => kind, "direction" => label),
            )
        });
        messages.increment(1);
        total.increment(bytes as u64);
    }

    /// Counts QoS 0 messages.
    pub fn forwarded(&self, direction: Direction, messages: u32) {
        self.forwarded[direction as usize].increment(u64::from(messages));
    }

    /// Counts a change of a group's leader.
    pub fn leader_changed(&self, group: GroupKind) {
        self.changes[group as usize].increment(1);
    }

    /// Counts an election that this node has won.
    pub fn election_won(&self, group: GroupKind) {
        self.won[group as usize].increment(1);
    }

    /// Counts proposals that were sent again.
    pub fn resent(&self, proposals: u64) {
        self.resent.increment(proposals);
    }
}

impl Default for Traffic {
    fn default() -> Self {
        Self::new()
    }
}

/// Gauges of a node in its cluster.
#[derive(Debug, Clone, Copy, Default)]
pub struct ClusterGauges {
    /// This node serves clients.
    pub serving: bool,
    /// Rest of its lease in seconds; `None` on a single node.
    pub lease_seconds: Option<f64>,
    /// Number of nodes with a lease.
    pub alive: u64,
    /// Number of nodes without a lease that are not drained.
    pub dead: u64,
    /// Number of drained nodes.
    pub draining: u64,
    /// Number of groups without a known leader, by kind.
    pub leaderless: [u64; 3],
    /// Number of groups that this node leads, by kind.
    pub led: [u64; 3],
    /// Number of proposals of this node that are not committed yet.
    pub proposals: u64,
    /// Number of replicas on this node.
    pub replicas: u64,
    /// The moves of replicas that remain in the cluster.
    pub moves: MoveTotals,
    /// Estimated time of these moves in seconds.
    pub moves_seconds: u64,
    /// An operator has paused the moves.
    pub moves_paused: bool,
    /// So many nodes are down that none is replaced automatically.
    pub replacement_blocked: bool,
    /// Number of groups without a majority that has room.
    pub groups_without_room: u64,
    /// This node leads nothing because its disk is slow.
    pub disk_slow: bool,
}

impl ClusterGauges {
    /// Counts one group.
    pub fn count(&mut self, group: GroupKind, has_leader: bool, led: bool) {
        self.leaderless[group as usize] += u64::from(!has_leader);
        self.led[group as usize] += u64::from(led);
    }
}

/// Sets the gauges of a node in its cluster.
pub fn set_cluster_gauges(gauges: &ClusterGauges) {
    gauge!("holdfast_serving").set(f64::from(u8::from(gauges.serving)));
    if let Some(seconds) = gauges.lease_seconds {
        gauge!("holdfast_lease_left_seconds").set(seconds);
    }
    gauge!("holdfast_nodes", "state" => "alive").set(gauges.alive as f64);
    gauge!("holdfast_nodes", "state" => "dead").set(gauges.dead as f64);
    gauge!("holdfast_nodes", "state" => "draining").set(gauges.draining as f64);
    gauge!("holdfast_proposals_open").set(gauges.proposals as f64);
    gauge!("holdfast_replicas").set(gauges.replicas as f64);
    gauge!("holdfast_moves", "state" => "running").set(gauges.moves.running as f64);
    gauge!("holdfast_moves", "state" => "waiting").set(gauges.moves.waiting as f64);
    gauge!("holdfast_moves", "state" => "unplaceable").set(gauges.moves.unplaceable as f64);
    gauge!("holdfast_moves_bytes").set(gauges.moves.bytes as f64);
    gauge!("holdfast_moves_left_seconds").set(gauges.moves_seconds as f64);
    gauge!("holdfast_moves_paused").set(f64::from(u8::from(gauges.moves_paused)));
    gauge!("holdfast_replacement_blocked").set(f64::from(u8::from(gauges.replacement_blocked)));
    gauge!("holdfast_groups_without_room").set(gauges.groups_without_room as f64);
    gauge!("holdfast_disk_slow").set(f64::from(u8::from(gauges.disk_slow)));
    for (at, group) in GroupKind::LABELS.into_iter().enumerate() {
        gauge!("holdfast_groups_without_leader", "group" => group).set(gauges.leaderless[at] as f64);
        gauge!("holdfast_groups_led", "group" => group).set(gauges.led[at] as f64);
    }
}

/// Removes the gauges of a node that no longer belongs to the cluster, so that it causes no alert.
pub fn forget_peer(node: NodeId) {
    gauge!("holdfast_peer_up", "peer" => node.get().to_string()).set(f64::NAN);
    set_verdict(node, LinkReport::default());
}

/// Counts fences against silent nodes.
pub fn count_producer_fences(fences: u64) {
    counter!("holdfast_producer_fences_total").increment(fences);
}

/// Counts entries of the log that no replica can read.
pub fn count_lost_entries(entries: u64) {
    counter!("holdfast_log_lost_entries_total").increment(entries);
}

/// Sets the metrics of the connection to another node.
pub fn set_peer(figures: &PeerFigures) {
    let peer = figures.node.get().to_string();
    let level = |name: &'static str, value: f64| gauge!(name, "peer" => peer.clone()).set(value);
    let total = |name: &'static str, value: u64| counter!(name, "peer" => peer.clone()).absolute(value);
    level("holdfast_peer_up", f64::from(u8::from(figures.up)));
    level("holdfast_peer_rtt_seconds", figures.rtt.unwrap_or_default().as_secs_f64());
    level("holdfast_peer_window_bytes", figures.window_bytes as f64);
    total("holdfast_peer_packets_sent_total", figures.sent_packets);
    total("holdfast_peer_packets_lost_total", figures.lost_packets);
    total("holdfast_peer_congestion_events_total", figures.congestion_events);
    total("holdfast_peer_saturated_seconds_total", figures.saturated.as_secs());
    for (direction, bytes) in [(Direction::In, figures.received_bytes), (Direction::Out, figures.sent_bytes)]
    {
        let label = direction.label();
        counter!("holdfast_peer_bytes_total", "peer" => peer.clone(), "direction" => label).absolute(bytes);
    }
    let mut lanes = BTreeMap::<&'static str, (u64, u64)>::new();
    for (slot, lane) in QUEUE_NAMES.into_iter().enumerate() {
        let (queued, dropped) = lanes.entry(lane).or_default();
        *queued += figures.queued_bytes[slot];
        *dropped += figures.dropped[slot];
    }
    for (lane, (queued, dropped)) in lanes {
        gauge!("holdfast_peer_queue_bytes", "peer" => peer.clone(), "lane" => lane).set(queued as f64);
        counter!("holdfast_peer_frames_dropped_total", "peer" => peer.clone(), "lane" => lane)
            .absolute(dropped);
    }
}
