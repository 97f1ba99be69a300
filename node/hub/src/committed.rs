//! Output of the log engine: committed entries and changed leaders, and what follows from them.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use holdfast_cluster::placement::MemberState;
use holdfast_log::{BootEpoch, CommittedEntry, Effects, GroupId, NodeId, Role, Term};
use holdfast_node_base::routing::{META, Partition};
use holdfast_node_channel::query::NodeRefusal;
use holdfast_node_channel::{Event, MembersRequest, ShareMessageKind};
use holdfast_node_state::access::AccessOutcome;
use holdfast_node_state::meta::MetaOutcome;
use holdfast_node_state::session::Outcome;
use holdfast_node_state::session::op::{Kind, OutboxDone, SubscriptionOutcome};

use crate::groups::error::HubError;
use crate::groups::state_machines::Applied;
use crate::groups::table::group_kind;
use crate::kafka;
use crate::membership::feature_level;
use crate::membership::members::last_node_refusal;
use crate::proposals::on_commit::{OnApplied, OnCommit};
use crate::queries::subscription_changes;
use crate::serving::{Serving, close_boots};
use crate::sessions::takeover_driver as takeover;
use crate::shared::shards;
use crate::{Hub, clock_jumps, credentials};

impl Hub {
    /// Applies committed entries in their order.
    pub(crate) fn apply_all(&mut self, entries: &[CommittedEntry]) -> Result<(), HubError> {
        for of_group in entries.chunk_by(|one, next| one.entry().group == next.entry().group) {
            for (number, committed) in (1..).zip(of_group) {
                self.apply(committed, number == of_group.len())?;
            }
        }
        Ok(())
    }

    /// Applies a committed entry and informs those who wait for it. `is_last`: no entry of its group follows at once.
    fn apply(&mut self, committed: &CommittedEntry, is_last: bool) -> Result<(), HubError> {
        let entry = committed.entry();
        let (group, index) = (entry.group, entry.index);
        self.clock.applied(entry.stamp.get());
        let (applied, changes) = self.groups.machines.apply(committed)?;
        // The record of the applied index lists every proposing node, and a round has an entry of each. One record covers them all.
        let changes_rows = !changes.puts.is_empty() || !changes.deletes.is_empty();
        if is_last || changes_rows {
            self.groups.engine.persist(group, index, changes)?;
        }
        if group == META {
            self.clock.load_offsets(self.groups.meta().date_offsets());
        }
        let now = self.clock.now();
        self.peers.results.applied(group, entry.proposer);
        let (tag, settled_after) = match self.serving.as_mut().filter(|_| self.groups.is_local(group)) {
            Some(serving) => serving.proposals.committed(committed, now),
            None => (None, Vec::new()),
        };
        match applied {
            Applied::Records(partition) => {
                self.feeds.entry_applied(partition, entry, &mut self.workers);
                kafka::wake_fetches(&self.shared, &self.workers);
                self.maintenance.space.written(entry.payload.len());
                if let (Some(OnCommit::Publishes(runs)), Some(serving)) = (tag, &mut self.serving) {
                    serving.proposals.settle(partition, runs, &mut self.workers);
                }
            }
            Applied::Settled(partition) => {
                if let (Some(OnCommit::Publishes(runs)), Some(serving)) = (tag, &mut self.serving) {
                    serving.proposals.settle(partition, runs, &mut self.workers);
                }
            }
            Applied::Ops(outcomes) => {
                let mut tags =
                    if let Some(OnCommit::Ops(tags)) = tag { tags } else { Vec::new() }.into_iter();
                for (op, outcome) in outcomes {
                    self.observe_committed_op(group, &op, &outcome);
                    takeover::applied(self, group, &op, &outcome);
                    if let Some(tag) = tags.next() {
                        self.op_applied(group, &op, outcome, tag);
                    }
                }
                self.start_outbox(group);
            }
            Applied::Meta(MetaOutcome::Access(outcome)) => {
                // Administrators and their logins concern no client.
                if outcome == AccessOutcome::Applied(self.groups.meta().access().clients_version()) {
                    self.access.load(self.groups.meta(), &mut self.integrations, &mut self.workers);
                }
                if let Some(OnCommit::Access(reply)) = tag {
                    self.access_changed(group, outcome, reply);
                }
            }
            Applied::Meta(MetaOutcome::DateOffsets { ahead_ms: Some(ahead_ms) }) => {
                clock_jumps::log(ahead_ms);
                // A block that seemed to be over may apply again, also to clients that have connected meanwhile.
                self.access.load(self.groups.meta(), &mut self.integrations, &mut self.workers);
            }
            Applied::Meta(outcome) => self.meta_applied(outcome, tag),
            Applied::BootClosed(node, boot) => {
                self.boot_closed(group, node, boot);
                self.start_outbox(group);
            }
            Applied::LogCut(partition, start) => self.groups.publish_bundles(partition, start),
            Applied::Nothing => self.command_applied(tag),
        }
        if let (Some(partition), Some(serving)) = (Partition::of_group(group), &mut self.serving) {
            serving.proposals.settle(partition, settled_after, &mut self.workers);
        }
        Ok(())
    }

