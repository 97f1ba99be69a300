//! The replicated groups of this node: the log engine, the state machines, and the leaders.

use std::collections::BTreeMap;
use std::sync::mpsc::Sender;

use holdfast_cluster::placement::GroupMember;
use holdfast_log::{
    Body, Change, Effects, Engine, GroupId, GroupStatus, Index, LogWrite, LostEntry, NodeId, Proposal,
    Reader, Refusal, ReplicaId, Role, Term,
};
use holdfast_node_base::fault::Fault;
use holdfast_node_base::metrics::{
    GroupKind, Latencies, count_lost_entries, count_order_timeouts, count_producer_fences,
    count_window_commits,
};
use holdfast_node_base::offsets;
use holdfast_node_base::routing::{META, Partition, Routing};
use holdfast_node_channel::cleaning::RetentionReport;
use holdfast_node_channel::sys_topics::Stored;
use holdfast_node_state::meta::Meta;
use holdfast_node_state::partition::bundles::BundleIndex;
use holdfast_node_state::partition::{Command, CommandKind, Purge};
use holdfast_node_state::producer::ProducerEpoch;
use holdfast_node_state::session::LogStart;
use holdfast_node_state::session::record::SessionRecord;
use holdfast_node_state::session::{Sessions, Totals};
use prost::Message;

use super::error::HubError;
use super::group_reports::{GroupReport, GroupReports, votes};
use super::leaders::Leaders;
use super::state_machines::StateMachines;

/// The groups of one node.
pub(crate) struct Groups {
    /// This node.
    pub(crate) node: NodeId,
    pub(crate) route: Routing,
    pub(crate) engine: Engine,
    /// Gets the writes of the log. `None`: the hub does them within its turn, as during its start and its end.
    pub(crate) writer: Option<Sender<LogWrite>>,
    pub(crate) reader: Reader,
    pub(crate) machines: StateMachines,
    pub(crate) leaders: Leaders,
    pub(crate) latencies: Latencies,
    /// Output of the engine, kept for its memory.
    pub(crate) effects: Effects,
    /// A fault that is injected to test the checkers. Never set in a release build.
    pub(crate) fault: Option<Fault>,
    /// Token of the last read.
    last_read: u64,
    /// Number of entries that no replica can read, by group.
    lost_entries: BTreeMap<GroupId, u64>,
    /// Figures of the groups, as their leaders report them.
    pub(crate) reports: GroupReports,
    /// The retention of each partition, as its leader knows it. A new leader goes on from the last report.
    pub(crate) retention: Vec<RetentionReport>,
    /// The start of each log, a tick old at most where it is local.
    pub(crate) log_starts: Vec<LogStart>,
    /// `mqtt.queue_qos0_subscriptions`.
    pub(crate) queues_qos0: bool,
}

/// Change of the leader of a group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderChange {
    /// The leader is another one than before, or has become known or unknown.
    pub(crate) other_leader: bool,
    /// This node has become the leader, or leads in a new term.
    pub(crate) elected: bool,
}

/// The replicas of one node.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReplicaCounts {
    pub(crate) replicas: usize,
    /// Number of those that vote.
    pub(crate) votes: usize,
}

impl Groups {
    pub(crate) fn new(engine: Engine, machines: StateMachines, leaders: Leaders, route: Routing) -> Self {
        count_lost_entries(0);
        count_producer_fences(0);
        count_window_commits(0);
        count_order_timeouts(0);
        Self {
            node: leaders.node(),
            route,
            reader: engine.reader(),
            writer: None,
            engine,
            machines,
            leaders,
            latencies: Latencies::new(),
            effects: Effects::default(),
            fault: None,
            last_read: 0,
            lost_entries: BTreeMap::new(),
            reports: GroupReports::default(),
            retention: vec![RetentionReport::default(); route.partitions().into()],
            log_starts: vec![LogStart::default(); route.partitions().into()],
            queues_qos0: false,
        }
    }

    /// The stored messages after the cursor of a session, for each partition that it reads. `ends` are the next offsets.
    pub(crate) fn lag_of(&self, record: &SessionRecord, ends: &[u64]) -> Vec<(u32, u64)> {
        record.stored_lag(self.route, &self.log_starts, ends, self.queues_qos0)
    }

