//! The last lease renewal of each node, as this node has heard of it. Partitions need it for the wills of a dead node.
//!
//! The leader of the meta group may die with its knowledge, so a node sends its status with each renewal, and names the renewal in it.
//! Nodes repeat the renewal of a silent node, because some may have missed it, and of a restarted one, which has forgotten it.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_node_state::session::op::LastRenewal;
use holdfast_node_time::millis;

use crate::peers::peer_message::Renewal;

/// Age of a renewal from which on the next one is overdue, ms.
const OVERDUE_MS: u64 = 1_500;
/// Time in which a repeated renewal reaches the other nodes: the interval between two statuses, and as much for the way, ms.
const REPEAT_MS: u64 = 2_000;
/// Time beyond a lease until the end of a boot has reached all groups, also with elections, ms.
const CLOSING_MS: u64 = 10_000;

/// The last known renewal of each node. Times are group time in milliseconds.
#[derive(Debug)]
pub(crate) struct KnownRenewals {
    by_node: BTreeMap<u64, Known>,
    /// Age from which on a renewal is repeated. A node that has missed it must have it when the lease ends, or an earlier one
    /// would make a will late in doubt.
    repeat_age: u64,
    /// Age above which a renewal does not count: this node has probably missed later ones.
    age_max: u64,
}

#[derive(Debug)]
struct Known {
    renewal: Renewal,
    /// Whether its node has connected since.
    has_reconnected: bool,
}

impl KnownRenewals {
    pub(crate) fn new(lease: Duration) -> Self {
        let lease = millis(lease);
        let repeat_age = OVERDUE_MS.min(lease.saturating_sub(REPEAT_MS));
        Self { by_node: BTreeMap::new(), repeat_age, age_max: lease + CLOSING_MS }
    }

    /// Keeps a renewal, unless a later one of its node is known.
    pub(crate) fn insert(&mut self, renewal: Renewal) {
        let is_earlier = |old: &Known| (old.renewal.boot, old.renewal.stamp) < (renewal.boot, renewal.stamp);
        if self.by_node.get(&renewal.node).is_none_or(is_earlier) {
            self.by_node.insert(renewal.node, Known { renewal, has_reconnected: false });
        }
    }

    /// A node has connected, perhaps after a restart.
    pub(crate) fn peer_connected(&mut self, node: u64) {
        if let Some(known) = self.by_node.get_mut(&node) {
            known.has_reconnected = true;
        }
    }

    /// The renewals for the status of `sender`. While all nodes renew, that is only its own, unless the lease is short.
    pub(crate) fn for_status(&self, sender: u64, now: u64) -> Vec<Renewal> {
        let is_wanted = |Known { renewal, has_reconnected }: &&Known| {
            let age = now.saturating_sub(renewal.stamp);
            age <= self.age_max && (renewal.node == sender || *has_reconnected || age >= self.repeat_age)
        };
        self.by_node.values().filter(is_wanted).map(|known| known.renewal).collect()
    }

    /// The last renewal of a boot that has ended.
    pub(crate) fn last_of(&self, node: u64, boot: u64, now: u64) -> LastRenewal {
        let known = self.by_node.get(&node).filter(|known| known.renewal.boot == boot);
        let stamp = known.map(|known| known.renewal.stamp);
        LastRenewal { node, boot, stamp: stamp.filter(|stamp| now.saturating_sub(*stamp) <= self.age_max) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(6);

    fn heard(renewals: &[(u64, u64, u64)]) -> KnownRenewals {
        let mut known = KnownRenewals::new(LEASE);
        renewals.iter().for_each(|&(node, boot, stamp)| known.insert(Renewal { node, boot, stamp }));
        known
    }

    #[test]
    fn only_the_latest_recent_renewal_of_the_same_boot_counts() {
        let known = heard(&[(2, 5, 1_000), (2, 5, 3_000), (2, 5, 2_000), (2, 4, 9_000)]);
        assert_eq!(known.last_of(2, 5, 9_000).stamp, Some(3_000));
        for (node, boot, now) in [(2, 4, 9_000), (2, 6, 9_000), (3, 5, 9_000), (2, 5, 19_001)] {
            assert_eq!(known.last_of(node, boot, now).stamp, None);
        }
    }

    #[test]
    fn a_node_that_has_missed_renewals_learns_the_last_one_before_the_lease_ends() {
        let mut behind = heard(&[(3, 1, 1_000)]);
        let informed = heard(&[(2, 1, 5_000), (3, 1, 5_000)]);
        assert_eq!(informed.for_status(2, 6_000), [Renewal { node: 2, boot: 1, stamp: 5_000 }]);
        informed.for_status(2, 6_500).into_iter().for_each(|renewal| behind.insert(renewal));
        assert_eq!(behind.last_of(3, 1, 11_000).stamp, Some(5_000));
        assert_eq!(informed.for_status(2, 21_001), []);
    }

    #[test]
    fn a_missed_renewal_is_repeated_within_any_lease() {
        let last = Renewal { node: 3, boot: 1, stamp: 5_000 };
        for lease in [2_000, 2_400, 3_000, 6_000] {
            let mut informed = KnownRenewals::new(Duration::from_millis(lease));
            informed.insert(last);
            // A status is sent each second, so the last one that is a second ahead of the end may be two ahead.
            assert_eq!(informed.for_status(2, last.stamp + lease - 2_000), [last], "lease of {lease} ms");
        }
    }

    #[test]
    fn a_restarted_node_is_told_its_last_renewal_until_it_renews_again() {
        let mut known = heard(&[(3, 1, 5_000)]);
        known.peer_connected(3);
        assert_eq!(known.for_status(2, 5_200), [Renewal { node: 3, boot: 1, stamp: 5_000 }]);
        known.insert(Renewal { node: 3, boot: 2, stamp: 6_000 });
        assert_eq!(known.for_status(2, 6_200), []);
    }
}