    /// Loads the state of groups that were replaced by a snapshot. If one is local, the node stops serving: its
    /// proposals may be in the snapshot or not. Only the meta group stays local while it waits for a snapshot.
    pub(crate) fn install_snapshots(&mut self, effects: &mut Effects) -> Result<(), HubError> {
        effects.snapshot_rows.drain(..).try_for_each(|part| self.groups.machines.preload(&part))?;
        for (group, _) in effects.installed.drain(..) {
            self.groups.load_snapshot(group)?;
            self.feeds.group_changed(group);
            if group == META {
                self.clock.load_offsets(self.groups.meta().date_offsets());
                self.lease.cluster.load(self.groups.meta(), self.clock.monotonic());
                self.access.load(self.groups.meta(), &mut self.integrations, &mut self.workers);
                self.update_peers();
            }
            tracing::info!(%group, "installed a snapshot");
            if self.groups.is_local(group) {
                self.stop_serving("a snapshot replaced its state");
            }
        }
        Ok(())
    }

    pub(crate) fn start_outbox(&mut self, group: GroupId) {
        if let Some(serving) = &mut self.serving {
            serving.start_outbox(group, &self.groups);
        }
    }

    /// Handles a committed command for a partition that this node proposed.
    pub(crate) fn command_applied(&mut self, tag: Option<OnCommit>) {
        match tag {
            Some(OnCommit::Outbox(group, numbers)) => {
                for number in numbers {
                    self.push_op(group, Kind::OutboxDone(OutboxDone::new(number)), OnApplied::Nothing);
                }
            }
            Some(OnCommit::Fence(producer)) => takeover::partition_fenced(self, producer),
            _ => {}
        }
    }

    /// Handles a session operation as every node does, whichever proposed it.
    fn observe_committed_op(&mut self, group: GroupId, op: &Kind, outcome: &Outcome) {
        match (op, outcome) {
            (Kind::Attach(op), _) => self.new_sessions.committed(&op.client_id),
            (_, Outcome::Access(AccessOutcome::Applied(version))) if self.groups.is_local(group) => {
                credentials::changed(self, group, *version);
            }
            (Kind::ShareLeave(op), Outcome::Done) => {
                if let Some(serving) = &mut self.serving {
                    serving.dispatchers.member_left(op, &self.groups, &mut self.workers);
                }
            }
            _ => {}
        }
    }

