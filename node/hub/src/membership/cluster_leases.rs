//! Leases of all nodes, as this node sees them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_log::{BootEpoch, GroupId, NodeId};
use holdfast_node_state::meta::{ExpireBoot, Meta};

/// The leases of all nodes, and the boots that were closed.
#[derive(Debug, Default)]
pub(crate) struct ClusterLeases {
    /// The open boot of each node, and the time at which this node has last granted or renewed its lease.
    renewals: BTreeMap<u64, (u64, Duration)>,
    /// Node and boot of the leases whose end this node has proposed.
    expiring: BTreeSet<(u64, u64)>,
    /// Highest boot of each node that was closed in each group, as far as this process has seen.
    closed: BTreeMap<(GroupId, u64), u64>,
}

impl ClusterLeases {
    /// Whether the lease of the node's last boot is valid, as far as this node knows.
    pub(crate) fn is_alive(&self, node: u64) -> bool {
        self.renewals.contains_key(&node)
    }

    /// Nodes whose lease is valid, as far as this node knows.
    pub(crate) fn alive(&self) -> impl Iterator<Item = NodeId> {
        self.renewals.keys().copied().map(NodeId::new)
    }

    /// The lease of a boot was granted.
    pub(crate) fn granted(&mut self, node: u64, boot: u64, now: Duration) {
        self.renewals.insert(node, (boot, now));
    }

    /// Renews a lease at the leader of the meta group. Returns `false` if the boot is closed or about to be closed.
    pub(crate) fn renew(&mut self, node: u64, boot: u64, now: Duration) -> bool {
        let is_open = self.renewals.get(&node).is_some_and(|(open, _)| *open == boot)
            && !self.expiring.contains(&(node, boot));
        if is_open {
            self.renewals.insert(node, (boot, now));
        }
        is_open
    }

    /// Lets [`ClusterLeases::take_expired`] return each lease again.
    pub(crate) fn forget_expiring(&mut self) {
        self.expiring.clear();
    }

    /// Restarts all leases. A new leader of the meta group calls it, because it does not know their last renewals.
    pub(crate) fn restart(&mut self, now: Duration) {
        self.expiring.clear();
        self.renewals.values_mut().for_each(|(_, renewed)| *renewed = now);
    }

    /// Replaces the leases with those of the loaded state of the meta group.
    pub(crate) fn load(&mut self, meta: &Meta, now: Duration) {
        let open = meta.nodes().filter(|(_, row)| row.closed < row.boot);
        self.renewals = open.map(|(node, row)| (node, (row.boot, now))).collect();
    }

    /// The boot of a node is closed.
    pub(crate) fn remove(&mut self, node: u64, boot: u64) {
        self.renewals.remove(&node);
        self.expiring.remove(&(node, boot));
    }

    /// Leases that were not renewed for `length`, each of them once.
    pub(crate) fn take_expired(
        &mut self,
        now: Duration,
        length: Duration,
    ) -> impl Iterator<Item = ExpireBoot> {
        let expiring = &mut self.expiring;
        let expired = self.renewals.iter().filter(move |(_, (_, renewed))| now > *renewed + length);
        let expired = expired.map(|(node, (boot, _))| (*node, *boot));
        expired.filter(move |(node, boot)| expiring.insert((*node, *boot))).map(|(node, boot)| ExpireBoot {
            node,
            boot,
            term: None,
        })
    }

    /// Boots that the meta group has closed and that are still open in `group`.
    pub(crate) fn to_close(&self, group: GroupId, meta: &Meta) -> Vec<(NodeId, BootEpoch)> {
        let open = meta.nodes().filter(|(node, row)| {
            let closed = self.closed.get(&(group, *node)).copied().unwrap_or(0);
            row.closed > closed && row.closed == row.boot
        });
        open.map(|(node, row)| (NodeId::new(node), BootEpoch::new(row.closed))).collect()
    }

    /// The boots of a node up to `boot` are closed in `group`.
    pub(crate) fn closed_in_group(&mut self, group: GroupId, node: NodeId, boot: BootEpoch) {
        let closed = self.closed.entry((group, node.get())).or_default();
        *closed = (*closed).max(boot.get());
    }
}
