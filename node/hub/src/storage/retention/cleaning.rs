//! Leads a round of log cleaning: passes the claims to the log reader, and then proposes its updates, one partition after the other.
//!
//! Invariant: one thing is open at a time: a query, a request to the log reader, or the commit of its updates.

use std::collections::VecDeque;
use std::time::Duration;

use holdfast_log::{Body, GroupId, Reader, Term};
use holdfast_node_base::metrics::{Dropped, count_cleaning_copies, set_cleaning_round};
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::FetchEvent;
use holdfast_node_channel::cleaning::{
    CleaningLimits, CleaningProgress, CleaningRequest, CleaningStep, CleaningTask, IntegrationLoss, Loss,
    LossCause, OwedEstimate, RoomUse,
};
use holdfast_node_integration::row::CLIENT_ID_PREFIX;
use holdfast_node_retention::{LastRound, RoundInputs, Urgency};
use holdfast_node_state::partition::CommandKind;
use holdfast_node_state::session::claims::{ClaimCursor, ClaimPage};
use holdfast_node_state::session::record::Position;
use holdfast_node_time::millis;

use super::claims::{ReadClaims, locate_size_limits, mark_offline_shares};
use super::dead_letters::{letter_claims, with_dead_letters};
use super::spared::Spared;
use super::targets::StorageView;
use crate::Hub;
use crate::integrations::report_loss;
use crate::peers::leader_queries;
use crate::proposals::on_commit::OnCommit;
use crate::sessions::session_questions::ask_are_offline;

/// Time after which a round fails because a session group is silent.
const CLAIMS_TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes that the estimates of a round read together, about.
const SAMPLE_BYTES: u64 = 16 << 20;
/// A round copies at most this part of its room on the disks, and of the limit for history. Its cuts free their space only later.
const COPY_DIVISOR: u64 = 4;
/// Bytes that it may copy however small the limit for history is, unless the whole store is small.
const COPY_BYTES_MIN: u64 = 16 << 20;
/// Time from its first dropped message after which a round ends. The next one sees which sessions have returned.
const DROPPING_MAX: Duration = Duration::from_secs(5);
/// While room is short, a round follows at least after this time. Unit: ms.
const ABSENCE_STEP_MS: u64 = 10_000;

/// The rounds of one node.
#[derive(Debug, Default)]
pub(crate) struct Cleaning {
    round: Option<Round>,
    /// What the round has waited for, until its next turn.
    answer: Option<Answer>,
    last: LastRound,
    rounds: usize,
}

#[derive(Debug)]
enum Answer {
    /// `None`: the session group is silent.
    Claims(Option<ClaimPage>),
    Step(CleaningStep),
    /// A step that drops messages. `None`: one of its sessions may have returned.
    CheckedStep(Option<CleaningStep>),
}

#[derive(Debug)]
struct Round {
    boot: u64,
    /// Group time, ms.
    expired_at: u64,
    /// The session groups whose claims are missing. The last one is read now.
    unread_groups: Vec<GroupId>,
    query: ReadClaims,
    /// The first one is cleaned now.
    partitions: VecDeque<DuePartition>,
    /// Bytes of all their logs.
    log_bytes: u64,
    copied_bytes: u64,
    claim_bytes: u64,
    /// These count as connected.
    spared: Spared,
    /// What offline sessions have lost in the first partition, until it is counted.
    dropped: Option<Loss>,
    /// Monotonic time of its first dropped message.
    dropping_since: Option<Duration>,
    stage: Stage,
}

#[derive(Clone, Copy, Debug)]
struct DuePartition {
    partition: Partition,
    term: Term,
    limits: CleaningLimits,
    /// The horizon by the reports alone. A hold below it may lower a position that the claims have not shown.
    reported_horizon: u64,
    /// Bytes that the round may have copied when it leaves this partition.
    copy_bytes_max: u64,
}