    /// Handles a session operation that this node proposed.
    pub(crate) fn op_applied(&mut self, group: GroupId, op: &Kind, outcome: Outcome, tag: OnApplied) {
        if let (Kind::ShareJoin(request), Outcome::ShardJoined(joined)) = (op, &outcome)
            && let Some(next) = shards::next_join(request, joined)
        {
            return self.push_op(self.groups.route.share_group(&next.share), Kind::ShareJoin(next), tag);
        }
        match (tag, outcome) {
            (OnApplied::Access(reply), Outcome::Access(outcome)) => {
                self.access_changed(group, outcome, reply)
            }
            (OnApplied::Replay(to, replays), outcome) => {
                crate::storage::log_bounds::hold_replays(self, &replays, move |hub| {
                    hub.workers.reply(to, Ok(outcome))
                });
            }
            (OnApplied::ConsumerGroups(reply), Outcome::Done) => {
                kafka::answer_write(self.groups.machines.sessions_of(group), op, reply)
            }
            (OnApplied::Reply(to), outcome) => self.workers.reply(to, Ok(outcome)),
            (OnApplied::ShareFlush { worker, tag, resets }, outcome) => {
                // The window of an earlier term is ignored.
                if let (Kind::ShareWindow(window), Some(serving)) = (op, &mut self.serving)
                    && serving.dispatchers.accepts(window, &self.groups)
                {
                    if tag != 0 {
                        self.workers.send(worker, Event::ShareWindowCommitted(tag));
                    }
                    if matches!(outcome, Outcome::Done) {
                        serving.dispatchers.resets_committed(group, &resets);
                    }
                }
            }
            (OnApplied::Outbox { group, number }, _) => {
                self.push_op(group, Kind::OutboxDone(OutboxDone::new(number)), OnApplied::Nothing);
            }
            (tag @ OnApplied::Subscription(_), Outcome::Subscription(_, Some(join))) => {
                // If this node fails now, the client joins when it connects.
                let dispatchers = self.shared.share_policies.get().dispatchers_of(&join.share, 0);
                let join = join.with_shards(dispatchers.unwrap_or(1));
                self.push_op(self.groups.route.share_group(&join.share), Kind::ShareJoin(join), tag);
            }
            (OnApplied::Subscription(reply), Outcome::Subscription(outcome, None)) => {
                let _ = reply.send(outcome);
            }
            (OnApplied::Subscription(reply), _) => drop(reply.send(SubscriptionOutcome::Done)),
            (OnApplied::Forget(reply), Outcome::SessionRemoved(_)) => {
                // The receiver may have given up.
                let _ = reply.send(true);
            }
            (OnApplied::Forget(reply), Outcome::Stale) => drop(reply.send(false)),
            _ => {}
        }
    }

    /// Handles an operation of the meta group. All nodes get all of them.
    fn meta_applied(&mut self, outcome: MetaOutcome, tag: Option<OnCommit>) {
        let (now, own) = (self.clock.monotonic(), self.node());
        let mut answer = Ok(());
        match outcome {
            // After the founding this node can request its boot epoch.
            MetaOutcome::Done => self.lease.request_again(),
            // The caller handles it.
            MetaOutcome::Access(_) | MetaOutcome::Placement | MetaOutcome::DateOffsets { .. } => {}
            MetaOutcome::MemberChanged(node) => self.member_changed(node),
            MetaOutcome::LastServingMember(node) => answer = Err(last_node_refusal(node, self.groups.meta())),
            MetaOutcome::NoBoot { node, nonce, state } => {
                if node == own && self.lease.is_last_request(&nonce) {
                    tracing::info!(?state, "the cluster refused to grant this node a lease");
                }
            }
            MetaOutcome::Granted { node, nonce, boot } => {
                self.lease.cluster.granted(node, boot, now);
                self.update_peers();
                if node == own && self.lease.granted(&nonce) {
                    let earlier = self.lease.renewals.last_of(own, boot - 1, self.clock.now().group);
                    let known = &self.nodes.watermarks;
                    self.serving =
                        Some(Serving::new(boot, earlier, self.lease.length(), &self.groups, known));
                    self.clock.boot_granted(self.lease.requested_at());
                    self.settle_clock();
                    // Nodes that wait for their group time settle by this status.
                    self.peers.send_status_soon();
                }
            }
            MetaOutcome::OtherDirectory { node, nonce, uuid } => {
                if node == own && self.lease.is_last_request(&nonce) {
                    self.nodes.local.other_directory = Some(uuid);
                }
            }
            MetaOutcome::LevelTooLow { node, nonce } => {
                if node == own && self.lease.is_last_request(&nonce) {
                    self.nodes.local.level.refused();
                }
            }
            MetaOutcome::LevelRaised(level) => {
                tracing::info!(level, "the cluster's feature level is raised");
                // A forced raise comes before the request for a boot epoch.
                self.lease.request_again();
                // The status may now name the last renewal.
                self.peers.send_status_soon();
            }
            MetaOutcome::BootClosed(expired) => {
                let (node, boot) = (expired.node, expired.boot);
                self.lease.cluster.remove(node, boot);
                if node == own && self.boot().is_some_and(|current| boot >= current) {
                    self.stop_serving("the other nodes consider it dead");
                }
                tracing::warn!(node, boot, "the lease of a node has expired");
                self.close_boots_in_led_groups();
            }
            MetaOutcome::StageChanged => {
                match self.groups.meta().reshapes().stage() {
                    Some(stage) => tracing::info!(?stage, "the cluster is being reshaped"),
                    None => tracing::info!("the reshape is complete"),
                }
                self.stop_serving("the cluster is being reshaped");
                self.lease.cluster.load(self.groups.meta(), now);
            }
            MetaOutcome::StageKept => {
                answer = Err(NodeRefusal::Refused("another reshape has begun meanwhile".to_owned()));
            }
            MetaOutcome::Recovered => self.recovered(),
        }
        // A boot that this operation has granted has sent nothing yet.
        self.shut_out_old_releases();
        if let Some(OnCommit::NodeAction(reply)) = tag {
            // The receiver may have given up.
            let _ = reply.send(answer);
        }
    }

