//! Finds out whether several isolated nodes are a minority.
//!
//! Leases depend on the voters of the meta group. With nodes that have not joined yet or are drained, two of five nodes
//! may be two of three voters, and then they go on serving.

use holdfast_node_api::answer::{Cluster, Replica, ReplicaState};
use holdfast_node_channel::query::Query;
use tokio::sync::oneshot;

use super::host::Host;

/// Isolations whose nodes were asked for the voters that they know.
#[derive(Default)]
pub(super) struct MinorityChecks {
    /// The isolated nodes (one bit each, from the lowest), and the answers that are missing.
    open: Vec<(u64, Vec<oneshot::Receiver<Cluster>>)>,
}

impl MinorityChecks {
    /// Asks the isolated nodes. They do not count as a minority if one of them does not run.
    pub(super) fn begin(&mut self, nodes: u64, hosts: &[Host]) {
        let ask = |(_, host): (usize, &Host)| {
            let (reply, answer) = oneshot::channel();
            host.node.as_ref()?.ask(Query::Cluster { reply });
            Some(answer)
        };
        let answers: Option<_> =
            hosts.iter().enumerate().filter(|(at, _)| nodes & 1 << at != 0).map(ask).collect();
        self.open.extend(answers.map(|answers| (nodes, answers)));
    }

    /// Forgets an isolation that has ended.
    pub(super) fn end(&mut self, nodes: u64) {
        self.open.retain(|(others, _)| *others != nodes);
    }

    /// Returns the isolations whose nodes have now all answered that they have no majority of the voters.
    pub(super) fn take_confirmed(&mut self) -> Vec<u64> {
        for (nodes, answers) in &mut self.open {
            let confirms =
                |view: Cluster| view.meta_group.is_some_and(|meta| !is_majority(*nodes, &meta.replicas));
            answers.retain_mut(|answer| !answer.try_recv().is_ok_and(confirms));
        }
        self.open.extract_if(.., |(_, answers)| answers.is_empty()).map(|(nodes, _)| nodes).collect()
    }
}

fn is_majority(nodes: u64, replicas: &[Replica]) -> bool {
    let voters = || replicas.iter().filter(|replica| replica.state != ReplicaState::Learner);
    2 * voters().filter(|voter| nodes & 1 << (voter.node - 1) != 0).count() > voters().count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_of_five_nodes_are_a_majority_of_three_voters_only() {
        let replicas = |voters: u64| {
            let state = |node| if node <= voters { ReplicaState::Follower } else { ReplicaState::Learner };
            [1, 2, 3, 4, 5].map(|node| Replica { node, state: state(node), behind: 0, r#match: None })
        };
        assert!(is_majority(0b00110, &replicas(3)));
        assert!(!is_majority(0b01100, &replicas(3)) && !is_majority(0b00110, &replicas(5)));
    }
}
