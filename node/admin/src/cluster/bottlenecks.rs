//! Advice that names the resource which is scarce, from what the nodes have measured.

use holdfast_node_api::answer::{Bottleneck, Cluster, LinkProblem, ScarceResource};
use holdfast_node_channel::thread_progress::ThreadKind;

/// What keeps the clients of a node waiting. Its own shortages come first, and then those of the nodes that it needs for a majority.
pub(super) fn scarce_for(cluster: &Cluster, node: u64) -> Option<String> {
    let others = || cluster.bottlenecks.iter().map(|bottleneck| bottleneck.node).min();
    let link = || {
        cluster.link_problems.iter().max_by_key(|link| (link.saturated, link.from == node || link.to == node))
    };
    scarce_on(cluster, node)
        .or_else(|| scarce_on(cluster, others()?))
        .or_else(|| link().map(|link| link_advice(cluster, link)))
}

/// What one node is short of.
pub(super) fn scarce_on(cluster: &Cluster, node: u64) -> Option<String> {
    let own = cluster.bottlenecks.iter().filter(|bottleneck| bottleneck.node == node);
    Some(own.map(|bottleneck| advice(cluster, bottleneck)).collect::<Vec<_>>().join(" "))
        .filter(|text| !text.is_empty())
}

/// A shortage of CPU time at an end of a link. That node sends or confirms its packets late, so the link only looks saturated.
pub(super) fn cpu_of_link(cluster: &Cluster, link: &LinkProblem) -> Option<String> {
    let slows_link = |bottleneck: &&Bottleneck| match bottleneck.resource {
        ScarceResource::CpuQuota | ScarceResource::Cpu => true,
        ScarceResource::Thread => bottleneck.thread.as_deref() == Some(ThreadKind::Link.name()),
        ScarceResource::Disk => false,
    };
    let at_ends =
        cluster.bottlenecks.iter().filter(|bottleneck| [link.from, link.to].contains(&bottleneck.node));
    at_ends
        .filter(slows_link)
        .min_by_key(|bottleneck| bottleneck.node)
        .map(|bottleneck| advice(cluster, bottleneck))
}

fn advice(cluster: &Cluster, bottleneck: &Bottleneck) -> String {
    let node = cluster.name_of(bottleneck.node);
    match bottleneck.resource {
        ScarceResource::Disk => {
            format!("The disk of node {node} is at its limit. Publish less, or give the node a faster disk.")
        }
        ScarceResource::CpuQuota => {
            let cores = bottleneck.quota_millicores.unwrap_or(0) as f64 / 1_000.0;
            let unit = if bottleneck.quota_millicores == Some(1_000) { "core" } else { "cores" };
            format!(
                "Node {node} is short of CPU time: its container has a quota of {cores} {unit}. Raise the quota, add nodes, or publish less."
            )
        }
        ScarceResource::Cpu => format!(
            "Node {node} is short of CPU time: its threads wait for the cores of its machine. Add cores or nodes, or publish less."
        ),
        ScarceResource::Thread => {
            let thread = bottleneck.thread.as_deref().unwrap_or_default();
            format!(
                "Node {node} is short of CPU time: its thread {thread} uses a whole core. Spread the load over more nodes, or publish less."
            )
        }
    }
}

fn link_advice(cluster: &Cluster, link: &LinkProblem) -> String {
    let [from, to] = [link.from, link.to].map(|node| cluster.name_of(node));
    if link.saturated {
        format!(
            "The link from node {from} to node {to} is saturated. Publish less, or give the nodes more bandwidth."
        )
    } else {
        format!("The link from node {from} to node {to} loses packets. Check the network between the nodes.")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quota(node: u64) -> Bottleneck {
        Bottleneck { quota_millicores: Some(150), ..Bottleneck::new(node, ScarceResource::CpuQuota) }
    }

    fn saturated(from: u64, to: u64) -> LinkProblem {
        LinkProblem { from, to, saturated: true, ..LinkProblem::default() }
    }

    #[test]
    fn the_advice_names_the_own_node_before_the_others_and_those_before_a_link() {
        let mut cluster = Cluster::default();
        assert_eq!(scarce_for(&cluster, 2), None);
        cluster.link_problems.push(saturated(1, 3));
        assert!(scarce_for(&cluster, 2).unwrap().starts_with("The link from node 1 to node 3 is saturated."));
        cluster.bottlenecks.push(Bottleneck::new(1, ScarceResource::Disk));
        assert!(scarce_for(&cluster, 2).unwrap().starts_with("The disk of node 1 is at its limit."));
        cluster.bottlenecks.push(quota(2));
        let advice = scarce_for(&cluster, 2).unwrap();
        assert!(
            advice.starts_with("Node 2 is short of CPU time: its container has a quota of 0.15 cores."),
            "{advice}"
        );
    }

    #[test]
    fn only_cpu_time_that_the_link_lacks_at_one_of_its_ends_explains_it() {
        let explains = |bottleneck| {
            let cluster = Cluster { bottlenecks: vec![bottleneck], ..Cluster::default() };
            cpu_of_link(&cluster, &saturated(1, 2)).is_some()
        };
        let thread = |name: &str| Bottleneck {
            thread: Some(name.into()),
            ..Bottleneck::new(1, ScarceResource::Thread)
        };
        assert!(explains(quota(1)) && explains(quota(2)) && explains(thread("link")));
        assert!(!explains(quota(3)) && !explains(thread("worker")));
        assert!(!explains(Bottleneck::new(1, ScarceResource::Disk)));
    }
}