    /// Continues without the nodes that a recovery has removed.
    fn recovered(&mut self) {
        tracing::warn!(
            "the cluster continues after a restore or a recovery: the nodes that it lacks are removed"
        );
        // Its entry was proposed before group time had settled, so it has the last old stamp of the meta group.
        self.shared.recovered_at.store(self.clock.now().group, Ordering::Release);
        self.lease.request_again();
        self.lease.cluster.load(self.groups.meta(), self.clock.monotonic());
        self.update_peers();
        self.close_boots_in_led_groups();
    }

    /// Handles the join, drain or removal of a node.
    fn member_changed(&mut self, number: u64) {
        self.nodes.members_changed();
        self.update_peers();
        let Some(row) = self.groups.meta().node(number) else { return };
        let (state, boot, closed) = (row.member_state(), row.boot, row.closed);
        tracing::info!(node = number, ?state, "a node of the cluster has changed its state");
        let had_lease = self.lease.cluster.is_alive(number);
        if closed == boot {
            self.lease.cluster.remove(number, boot);
            self.close_boots_in_led_groups();
        }
        if number == self.node() && state != MemberState::Full {
            if self.serving.is_some() {
                self.stop_serving("it was drained or removed");
            } else if had_lease {
                // A leader's refusal may have stopped this node first, without naming the cause.
                tracing::warn!(boot, "the lease of this node was revoked because it was drained or removed");
            }
            // Its shared subscriptions have no dispatcher until their groups have moved.
            self.groups.leaders.balance_soon();
        }
    }

    /// Links only to the releases that the feature level lets this one run beside, and gives up a boot epoch of an older cluster.
    pub(crate) fn shut_out_old_releases(&mut self) {
        let meta = self.groups.meta();
        self.shared.set_feature_level(meta.presumed_level());
        self.peers.net().set_protocol_min(feature_level::protocol_min(meta, self.groups.node));
        if self.nodes.forced_raise(meta).is_some() {
            self.stop_serving(&feature_level::full_stop_advice(meta));
        }
    }

    /// Connects to the current nodes of the cluster.
    pub(crate) fn update_peers(&mut self) {
        self.nodes.update_peers(self.clock.monotonic(), &self.groups, &mut self.peers);
    }

    /// Closes the boots that the meta group has closed in all groups that this node leads.
    fn close_boots_in_led_groups(&mut self) {
        for group in self.groups.route.all_groups() {
            self.close_boots_in_group(group);
        }
    }

