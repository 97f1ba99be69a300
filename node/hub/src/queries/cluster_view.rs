//! The cluster as this node sees it, for the admin API and the gauges.

use std::sync::atomic::Ordering;

use holdfast_cluster::link::TrustReport;
use holdfast_cluster::placement::{MemberState, MemberView, is_majority};
use holdfast_log::{GroupId, NodeId};
use holdfast_node_api::answer::{
    CatchUp, Client, Cluster, Group, LinkProblem, LinkRefusal, LinkTrust, MissingLink, Moves, NO_LEASE, Node,
    NodeLoad, NodePlacement, NodeState, Partition as PartitionView, Reason, Replica, ReplicaState,
    ReshapeProgress, SessionCounts, StuckThread, Time,
};
use holdfast_node_base::metrics::CatchUpReport;
use holdfast_node_base::offsets::messages_between;
use holdfast_node_base::routing::{META, Partition};
use holdfast_node_channel::delays::WaitKind;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::status::{LeaderChange, NodeSample};
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_state::meta::Node as Row;
use holdfast_node_state::session::SLOW_BEHIND;
use holdfast_node_time::{ClockDoubt, Now, millis};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::groups::group_reports::GroupReport;
use crate::groups::table::{Groups, ReplicaCounts};
use crate::membership::feature_level::full_stop_advice;
use crate::membership::lease::BootLease;
use crate::membership::members::{ClusterNodes, NodeUsage, node_names};
use crate::peers::link::Peers;
use crate::peers::peer_message::NodeFigures;
use crate::serving::Serving;
use crate::sessions::session_questions::client;
use crate::storage::maintenance::Maintenance;
use crate::storage::retention::own_history_limit;

/// Age in ms up to which a sample has the changes of leaders.
const CHANGE_AGE_MAX: u64 = 60_000;
/// Slow consumers of a sample.
const SLOW_MAX: usize = 64;
/// Moves of empty groups that end in a second, about.
const MOVES_PER_SECOND: usize = 4;

/// A read-only view of the hub.
pub(crate) struct ClusterView<'a> {
    pub(crate) groups: &'a Groups,
    pub(crate) shared: &'a SharedState,
    pub(crate) peers: &'a Peers,
    pub(crate) nodes: &'a ClusterNodes,
    pub(crate) lease: &'a BootLease,
    pub(crate) serving: Option<&'a Serving>,
    pub(crate) maintenance: &'a Maintenance,
    pub(crate) stopping: bool,
    pub(crate) now: Now,
    pub(crate) is_time_settled: bool,
    pub(crate) clock_doubt: Option<ClockDoubt>,
    /// Filters of this node that cover all partitions.
    pub(crate) wide_filters: usize,
}