#[derive(Debug)]
enum Stage {
    /// The claims are read.
    Claims,
    /// The log reader works on the first partition.
    Reading,
    /// This node's proposals for the first partition are not committed up to `sequence`. `progress` is `None` before its first step.
    Committing { sequence: u64, progress: Option<CleaningProgress>, loss: Option<(u64, Loss)> },
}

impl Cleaning {
    /// The log reader has answered.
    pub(crate) fn step_done(&mut self, step: CleaningStep) {
        self.answer = Some(Answer::Step(step));
    }

    /// The partition whose log is read now. A cut would make that fail.
    pub(super) fn current(&self) -> Option<Partition> {
        let round = self.round.as_ref().filter(|round| !matches!(round.stage, Stage::Claims))?;
        round.partitions.front().map(|due| due.partition)
    }
}

/// Begins a round if sessions are behind, and the last round is outdated.
pub(super) fn begin_if_due(hub: &mut Hub) {
    let is_ready = hub.maintenance.retention.cleaning.round.is_none() && hub.fetches.log_reader().is_some();
    let Some(boot) = hub.boot().filter(|_| is_ready) else { return };
    let (mut partitions, urgency) = due_partitions(hub);
    let Hub { groups, maintenance, clock, .. } = hub;
    let retention = &mut maintenance.retention;
    let now = clock.now();
    let is_short = partitions.iter().any(|due| due.limits.room.is_some());
    let inputs = RoundInputs {
        absence_step: is_short.then_some(now.group / ABSENCE_STEP_MS),
        session_groups: retention.applied.values().copied().collect(),
        partitions: partitions
            .iter()
            .map(|due| (groups.applied(due.partition.group()).get(), due.limits))
            .collect(),
    };
    let cleaning = &mut retention.cleaning;
    if partitions.is_empty() || !cleaning.last.is_next_due(now, &inputs, urgency) {
        return;
    }
    // The first partition may use up what a round copies.
    cleaning.rounds += 1;
    partitions.rotate_left(cleaning.rounds % partitions.len());
    retention.partitions.values_mut().for_each(|led| led.lowest_hold = u64::MAX);
    let log_bytes: u64 = partitions.iter().map(|due| groups.retention[due.partition.index()].log_bytes).sum();
    cleaning.last = LastRound {
        began_at: now.monotonic,
        inputs: Some(inputs),
        sample_bytes: log_bytes.min(SAMPLE_BYTES),
        ..LastRound::default()
    };
    let is_behind = |group: &GroupId| {
        partitions
            .iter()
            .any(|due| retention.partitions[&due.partition].floor.may_be_below(*group, due.limits.horizon))
    };
    let horizons = partitions
        .iter()
        .map(|due| Position { partition: due.partition.get().into(), next: due.limits.horizon });
    let query =
        ReadClaims { below: horizons.collect(), cursor: ClaimCursor::default(), lists_members: is_short };
    let holders = groups.retention.iter().filter(|_| is_short).map(|report| &report.owed.holders[..]);
    let round = Round {
        boot,
        // A flight that began just before its message expired has been committed since.
        expired_at: now.group.saturating_sub(millis(retention.subscribe_time_max)),
        unread_groups: groups.route.all_session_groups().filter(is_behind).collect(),
        query,
        partitions,
        log_bytes,
        copied_bytes: 0,
        claim_bytes: 0,
        spared: Spared::new(holders),
        dropped: None,
        dropping_since: None,
        stage: Stage::Claims,
    };
    hub.maintenance.retention.cleaning.round = round.claim_dead_letters(hub);
}

