//! Notices when two members that both run stay without a link.

use std::collections::BTreeMap;

use holdfast_node_api::answer::Cluster;
use holdfast_node_api::findings::Finding;

use crate::findings::FindingCode;

/// Time in which a node that has started connects to all others, and they report that. Unit: ms.
const LASTING: u64 = 5_000;
/// Pairs of nodes that are named. One firewall affects many links.
const PAIRS_MAX: usize = 5;

#[derive(Debug, Default)]
pub(crate) struct MissingLinks {
    /// Group time since which each pair lacks its link. The lower number comes first.
    since: BTreeMap<[u64; 2], u64>,
}

impl MissingLinks {
    pub(crate) fn sample(&mut self, now: u64, cluster: &Cluster) {
        let pairs =
            cluster.missing_links.iter().map(|link| [link.node.min(link.peer), link.node.max(link.peer)]);
        self.since = pairs.map(|pair| (pair, self.since.get(&pair).copied().unwrap_or(now))).collect();
    }

    pub(crate) fn findings(&self, cluster: &Cluster, now: u64) -> Vec<Finding> {
        let lasting = self.since.iter().filter(|(_, since)| now >= *since + LASTING).map(|(pair, _)| *pair);
        let finding = |[low, high]: [u64; 2]| {
            let detail =
                format!("{} do not reach each other.", cluster.names().listed_as_subject([low, high]));
            FindingCode::LinkDown.finding(format!("{low}-{high}"), detail)
        };
        lasting.take(PAIRS_MAX).map(finding).collect()
    }
}

#[cfg(test)]
mod tests {
    use holdfast_node_api::answer::MissingLink;

    use super::*;

    #[test]
    fn a_link_is_a_finding_once_it_has_been_missing_without_a_break() {
        let missing_links = vec![MissingLink { node: 2, peer: 1 }, MissingLink { node: 1, peer: 2 }];
        let broken = Cluster { missing_links, ..Cluster::default() };
        let mut links = MissingLinks::default();
        let mut subjects = |now, cluster: &Cluster| -> Vec<String> {
            links.sample(now, cluster);
            links.findings(cluster, now).into_iter().map(|finding| finding.subject).collect()
        };
        assert!(subjects(0, &broken).is_empty() && subjects(1, &Cluster::default()).is_empty());
        assert!(subjects(LASTING, &broken).is_empty());
        assert_eq!(subjects(2 * LASTING, &broken), ["1-2"]);
    }
}
