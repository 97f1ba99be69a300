//! What an operator is told before a reshape: why it cannot begin, how long it takes, and what others notice.

use holdfast_node_api::answer::{Cluster, Node, NodeState, Shape, SharedSubscription};
use holdfast_node_api::format::{counted, listed, number, size};

/// Seconds for the elections, the leases and the new start of the processes.
const PAUSE_SECONDS_MIN: u64 = 10;
/// Sessions and retained messages that move in a second, and their bytes, on a small machine.
const ROWS_PER_SECOND: u64 = 10_000;
const BYTES_PER_SECOND: u64 = 20 << 20;
/// A row that moves is in its old group, in the log of its new one, and in the state of that.
const COPIES_OF_STATE: u64 = 2;
/// Shared subscriptions that are named.
const NAMES_MAX: usize = 20;

/// The shared subscriptions for which a reshape breaks a promise.
#[derive(Default)]
pub(super) struct ShareLosses {
    /// Those without a durable member: the first ones, and the number of all.
    ending: Vec<String>,
    ending_count: u64,
    has_several_dispatchers: bool,
}

impl ShareLosses {
    pub(super) fn add(&mut self, share: &SharedSubscription) {
        self.has_several_dispatchers |= share.dispatchers > 1;
        if share.members.iter().all(|member| member.unacknowledged.is_none()) {
            self.ending_count += 1;
            if self.ending.len() < NAMES_MAX {
                self.ending.push(format!("$share/{}/{}", share.share, share.filter));
            }
        }
    }

    fn sentence(&self) -> Option<String> {
        let mut names = self.ending.clone();
        let others = self.ending_count - names.len() as u64;
        names.extend((others > 0).then(|| format!("{} more", number(others))));
        let start = "Shared subscriptions whose members all have clean sessions lose their backlog";
        (!names.is_empty()).then(|| format!("{start}: {}.", listed(&names)))
    }
}

/// Reasons why a reshape cannot begin now.
pub(super) fn obstacles(cluster: &Cluster) -> Vec<String> {
    if cluster.reshape.is_some() {
        return vec!["The cluster is being reshaped already.".to_owned()];
    }
    let mut found: Vec<String> = cluster
        .nodes
        .iter()
        .filter_map(|node| Some(format!("Node {} {}.", cluster.name_of(node.id), unfitness(node)?)))
        .collect();
    let leaders = cluster.open_partitions().iter().map(|partition| partition.leader);
    if leaders.chain(cluster.session_groups.iter().map(|group| group.leader)).any(|leader| leader.is_none()) {
        found.push("Some groups have no leader.".to_owned());
    }
    found
}

/// Why a node could not do its part, as a predicate.
fn unfitness(node: &Node) -> Option<String> {
    let reason = match node.state {
        NodeState::Removed => return None,
        NodeState::Dead => "is down: start it, or remove it",
        _ if node.placement.unreachable => "does not respond",
        NodeState::Joining => "is still joining",
        _ if node.placement.stopping => "is about to stop",
        _ if node.catching_up.is_some_and(|progress| progress.is_prolonged()) => "is catching up",
        _ if node.disk_full => "has a full disk",
        _ if node.placement.memory_low => "is near its memory limit",
        NodeState::Alive | NodeState::Draining => return lack_of_room(node),
    };
    Some(reason.to_owned())
}

fn lack_of_room(node: &Node) -> Option<String> {
    let storage = node.load.storage?;
    let on_disk = node.load.disk_free_bytes?.saturating_sub(storage.reserve_bytes);
    let below_limit = storage.bytes_max.map(|max| max.saturating_sub(node.load.stored_bytes.unwrap_or(0)));
    let (room, needed) =
        (on_disk.min(below_limit.unwrap_or(u64::MAX)), COPIES_OF_STATE * storage.state_bytes);
    (room < needed).then(|| format!("needs {} of disk space, and has {}", size(needed), size(room)))
}

/// An estimate of the time in which no client can connect.
pub(super) fn pause_seconds(cluster: &Cluster) -> u64 {
    let rows = cluster.sessions.connected + cluster.sessions.disconnected + cluster.retained_messages;
    let bytes =
        cluster.nodes.iter().filter_map(|node| Some(node.load.storage?.state_bytes)).max().unwrap_or(0);
    PAUSE_SECONDS_MIN + (rows / ROWS_PER_SECOND).max(bytes / BYTES_PER_SECOND)
}

/// What clients and consumers notice.
pub(super) fn effects(cluster: &Cluster, to: &Shape, shares: &ShareLosses) -> Vec<String> {
    let mut effects = vec![format!(
        "All clients are disconnected ({} now): their wills are published, and clean sessions end.",
        number(cluster.sessions.connected)
    )];
    effects.push("Each node starts anew, and reads its settings again.".to_owned());
    effects.extend(shares.sentence());
    if to.sealed_partitions == cluster.sealed_partitions {
        effects.push("Kafka consumers connect again, and keep their partitions and offsets.".to_owned());
        return effects;
    }
    effects.push(format!(
        "Kafka consumers keep their offsets, and find {} more in each view when they refresh their metadata. \
         Keys change their partitions, so a consumer that is behind may read a new message of a topic before an old one.",
        counted(to.partitions.into(), "partition")
    ));
    if shares.has_several_dispatchers {
        effects.push(
            "A shared subscription with several dispatchers may assign a new message of a topic before an old one."
                .to_owned(),
        );
    }
    effects.push(format!(
        "The old partitions are sealed: they keep their messages, and take no new ones. Each of the {} old and new partitions \
         may hold up to retention.bytes and retention.hard_bytes, if they are set.",
        number((to.partitions + to.sealed_partitions).into())
    ));
    effects
}