    /// State of the meta group.
    pub(crate) fn meta(&self) -> &Meta {
        &self.machines.meta
    }

    /// Sessions of the group that a client id belongs to.
    pub(crate) fn sessions(&self, client_id: &str) -> &Sessions {
        self.machines.sessions_of(self.route.session_group(client_id))
    }

    /// Whether this node leads `group` and accepts proposals for it.
    pub(crate) fn leads(&self, group: GroupId) -> bool {
        self.leaders.leads(group)
    }

    /// Whether this node may serve clients and operators from its own replica of `group`. Otherwise it asks the leader.
    pub(crate) fn is_local(&self, group: GroupId) -> bool {
        self.leaders.shared().is_local(group)
    }

    /// Whether a node is to have every partition. The members of shared subscriptions there
    /// take their messages from its replicas, and have no filter there.
    pub(crate) fn has_all_partitions(&self, node: NodeId) -> bool {
        let (meta, table) = (self.meta(), self.meta().placement());
        if meta.founding().is_none_or(|founding| meta.count() <= founding.replicas as usize) {
            return true;
        }
        let mut rows = self.route.open_partitions().filter_map(|partition| table.row(partition.group()));
        rows.all(|row| row.nodes().any(|target| target == node))
    }

    /// Index up to which this node has applied `group`; 0 without a replica.
    pub(crate) fn applied(&self, group: GroupId) -> Index {
        self.engine.status(group).map_or(Index::new(0), |status| status.applied)
    }

    /// Whether `group` is a session group of this cluster.
    pub(crate) fn is_session_group(&self, group: GroupId) -> bool {
        (1..=u32::from(self.route.session_groups())).contains(&group.get())
    }

    /// Whether `group` is a sealed partition. It takes no records, so boots and fences do not concern it.
    pub(crate) fn is_sealed(&self, group: GroupId) -> bool {
        Partition::of_group(group).is_some_and(|partition| self.route.is_sealed(partition.get()))
    }

    /// Whether this process routes by the shape that its replica of the meta group has.
    pub(crate) fn has_current_shape(&self) -> bool {
        let own = u32::from(self.route.partitions() + self.route.session_groups());
        self.meta().founding().is_none_or(|founding| founding.groups() == own)
    }

    /// Whether a reshape is under way, as far as this node can tell.
    pub(crate) fn is_reshaping(&self) -> bool {
        self.meta().reshapes().stage().is_some() || !self.has_current_shape()
    }

    /// Appends a proposal at this node's leader, without the records that must not be in the log.
    ///
    /// # Errors
    /// The [`Refusal`] of the engine. The caller returns it to the proposer.
    pub(crate) fn admit(&mut self, proposal: Proposal, producer: ProducerEpoch) -> Result<(), Refusal> {
        if self.engine.replica(proposal.group).is_none() && self.route.has_group(proposal.group) {
            // The leader table of the proposer is older than the removal of this node's replica.
            return Err(Refusal::NotLeader { leader: None });
        }
        self.machines.admit(self.without_outdated_cut(proposal), producer, &mut self.engine, &self.reader)
    }

    /// Replaces the log start of a former leader by a harmless command. It does not respect the holds of this leader, and
    /// may be below the present start. A refusal would stop the later proposals of its node.
    fn without_outdated_cut(&self, mut proposal: Proposal) -> Proposal {
        if matches!(proposal.body, Body::LogStart(_))
            && (proposal.node != self.node || matches!(self.engine.check(&proposal), Err(Refusal::Range)))
        {
            proposal.body =
                Body::Command(Command { kind: Some(CommandKind::Purge(Purge {})) }.encode_to_vec().into());
        }
        proposal
    }

    /// Reports an entry that no replica can read.
    pub(crate) fn entry_lost(&mut self, lost: LostEntry) {
        let LostEntry { group, index } = lost;
        tracing::error!(%group, %index, "no replica can read this entry of the log: its messages are lost");
        count_lost_entries(1);
        *self.lost_entries.entry(group).or_default() += 1;
    }

