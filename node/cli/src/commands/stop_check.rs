//! What the stop of one node would do to the groups. It needs only `/api/v1/cluster`, so it works with nodes of earlier
//! versions.

use std::collections::BTreeSet;

use holdfast_node_api::answer::{Cluster, Node, NodeState, Replica, ReplicaState};
use holdfast_node_api::format::{counted, listed};

/// Whether the cluster was set up so that the stop of any node interrupts it.
pub(super) fn is_exempt(cluster: &Cluster) -> bool {
    let members = cluster.nodes.iter().filter(|node| node.state != NodeState::Removed);
    members.count() == 1 || matches!(cluster.replicas, 1 | 2)
}

/// Says which groups have no majority without the node that has answered, and why. `None`: all keep one.
pub(super) fn outage(cluster: &Cluster) -> Option<String> {
    outage_without(cluster, cluster.node_id)
}

/// As [`outage`], for the node `stopped_node`.
pub(super) fn outage_without(cluster: &Cluster, stopped_node: u64) -> Option<String> {
    let available: BTreeSet<u64> = available_others(cluster, stopped_node).map(|node| node.id).collect();
    let mut missing = BTreeSet::new();
    let mut missing_link = None;
    let mut stops = |replicas: &[Replica]| {
        let voters = voters(replicas);
        let remaining = &voters & &available;
        // No leader has reported the voters of a group without any.
        let may_vote = voters.is_empty() || voters.contains(&stopped_node);
        let loses_majority = may_vote && cluster.linked_count(&remaining) <= voters.len() / 2;
        if loses_majority {
            missing.extend(voters.difference(&available).copied());
            missing_link = missing_link.or(cluster.missing_link_among(&remaining));
        }
        loses_majority
    };
    let partitions = cluster.partitions.iter().filter(|partition| stops(&partition.replicas)).count();
    let session_groups = cluster.session_groups.iter().filter(|group| stops(&group.replicas)).count();
    let meta_stops = cluster.meta_group.iter().any(|group| stops(&group.replicas));

    let mut stopped = Vec::new();
    stopped.extend((partitions > 0).then(|| counted(partitions as u64, "partition")));
    stopped.extend((session_groups > 0).then(|| counted(session_groups as u64, "session group")));
    stopped.extend(meta_stops.then(|| "the meta group".to_owned()));
    let mut causes: Vec<String> = others(cluster, stopped_node)
        .filter(|node| missing.contains(&node.id))
        .filter_map(|node| Some(format!("node {} {}", cluster.name_of(node.id), why_unavailable(node)?)))
        .collect();
    let unlinked = missing_link.map(|link| cluster.names().listed(BTreeSet::from([link.node, link.peer])));
    causes.extend(unlinked.map(|nodes| format!("{nodes} do not reach each other")));
    let cause = if causes.is_empty() { "too few other nodes vote".to_owned() } else { listed(&causes) };
    (!stopped.is_empty()).then(|| format!("{} would stop, because {cause}", listed(&stopped)))
}

/// Whether the node that has answered leads a group that another node could lead.
pub(super) fn has_leaders_to_give(cluster: &Cluster) -> bool {
    let successors = available_others(cluster, cluster.node_id).filter(|node| node.state == NodeState::Alive);
    let successors: BTreeSet<u64> = successors.map(|node| node.id).collect();
    let groups = cluster.session_groups.iter().chain(&cluster.meta_group);
    groups
        .map(|group| (group.leader, &group.replicas))
        .chain(cluster.partitions.iter().map(|partition| (partition.leader, &partition.replicas)))
        .filter(|(leader, _)| *leader == Some(cluster.node_id))
        .any(|(_, replicas)| !voters(replicas).is_disjoint(&successors))
}

fn voters(replicas: &[Replica]) -> BTreeSet<u64> {
    let voting = replicas.iter().filter(|replica| replica.state != ReplicaState::Learner);
    voting.map(|replica| replica.node).collect()
}

fn others(cluster: &Cluster, except: u64) -> impl Iterator<Item = &Node> {
    cluster.nodes.iter().filter(move |node| node.id != except)
}

fn available_others(cluster: &Cluster, except: u64) -> impl Iterator<Item = &Node> {
    others(cluster, except).filter(|node| why_unavailable(node).is_none())
}

/// Why a majority cannot count on this node. A drained node that runs still votes.
fn why_unavailable(node: &Node) -> Option<&'static str> {
    match node.state {
        _ if node.placement.unreachable || node.placement.suspected => Some("does not respond"),
        _ if node.placement.stopping => Some("is about to stop"),
        _ if node.disk_full => Some("has a full disk"),
        _ if node.catching_up.is_some_and(|progress| progress.is_prolonged()) => Some("is catching up"),
        NodeState::Dead | NodeState::Joining => Some("does not serve"),
        NodeState::Removed => Some("is removed"),
        NodeState::Alive | NodeState::Draining => None,
    }
}