    fn close_boots_in_group(&mut self, group: GroupId) {
        let is_due = group != META && self.groups.leads(group) && !self.groups.is_sealed(group);
        let Some(serving) = self.serving.as_mut().filter(|_| is_due) else {
            return;
        };
        for (node, boot) in self.lease.cluster.to_close(group, self.groups.meta()) {
            let last = self.lease.renewals.last_of(node.get(), boot.get(), self.clock.now().group);
            close_boots(group, last, &self.groups, &self.nodes.watermarks, &mut serving.proposals);
        }
    }

    /// Handles the end of a node's boots in a group.
    fn boot_closed(&mut self, group: GroupId, node: NodeId, boot: BootEpoch) {
        self.lease.cluster.closed_in_group(group, node, boot);
        self.remove_share_members(node, boot.get());
        takeover::group_changed(self, group);
    }

    /// Ends read rounds: subscriptions start or fail, and backups continue.
    pub(crate) fn finish_reads(&mut self) {
        let of_operators = crate::delivery::barriers::finish(self);
        let Some(serving) = &mut self.serving else { return };
        for (request, starts) in of_operators {
            subscription_changes::propose(request, &starts, serving, self.groups.route);
            self.workers.wake_hub();
        }
        serving.reads.finish(self.clock.monotonic(), &mut self.groups);
    }

    /// Handles the new role of a replica of this node: a new leader starts its duties.
    pub(crate) fn role_changed(&mut self, group: GroupId, role: Role) {
        let now = self.clock.monotonic();
        let change = self.groups.role_changed(group, role, now);
        if change.other_leader {
            self.peers.traffic.leader_changed(group_kind(group));
        }
        if !role.leads {
            self.peers.results.stop(group);
            if self.serving.as_mut().is_some_and(|serving| serving.dispatchers.stop(group)) {
                self.workers.send_to_all(|| Event::DispatcherTerm(group, 0));
            }
        }
        if self.groups.is_local(group) {
            self.leader_changed(group);
        }
        takeover::group_changed(self, group);
        if change.elected {
            tracing::debug!(%group, term = %role.term, "this node leads a group");
            self.peers.traffic.election_won(group_kind(group));
            if group == META {
                self.clock.load_offsets(self.groups.meta().date_offsets());
                self.lease.cluster.restart(now);
            }
            self.start_leader_duties(group);
        }
    }

    /// Handles a change in the leader table: open proposals and queries are sent to the new leader.
    pub(crate) fn leader_changed(&mut self, group: GroupId) {
        self.feeds.group_changed(group);
        if self.groups.leaders.leader(group).is_none() {
            return;
        }
        self.peers.queries.sent.resend(group);
        takeover::leader_changed(self, group);
        if let Some(serving) = &mut self.serving {
            serving.proposals.resend(group);
        }
    }

    /// Starts what only a leader does. It is unknown how far the last leader came.
    pub(crate) fn start_leader_duties(&mut self, group: GroupId) {
        let Some(term) = self.groups.leaders.leads_in(group).filter(|_| group != META) else { return };
        self.close_boots_in_group(group);
        let Some(serving) = &mut self.serving else { return };
        if Partition::of_group(group).is_none() {
            serving.outbox.restart(group);
            serving.start_outbox(group, &self.groups);
            if serving.stage.is_none() {
                self.start_dispatching(group, term);
            }
        }
    }

    /// Begins to dispatch the shared subscriptions of a session group, and requests their members from all nodes.
    fn start_dispatching(&mut self, group: GroupId, term: Term) {
        let Some(serving) = &mut self.serving else { return };
        let (now, term) = (self.clock.monotonic(), term.get());
        let nodes = self.peers.connected_nodes().chain([self.groups.node]);
        let nodes: BTreeSet<NodeId> = nodes.collect();
        serving.dispatchers.start(group, term, nodes.clone(), now);
        self.workers.send_to_all(|| Event::DispatcherTerm(group, term));
        serving.dispatchers.start_unfinished(group, term, &self.groups, &mut self.workers);
        for node in nodes {
            let request = MembersRequest { group: group.get(), term };
            self.send_share_message(node, ShareMessageKind::RequestMembers(request));
        }
    }
}