    /// Number of entries of a group that no replica can read, as far as this node has found out.
    pub(crate) fn lost_entries(&self, group: GroupId) -> u64 {
        self.lost_entries.get(&group).copied().unwrap_or_default()
    }

    /// Asks the leaders of `groups` for their commit index. Returns the token that the answers carry. It is unique in
    /// this process.
    pub(crate) fn read_index(&mut self, groups: &[GroupId]) -> u64 {
        self.last_read += 1;
        for group in groups {
            self.engine.read_index(*group, self.last_read);
        }
        self.last_read
    }

    /// Whether a topic has a retained message. `None`: its partition is not local.
    pub(crate) fn retains(&self, topic: &str) -> Option<bool> {
        let partition = self.route.partition(topic);
        self.is_local(partition.group())
            .then(|| self.machines.partitions[partition.index()].retained(topic).is_some())
    }

    /// Replaces the derived state of `group` with the snapshot that the engine has installed.
    pub(crate) fn load_snapshot(&mut self, group: GroupId) -> Result<(), HubError> {
        if !self.machines.preloaded.remove(&group) {
            self.machines.reset(group);
            let engine = &self.engine;
            self.machines.load_rows(group, |visit| engine.state(group, visit))??;
        }
        if let Some(partition) = Partition::of_group(group) {
            let next = self.engine.status(group).map_or(0, |status| status.next_offset.get());
            self.machines.next_offsets[partition.index()] = next;
        }
        self.machines.index_publishers();
        Ok(())
    }

    /// Notes the new role of this node's replica of `group`. `now` is monotonic.
    pub(crate) fn role_changed(
        &mut self,
        group: GroupId,
        role: Role,
        now: std::time::Duration,
    ) -> LeaderChange {
        let led = self.leaders.leads_in(group);
        let leader = role.leader.and_then(|replica| self.node_of(group, replica));
        let other_leader = role.leader != self.leaders.leading_replica(group);
        if let Some(term) = led
            && let Some(last) = self.figures(group)
        {
            // The figures of the group must not go back to those of the last status.
            self.reports.insert(GroupReport { term: term.get(), replica_term: Some(last.term), ..last });
        }
        self.leaders.set(group, role, leader, now);
        let leads = role.leads.then_some(role.term);
        if led != leads {
            self.machines.forget_pending(group);
        }
        LeaderChange { other_leader, elected: role.leads && led != leads }
    }

    /// Groups whose leader became known by its replica only, and whose node is known by now.
    pub(crate) fn resolved_leaders(&self) -> Vec<(GroupId, Role)> {
        let known = |(group, role): &(GroupId, Role)| {
            role.leader.and_then(|replica| self.node_of(*group, replica)).is_some()
        };
        self.leaders.unresolved().filter(known).collect()
    }

    pub(crate) fn node_of(&self, group: GroupId, replica: ReplicaId) -> Option<NodeId> {
        let status = self.engine.status(group)?;
        status.replicas.iter().find(|peer| peer.replica == replica).map(|peer| peer.node)
    }

    /// Tells the groups that `node` cannot be reached.
    pub(crate) fn node_disconnected(&mut self, node: NodeId) {
        for group in self.route.all_groups() {
            let status = self.engine.status(group);
            let replica =
                status.and_then(|status| status.replicas.into_iter().find(|peer| peer.node == node));
            if let Some(replica) = replica {
                self.engine.unreachable(group, replica.replica);
            }
        }
    }

    /// Starts the first of `plans` that is possible now.
    pub(crate) fn change_members(&mut self, group: GroupId, plans: &[Vec<Change>]) {
        for plan in plans {
            match self.engine.change(group, plan) {
                Ok(()) => {
                    tracing::debug!(%group, ?plan, "changing the members of a group");
                    return;
                }
                Err(refusal) => {
                    tracing::trace!(%group, ?plan, ?refusal, "cannot change the members of a group yet");
                }
            }
        }
    }

    /// The members of a group, as old as [`Groups::figures`]. Empty if they are not known yet.
    pub(crate) fn members(&self, group: GroupId) -> Vec<GroupMember> {
        match self.engine.members(group).filter(|_| self.has_figures(group)) {
            Some(members) => members
                .all()
                .map(|(replica, node, standing)| GroupMember { replica, node, votes: votes(standing) })
                .collect(),
            None => self.reports.get(group).into_iter().flat_map(GroupReport::members).collect(),
        }
    }

