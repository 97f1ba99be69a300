//! The commit from which each node was built. Nodes report it with their rates.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use holdfast_node_api::answer::{Cluster, Node, NodeState, Time};

/// The commits of this node and of the others.
#[derive(Debug, Default)]
pub(crate) struct Commits {
    /// The commit of this node; `None` if the build has none.
    pub(crate) local: Option<&'static str>,
    reported: Mutex<BTreeMap<u64, ReportedCommit>>,
}

/// A commit, and the process that has reported it.
#[derive(Debug)]
struct ReportedCommit {
    commit: String,
    version: String,
    started: Option<Time>,
}

impl ReportedCommit {
    /// Whether the node has restarted since its report, possibly with another binary.
    fn is_outdated(&self, node: &Node) -> bool {
        // For a dead node, `since` is the time of its failure.
        let started = node.load.since.filter(|_| node.state != NodeState::Dead);
        let has_restarted = self.started.zip(started).is_some_and(|(before, now)| before != now);
        has_restarted || self.version != node.version
    }
}

impl Commits {
    /// Stores what a node has reported.
    pub(crate) fn record(&self, node: &Node, commit: Option<String>) {
        let mut reported = self.reported.lock().unwrap_or_else(PoisonError::into_inner);
        reported.remove(&node.id);
        if let Some(commit) = commit {
            let version = node.version.clone();
            reported.insert(node.id, ReportedCommit { commit, version, started: node.load.since });
        }
    }

    /// The known commits, by the number of the node.
    pub(crate) fn of_nodes(&self, cluster: &Cluster) -> BTreeMap<String, String> {
        let reported = self.reported.lock().unwrap_or_else(PoisonError::into_inner);
        let commit_of = |node: &Node| {
            if node.id == cluster.node_id {
                return self.local.map(str::to_owned);
            }
            reported
                .get(&node.id)
                .filter(|report| !report.is_outdated(node))
                .map(|report| report.commit.clone())
        };
        cluster.nodes.iter().filter_map(|node| Some((node.id.to_string(), commit_of(node)?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use holdfast_node_api::answer::NodeLoad;

    use super::*;

    fn node(id: u64) -> Node {
        Node {
            id,
            address: String::new(),
            state: NodeState::Alive,
            version: "0.4.0".into(),
            feature_level: 1,
            replicas: 0,
            votes: 0,
            leads: 0,
            disk_full: false,
            catching_up: None,
            placement: Default::default(),
            load: NodeLoad { since: Some(Time(1)), ..NodeLoad::default() },
        }
    }

    #[test]
    fn a_commit_is_shown_only_for_the_process_that_has_reported_it() {
        let commits = Commits { local: Some("aaa"), ..Commits::default() };
        let shown = |second: Node| {
            let cluster = Cluster { node_id: 1, nodes: vec![node(1), second], ..Cluster::default() };
            commits.of_nodes(&cluster).into_values().collect::<Vec<_>>()
        };
        assert_eq!(shown(node(2)), ["aaa"]);
        commits.record(&node(2), Some("bbb".into()));
        assert_eq!(shown(node(2)), ["aaa", "bbb"]);
        let load = NodeLoad { since: Some(Time(2)), ..NodeLoad::default() };
        assert_eq!(shown(Node { load, ..node(2) }), ["aaa"], "it has restarted");
        assert_eq!(shown(Node { load, state: NodeState::Dead, ..node(2) }), ["aaa", "bbb"]);
        assert_eq!(shown(Node { version: "0.1.0".into(), ..node(2) }), ["aaa"], "it was rolled back");
        commits.record(&node(2), None);
        assert_eq!(shown(node(2)), ["aaa"], "a build without git reports none");
    }
}
