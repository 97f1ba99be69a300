//! The cluster as this node sees it, for the admin API and the gauges.

mod status;
mod trace;

use holdfast_log::{GroupId, GroupStatus, Index, NodeId, ReplicaStatus, Standing};

use super::group_time::{Now, millis};
use super::groups::Groups;
use super::lease::BootLease;
use super::maintenance::Maintenance;
use super::members::{ClusterNodes, NodeUsage};
use super::peer_message::{NodeFigures, ReplicaLag};
use super::peers::Peers;
use super::serving::Serving;
use crate::admin::{
    Client, Cluster, Group, NO_LEASE, Node, NodeLoad, NodeState, Page, PageQuery, Partition as PartitionView,
    Query, Reason, Replica, ReplicaState, SessionCounts, Time,
};
use crate::routing::{META, Partition};
use crate::state::meta::Node as Row;
use crate::state::session::record::Owner;
use holdfast_cluster::placement::{MemberState, choose_voters, voter_count};

/// Sessions that are furthest behind, in one answer.
const BEHIND_MAX: usize = 100;

/// A read-only view of the hub.
pub(super) struct ClusterView<'a> {
    pub(super) groups: &'a Groups,
    pub(super) peers: &'a Peers,
    pub(super) nodes: &'a ClusterNodes,
    pub(super) lease: &'a BootLease,
    pub(super) serving: Option<&'a Serving>,
    pub(super) maintenance: &'a Maintenance,
    pub(super) stopping: bool,
    pub(super) now: Now,
}

