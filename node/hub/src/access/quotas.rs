//! Quotas of the cluster's totals, as this node exchanges them with the leader of the meta group.

use std::time::Duration;

use holdfast_log::NodeId;
use holdfast_node_base::limits::{NodeQuota, Quota, QuotaGrant, QuotaLeader, QuotaReport, ServingNodes};
use holdfast_node_base::routing::META;
use holdfast_node_time::millis;

use crate::groups::table::Groups;
use crate::membership::cluster_leases::ClusterLeases;
use crate::peers::link::Peers;
use crate::peers::peer_message::PeerMessageKind;

/// The quota of this node, and those of all nodes while it leads the meta group.
#[derive(Debug, Default)]
pub(crate) struct QuotaExchange {
    own: NodeQuota,
    leader: Option<QuotaLeader>,
}

/// The cluster at the time of a report.
#[derive(Clone, Copy)]
pub(crate) struct QuotaView<'a> {
    pub(crate) groups: &'a Groups,
    pub(crate) leases: &'a ClusterLeases,
    pub(crate) now: Duration,
}

impl QuotaExchange {
    /// The report of this node. `None`: the cluster has no totals.
    pub(crate) fn report(&mut self, groups: &Groups, now: Duration) -> Option<QuotaReport> {
        let (limits, now) = (groups.leaders.shared().limits(), millis(now));
        if !limits.has_totals() {
            return None;
        }
        let report = self.own.report(limits.wanted(now), groups.meta().count(), now);
        self.put_in_force(groups);
        Some(report)
    }

    fn put_in_force(&self, groups: &Groups) {
        let even = Quota::even(groups.meta().count());
        groups.leaders.shared().limits().set_quota(self.own.quota(), even, self.own.valid_until());
    }

    /// Answers the report of a node, which may be this one, if this node leads the meta group.
    pub(crate) fn receive_report(
        &mut self,
        from: NodeId,
        report: &QuotaReport,
        cluster: QuotaView<'_>,
        peers: &mut Peers,
    ) {
        let QuotaView { groups, leases, now } = cluster;
        let Some(term) = groups.leaders.leads_in(META) else {
            self.leader = None;
            return;
        };
        let (term, time) = (term.get(), millis(now));
        let leader = self.leader.take().filter(|leader| leader.term() == term);
        let mut leader = leader.unwrap_or_else(|| QuotaLeader::new(term, time));
        let mut numbers: Vec<u64> = leases.alive().chain([groups.node]).map(NodeId::get).collect();
        numbers.sort_unstable();
        numbers.dedup();
        let nodes = ServingNodes { numbers: &numbers, count: groups.meta().count() };
        for (node, grant) in leader.receive(from.get(), report, nodes, time) {
            if node == groups.node.get() {
                self.receive_grant(&grant, groups, peers, now);
            } else {
                // A lost grant is repeated with the answer to the next report.
                let _ = peers.send(NodeId::new(node), PeerMessageKind::QuotaGrant(grant));
            }
        }
        self.leader = Some(leader);
    }

    /// Handles a grant of the leader. A new one is confirmed at once.
    pub(crate) fn receive_grant(
        &mut self,
        grant: &QuotaGrant,
        groups: &Groups,
        peers: &mut Peers,
        now: Duration,
    ) {
        if self.own.receive(grant, millis(now)) {
            peers.send_status_soon();
        }
        self.put_in_force(groups);
    }
}
