//! Notices when the clients of a large fleet stay on some of the nodes.

use holdfast_node_api::answer::{Cluster, NodeState};
use holdfast_node_api::findings::Finding;
use holdfast_node_api::format::number;

use crate::findings::FindingCode;

/// Fewer clients do not load a node, wherever they are.
const FLEET_MIN: u64 = 1_000;
/// Time in which clients spread by themselves after a restart, ms.
const LASTING: u64 = 10 * 60_000;

/// The number of clients of a node, and the node.
type NodeClients = (u64, u64);

#[derive(Debug, Default)]
pub(crate) struct ClientBalance {
    /// The time since which the nodes are uneven, with the emptiest and the fullest of them.
    uneven: Option<(u64, NodeClients, NodeClients)>,
}

impl ClientBalance {
    pub(crate) fn sample(&mut self, now: u64, cluster: &Cluster) {
        let serving =
            cluster.nodes.iter().filter(|node| node.state == NodeState::Alive && !node.placement.stopping);
        self.note(now, &serving.filter_map(|node| Some((node.load.clients?, node.id))).collect::<Vec<_>>());
    }

    fn note(&mut self, now: u64, nodes: &[NodeClients]) {
        let total: u64 = nodes.iter().map(|(clients, _)| clients).sum();
        let mean = total / nodes.len().max(1) as u64;
        let since = self.uneven.map_or(now, |(since, ..)| since);
        let ends = nodes.iter().min().zip(nodes.iter().max());
        self.uneven = ends
            .filter(|(emptiest, fullest)| {
                total >= FLEET_MIN && emptiest.0.abs_diff(mean).max(fullest.0 - mean) > mean / 2
            })
            .map(|(emptiest, fullest)| (since, *emptiest, *fullest));
    }

    pub(crate) fn finding(&self, cluster: &Cluster, now: u64) -> Option<Finding> {
        let (_, (fewest, emptiest), (most, fullest)) =
            self.uneven.filter(|(since, ..)| now >= since + LASTING)?;
        let [fullest, emptiest] = [fullest, emptiest].map(|node| cluster.name_of(node));
        let detail = format!(
            "The clients are spread unevenly: node {fullest} has {}, and node {emptiest} has {}.",
            number(most),
            number(fewest)
        );
        Some(FindingCode::UnevenClients.finding("", detail))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_found(samples: &[(u64, [u64; 3])]) -> bool {
        let mut balance = ClientBalance::default();
        for (now, clients) in samples {
            balance.note(*now, &clients.iter().copied().zip(1..).collect::<Vec<_>>());
        }
        balance.finding(&Cluster::default(), samples[samples.len() - 1].0).is_some()
    }

    #[test]
    fn only_a_lasting_imbalance_of_a_large_fleet_is_a_finding() {
        let (uneven, even) = ([3_100, 3_000, 0], [2_500, 2_000, 1_500]);
        assert!(is_found(&[(0, uneven), (LASTING, uneven)]));
        assert!(!is_found(&[(1, uneven), (LASTING, uneven)]));
        assert!(!is_found(&[(0, uneven), (5, even), (LASTING, uneven)]));
        assert!(!is_found(&[(0, even), (LASTING, even)]));
        assert!(!is_found(&[(0, [31, 30, 0]), (LASTING, [31, 30, 0])]));
    }
}