    /// Number of the replicas of each node that has any.
    pub(crate) fn replica_counts(&self) -> BTreeMap<NodeId, ReplicaCounts> {
        let mut counts: BTreeMap<NodeId, ReplicaCounts> = BTreeMap::new();
        for member in self.route.all_groups().flat_map(|group| self.members(group)) {
            let counts = counts.entry(member.node).or_default();
            counts.replicas += 1;
            counts.votes += usize::from(member.votes);
        }
        counts
    }

    /// Bytes of the logs of replicas that are removed from their groups, and still on this disk.
    pub(crate) fn removed_bytes(&self) -> u64 {
        let is_removed = |own: &GroupStatus| {
            self.reports.get(own.group).is_some_and(|report| report.has_removed(own.replica))
        };
        self.statuses().filter(is_removed).map(|status| status.log_bytes).sum()
    }

    /// Whether this node has the state of the meta group, without which it cannot serve.
    pub(crate) fn has_meta(&self) -> bool {
        self.engine.members(META).is_some()
    }

    /// Status of all replicas of this node.
    pub(crate) fn statuses(&self) -> impl Iterator<Item = GroupStatus> {
        self.route.all_groups().filter_map(|group| self.engine.status(group))
    }

    /// Numbers of the groups whose replica here has so much to apply that it could not lead at once.
    pub(crate) fn catching_up(&self) -> Vec<u32> {
        const UNAPPLIED_MAX: u64 = 64;
        let lags = |status: &GroupStatus| {
            let committed = self
                .reports
                .get(status.group)
                .map_or(0, |report| report.committed)
                .max(status.committed.get());
            self.is_session_group(status.group) && committed > status.applied.get() + UNAPPLIED_MAX
        };
        self.statuses().filter(lags).map(|status| status.group.get()).collect()
    }

    /// The groups that this node leads, with their terms.
    pub(crate) fn led(&self) -> impl Iterator<Item = (GroupId, Term)> {
        self.leaders
            .led_by(self.node)
            .into_iter()
            .filter_map(|group| Some((group, self.leaders.leads_in(group)?)))
    }

    /// The session groups that this node leads.
    pub(crate) fn led_session_groups(&self) -> impl Iterator<Item = GroupId> {
        self.led().map(|(group, _)| group).filter(|group| self.is_session_group(*group))
    }

    /// Whether the figures of a group come from the replica of this node, and not from the last report of its leader.
    fn has_figures(&self, group: GroupId) -> bool {
        self.is_local(group) || self.leads(group)
    }

    /// The figures of a group. Without a local replica they are about a second old, and `None` before the first report.
    pub(crate) fn figures(&self, group: GroupId) -> Option<GroupReport> {
        if !self.has_figures(group) {
            return self.reports.get(group).cloned();
        }
        let report =
            GroupReport::new(&self.engine.status(group)?, self.stored_in(group), self.lost_entries(group));
        // A full follower cuts its log there, also while this leader has not copied its own history yet.
        let first_offset = self.reader.log_start(group).unwrap_or_default().get();
        Some(GroupReport { first_offset, shares: self.shares_in(group), ..report })
    }

    /// Number of shared subscriptions in a group, as old as [`Groups::figures`].
    pub(crate) fn shares_in(&self, group: GroupId) -> u64 {
        if self.is_session_group(group) && self.has_figures(group) {
            return self.machines.sessions_of(group).share_count();
        }
        self.reports.get(group).map_or(0, |report| report.shares)
    }

    /// The reports of the groups that this node leads, for the other nodes.
    pub(crate) fn make_reports(&mut self) -> Vec<GroupReport> {
        let figures = self.led().filter_map(|(group, _)| self.figures(group));
        let completed = figures.map(|report| {
            let index = Partition::of_group(GroupId::new(report.group)).map(Partition::index);
            GroupReport {
                retention: index.map(|index| self.retention[index].clone()),
                gaps: index.and_then(|index| self.machines.partitions[index].gaps().cloned()),
                ..report.with_missing_bytes(&self.reader)
            }
        });
        let reports: Vec<_> = completed.collect();
        self.receive_reports(reports.clone());
        reports
    }