/// The led partitions in which a session is behind the horizon. The others owe nothing.
fn due_partitions(hub: &mut Hub) -> (VecDeque<DuePartition>, Urgency) {
    let Hub { groups, peers, maintenance, clock, .. } = hub;
    let now = clock.now();
    let view = StorageView::new(groups, peers, &maintenance.space, &maintenance.limits, now.group);
    let history_bytes = maintenance.space.retention_bytes().unwrap_or(0);
    let space = &maintenance.space;
    // Copies must not make a node full whose refusals have just prevented that.
    let divisor = if space.refuses_backlogs && !space.is_full() { 32 } else { 8 };
    let copy_bytes_min =
        space.size(&maintenance.limits).map_or(u64::MAX, |bytes| bytes / divisor).min(COPY_BYTES_MIN);
    let rooms = maintenance.retention.partitions.values().filter_map(|led| led.room);
    let pooled_copy_bytes: u64 = rooms.map(|room| room.copy_bytes_max).sum();
    let mut due = VecDeque::new();
    let mut caught_up = Vec::new();
    let mut urgency = Urgency::Estimate;
    for (&partition, led) in &mut maintenance.retention.partitions {
        let targets = view.targets(partition, led.room);
        let floors = with_dead_letters(led.floor.floors(groups.route.session_groups()), partition, groups);
        let limits = led.cleaning_limits(
            now.monotonic,
            targets,
            floors,
            groups.bundles(partition),
            maintenance.limits.hard_bytes,
        );
        if limits.session_floor >= limits.horizon {
            // With a horizon of 0 nothing is known.
            caught_up.extend((limits.horizon > 0).then_some((partition, limits)));
            led.failing_since = led.failing_since.filter(|_| targets.hard > limits.horizon);
            continue;
        }
        let is_large = groups.retention[partition.index()].log_bytes > limits.hard_bytes / 2;
        if targets.is_disk_low || is_large || led.room.is_some() {
            urgency = Urgency::Room;
        } else if limits.wanted_start > targets.first {
            urgency = urgency.max(Urgency::Cut);
        }
        let copy_bytes_max =
            (history_bytes / COPY_DIVISOR).max(copy_bytes_min).min(view.copy_room(partition) / COPY_DIVISOR);
        due.push_back(DuePartition {
            partition,
            term: led.term,
            limits,
            reported_horizon: floors.horizon,
            copy_bytes_max: if led.room.is_some() {
                copy_bytes_max.min(pooled_copy_bytes)
            } else {
                copy_bytes_max
            },
        });
    }
    for (partition, limits) in caught_up {
        let room = room_use_without_claims(&groups.reader, partition, &limits);
        groups.retention[partition.index()].owed = OwedEstimate { room, ..OwedEstimate::default() };
    }
    (due, urgency)
}

/// The bytes of a log that owes nothing below its horizon. `None`: its disks are not short of room.
fn room_use_without_claims(
    reader: &Reader,
    partition: Partition,
    limits: &CleaningLimits,
) -> Option<RoomUse> {
    let cut_below = limits.room?.cut_below;
    let mut used = RoomUse::default();
    for (offsets, bytes) in reader.spans(partition.group()) {
        if offsets.end <= cut_below {
            used.history_bytes += bytes;
        } else {
            used.fixed_bytes += bytes;
        }
        if offsets.end > limits.horizon {
            used.recent_bytes += bytes;
        }
    }
    Some(used)
}

/// Continues the round. Returns a partition that has just been cleaned, whose log can be cut now.
pub(super) fn advance(hub: &mut Hub) -> Option<Partition> {
    let cleaning = &mut hub.maintenance.retention.cleaning;
    let before = cleaning.current();
    let round = cleaning.round.take()?;
    hub.maintenance.retention.cleaning.round = match (cleaning.answer.take(), &round.stage) {
        (Some(Answer::Claims(page)), _) => round.claims_read(hub, page),
        (Some(Answer::Step(_)), Stage::Claims) => round.read_claims(hub),
        (Some(Answer::Step(step)), _) => round.check_and_propose(hub, step),
        (Some(Answer::CheckedStep(Some(step))), _) => round.propose(hub, step),
        (Some(Answer::CheckedStep(None)), _) => round.end(hub),
        (None, _) => round.continue_if_committed(hub),
    };
    before.filter(|_| hub.maintenance.retention.cleaning.current() != before)
}