impl ClusterView<'_> {
    /// Answers a query at once.
    pub(crate) fn answer(&self, query: Query) {
        // The receiver of a reply may have given up, so errors are ignored.
        match query {
            Query::Ready { reply } => drop(reply.send(self.not_ready_reasons())),
            Query::Cluster { reply } => drop(reply.send(self.cluster())),
            Query::Policy { reply } => drop(reply.send(self.shared.policy())),
            // The hash needs the key of the cluster.
            Query::PublisherHash { .. } if self.groups.meta().founding().is_none() => {}
            Query::PublisherHash { client_id, reply } => {
                let _ = reply.send(self.groups.meta().publisher(&client_id));
            }
            other => unreachable!("the hub answers {other:?} elsewhere"),
        }
    }

    /// The state of this node and of the cluster for the monitor.
    pub(crate) fn sample(&self) -> NodeSample {
        let (time, started) = (self.now.group, self.started());
        let changes = self.groups.leaders.changes();
        let changes =
            changes.map(|one| LeaderChange { from: started + one.from, to: started + one.to, ..*one });
        let reported = self.reported(|figures| &figures.slow_consumers);
        let mut slow: Vec<Client> = self.slow_consumers().chain(reported).take(SLOW_MAX).collect();
        // The last and the new leader of a group may both report a client.
        slow.sort_by(|one, other| one.client_id.cmp(&other.client_id));
        slow.dedup_by(|one, other| one.client_id == other.client_id);
        NodeSample {
            time,
            is_serving: self.lease.serving(),
            cluster: self.cluster(),
            names: node_names(self.groups.meta()),
            activity: self.shared.totals().activity(),
            leader_changes: changes.take_while(|change| change.to + CHANGE_AGE_MAX > time).collect(),
            retention: self.groups.retention.clone(),
            losses: self.maintenance.retention.losses.periods(),
            clock_jumps: self.groups.meta().date_offsets().jumps.clone(),
            slow,
        }
    }

    /// The items of a list in the figures of the other nodes. Those that only a later version knows are left out.
    fn reported<T: DeserializeOwned>(
        &self,
        list: fn(&NodeFigures) -> &Vec<String>,
    ) -> impl Iterator<Item = T> {
        let others = self.peers.connected_nodes().filter_map(|node| self.peers.node_figures(node));
        others.flat_map(list).filter_map(|json| serde_json::from_str(json).ok())
    }

    /// Whom this node trusts on the link. `None` if there is nothing to tell.
    fn link_trust(&self) -> Option<LinkTrust> {
        let report = Some(self.peers.trust()).filter(|report| *report != TrustReport::default())?;
        let refusals =
            report.refusals.into_iter().map(|(peer, cause)| LinkRefusal { peer: peer.get(), cause });
        Some(LinkTrust {
            node: self.groups.node.get(),
            keys: report.key_ids,
            fault: report.fault,
            refusals: refusals.collect(),
        })
    }

    /// The stuck threads of this node.
    fn stuck_threads(&self) -> impl Iterator<Item = StuckThread> {
        let node = self.groups.node.get();
        let stuck = self.shared.threads.stuck().into_iter();
        stuck.map(move |(kind, time)| StuckThread {
            node,
            thread: kind.name().to_owned(),
            seconds: time.as_secs(),
        })
    }

    /// Slow consumers in the session groups that this node leads.
    fn slow_consumers(&self) -> impl Iterator<Item = Client> {
        let (groups, ends) = (self.groups, self.groups.ends());
        let led = self.maintenance.slow_consumers().filter(|id| groups.leads(groups.route.session_group(id)));
        let clients = led
            .take(SLOW_MAX)
            .filter_map(move |id| Some(client(groups.sessions(id).get(id)?, groups, &ends)));
        clients.filter(|client| client.node.is_some() && client.backlog > SLOW_BEHIND)
    }

    /// State of a node that an operator wants to drain or remove.
    pub(crate) fn usage(&self, number: u64) -> NodeUsage {
        let node = NodeId::new(number);
        // A connection outlasts a killed node by more than a lease, so only a recent status counts.
        let runs = |other: NodeId| other == self.groups.node || self.peers.node_figures(other).is_some();
        let needs_vote = |group: GroupId| {
            let voters = self.voters(group);
            let others = voters.iter().filter(|voter| **voter != node && runs(**voter)).count();
            voters.contains(&node) && !is_majority(others, voters.len())
        };
        NodeUsage {
            is_needed: self.groups.route.all_groups().any(needs_vote),
            alive: self.lease.cluster.is_alive(number),
            up: self.peers.is_up(node),
            answers: runs(node) || !self.peers.is_suspected(node),
            votes: self.groups.replica_counts().get(&node).map_or(0, |counts| counts.votes),
        }
    }

    /// The nodes that vote in a group. Its target replicas stand for them if no leader has reported its members.
    fn voters(&self, group: GroupId) -> Vec<NodeId> {
        let members = self.groups.members(group);
        match self.groups.meta().placement().row(group) {
            Some(row) if members.is_empty() => row.nodes().collect(),
            _ => members.iter().filter(|member| member.votes).map(|member| member.node).collect(),
        }
    }

    /// Reasons why this node is not ready for clients. Empty if it is.
    pub(crate) fn not_ready_reasons(&self) -> Vec<Reason> {
        let mut reasons = Vec::new();
        if self.stopping {
            reasons.push(Reason { code: "stopping".into(), detail: "the node is stopping".into() });
        }
        if millis(self.now.monotonic) < self.shared.refuses_clients_until.load(Ordering::Relaxed) {
            let detail = "the node is moving its clients to other nodes".into();
            reasons.push(Reason { code: "draining".into(), detail });
        }
        if let Some(detail) = self.not_serving_reason() {
            reasons.push(Reason { code: NO_LEASE.into(), detail });
        }
        // While some groups work, a load balancer must keep this node: all others lack the same leaders.
        let route = self.groups.route;
        let has_leader = |group: GroupId| self.groups.leaders.leader(group).is_some();
        if !route.open_partitions().map(Partition::group).any(has_leader) {
            reasons.push(Reason { code: "no_leader".into(), detail: "no partition has a leader".into() });
        }
        if !route.all_session_groups().any(has_leader) {
            reasons.push(Reason { code: "no_leader".into(), detail: "no session group has a leader".into() });
        }
        reasons
    }

    fn not_serving_reason(&self) -> Option<String> {
        if self.lease.serving() {
            return None;
        }
        if self.nodes.forced_raise(self.groups.meta()).is_some() {
            return Some(full_stop_advice(self.groups.meta()));
        }
        if let Some(stage) = self.groups.meta().reshapes().stage() {
            return Some(format!("the cluster is being reshaped (step {} of 4)", stage as i32 + 1));
        }
        if let Some(progress) = self.catch_up().filter(|progress| progress.delays_serving) {
            return Some(format!("it is catching up ({})", CatchUp::from(progress).remainder()));
        }
        if let Some(doubt) = self.clock_doubt {
            return Some(doubt.sentence(millis(self.now.monotonic)));
        }
        if self.serving.is_some() && !self.is_time_settled {
            return Some("it is comparing its clock with those of the other nodes".to_owned());
        }
        let Some(requested_ago) = self.lease.requested_ago(self.now.monotonic) else {
            return Some("the cluster is closing the leases of earlier runs of this node".to_owned());
        };
        Some(if self.groups.meta().is_draining(self.groups.node.get()) {
            "it is set to drain".to_owned()
        } else if !self.groups.has_meta() {
            "this node is still copying data from the other nodes".to_owned()
        } else {
            format!("it is waiting for a majority of the nodes (asked {requested_ago} ms ago)")
        })
    }

    /// The progress of this node while it is catching up. A full node does not: its leaders send it nothing.
    fn catch_up(&self) -> Option<CatchUpReport> {
        let sampled =
            self.maintenance.meters.catch_up.report().filter(|_| !self.maintenance.space.is_full())?;
        // The node may have begun to serve since the sample.
        Some(CatchUpReport { delays_serving: sampled.delays_serving && !self.lease.serving(), ..sampled })
    }

    /// The saturated and lossy links of all nodes.
    fn link_problems(&self) -> Vec<LinkProblem> {
        let own = self.maintenance.meters.links.reports();
        let others = self
            .peers
            .connected_nodes()
            .filter_map(|node| Some((node, &self.peers.node_figures(node)?.links)));
        let mut problems = Vec::new();
        for (from, links) in others.chain([(self.groups.node, &own)]) {
            problems.extend(links.iter().map(|link| LinkProblem::new(from.get(), *link)));
        }
        problems.sort_by_key(|problem| (problem.from, problem.to));
        problems
    }

    /// Whether this node has no connection to another one, or no longer gets its status.
    fn is_unreachable(&self, node: NodeId) -> bool {
        node != self.groups.node && (!self.peers.is_up(node) || self.peers.is_silent(node))
    }

    /// The members that this node does not reach.
    fn unreachable_members(&self) -> Vec<u64> {
        let members =
            self.groups.meta().nodes().filter(|(_, row)| row.member_state() != MemberState::Removed);
        members.map(|(id, _)| id).filter(|id| self.is_unreachable(NodeId::new(*id))).collect()
    }

    /// The links that other nodes miss. A node that this one does not reach either is shown as such.
    fn missing_links(&self) -> Vec<MissingLink> {
        let mut links = Vec::new();
        for node in self.peers.connected_nodes().filter(|node| !self.is_unreachable(*node)) {
            let reported = self.peers.node_figures(node).into_iter().flat_map(|figures| &figures.unreachable);
            let reached = reported.filter(|peer| !self.is_unreachable(NodeId::new(**peer)));
            links.extend(reached.map(|&peer| MissingLink { node: node.get(), peer }));
        }
        links
    }

    /// Figures of this node for the others.
    pub(crate) fn figures(&self) -> NodeFigures {
        let usage = self.maintenance.space.usage();
        let history_limit = own_history_limit(self.groups, &self.maintenance.space);
        NodeFigures {
            retention_bytes: self.maintenance.space.retention_bytes(),
            clients: self.shared.totals().clients(),
            disk_bytes: usage.total,
            disk_free_bytes: usage.free,
            stored_bytes: usage.used,
            storage: Some(self.maintenance.space.report(&self.maintenance.limits).into()),
            started: self.started(),
            wide_filters: Some(self.wide_filters as u64),
            delivery_delay_ms: Some(self.shared.delivery_delays.longest()),
            output_delay_ms: Some(self.shared.output_delays.longest()),
            connect_wait_ms: self.shared.client_waits(WaitKind::Connect).longest(),
            subscribe_wait_ms: self.shared.client_waits(WaitKind::Subscribe).longest(),
            publish_wait_ms: self.shared.client_waits(WaitKind::Publish).longest(),
            read_wait_ms: self.shared.client_waits(WaitKind::Read).longest(),
            shortage: self.maintenance.shortage,
            partition_bytes_max: history_limit.map(|limit| limit.partition_bytes_max),
            generation_limit: history_limit.and_then(|limit| limit.generation),
            // A replica that has moved counts as gone, also while a backup delays its deletion.
            low_bytes: self.maintenance.space.low_bytes().map(|low| low + self.groups.removed_bytes()),
            sync_micros: self.maintenance.syncs.median().and_then(|time| time.as_micros().try_into().ok()),
            zone: self.nodes.planner.settings.zone.clone(),
            catch_up: self.catch_up(),
            links: self.maintenance.meters.links.reports(),
            slow_consumers: as_json(self.slow_consumers()),
            stuck_threads: as_json(self.stuck_threads()),
            bottlenecks: as_json(self.shared.bottlenecks()),
            link_trust: as_json(self.link_trust()),
            unreachable: self.unreachable_members(),
            start_faults: as_json(self.shared.start_faults()),
        }
    }

    /// Group time at which this process started, ms since 1970.
    fn started(&self) -> u64 {
        self.now.group.saturating_sub(millis(self.now.monotonic))
    }

    /// Nodes and partitions of the cluster.
    pub(crate) fn cluster(&self) -> Cluster {
        let meta = self.groups.meta();
        let (members, counts) = (meta.member_view(), self.groups.replica_counts());
        let counts_of = |id| counts.get(&NodeId::new(id)).copied().unwrap_or_default();
        let (route, stored) = (self.groups.route, self.groups.stored());
        let group =
            |(id, group)| self.group(id, group, &self.groups.figures(group).unwrap_or_default(), &members);
        Cluster {
            integration_files_differ: Vec::new(),
            cluster_id: self.nodes.local.identity.cluster_id.clone(),
            node_id: self.groups.node.get(),
            feature_level: meta.level(),
            fsync: self.nodes.local.fsync.clone(),
            routing_rules: self.nodes.local.identity.routing_rules.clone(),
            slot_table_version: meta.founding().map_or(0, |founding| founding.slot_table.version),
            replicas: self.nodes.replicas(meta),
            nodes: meta.nodes().filter_map(|(id, row)| self.node(id, row, counts_of(id))).collect(),
            removed_nodes: meta.nodes().filter(|(_, row)| row.member_state() == MemberState::Removed).count(),
            partitions: route.all_partitions().map(|partition| self.partition(partition, &members)).collect(),
            moves: self.moves(),
            link_problems: self.link_problems(),
            missing_links: self.missing_links(),
            link_trust: self
                .link_trust()
                .into_iter()
                .chain(self.reported(|figures| &figures.link_trust))
                .collect(),
            stuck_threads: self
                .stuck_threads()
                .chain(self.reported(|figures| &figures.stuck_threads))
                .collect(),
            start_faults: self
                .shared
                .start_faults()
                .into_iter()
                .chain(self.reported(|figures| &figures.start_faults))
                .collect(),
            bottlenecks: self
                .shared
                .bottlenecks()
                .into_iter()
                .chain(self.reported(|figures| &figures.bottlenecks))
                .collect(),
            session_groups: (0..).zip(route.all_session_groups()).map(group).collect(),
            meta_group: Some(group((0, META))),
            sessions: SessionCounts { connected: stored.connected, disconnected: stored.disconnected },
            retained_messages: stored.retained,
            sealed_partitions: route.first_open().into(),
            reshape: meta.reshapes().stage().map(|stage| ReshapeProgress {
                stage: format!("{stage:?}").to_lowercase(),
                since: Time(meta.reshapes().last.began),
            }),
        }
    }

    /// Leader and replicas of a group. `id` is its number among the groups of its kind.
    fn group(&self, id: u32, group: GroupId, figures: &GroupReport, members: &MemberView) -> Group {
        let leaders = &self.groups.leaders;
        let (leader, term) = (leaders.leader(group).map(NodeId::get), leaders.lead(group).term());
        // Only the leader knows the progress of all replicas.
        let reported =
            self.groups.reports.get(group).filter(|report| report.term == term && !leaders.leads(group));
        let replicas = figures.replicas.iter().map(|replica| Replica {
            node: replica.node,
            state: match replica.votes {
                _ if leader == Some(replica.node) => ReplicaState::Leader,
                true => ReplicaState::Follower,
                false => ReplicaState::Learner,
            },
            behind: reported.unwrap_or(figures).behind(replica.node).unwrap_or(0),
            r#match: replica.matched,
        });
        let preferred_leader =
            self.nodes.target_nodes(group, self.groups, members).first().map(|node| node.get());
        Group { id, leader, preferred_leader, term, replicas: replicas.collect() }
    }

    /// The moves of replicas.
    pub(crate) fn moves(&self) -> Moves {
        let (planner, totals) = (&self.nodes.planner, self.nodes.planner.moves());
        Moves {
            running: totals.running,
            waiting: totals.waiting,
            unplaceable: totals.unplaceable,
            bytes: totals.bytes,
            seconds: totals.bytes / planner.settings.bytes_per_second
                + (totals.running + totals.waiting).div_ceil(MOVES_PER_SECOND) as u64,
            paused: self.groups.meta().placement().is_paused(),
            replacement_blocked: planner.is_replacement_blocked(),
        }
    }

    fn partition(&self, partition: Partition, members: &MemberView) -> PartitionView {
        let group = partition.group();
        let figures = self.groups.figures(group).unwrap_or_default();
        let Group { id, leader, preferred_leader, term, replicas } =
            self.group(partition.get().into(), group, &figures, members);
        PartitionView {
            id,
            leader,
            preferred_leader,
            refuses_messages: self.maintenance.space.refuses(group),
            term,
            replicas,
            first_offset: figures.first_offset,
            next_offset: figures.next_offset,
            messages: Some(messages_between(partition.get(), figures.first_offset, figures.next_offset)),
            committed: figures.committed,
            committed_term: figures.replica_term.unwrap_or(figures.term),
            lost_entries: figures.lost_entries.max(self.groups.lost_entries(group)),
        }
    }

    /// A node as the API shows it. A removed node is shown while it has a replica.
    fn node(&self, id: u64, row: &Row, ReplicaCounts { replicas, votes }: ReplicaCounts) -> Option<Node> {
        let node = NodeId::new(id);
        let unreachable = self.is_unreachable(node);
        // Silence during an election is not enough: the next leader would show the node alive again.
        let is_gone = unreachable && !(self.peers.is_up(node) && self.lease.serving());
        let state = match row.member_state() {
            MemberState::Removed if replicas == 0 => return None,
            MemberState::Removed => NodeState::Removed,
            MemberState::Draining => NodeState::Draining,
            // Without a leader nobody ends its lease.
            MemberState::Full if is_gone && self.groups.leaders.leader(META).is_none() => NodeState::Dead,
            MemberState::Full if self.lease.cluster.is_alive(id) => NodeState::Alive,
            // Each stage of a reshape ends all leases.
            MemberState::Full if self.groups.meta().reshapes().is_resuming(id, row.boot) && !unreachable => {
                NodeState::Alive
            }
            MemberState::Full if row.boot == 0 => NodeState::Joining,
            MemberState::Full => NodeState::Dead,
        };
        let (address, version) = (row.address.clone(), row.version.clone());
        let leads = self.groups.leaders.led_by(node).len();
        let own = (node == self.groups.node).then(|| self.figures());
        let (disk_full, disk_slow) = match own {
            Some(_) => (self.maintenance.space.is_full(), self.maintenance.syncs.is_slow()),
            None => (self.peers.is_full(node), self.peers.is_slow(node)),
        };
        let (feature_level, figures) = (row.level, own.as_ref().or(self.peers.node_figures(node)));
        let table = self.groups.meta().placement();
        let placement = NodePlacement {
            zone: table.zone(id).map(str::to_owned),
            disk_low: figures
                .is_some_and(|figures| figures.low_bytes.is_some_and(|low| figures.stored_bytes > low)),
            disk_slow,
            memory_low: if own.is_some() {
                self.shared.memory.is_low_here()
            } else {
                self.peers.is_memory_low(node)
            },
            maintenance_until: table.maintenance_until(id, self.now.group).map(Time),
            replaced: self.groups.meta().is_replaced(id),
            unreachable,
            suspected: unreachable || self.peers.is_suspected(node),
            stopping: if own.is_some() { self.stopping } else { self.peers.is_stopping(node) },
        };
        Some(Node {
            id,
            address,
            state,
            version,
            feature_level,
            replicas,
            votes,
            leads,
            disk_full,
            catching_up: figures
                .filter(|_| !unreachable)
                .and_then(|figures| figures.catch_up)
                .map(CatchUp::from),
            load: figures.map_or_else(NodeLoad::default, load),
            placement,
        })
    }
}

fn load(figures: &NodeFigures) -> NodeLoad {
    NodeLoad {
        clients: Some(figures.clients),
        wide_filters: figures.wide_filters,
        delivery_delay_ms: figures.delivery_delay_ms,
        output_delay_ms: figures.output_delay_ms,
        connect_wait_ms: Some(figures.connect_wait_ms),
        subscribe_wait_ms: Some(figures.subscribe_wait_ms),
        publish_wait_ms: Some(figures.publish_wait_ms),
        read_wait_ms: Some(figures.read_wait_ms),
        disk_bytes: Some(figures.disk_bytes),
        disk_free_bytes: Some(figures.disk_free_bytes),
        stored_bytes: Some(figures.stored_bytes),
        storage: figures.storage.map(Into::into),
        since: Some(Time(figures.started)),
    }
}

fn as_json(items: impl IntoIterator<Item = impl Serialize>) -> Vec<String> {
    items.into_iter().filter_map(|item| serde_json::to_string(&item).ok()).collect()
}
