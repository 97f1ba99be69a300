//! Findings about the placement of replicas. They need somebody, or explain what the cluster is doing.

use std::collections::BTreeSet;

use holdfast_node_api::answer::{Cluster, Moves, Node, NodeState};
use holdfast_node_api::findings::{Finding, Level};
use holdfast_node_api::format::{counted, duration};

/// The findings.
pub(crate) fn placement_findings(cluster: &Cluster) -> Vec<Finding> {
    let mut findings = Vec::from_iter(moves(&cluster.moves));
    let nodes = cluster.nodes.iter().filter(|node| node.state != NodeState::Removed).count();
    let (partitions, has_spare) = (cluster.open_partitions().len(), nodes > cluster.replicas as usize);
    findings.extend(cluster.nodes.iter().flat_map(|node| of_node(node, has_spare)));
    if has_spare && cluster.moves.replacement_blocked {
        let detail = "Too many nodes are down: none is replaced automatically.".to_owned();
        let advice = "Start them again, or run `holdfast replace` for each node that is lost.";
        findings.push(finding("replacement_blocked", Level::Warn, detail, advice));
    }
    if cluster.moves.unplaceable > 0 {
        let groups = counted(cluster.moves.unplaceable as u64, "group");
        let detail = format!("No node can take a new replica of {groups}.");
        let advice = "Add a node, or free disk space (storage.low).";
        findings.push(finding("no_node_for_replica", Level::Warn, detail, advice));
    }
    if nodes == 2 && cluster.removed_nodes > 0 {
        let detail = "The cluster has shrunk to two nodes.".to_owned();
        let advice = "The failure of one node can stop both. Add a third node.";
        findings.push(finding("two_nodes", Level::Warn, detail, advice));
    }
    findings.extend(few_zones(cluster));
    let remedy =
        format!("`holdfast reshape --nodes-expected {nodes}` adds some, with one pause of the cluster.");
    if has_spare && partitions < 2 * nodes {
        let detail =
            format!("The cluster has {} for {nodes} nodes.", counted(partitions as u64, "partition"));
        let advice = format!("With fewer than two for each node the load is uneven. {remedy}");
        findings.push(finding("few_partitions", Level::Warn, detail, &advice));
    }
    let groups = cluster.session_groups.len();
    if has_spare && (1..nodes).contains(&groups) {
        let detail =
            format!("The cluster has {} for {nodes} nodes.", counted(groups as u64, "session group"));
        let advice = format!("A few nodes handle all connects. {remedy}");
        findings.push(finding("few_session_groups", Level::Warn, detail, &advice));
    }
    findings.extend(unrouted_filters(cluster.nodes.iter().filter_map(|node| node.load.wide_filters).sum()));
    findings
}

fn unrouted_filters(count: u64) -> Option<Finding> {
    // Each leader then has about 300 MB of them.
    const WARNED_FROM: u64 = 10_000_000;
    let detail = format!("{count} filters with wildcards read all partitions, and every leader keeps them.");
    let advice = "Let devices subscribe to whole topics, or add rules for them, as in `holdfast reshape --routing-rules 'device/+'`.";
    (count >= WARNED_FROM).then(|| finding("unrouted_filters", Level::Warn, detail, advice))
}

fn finding(code: &str, level: Level, detail: String, advice: &str) -> Finding {
    Finding {
        code: code.to_owned(),
        level,
        subject: String::new(),
        detail,
        advice: advice.to_owned(),
        cause: None,
    }
}

fn moves(moves: &Moves) -> Option<Finding> {
    let all = counted((moves.running + moves.waiting) as u64, "group");
    if moves.paused {
        let detail = format!("Moves are paused, with {all} to move.");
        return Some(finding(
            "moves_paused",
            Level::Warn,
            detail,
            "Dead nodes are not replaced until `holdfast moves resume`.",
        ));
    }
    let detail = format!("The cluster moves {} of {all}, about {}.", moves.running, duration(moves.seconds));
    (moves.running + moves.waiting > 0).then(|| finding("moves", Level::Plain, detail, ""))
}

fn of_node(node: &Node, has_spare: bool) -> Vec<Finding> {
    let (id, placement, mut findings) = (node.id, &node.placement, Vec::new());
    let mut add = |code, level, detail, advice| {
        findings.push(Finding { subject: id.to_string(), ..finding(code, level, detail, advice) });
    };
    if placement.disk_low && !node.disk_full {
        let detail = format!("Node {id} is running out of disk space (storage.low).");
        add(
            "disk_low",
            Level::Warn,
            detail,
            "Its replicas move to nodes with room. Add a node if there is none.",
        );
    }
    if placement.disk_slow {
        let detail = format!("The disk of node {id} is slow: the node leads nothing.");
        add("disk_slow", Level::Warn, detail, "It leads again after ten good minutes.");
    }
    if let Some(until) = placement.maintenance_until {
        add("node_maintenance", Level::Plain, format!("Node {id} is under maintenance until {until}."), "");
    }
    if placement.replaced && has_spare {
        let detail = format!("Other nodes take the replicas of node {id}.");
        add("node_replaced", Level::Plain, detail, "Start it again, or remove it with `holdfast remove`.");
    }
    findings
}

/// Warns if groups must have several replicas in one zone. A node without a zone is a zone of its own.
fn few_zones(cluster: &Cluster) -> Option<Finding> {
    let nodes = cluster.nodes.iter().filter(|node| node.state != NodeState::Removed);
    let replicas = nodes.clone().count().min(cluster.replicas as usize);
    let zones = nodes.map(|node| node.placement.zone.as_ref().ok_or(node.id)).collect::<BTreeSet<_>>().len();
    let detail = format!("The cluster has {} for {replicas} replicas.", counted(zones as u64, "zone"));
    let advice =
        "The loss of a zone takes several replicas of a group. Add a node in another zone (cluster.zone).";
    (zones < replicas).then(|| finding("few_zones", Level::Warn, detail, advice))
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
