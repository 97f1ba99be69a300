//! The figures of each group, which its leader sends with its node status. They describe the groups of which this node
//! has no replica.

use std::collections::BTreeMap;

use holdfast_cluster::placement::GroupMember;
use holdfast_log::{GroupId, GroupStatus, Index, NodeId, Reader, ReplicaId, Standing};
use holdfast_node_base::offsets::OffsetGaps;
use holdfast_node_channel::cleaning::RetentionReport;
use holdfast_node_channel::sys_topics::Stored;

/// The figures of one group.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct GroupReport {
    /// Number of the group.
    #[prost(uint32, tag = "1")]
    pub(crate) group: u32,
    #[prost(uint64, tag = "2")]
    pub(crate) term: u64,
    /// Committed index.
    #[prost(uint64, tag = "3")]
    pub(crate) committed: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) first_offset: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) next_offset: u64,
    /// Entries that no replica can read.
    #[prost(uint64, tag = "6")]
    pub(crate) lost_entries: u64,
    #[prost(message, repeated, tag = "7")]
    pub(crate) replicas: Vec<ReplicaReport>,
    #[prost(message, required, tag = "8")]
    pub(crate) stored: Stored,
    /// Highest id that a replica ever had. `None`: the leader's version does not report it.
    #[prost(uint64, optional, tag = "9")]
    pub(crate) highest_replica: Option<u64>,
    /// Bytes of the leader's log.
    #[prost(uint64, tag = "10")]
    pub(crate) log_bytes: u64,
    /// Term of the local replica whose figures these are, if `term` is that of the last leader it knew.
    #[prost(uint64, optional, tag = "11")]
    pub(crate) replica_term: Option<u64>,
    /// Of a partition. `None`: the leader's version does not report it.
    #[prost(message, optional, tag = "12")]
    pub(crate) retention: Option<RetentionReport>,
    /// Of a partition that keeps a list of them.
    #[prost(message, optional, tag = "13")]
    pub(crate) gaps: Option<OffsetGaps>,
    /// Shared subscriptions of a session group. 0 if the leader's version does not report them.
    #[prost(uint64, tag = "14")]
    pub(crate) shares: u64,
}

/// One replica of a group.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct ReplicaReport {
    #[prost(uint64, tag = "1")]
    pub(crate) node: u64,
    #[prost(bool, tag = "2")]
    pub(crate) votes: bool,
    /// Last index that is known to be on its disk.
    #[prost(uint64, optional, tag = "3")]
    pub(crate) matched: Option<u64>,
    /// Id of the replica. `None`: the leader's version uses the number of the node.
    #[prost(uint64, optional, tag = "4")]
    pub(crate) replica: Option<u64>,
    /// Committed bytes that it lacks. `None`: the leader does not know, or its version does not report them.
    #[prost(uint64, optional, tag = "5")]
    pub(crate) missing_bytes: Option<u64>,
}

/// Whether a replica with this standing counts as a voter. A joint change still needs a majority of the former voters, so a
/// new vote counts only after it.
pub(crate) fn votes(standing: Standing) -> bool {
    matches!(standing, Standing::Voter | Standing::Outgoing)
}

impl GroupReport {
    /// The figures of a local replica.
    pub(crate) fn new(status: &GroupStatus, stored: Stored, lost_entries: u64) -> Self {
        let replicas = status.replicas.iter().map(|replica| ReplicaReport {
            node: replica.node.get(),
            votes: votes(replica.standing),
            replica: Some(replica.replica.get()),
            matched: replica.matched.map(Index::get),
            missing_bytes: None,
        });
        Self {
            group: status.group.get(),
            term: status.term().get(),
            committed: status.committed.get(),
            first_offset: status.first_offset.get(),
            next_offset: status.next_offset.get(),
            lost_entries,
            replicas: replicas.collect(),
            stored,
            highest_replica: Some(status.highest_replica.get()),
            log_bytes: status.log_bytes,
            replica_term: None,
            retention: None,
            gaps: None,
            shares: 0,
        }
    }

    /// Adds the bytes that each replica lacks, by the log of this node, which leads the group.
    pub(crate) fn with_missing_bytes(mut self, log: &Reader) -> Self {
        let group = GroupId::new(self.group);
        let bytes_after = |index| log.bytes_after(group, Index::new(index));
        let uncommitted = bytes_after(self.committed).unwrap_or(0);
        for replica in &mut self.replicas {
            // A new leader has 0 for each follower that has not accepted an append yet.
            let matched = replica.matched.filter(|matched| *matched > 0);
            replica.missing_bytes =
                matched.and_then(bytes_after).map(|bytes| bytes.saturating_sub(uncommitted));
        }
        self
    }

    /// The members of the group.
    pub(crate) fn members(&self) -> impl Iterator<Item = GroupMember> {
        self.replicas.iter().map(|one| GroupMember {
            replica: ReplicaId::new(one.replica.unwrap_or(one.node)),
            node: NodeId::new(one.node),
            votes: one.votes,
        })
    }

    /// Whether the group has committed the removal of a replica. That is final: no id is used twice.
    pub(crate) fn has_removed(&self, replica: ReplicaId) -> bool {
        self.highest_replica >= Some(replica.get()) && self.members().all(|member| member.replica != replica)
    }

    /// Committed entries that the replica on a node lacks, if that is known.
    pub(crate) fn behind(&self, node: u64) -> Option<u64> {
        Some(self.committed.saturating_sub(self.matched(node)?))
    }

    /// Last index that is known to be on the disk of a node.
    pub(crate) fn matched(&self, node: u64) -> Option<u64> {
        self.replicas.iter().find(|replica| replica.node == node)?.matched
    }
}

/// The newest report of each group. It stays while the group has no leader, so totals do not change by an election.
#[derive(Debug, Default)]
pub(crate) struct GroupReports {
    reports: BTreeMap<GroupId, GroupReport>,
}

impl GroupReports {
    /// Notes a report, unless a newer one is known.
    pub(crate) fn insert(&mut self, report: GroupReport) {
        let known = self.reports.entry(GroupId::new(report.group)).or_default();
        if report.term >= known.term && report.committed >= known.committed {
            *known = report;
        }
    }

    /// The newest report of a group.
    pub(crate) fn get(&self, group: GroupId) -> Option<&GroupReport> {
        self.reports.get(&group)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_report_and_one_of_a_former_leader_change_nothing() {
        let report = |term, committed| GroupReport { group: 1, term, committed, ..GroupReport::default() };
        let mut reports = GroupReports::default();
        for (term, committed) in [(1, 5), (2, 8), (2, 7), (1, 6)] {
            reports.insert(report(term, committed));
        }
        assert_eq!(reports.get(GroupId::new(1)), Some(&report(2, 8)));
    }
}