fn answered(hub: &mut Hub, answer: Answer) {
    hub.maintenance.retention.cleaning.answer = Some(answer);
    hub.workers.wake_hub();
}

fn request(hub: &Hub, request: CleaningRequest) {
    let reader = hub.fetches.log_reader().expect("a round begins only with a log reader");
    reader.send_one(FetchEvent::Clean(Box::new(request)));
}

/// Each step returns the round, unless it has ended.
impl Round {
    fn claim_dead_letters(self, hub: &mut Hub) -> Option<Self> {
        let claims = letter_claims(self.partitions.iter().map(|due| due.partition), &hub.groups);
        if claims.is_empty() {
            return self.read_claims(hub);
        }
        // A letter costs about as much as a session.
        let letters: usize = claims.iter().map(|claim| claim.flights.len()).sum();
        hub.maintenance.retention.cleaning.last.claims += letters as u32;
        request(hub, CleaningRequest::Claims(claims));
        Some(self)
    }

    fn read_claims(self, hub: &mut Hub) -> Option<Self> {
        let Some(group) = self.unread_groups.last() else { return self.await_commits(hub, None, None) };
        leader_queries::ask(hub, *group, &self.query, CLAIMS_TIMEOUT, |hub, page| match page {
            Some(page) => {
                mark_offline_shares(hub, page, |hub, page| answered(hub, Answer::Claims(Some(page))))
            }
            None => answered(hub, Answer::Claims(None)),
        });
        Some(self)
    }

    fn claims_read(mut self, hub: &mut Hub, page: Option<ClaimPage>) -> Option<Self> {
        let Some(ClaimPage { mut claims, next }) = page else {
            self.partitions.iter().for_each(|due| due.ended(hub, CleaningProgress::Failed));
            return self.end(hub);
        };
        if next.is_none() {
            self.unread_groups.pop();
        }
        self.query.cursor = next.unwrap_or_default();
        hub.maintenance.retention.cleaning.last.claims += claims.len() as u32;
        for claim in claims.iter_mut().filter(|claim| self.spared.contains(&claim.name, claim.is_shared)) {
            claim.is_offline = false;
        }
        locate_size_limits(&mut claims, &hub.groups);
        request(hub, CleaningRequest::Claims(claims));
        Some(self)
    }

    /// Proposes the updates of a step, unless a session that loses most by them has returned since its claim was read.
    fn check_and_propose(self, hub: &mut Hub, step: CleaningStep) -> Option<Self> {
        let losers = step.dropped.iter().flat_map(|dropped| &dropped.holders);
        // The session of a failing integration has an owner all the time.
        let losers = losers.filter(|one| !one.name.starts_with(CLIENT_ID_PREFIX));
        let sessions: Vec<String> = losers.filter(|one| !one.is_shared).map(|one| one.name.clone()).collect();
        if sessions.is_empty() {
            return self.propose(hub, step);
        }
        ask_are_offline(hub, sessions, move |hub, are_offline| {
            answered(hub, Answer::CheckedStep((!are_offline.contains(&false)).then_some(step)));
        });
        Some(self)
    }

