//! Findings about the placement of replicas. They need somebody, or explain what the cluster is doing.

use std::collections::BTreeSet;

use holdfast_node_api::answer::{Cluster, Moves, Node, NodeState};
use holdfast_node_api::findings::Finding;
use holdfast_node_api::format::{counted, duration};

use crate::findings::FindingCode;

/// The findings.
pub(crate) fn placement_findings(cluster: &Cluster) -> Vec<Finding> {
    let mut findings = Vec::from_iter(moves(&cluster.moves));
    let nodes = cluster.nodes.iter().filter(|node| node.state != NodeState::Removed).count();
    let (partitions, has_spare) = (cluster.open_partitions().len(), nodes > cluster.replicas as usize);
    let names = cluster.names();
    findings.extend(cluster.nodes.iter().flat_map(|node| of_node(node, &names.of(node.id), has_spare)));
    if has_spare && cluster.moves.replacement_blocked {
        let detail = "Too many nodes are down: none is replaced automatically.".to_owned();
        findings.push(FindingCode::ReplacementBlocked.finding("", detail));
    }
    if cluster.moves.unplaceable > 0 {
        let groups = counted(cluster.moves.unplaceable as u64, "group");
        let detail = format!("No node can take a new replica of {groups}.");
        findings.push(FindingCode::NoNodeForReplica.finding("", detail));
    }
    if nodes == 2 && cluster.removed_nodes > 0 {
        let detail = "The cluster has shrunk to two nodes.".to_owned();
        findings.push(FindingCode::TwoNodes.finding("", detail));
    }
    findings.extend(few_zones(cluster));
    let remedy =
        format!("`holdfast reshape --nodes-expected {nodes}` adds some, with one pause of the cluster.");
    let with_remedy =
        |code: FindingCode, detail| code.with_advice("", detail, &format!("{} {remedy}", code.advice()));
    if has_spare && partitions < 2 * nodes {
        let detail =
            format!("The cluster has {} for {nodes} nodes.", counted(partitions as u64, "partition"));
        findings.push(with_remedy(FindingCode::FewPartitions, detail));
    }
    let groups = cluster.session_groups.len();
    if has_spare && (1..nodes).contains(&groups) {
        let detail =
            format!("The cluster has {} for {nodes} nodes.", counted(groups as u64, "session group"));
        findings.push(with_remedy(FindingCode::FewSessionGroups, detail));
    }
    findings.extend(unrouted_filters(cluster.nodes.iter().filter_map(|node| node.load.wide_filters).sum()));
    findings
}

fn unrouted_filters(count: u64) -> Option<Finding> {
    // Each leader then has about 300 MB of them.
    const WARNED_FROM: u64 = 10_000_000;
    let detail = format!("{count} filters with wildcards read all partitions, and every leader keeps them.");
    (count >= WARNED_FROM).then(|| FindingCode::UnroutedFilters.finding("", detail))
}

fn moves(moves: &Moves) -> Option<Finding> {
    let all = counted((moves.running + moves.waiting) as u64, "group");
    if moves.paused {
        let detail = format!("Moves are paused, with {all} to move.");
        return Some(FindingCode::MovesPaused.finding("", detail));
    }
    let detail = format!("The cluster moves {} of {all}, about {}.", moves.running, duration(moves.seconds));
    (moves.running + moves.waiting > 0).then(|| FindingCode::Moves.finding("", detail))
}

fn of_node(node: &Node, name: &str, has_spare: bool) -> Vec<Finding> {
    let (id, placement, mut findings) = (node.id, &node.placement, Vec::new());
    let mut add = |code: FindingCode, detail| findings.push(code.finding(id, detail));
    if placement.disk_low && !node.disk_full {
        add(FindingCode::DiskLow, format!("Node {name} is running out of disk space (storage.low)."));
    }
    if placement.disk_slow {
        add(FindingCode::DiskSlow, format!("The disk of node {name} is slow: the node leads nothing."));
    }
    if let Some(until) = placement.maintenance_until {
        add(FindingCode::NodeMaintenance, format!("Node {name} is under maintenance until {until}."));
    }
    if placement.replaced && has_spare {
        add(FindingCode::NodeReplaced, format!("Other nodes take the replicas of node {name}."));
    }
    findings
}

/// Warns if groups must have several replicas in one zone. A node without a zone is a zone of its own.
fn few_zones(cluster: &Cluster) -> Option<Finding> {
    let nodes = cluster.nodes.iter().filter(|node| node.state != NodeState::Removed);
    let replicas = nodes.clone().count().min(cluster.replicas as usize);
    let zones = nodes.map(|node| node.placement.zone.as_ref().ok_or(node.id)).collect::<BTreeSet<_>>().len();
    let detail = format!("The cluster has {} for {replicas} replicas.", counted(zones as u64, "zone"));
    (zones < replicas).then(|| FindingCode::FewZones.finding("", detail))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moves_are_named_with_their_number_and_time() {
        assert_eq!(moves(&Moves::default()), None);
        let some = Moves { running: 3, waiting: 38, seconds: 250, ..Moves::default() };
        assert_eq!(moves(&some).unwrap().detail, "The cluster moves 3 of 41 groups, about 4 min.");
    }

    #[test]
    fn a_wide_filter_for_each_device_is_a_finding() {
        assert!(unrouted_filters(9_999_999).is_none());
        assert!(unrouted_filters(10_000_000).unwrap().advice.contains("holdfast reshape --routing-rules"));
    }
}
