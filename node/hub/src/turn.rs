//! One turn of the hub, in five phases.
//!
//! | phase | does | comes here because |
//! |---|---|---|
//! | receive | frames of other nodes, then the lease, then the requests | no request may be answered under a lease that has ended |
//! | control | what waits for no commit, and what is due by the clock | its proposals share the write of this turn |
//! | commit | proposes, writes and applies, until all waits for a disk or a node | all that follows reads the new state |
//! | answer | feeds and results, then the events of the workers | subscribers get a record before its publisher gets the PUBACK |
//! | tidy | slow answers to operators, figures, timers | no message waits for them |
//!
//! The [`crate::agenda::Agenda`] says whether a turn has more to do than to move messages.

use std::time::Duration;

use holdfast_log::Refusal;
use holdfast_node_base::metrics::{set_commit_interval, set_retained_index_bytes};
use holdfast_node_base::routing::META;
use holdfast_node_channel::Request;
use holdfast_node_state::meta::MetaKind;

use crate::agenda::Timer;
use crate::delivery::{barriers, feeds, fetches, retained};
use crate::groups::error::HubError;
use crate::membership::{self, leadership, lease_renewal, replicas};
use crate::proposals::on_commit::OnCommit;
use crate::proposals::results;
use crate::queries::{gauges, list};
use crate::replication::{self, Replication};
use crate::sessions::{session_limit, takeover_driver, watermarks};
use crate::shared::{leaves, orphans};
use crate::stop_phase::StopPhase;
use crate::storage::maintenance::{MaintenanceAction, propose_expired};
use crate::storage::retention;
use crate::{Hub, TICK, clock_jumps, credentials, delayed, integrations, query_kinds, reshape};

/// Passes of proposing and applying in one turn. The progress of one group may lead to proposals for others.
const PASSES_MAX: usize = 64;
/// Time that the passes after the first may take.
const PASSES_TIME_MAX: Duration = Duration::from_millis(5);

impl Hub {
    /// Time until the next turn, if nothing arrives.
    pub fn timeout(&self) -> Duration {
        self.agenda.next_at().map_or(TICK, |due| due.saturating_sub(self.clock.monotonic()).min(TICK))
    }

    /// Handles a batch of requests. Without requests it does what is due by the clock.
    ///
    /// # Errors
    /// As [`Hub::run`].
    pub fn turn(&mut self, requests: &mut Vec<Request>) -> Result<(), HubError> {
        let start = self.clock.monotonic();
        self.receive(start, requests)?;
        self.control(start)?;
        self.run_until_idle()?;
        self.answer(start);
        self.tidy(start)
    }

    fn receive(&mut self, start: Duration, requests: &mut Vec<Request>) -> Result<(), HubError> {
        // A node that starts or stops has few messages, and its steps should follow each other at once.
        let is_changing = !self.lease.serving() || self.stop.is_leaving();
        // A fast publisher fills the reserve of the disk within a tick.
        let needs_disk_check = self.maintenance.space.has_written_much(&self.maintenance.limits);
        self.agenda.begin_turn(start, self.workers.take_wake_up() || is_changing || needs_disk_check);
        clock_jumps::follow_clocks(&mut self.clock, &self.groups, self.serving.as_mut());
        let has_lease = self.lease.serving() && !self.lease.is_over(start);
        self.peers.check_lineages(&mut self.groups, start, has_lease)?;
        self.receive_from_peers()?;
        self.check_lease();
        self.workers.limit_turn(requests, self.stop == StopPhase::Stopping);
        retained::continue_scans(self);
        self.handle_requests(requests)
    }

    fn control(&mut self, start: Duration) -> Result<(), HubError> {
        feeds::route_qos0(self);
        if let Some(serving) = &mut self.serving {
            serving.outbox.begin_turn(start);
        }
        if self.agenda.is_control_due() {
            self.start_subscriptions();
            self.keep_cluster()?;
            takeover_driver::tick(self);
            credentials::advance(self);
        } else {
            // Raft has a tick of its own, which may be shorter.
            self.groups.engine.tick(start);
        }
        retained::advance_surveys(self);
        if !self.peers.queries.is_idle() {
            query_kinds::advance(self);
        }
        Ok(())
    }