    /// Proposes the updates of a step.
    fn propose(mut self, hub: &mut Hub, step: CleaningStep) -> Option<Self> {
        let due = self.partitions[0];
        let may_propose = self.leads(hub, &due) && !due.is_held(hub) && due.has_room_for(&step, hub);
        let retention = &mut hub.maintenance.retention;
        let (true, Some(serving), Some(led)) =
            (may_propose, &mut hub.serving, retention.partitions.get_mut(&due.partition))
        else {
            return self.next_partition(hub, CleaningProgress::Running);
        };
        self.claim_bytes = step.claim_bytes;
        retention.cleaning.last.outdated_at =
            step.next_expiry.map(|time| time + millis(retention.subscribe_time_max));
        if let Some(estimate) = step.estimate {
            hub.groups.retention[due.partition.index()].owed = estimate;
        }
        if let Some(dropped) = step.dropped {
            self.dropping_since.get_or_insert(hub.clock.monotonic());
            match &mut self.dropped {
                Some(earlier) => earlier.add(&dropped),
                None => self.dropped = Some(dropped),
            }
        }
        let loss = step.updates.last().map(|gap| gap.to).zip(step.loss);
        for mut update in step.updates {
            update.term = due.term.get();
            led.proposed_cleaning = led.proposed_cleaning.max(update.to);
            if update.excerpts.is_empty() {
                serving.proposals.push_command(due.partition, CommandKind::Clean(update), OnCommit::Nothing);
                continue;
            }
            let payload = update.to_payload();
            self.copied_bytes += payload.len() as u64;
            serving.proposals.push(
                due.partition.group(),
                Body::Records { count: 1, bytes: payload.into() },
                OnCommit::Nothing,
            );
        }
        step.integration_losses.into_iter().for_each(|lost| count_integration_loss(hub, due.partition, lost));
        self.await_commits(hub, Some(step.progress), loss)
    }

    /// Waits for all that this node has proposed for the first partition, so that the index has every update and cut.
    fn await_commits(
        mut self,
        hub: &mut Hub,
        progress: Option<CleaningProgress>,
        loss: Option<(u64, Loss)>,
    ) -> Option<Self> {
        let (Some(due), Some(serving)) = (self.partitions.front(), &hub.serving) else {
            return self.end(hub);
        };
        let group = due.partition.group();
        let sequence = serving.proposals.completed_entries(group) + serving.proposals.pending(group) as u64;
        self.stage = Stage::Committing { sequence, progress, loss };
        Some(self)
    }

    fn continue_if_committed(mut self, hub: &mut Hub) -> Option<Self> {
        let Stage::Committing { sequence, progress, .. } = self.stage else { return Some(self) };
        let due = self.partitions[0];
        if !self.leads(hub, &due) {
            return self.next_partition(hub, CleaningProgress::Running);
        }
        if !is_committed(hub, due.partition, sequence) {
            return Some(self);
        }
        if let Stage::Committing { loss: Some((below, loss)), .. } =
            std::mem::replace(&mut self.stage, Stage::Reading)
        {
            hub.shared.cleaned[due.partition.index()].loss_counted(below);
            count_loss(hub, due.partition, loss);
        }
        let are_claims_old =
            self.dropping_since.is_some_and(|since| hub.clock.monotonic() >= since + DROPPING_MAX);
        match progress {
            None | Some(CleaningProgress::Running) if are_claims_old => return self.end(hub),
            None => request(hub, CleaningRequest::Begin(self.task(hub, &due))),
            Some(CleaningProgress::Running) => request(hub, CleaningRequest::Continue),
            Some(result) => return self.next_partition(hub, result),
        }
        Some(self)
    }

    fn task(&self, hub: &Hub, due: &DuePartition) -> CleaningTask {
        let log_bytes = hub.groups.retention[due.partition.index()].log_bytes;
        let share = log_bytes as f64 / self.log_bytes.max(log_bytes).max(1) as f64;
        CleaningTask {
            partition: due.partition,
            index: hub.groups.bundles(due.partition).clone(),
            limits: due.limits,
            expired_at: self.expired_at,
            sample_bytes: (SAMPLE_BYTES as f64 * share) as u64,
            copy_bytes_max: due.copy_bytes_max.saturating_sub(self.copied_bytes),
        }
    }

    /// Whether this node still leads a partition as it did when the round began.
    fn leads(&self, hub: &Hub, due: &DuePartition) -> bool {
        hub.boot() == Some(self.boot) && hub.groups.leaders.leads_in(due.partition.group()) == Some(due.term)
    }

    fn next_partition(mut self, hub: &mut Hub, progress: CleaningProgress) -> Option<Self> {
        self.count_dropped(hub);
        if let Some(due) = self.partitions.pop_front() {
            due.ended(hub, progress);
        }
        self.await_commits(hub, None, None)
    }