impl ClusterView<'_> {
    /// Answers a query at once.
    pub(super) fn answer(&self, query: Query) {
        // The receiver of a reply may have given up, so errors are ignored.
        match query {
            Query::Ready { reply } => drop(reply.send(self.not_ready_reasons())),
            Query::Cluster { reply } => drop(reply.send(self.cluster())),
            Query::Client { client_id, reply } => {
                let record = self.groups.sessions(&client_id).get(&client_id);
                drop(reply.send(record.map(|record| self.client(record))));
            }
            Query::FurthestBehind { page, reply } => drop(reply.send(self.furthest_behind(&page))),
            Query::Publishers { hashes, reply } => {
                let groups = &self.groups.machines.sessions;
                let find =
                    |hash| groups.iter().find_map(|group| Some((hash, group.client_id_of(hash)?.to_owned())));
                drop(reply.send(hashes.into_iter().filter_map(find).collect()));
            }
            Query::Policy { reply } => drop(reply.send(self.groups.leaders.shared().policy())),
            Query::PublisherHash { client_id, reply } => {
                let _ = reply.send(self.groups.meta().publisher(&client_id));
            }
            other => unreachable!("the hub answers {other:?} elsewhere"),
        }
    }

    /// Sessions that were furthest behind at the last count. The key of the next page is the number of those before it.
    fn furthest_behind(&self, page: &PageQuery) -> Page<Client> {
        let begin = page.after.as_deref().and_then(|after| after.parse().ok()).unwrap_or(0);
        let end = begin + page.limit.min(BEHIND_MAX);
        let all = self.maintenance.furthest_behind();
        let records = all.iter().skip(begin).take(end - begin);
        let records = records.filter_map(|client_id| self.groups.sessions(client_id).get(client_id));
        let items = records.map(|record| self.client(record)).collect();
        Page { items, next: (end < all.len()).then(|| end.to_string()) }
    }

    /// Whether a session owner is a connection of this node and boot.
    pub(super) fn is_of_this_boot(&self, owner: Owner) -> bool {
        owner.node == self.groups.node.get() && self.serving.is_some_and(|serving| serving.boot == owner.boot)
    }

    /// State of a node that an operator wants to drain or remove.
    pub(super) fn usage(&self, number: u64) -> NodeUsage {
        let node = NodeId::new(number);
        NodeUsage {
            alive: self.lease.cluster.is_alive(number),
            up: self.peers.is_up(node),
            votes: self.groups.votes(node),
        }
    }

    /// Reasons why this node is not ready for clients. Empty if it is.
    pub(super) fn not_ready_reasons(&self) -> Vec<Reason> {
        let mut reasons = Vec::new();
        if self.stopping {
            reasons.push(Reason { code: "stopping".into(), detail: "the node is stopping".into() });
        }
        if let Some(detail) = self.not_serving_reason() {
            reasons.push(Reason { code: NO_LEASE.into(), detail });
        }
        for status in self.groups.statuses().filter(|status| status.role.leader.is_none()) {
            let detail = format!("group {} has no leader", status.group);
            reasons.push(Reason { code: "no_leader".into(), detail });
        }
        reasons
    }

    fn not_serving_reason(&self) -> Option<String> {
        if self.lease.serving() {
            return None;
        }
        let Some(requested_ago) = self.lease.requested_ago(self.now.monotonic) else {
            return Some("earlier boots of this node are being closed".to_owned());
        };
        Some(if self.groups.meta().member_state(self.groups.node.get()) == MemberState::Draining {
            "this node is drained".to_owned()
        } else if !self.groups.has_all_data() {
            "this node still copies data from the others".to_owned()
        } else {
            format!("no boot epoch was granted yet (asked {requested_ago} ms ago)")
        })
    }

    /// Figures of this node for the others.
    pub(super) fn figures(&self) -> NodeFigures {
        let usage = self.maintenance.space.usage();
        let mut lags = Vec::new();
        for status in self.groups.statuses().filter(|status| status.role.leads) {
            for replica in &status.replicas {
                let (group, node, entries) = (status.group.get(), replica.node.get(), lag(&status, replica));
                lags.extend((entries > 0).then_some(ReplicaLag { group, node, entries }));
            }
        }
        NodeFigures {
            retention_bytes: self.maintenance.space.retention_bytes(),
            clients: self.groups.leaders.shared().totals().clients(),
            disk_bytes: usage.total,
            disk_free_bytes: usage.free,
            stored_bytes: usage.used,
            started: self.started(),
            lags,
        }
    }

    /// Group time at which this process started, ms since 1970.
    fn started(&self) -> u64 {
        self.now.group.saturating_sub(millis(self.now.monotonic))
    }

    /// Nodes and partitions of the cluster.
    pub(super) fn cluster(&self) -> Cluster {
        let meta = self.groups.meta();
        let (route, stored) = (self.groups.route, self.groups.stored());
        let group = |(id, group)| Some(self.group(id, &self.groups.engine.status(group)?));
        Cluster {
            integration_files_differ: Vec::new(),
            cluster_id: self.nodes.local.identity.cluster_id.clone(),
            node_id: self.groups.node.get(),
            feature_level: meta.level(),
            fsync: self.nodes.local.fsync.clone(),
            routing_rules: self.nodes.local.identity.routing_rules.clone(),
            slot_table_version: meta.founding().map_or(0, |founding| founding.slot_table.version),
            replicas: self.nodes.replicas(meta),
            nodes: meta.nodes().filter_map(|(id, row)| self.node(id, row)).collect(),
            partitions: route
                .all_groups()
                .enumerate()
                .filter_map(|(at, group)| self.partition(at, group))
                .collect(),
            session_groups: (0..).zip(route.all_session_groups()).filter_map(group).collect(),
            meta_group: group((0, META)),
            sessions: SessionCounts { connected: stored.connected, disconnected: stored.disconnected },
        }
    }

    /// Leader and replicas of a group. `id` is its number among the groups of its kind.
    fn group(&self, id: u32, status: &GroupStatus) -> Group {
        // The leader of the status and not of `Leaders`, so that it belongs to the term.
        let leads = |leader| status.replicas.iter().find(|replica| replica.replica == leader);
        let leader = status.role.leader.and_then(leads).map(|replica| replica.node);
        let reported = |node: NodeId| {
            let mut lags = self.peers.node_figures(leader?)?.lags.iter();
            lags.find(|lag| (lag.group, lag.node) == (status.group.get(), node.get())).map(|lag| lag.entries)
        };
        let replicas = status.replicas.iter().map(|replica| Replica {
            node: replica.node.get(),
            state: match replica.standing {
                _ if leader == Some(replica.node) => ReplicaState::Leader,
                Standing::Learner | Standing::Leaving => ReplicaState::Learner,
                _ => ReplicaState::Follower,
            },
            behind: reported(replica.node).unwrap_or_else(|| lag(status, replica)),
            r#match: replica.matched.map(Index::get),
        });
        Group { id, leader: leader.map(NodeId::get), term: status.term().get(), replicas: replicas.collect() }
    }

    /// `ordinal` is the position of the group among all groups.
    fn partition(&self, ordinal: usize, group: GroupId) -> Option<PartitionView> {
        let (partition, meta) = (Partition::of_group(group)?, self.groups.meta());
        let status = self.groups.engine.status(group)?;
        let Group { id, leader, term, replicas } = self.group(partition.get().into(), &status);
        let voters = status.replicas.iter().filter(|replica| replica.standing == Standing::Voter);
        let (voting, members): (Vec<NodeId>, _) =
            (voters.map(|replica| replica.node).collect(), meta.member_states());
        let wanted = voter_count(self.nodes.replicas(meta) as usize, false, &members);
        Some(PartitionView {
            id,
            leader,
            preferred_leader: choose_voters(&members, &voting, ordinal, wanted)
                .first()
                .map(|node| node.get()),
            term,
            replicas,
            first_offset: status.first_offset.get(),
            next_offset: status.next_offset.get(),
            committed: status.committed.get(),
            lost_entries: self.groups.lost_entries(group),
        })
    }

    /// A node as the API shows it. A removed node is shown while it has a replica.
    fn node(&self, id: u64, row: &Row) -> Option<Node> {
        let node = NodeId::new(id);
        let replicas = self.groups.replicas_of(node);
        let state = match row.member_state() {
            MemberState::Removed if replicas == 0 => return None,
            MemberState::Removed => NodeState::Removed,
            MemberState::Draining => NodeState::Draining,
            MemberState::Full if self.lease.cluster.is_alive(id) => NodeState::Alive,
            MemberState::Full if row.boot == 0 => NodeState::Joining,
            MemberState::Full => NodeState::Dead,
        };
        let (address, version) = (row.address.clone(), row.version.clone());
        let (votes, leads) = (self.groups.votes(node), self.groups.leaders.led_by(node).len());
        let disk_full =
            if node == self.groups.node { self.maintenance.space.is_low() } else { self.peers.is_full(node) };
        let feature_level = row.level;
        let own = (node == self.groups.node).then(|| self.figures());
        let load = own.as_ref().or(self.peers.node_figures(node)).map_or_else(NodeLoad::default, |figures| {
            NodeLoad {
                clients: Some(figures.clients),
                disk_bytes: Some(figures.disk_bytes),
                disk_free_bytes: Some(figures.disk_free_bytes),
                stored_bytes: Some(figures.stored_bytes),
                since: Some(Time(figures.started)),
            }
        });
        Some(Node { id, address, state, version, feature_level, replicas, votes, leads, disk_full, load })
    }
}

/// Committed entries that a replica lacks, as far as this node knows.
fn lag(status: &GroupStatus, replica: &ReplicaStatus) -> u64 {
    replica.matched.map_or(0, |matched| status.committed.get().saturating_sub(matched.get()))
}