    /// Reports filters before the barriers that wait for them, and sends what sessions read from other nodes.
    fn start_subscriptions(&mut self) {
        feeds::exchange_interest(self);
        barriers::start_requested(self);
        if let Some(serving) = &mut self.serving {
            serving.outbox.start_events(&self.groups, &mut serving.proposals);
        }
        fetches::advance(self);
    }

    /// Raft's tick and the lease come first, because the status and the placement report their results.
    fn keep_cluster(&mut self) -> Result<(), HubError> {
        self.groups.engine.set_bulk_arriving(!self.peers.bulk_senders().is_empty());
        self.groups.engine.tick(self.clock.monotonic());
        lease_renewal::advance_lease(self);
        self.run_maintenance()?;
        if self.peers.is_status_due(self.clock.monotonic()) {
            self.send_status();
            leadership::forget_absent_leaders(self);
        }
        self.sys_topics.publish_if_due(self.clock.now(), &self.groups, &mut self.workers);
        // Before the replicas follow the reports: a founder must not open its replica blank.
        reshape::found_groups(self)?;
        replicas::advance(self)?;
        self.propose_feature_level();
        for (group, role) in self.groups.resolved_leaders() {
            self.role_changed(group, role);
        }
        leadership::continue_hand_over(self);
        leadership::balance_leaders(self);
        Ok(())
    }

    fn answer(&mut self, start: Duration) {
        if self.agenda.is_control_due() {
            self.maintenance.check_index(&self.groups, &self.peers);
            leadership::announce_changes(&mut self.groups, &mut self.peers);
        }
        feeds::send_batches(self);
        results::send(&self.groups, &mut self.peers);
        // Queries and barriers may wait for any entry.
        if !self.peers.queries.is_idle() && query_kinds::answer_ready(self) {
            // An answer may have made proposals.
            self.workers.wake_hub();
        }
        self.finish_reads();
        if self.agenda.is_control_due() {
            self.follow_commits(start);
        }
        self.shares.flush(&mut self.peers, &mut self.workers);
        self.workers.flush();
        self.peers.net().flush();
        self.lease.publish_serving();
    }

    /// The control parts that act on what this turn has applied.
    fn follow_commits(&mut self, start: Duration) {
        watermarks::advance(self);
        reshape::advance(self);
        // Before the confirmations, because a change of an integration is in force only when its run has followed it.
        integrations::advance(self);
        self.kafka.send_topology(start, &self.groups, &self.peers, &self.workers);
        self.confirm_access_changes();
        takeover_driver::flush(self);
        leaves::begin_started(self);
        self.shares.report_existence(&self.groups, &mut self.peers, &self.workers);
        if let Some(serving) = &mut self.serving {
            serving.dispatchers.check_deadlines(self.clock.monotonic(), &mut self.workers);
        }
    }

    fn tidy(&mut self, start: Duration) -> Result<(), HubError> {
        if self.agenda.is_control_due() {
            list::answer_next(self);
            self.node_questions.check_deadlines(self.clock.monotonic());
            session_limit::advance(self);
            if retention::has_work(self) {
                self.workers.wake_hub();
            }
        }
        if !self.peers.queries.is_idle() {
            query_kinds::send_queries(&self.groups, &mut self.peers, &self.clock);
            self.peers.net().flush();
        }
        if self.peers.has_local_input() {
            self.workers.wake_hub();
        }
        self.count_turn(start);
        self.set_timers();
        if self.agenda.is_control_due() {
            self.nodes.check_local_node(&self.groups, self.serving.is_some())?;
        }
        Ok(())
    }