    /// Counts what the proposed updates of the first partition leave out, also if this node cannot learn whether they are
    /// committed. They leave no gap, so nobody else would count it.
    fn count_dropped(&mut self, hub: &mut Hub) {
        if let (Some(dropped), Some(due)) = (self.dropped.take(), self.partitions.front()) {
            count_loss(hub, due.partition, dropped);
        }
    }

    fn end(mut self, hub: &mut Hub) -> Option<Self> {
        self.count_dropped(hub);
        request(hub, CleaningRequest::End);
        let last = &mut hub.maintenance.retention.cleaning.last;
        if !self.partitions.is_empty() {
            last.inputs = None;
        }
        let time = hub.clock.monotonic().saturating_sub(last.began_at);
        tracing::debug!(
            claims = last.claims,
            copied_bytes = self.copied_bytes,
            ?time,
            "a round of log cleaning has ended"
        );
        count_cleaning_copies(self.copied_bytes);
        set_cleaning_round(time, self.claim_bytes);
        None
    }
}

/// Whether the round can go on without waiting for anything.
pub(super) fn is_ready(hub: &Hub) -> bool {
    let Some(Round { stage: Stage::Committing { sequence, .. }, partitions, .. }) =
        &hub.maintenance.retention.cleaning.round
    else {
        return false;
    };
    is_committed(hub, partitions[0].partition, *sequence)
}

fn is_committed(hub: &Hub, partition: Partition, sequence: u64) -> bool {
    hub.serving
        .as_ref()
        .is_some_and(|serving| serving.proposals.completed_entries(partition.group()) >= sequence)
}

impl DuePartition {
    fn is_held(&self, hub: &Hub) -> bool {
        let led = hub.maintenance.retention.partitions.get(&self.partition);
        led.is_none_or(|led| led.lowest_hold < self.reported_horizon)
    }

    /// Whether the copies of a step fit the disks as they are now. Publishers may have filled them since the round began.
    fn has_room_for(&self, step: &CleaningStep, hub: &Hub) -> bool {
        let excerpts = step.updates.iter().flat_map(|update| &update.excerpts);
        let bytes: usize = excerpts.map(|excerpt| excerpt.payload.len()).sum();
        let Hub { groups, peers, maintenance, clock, .. } = hub;
        let view =
            || StorageView::new(groups, peers, &maintenance.space, &maintenance.limits, clock.now().group);
        bytes == 0 || bytes as u64 <= view().copy_room(self.partition)
    }

    /// The round leaves the partition, which has come this far.
    fn ended(&self, hub: &mut Hub, progress: CleaningProgress) {
        let retention = &mut hub.maintenance.retention;
        if progress != CleaningProgress::Done {
            retention.cleaning.last.inputs = None;
        }
        let Some(led) = retention.partitions.get_mut(&self.partition) else { return };
        match progress {
            CleaningProgress::Done => led.failing_since = None,
            CleaningProgress::Failed => led.failing_since = led.failing_since.or(Some(hub.clock.monotonic())),
            CleaningProgress::Running => {}
        }
    }
}

fn count_integration_loss(hub: &mut Hub, partition: Partition, lost: IntegrationLoss) {
    report_loss(hub, partition, &lost);
    // A drop for room is counted together with that of the sessions.
    if lost.cause == LossCause::BacklogLimit {
        count_loss(
            hub,
            partition,
            Loss { cause: lost.cause, messages: lost.messages, holders: vec![lost.holder] },
        );
    }
}

/// Owed records of a partition are given up.
fn count_loss(hub: &mut Hub, partition: Partition, loss: Loss) {
    if loss.messages > 0 {
        Dropped::RetentionGap.add(u32::try_from(loss.messages).unwrap_or(u32::MAX));
        hub.shared.totals().add_dropped(Dropped::RetentionGap, loss.messages);
        hub.maintenance.retention.losses.announce(partition, loss, hub.clock.now().group);
    }
}
