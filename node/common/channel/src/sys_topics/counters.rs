//! Counters of the whole cluster, which do not fall when a node stops or restarts.
//!
//! Each process counts from zero. Every node keeps the highest reported counts of all processes of the other nodes, and
//! reports them as well. So the counts of a node stay in the totals while any node knows them.

use std::collections::BTreeMap;

use holdfast_node_base::metrics::{COUNTS, Counts};

use super::report::NodeCounters;

/// Counters of all nodes, as far as this one knows.
#[derive(Debug, Default)]
pub(super) struct ClusterCounters {
    nodes: BTreeMap<u64, Counted>,
}

/// Counts of one node.
#[derive(Clone, Copy, Debug, Default)]
struct Counted {
    /// First boot epoch of its last process.
    boot: u64,
    /// Counts of that process.
    counts: Counts,
    /// Counts of earlier processes.
    earlier: Counts,
}

impl Counted {
    fn total(&self) -> Counts {
        each(&self.counts, &self.earlier, u64::saturating_add)
    }

    fn merge(&mut self, reported: Self) {
        if reported.boot == self.boot {
            self.counts = each(&self.counts, &reported.counts, u64::max);
            self.earlier = each(&self.earlier, &reported.earlier, u64::max);
            return;
        }
        let (newer, older) = if reported.boot > self.boot { (reported, *self) } else { (*self, reported) };
        *self = Self { earlier: each(&newer.earlier, &older.total(), u64::max), ..newer };
    }
}

impl ClusterCounters {
    /// Notes the counts of this node's process, whose first boot epoch is `boot`.
    pub(super) fn count(&mut self, node: u64, boot: u64, counts: Counts) {
        self.nodes.entry(node).or_default().merge(Counted { boot, counts, earlier: Counts::default() });
    }

    /// Merges the counters of a node that another node reports.
    pub(super) fn merge(&mut self, reported: &NodeCounters) {
        let (counts, earlier) = (counts(&reported.counts), counts(&reported.earlier));
        self.nodes.entry(reported.node).or_default().merge(Counted { boot: reported.boot, counts, earlier });
    }

    /// All counters, for the report to the other nodes.
    pub(super) fn all(&self) -> Vec<NodeCounters> {
        let nodes = self.nodes.iter().map(|(node, counted)| NodeCounters {
            node: *node,
            boot: counted.boot,
            counts: counted.counts.to_vec(),
            earlier: counted.earlier.to_vec(),
        });
        nodes.collect()
    }

    /// Counts of a node's last process.
    pub(super) fn of(&self, node: u64) -> Counts {
        self.nodes.get(&node).map_or_else(Counts::default, |counted| counted.counts)
    }

    /// Sum of the counts of all nodes.
    pub(super) fn total(&self) -> Counts {
        let totals = self.nodes.values().map(Counted::total);
        totals.fold(Counts::default(), |sum, total| each(&sum, &total, u64::saturating_add))
    }
}

/// Converts reported counts. Those that the version of the reporting node does not know are zero.
fn counts(reported: &[u64]) -> Counts {
    std::array::from_fn(|at| reported.get(at).copied().unwrap_or(0))
}

fn each(one: &Counts, other: &Counts, combine: fn(u64, u64) -> u64) -> Counts {
    let mut combined = [0; COUNTS];
    for (at, number) in combined.iter_mut().enumerate() {
        *number = combine(one[at], other[at]);
    }
    combined
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn bytes(received: u64) -> Counts {
        let mut counts = Counts::default();
        counts[0] = received;
        counts
    }

    fn tell(from: &ClusterCounters, to: &mut ClusterCounters) {
        from.all().iter().for_each(|reported| to.merge(reported));
    }

    #[test]
    fn a_node_that_ends_or_starts_again_leaves_its_counts_in_the_total() {
        let (mut one, mut two) = (ClusterCounters::default(), ClusterCounters::default());
        one.count(1, 1, bytes(100));
        two.count(2, 2, bytes(10));
        tell(&two, &mut one);
        assert_eq!((one.total(), one.of(2)), (bytes(110), bytes(10)));
        // Node 2 starts again and knows nothing yet.
        let mut two = ClusterCounters::default();
        two.count(2, 5, bytes(1));
        tell(&two, &mut one);
        assert_eq!((one.total(), one.of(2)), (bytes(111), bytes(1)));
        tell(&one, &mut two);
        two.count(2, 5, bytes(3));
        assert_eq!((two.total(), two.of(2)), (bytes(113), bytes(3)));
        // Node 3 has never reported node 2.
        let mut three = ClusterCounters::default();
        tell(&one, &mut three);
        assert_eq!(three.total(), bytes(111));
    }

    #[test]
    fn counts_of_another_version_may_be_more_or_fewer() {
        let mut counters = ClusterCounters::default();
        let reported = |counts| NodeCounters { node: 1, boot: 1, counts, earlier: Vec::new() };
        counters.merge(&reported(vec![7]));
        counters.merge(&reported(vec![u64::MAX; COUNTS + 3]));
        assert_eq!(counters.total(), [u64::MAX; COUNTS]);
    }

    proptest! {
        #[test]
        fn a_total_never_decreases(
            reported in prop::collection::vec((0..3_u64, 0..4_u64, 0..50_u64, 0..50_u64), 0..40),
        ) {
            let mut counters = ClusterCounters::default();
            let mut last = 0;
            for (node, boot, counts, earlier) in reported {
                counters.merge(&NodeCounters { node, boot, counts: vec![counts], earlier: vec![earlier] });
                let total = counters.total()[0];
                prop_assert!(total >= last);
                last = total;
            }
        }
    }
}