    fn set_timers(&mut self) {
        let now = self.clock.monotonic();
        if self.agenda.is_control_due() {
            let serving = self.serving.as_ref();
            // From the end of the turn, so that no deadline which a part has set a tick ahead is missed by a moment.
            self.agenda.set(Timer::Tick, Some(now + TICK));
            self.agenda
                .set(Timer::LifecycleEvents, serving.and_then(|serving| serving.outbox.events_due_at()));
            self.agenda.set(Timer::Barriers, serving.and_then(|serving| serving.barriers.due_at()));
        }
        self.agenda.set(Timer::RetainedScans, self.retained_scans.due_at(now));
        self.agenda.set(Timer::Surveys, self.serving.as_ref().and_then(|serving| serving.surveys.due_at()));
        self.agenda.set(Timer::CommitInterval, self.workers.rounds.due_at());
        self.agenda.set(Timer::Lockstep, self.workers.rounds.lockstep.due_at(now));
    }

    /// Counts the time of the turn that began at `start`, and sets the pace of the next rounds.
    fn count_turn(&mut self, start: Duration) {
        let now = self.clock.monotonic();
        self.maintenance.busy.hub += now - start;
        let may_pace = self.lease.serving() && !self.stop.is_leaving();
        let serving = self.serving.as_mut().filter(|_| may_pace);
        let workers = self.workers.len();
        let rounds = &mut self.workers.rounds;
        rounds.fleet.update(now, || self.peers.fleet_rate());
        rounds.end_turn(serving.map(|serving| serving.proposals.queueing_delay(now)));
        self.shared.next_round.set(rounds.time_for_steps(workers));
    }

    /// Proposes and applies until all that is left waits for the disk or for another node.
    fn run_until_idle(&mut self) -> Result<(), HubError> {
        let mut deadline = None;
        for pass in 0..PASSES_MAX {
            let new = match self.propose() {
                Err(Refusal::Closed) => {
                    self.stop_serving(membership::lease::LEASE_REVOKED);
                    false
                }
                other => other.map_err(HubError::Refused)?,
            };
            if pass > 0 && !new && !replication::is_busy(&self.groups, &self.workers.rounds.lockstep) {
                return Ok(());
            }
            self.commit_and_apply()?;
            let now = self.clock.monotonic();
            if now > *deadline.get_or_insert(now + PASSES_TIME_MAX) {
                break;
            }
        }
        // The next turn begins at once and does the rest.
        self.workers.wake_hub();
        Ok(())
    }

    /// Sends the proposals of this turn to the leaders. Returns whether there were new ones.
    fn propose(&mut self) -> Result<bool, Refusal> {
        if self.agenda.is_control_due() {
            takeover_driver::flush(self);
            watermarks::copy_before_takeovers(self);
        }
        // The first entries of a boot close the earlier ones, and their stamps start the expiry of sessions.
        let Some(serving) = self.serving.as_mut().filter(|_| self.clock.is_settled()) else {
            return Ok(false);
        };
        let (now, gate) = (self.clock.now(), serving.takeovers.gate());
        serving.proposals.send(now, gate, &mut self.workers.rounds, &mut self.groups, &mut self.peers)
    }

