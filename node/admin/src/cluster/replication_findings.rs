//! Findings about replication: nodes that are catching up, and saturated or lossy links between nodes.

use std::collections::BTreeMap;

use holdfast_node_api::answer::{CatchUp, Cluster, LinkProblem, Node, NodeState};
use holdfast_node_api::findings::Finding;
use holdfast_node_api::format::bit_rate;

use super::bottlenecks::{cpu_of_link, scarce_on};
use crate::findings::FindingCode;

/// Time after which a missing estimate means that the backlog does not shrink.
const ESTIMATE_SECONDS_MAX: u64 = 10;
/// Pairs of nodes that are named. One bad network card affects the links to all other nodes.
const LINKS_MAX: usize = 5;

/// The findings.
pub(super) fn replication_findings(cluster: &Cluster) -> Vec<Finding> {
    // The finding `not_serving` has the progress of the node that answers.
    let is_named =
        |node: &Node| node.id == cluster.node_id && node.catching_up.is_some_and(|own| own.delays_serving);
    let nodes = cluster.nodes.iter().filter(|node| !is_named(node));
    let catching_up = nodes.filter_map(|node| Some(catching_up(cluster, node.id, lasting_catch_up(node)?)));
    catching_up
        .chain(worst_directions(cluster).take(LINKS_MAX).map(|problem| link(cluster, problem)))
        .collect()
}

/// The progress of a node that has been catching up for long enough to need attention.
pub(super) fn lasting_catch_up(node: &Node) -> Option<CatchUp> {
    let progress = node.catching_up?;
    // A node without a lease is a finding at once, and this one says more than `node_down`.
    (node.state == NodeState::Dead || progress.is_prolonged()).then_some(progress)
}

fn catching_up(cluster: &Cluster, node: u64, progress: CatchUp) -> Finding {
    let is_stuck = progress.left_seconds.is_none() && progress.elapsed_seconds >= ESTIMATE_SECONDS_MAX;
    let remedy = scarce_on(cluster, node);
    let remedy = remedy.as_deref().unwrap_or("Publish less, or give the node a faster network or disk.");
    let advice = if is_stuck {
        &format!("Its backlog does not shrink. {remedy}")
    } else if progress.delays_serving {
        "It serves clients when it has caught up. Stop no other node until then."
    } else {
        FindingCode::NodeCatchingUp.advice()
    };
    let detail = format!("Node {} is catching up: {}.", cluster.name_of(node), progress.remainder());
    FindingCode::NodeCatchingUp.with_advice(node, detail, advice)
}

/// The worse direction of each pair of nodes, in the order of their numbers.
fn worst_directions(cluster: &Cluster) -> impl Iterator<Item = LinkProblem> {
    // A node that does not answer has its own finding.
    let answers = |id| cluster.nodes.iter().any(|node| node.id == id && !node.placement.unreachable);
    let severity = |problem: &LinkProblem| (problem.saturated, problem.lossy, problem.bytes_per_second);
    let mut pairs = BTreeMap::new();
    for problem in cluster.link_problems.iter().filter(|problem| answers(problem.from) && answers(problem.to))
    {
        let worst = pairs.entry(pair(problem)).or_insert(*problem);
        *worst = std::cmp::max_by_key(*worst, *problem, severity);
    }
    pairs.into_values()
}

/// The two nodes of a link, the lower number first.
fn pair(problem: &LinkProblem) -> [u64; 2] {
    [problem.from.min(problem.to), problem.from.max(problem.to)]
}

fn link(cluster: &Cluster, problem: LinkProblem) -> Finding {
    let rate = bit_rate(problem.bytes_per_second);
    let loss = format!("loses {} % of its packets", problem.lost_per_thousand as f64 / 10.0);
    let (code, state, advice) = match (problem.saturated, problem.lossy) {
        (true, false) => (
            FindingCode::LinkSaturated,
            format!("is saturated at {rate}"),
            FindingCode::LinkSaturated.advice(),
        ),
        (true, true) => (
            FindingCode::LinkSaturated,
            format!("is saturated at {rate} and {loss}"),
            "Messages wait for it. Publish less, or add bandwidth. If it should carry more, find the cause of the loss.",
        ),
        (false, _) => (FindingCode::LinkLossy, format!("{loss} at {rate}"), FindingCode::LinkLossy.advice()),
    };
    let [low, high] = pair(&problem);
    let [from, to] = [problem.from, problem.to].map(|node| cluster.name_of(node));
    let detail = format!("The link from node {from} to node {to} {state}.");
    let cpu = cpu_of_link(cluster, &problem).filter(|_| problem.saturated);
    let cpu = cpu.map(|cpu| format!("{cpu} Only if this finding stays after that is the network the limit."));
    code.with_advice(format!("{low}-{high}"), detail, cpu.as_deref().unwrap_or(advice))
}