    /// Notes the reports of a leader.
    pub(crate) fn receive_reports(&mut self, reports: Vec<GroupReport>) {
        for mut report in reports {
            let group = GroupId::new(report.group);
            if !self.route.has_group(group) {
                continue;
            }
            if let Some(retention) = report.retention.take()
                && let Some(partition) = Partition::of_group(group)
                && !self.leads(group)
            {
                let cleaned = &self.leaders.shared().cleaned[partition.index()];
                cleaned.loss_counted(retention.counted_below);
                cleaned.history_ended(retention.history_start);
                self.retention[partition.index()] = retention;
            }
            if let Some((gaps, partition)) = report.gaps.take().zip(Partition::of_group(group)) {
                offsets::set_gaps(partition.get().into(), gaps, report.next_offset);
            }
            self.reports.insert(report);
        }
    }

    /// The bundle index of this node's replica.
    pub(crate) fn bundles(&self, partition: Partition) -> &BundleIndex {
        &self.machines.partitions[partition.index()].bundles
    }

    /// Gives the readers the bundle index for a log that begins at `start`.
    pub(crate) fn publish_bundles(&self, partition: Partition, start: u64) {
        self.leaders.shared().cleaned[partition.index()].publish(start, self.bundles(partition).clone());
    }

    /// Notes the start of each log. It publishes the indexes of those that got theirs by a restart, a snapshot or a recovery.
    pub(crate) fn follow_log_starts(&mut self) {
        for partition in self.route.all_partitions() {
            let group = partition.group();
            let first = self.reader.log_start(group).unwrap_or_default().get();
            // A follower on a full disk cuts its log without the entries that have moved its bundles.
            let applied = if self.leads(group) {
                first
            } else {
                self.reader.applied_start(group).unwrap_or_default().get()
            };
            let is_loaded = || {
                !self.machines.preloaded.contains(&group)
                    && self.engine.status(group).is_some_and(|status| !status.recovering)
            };
            if applied > self.leaders.shared().cleaned[partition.index()].index().start && is_loaded() {
                self.publish_bundles(partition, applied);
            }
            let reported = || self.reports.get(group).map_or(0, |report| report.first_offset);
            self.log_starts[partition.index()] = LogStart {
                offset: if self.has_figures(group) { first } else { reported() },
                kept_messages: self.retention[partition.index()].kept_messages,
            };
        }
    }

    /// The next offset of each partition, as old as [`Groups::figures`].
    pub(crate) fn ends(&self) -> Vec<u64> {
        let end = |partition: Partition| match partition.group() {
            group if self.has_figures(group) => self.machines.next_offsets[partition.index()],
            group => self.reports.get(group).map_or(0, |report| report.next_offset),
        };
        self.route
            .all_partitions()
            .map(|one| self.route.sealed_end(one).unwrap_or_else(|| end(one)))
            .collect()
    }

    /// Totals of all groups, as old as [`Groups::figures`].
    pub(crate) fn stored(&self) -> Stored {
        self.route.all_groups().map(|group| self.stored_in(group)).sum()
    }

    /// Totals of one group, as old as [`Groups::figures`].
    pub(crate) fn stored_in(&self, group: GroupId) -> Stored {
        let none = Stored::default();
        match Partition::of_group(group) {
            _ if !self.has_figures(group) => self.reports.get(group).map_or(none, |report| report.stored),
            Some(one) => {
                Stored { retained: self.machines.partitions[one.index()].retained_len() as u64, ..none }
            }
            None if group == META => none,
            None => {
                let sessions = self.machines.sessions_of(group);
                let Totals { connected, subscriptions } = sessions.totals();
                Stored { connected, disconnected: sessions.len() as u64 - connected, subscriptions, ..none }
            }
        }
    }
}

/// The kind of a group, as metrics name it.
pub(crate) fn group_kind(group: GroupId) -> GroupKind {
    match Partition::of_group(group) {
        Some(_) => GroupKind::Partition,
        None if group == META => GroupKind::Meta,
        None => GroupKind::Session,
    }
}