    /// Writes the log and applies committed entries. They may lead to new proposals.
    fn commit_and_apply(&mut self) -> Result<(), HubError> {
        let mut effects = std::mem::take(&mut self.groups.effects);
        let Self { groups, peers, feeds, workers, maintenance, clock, .. } = self;
        let lockstep = &mut workers.rounds.lockstep;
        let parts = Replication { groups, peers, feeds, lockstep, maintenance };
        replication::send_and_write(parts, clock, &mut effects)?;
        self.agenda.note_effects(&effects);
        let start = self.clock.monotonic();
        if let Some((group, fault)) = effects.stopped.first() {
            return Err(HubError::of_replica(*group, fault));
        }
        effects.lost.drain(..).for_each(|lost| self.groups.entry_lost(lost));
        self.install_snapshots(&mut effects)?;
        let any = !effects.committed.is_empty();
        self.apply_all(&effects.committed)?;
        for (group, role) in effects.roles.drain(..) {
            self.role_changed(group, role);
            replicas::update_local(self, group);
        }
        for (group, _) in effects.members.drain(..) {
            replicas::update_local(self, group);
            if self.groups.leads(group) {
                // Other nodes open and retire their replicas by the report of the leader.
                self.peers.send_status_soon();
            }
        }
        for ready in effects.reads.drain(..) {
            self.peers.queries.received.confirmed(&ready);
            if let Some(serving) = &mut self.serving {
                serving.barriers.confirmed(&ready);
                serving.reads.ready(ready);
            }
        }
        if any {
            self.groups.latencies.apply.record(self.clock.monotonic() - start);
        }
        effects.clear();
        self.groups.effects = effects;
        Ok(())
    }

    /// Does what is due by the clock: deadlines, disk space, retention, flushes.
    fn run_maintenance(&mut self) -> Result<(), HubError> {
        let now = self.clock.now();
        if self.groups.engine.is_stalled()
            && !self.peers.is_single_node()
            && self.maintenance.syncs.note_stall(now.monotonic)
        {
            tracing::warn!("a write to the log hangs: this node transfers leadership to other nodes");
            self.peers.send_status_soon();
        }
        let mut actions = Vec::new();
        self.maintenance.run(now, &self.groups, &self.peers, &mut actions)?;
        for action in actions {
            match (action, &mut self.serving) {
                (MaintenanceAction::ProposeExpired, Some(serving)) if self.clock.is_settled() => {
                    self.groups.machines.sessions.iter_mut().for_each(|group| group.free_memory());
                    propose_expired(
                        now.group,
                        self.maintenance.sweep_step,
                        &self.groups,
                        &mut serving.proposals,
                    );
                    serving.proposals.push_delayed();
                    delayed::release_due(self, now);
                }
                (MaintenanceAction::ProposeExpired, _) => {}
                (MaintenanceAction::WakeHub, _) => self.workers.wake_hub(),
                (MaintenanceAction::CleanUp, _) => {
                    orphans::check(self);
                    self.maintenance.cut_logs(&mut self.groups)?;
                }
                (MaintenanceAction::UpdateGauges, serving) => {
                    let resent = serving.as_mut().map_or(0, |serving| serving.proposals.take_resent());
                    self.peers.traffic.resent(resent);
                    crate::storage::largest_backlogs::update(self);
                    set_commit_interval(self.workers.rounds.wait_max());
                    set_retained_index_bytes(self.groups.machines.retained_memory.index_bytes());
                    self.maintenance.busy.publish(now.monotonic, self.peers.net().busy_time());
                    self.maintenance.meters.sample(
                        now.monotonic,
                        &self.groups,
                        &self.peers,
                        self.lease.serving(),
                    );
                    gauges::update_gauges(&self.view(), &self.maintenance)?;
                }
            }
        }
        if self.groups.is_reshaping() {
            // A reshape restarts the node, and traces and counts wait for its bundle indexes.
            self.groups.follow_log_starts();
        } else {
            retention::advance(self, now.monotonic);
            crate::dead_letters::advance(self, now.monotonic);
        }
        self.maintenance.check_garbage(now.monotonic, &mut self.groups);
        self.maintenance.flush_if_due(&mut self.groups, &self.workers)
    }

    /// Proposes a higher feature level when all nodes know it, if this node leads the meta group.
    fn propose_feature_level(&mut self) {
        let Some(serving) = self.serving.as_mut().filter(|_| self.groups.leads(META)) else { return };
        let level = self.nodes.local.level.proposal(self.clock.monotonic(), self.groups.meta());
        if let Some(level) = level {
            serving.proposals.push_meta(MetaKind::RaiseLevel(level), OnCommit::Nothing);
        }
    }
}
