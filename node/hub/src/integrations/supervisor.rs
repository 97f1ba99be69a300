//! One integration on this node. The leader of its session group applies its row to its session, and runs it.
//!
//! ```text
//! Idle -> Releasing -> [Configuring] -> Running -> Stopping -> Idle
//! ```
//! Each change of the row or of the role ends the run, so a run has one configuration and one cursor.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use holdfast_codec::{Qos, SubscribeOptions};
use holdfast_log::{GroupId, NodeId};
use holdfast_node_base::metrics::{IntegrationState, MessageResult};
use holdfast_node_base::routing::{Cover, META, Routing};
use holdfast_node_integration::assignment::{Assignment, IntegrationRole, StartRun};
use holdfast_node_integration::dead_letter::{NO_ROOM, TOPIC_PREFIX};
use holdfast_node_integration::row::{CursorCommand, IntegrationRow, MessagePosition, client_id};
use holdfast_node_integration::settings::IntegrationSettings;
use holdfast_node_integration::status::{Progress, Status, StatusRecorder, Waiting};
use holdfast_node_state::access::{AccessKind, AccessRow, AccessTable};
use holdfast_node_state::session::claims::Claim;
use holdfast_node_state::session::op::{Configure, ConfiguredFilter, CursorChange, Kind};
use holdfast_node_state::session::record::Position;
use holdfast_node_time::Now;
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::watch;

use super::backlog::{Backlog, EndSamples, IntegrationFloors, LogSizes, session};
use crate::groups::table::Groups;
use crate::peers::link::Peers;
use crate::proposals::on_commit::OnApplied;
use crate::serving::Serving;

/// Time that the previous runner has to finish its requests and to commit its window.
const RELEASE_MAX: Duration = Duration::from_secs(1);
/// Time between a run that has lost its session and the next one.
const RESTART_DELAY: Duration = Duration::from_millis(250);

/// The parts of the hub that a step of a supervisor uses.
pub(super) struct SupervisorContext<'a> {
    pub(super) now: Duration,
    pub(super) groups: &'a Groups,
    pub(super) peers: &'a Peers,
    /// `None`: this node does not serve.
    pub(super) serving: Option<&'a mut Serving>,
    pub(super) thread: Option<&'a UnboundedSender<StartRun>>,
    pub(super) lease_end: &'a Arc<AtomicU64>,
}

/// A version of the row of an integration.
#[derive(Debug)]
pub(super) struct Configuration {
    version: u64,
    created: u64,
    row: IntegrationRow,
    /// The settings, or the reason why this node cannot use them.
    pub(super) settings: Result<Arc<IntegrationSettings>, String>,
}

#[derive(Debug)]
enum Phase {
    /// This node has nothing to do before this time.
    Idle(Duration),
    /// It waits for the previous runner, until this time.
    Releasing(Duration),
    /// It has proposed the row to the session group, under this boot epoch and in place of this version.
    Configuring { boot: u64, replaces: u64 },
    /// The integration is paused or cannot run.
    Held,
    /// The integration runs under this boot epoch.
    Running(u64, watch::Sender<bool>),
    /// The run finishes its requests.
    Stopping(watch::Sender<bool>),
}

/// Starts and stops the runs of one integration.
#[derive(Debug)]
pub(super) struct Supervisor {
    name: String,
    client_id: String,
    /// `None`: the integration is deleted.
    pub(super) configuration: Option<Configuration>,
    role_version: Option<u64>,
    phase: Phase,
    /// Whether this node has proposed a version of the row to the session.
    was_reconfigured: bool,
    pub(super) status: Arc<StatusRecorder>,
    /// Delivered messages at the last sample, and their rate a second before it.
    delivered: u64,
    rate: u64,
    /// The last ten such rates, the newest first.
    rates: VecDeque<f64>,
    /// Group time since which it is paused or failing, and delivers nothing, ms. Only its runner knows it.
    stalled_since: Option<u64>,
    /// The numbers of the last losses that were reported to it.
    pub(super) counted_losses: VecDeque<u64>,
    pub(super) sizes: LogSizes,
}

impl Supervisor {
    pub(super) fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            client_id: client_id(name),
            configuration: None,
            role_version: None,
            phase: Phase::Idle(Duration::ZERO),
            was_reconfigured: false,
            status: Arc::new(StatusRecorder::new(name)),
            delivered: 0,
            rate: 0,
            rates: VecDeque::new(),
            stalled_since: None,
            counted_losses: VecDeque::new(),
            sizes: LogSizes::new(),
        }
    }

    /// The settings, if the integration exists and this node can use them.
    pub(super) fn settings(&self) -> Option<&IntegrationSettings> {
        self.configuration.as_ref()?.settings.as_deref().ok()
    }

    /// Follows the rows of the integration and of its role.
    pub(super) fn load(&mut self, table: &AccessTable) {
        let row = table.get(AccessKind::Integration, &self.name);
        if row.map(|row| row.version) != self.configuration.as_ref().map(|own| own.version) {
            self.configuration = row.map(Configuration::new);
            self.stop();
        }
        let role = self.settings().and_then(|settings| table.get(AccessKind::Role, settings.role.as_ref()?));
        let version = role.map(|role| role.version);
        if std::mem::replace(&mut self.role_version, version) != version {
            self.stop();
        }
    }

    fn stop(&mut self) {
        if let Phase::Running(_, stop) | Phase::Stopping(stop) =
            std::mem::replace(&mut self.phase, Phase::Idle(Duration::ZERO))
        {
            stop.send_replace(true);
            self.phase = Phase::Stopping(stop);
        }
    }

    /// Whether a change is not in force yet.
    pub(super) fn is_changing(&self) -> bool {
        matches!(self.phase, Phase::Stopping(_) | Phase::Releasing(_) | Phase::Configuring { .. })
    }

    /// The session group of the integration.
    pub(super) fn group(&self, groups: &Groups) -> GroupId {
        groups.route.session_group(&self.client_id)
    }

    /// Takes the steps that are possible now. Returns whether it has made a proposal.
    pub(super) fn advance(&mut self, context: &mut SupervisorContext<'_>) -> bool {
        let (now, groups) = (context.now, context.groups);
        let boot = context.serving.as_ref().map(|serving| serving.boot);
        let is_runner = boot.is_some() && groups.leads(self.group(groups)) && self.configuration.is_some();
        match &self.phase {
            Phase::Stopping(stop) if stop.is_closed() => self.phase = Phase::Idle(now),
            Phase::Stopping(_) => {}
            Phase::Running(own, _) | Phase::Configuring { boot: own, .. } if boot != Some(*own) => {
                self.stop()
            }
            _ if !is_runner => self.stop(),
            Phase::Running(_, stop) if stop.is_closed() => self.phase = Phase::Idle(now + RESTART_DELAY),
            _ => {}
        }
        if is_runner && matches!(self.phase, Phase::Idle(until) if until <= now) {
            self.phase = Phase::Releasing(now + RELEASE_MAX);
        }
        if matches!(self.phase, Phase::Releasing(_) | Phase::Configuring { .. })
            && let Some(next) = self.prepare(context)
        {
            self.phase = next;
            let has_proposed = matches!(self.phase, Phase::Configuring { .. });
            self.was_reconfigured |= has_proposed;
            return has_proposed;
        }
        false
    }

    /// The next phase on the way to a run; `None`: it has to wait.
    fn prepare(&self, context: &mut SupervisorContext<'_>) -> Option<Phase> {
        let (groups, own) = (context.groups, self.configuration.as_ref()?);
        let serving = context.serving.as_mut()?;
        let core = session(groups, &self.client_id).map(|record| &record.core);
        let configured = core.map_or(0, |core| core.configured);
        let is_current = configured == own.version
            && core.and_then(|core| core.target.as_ref()).is_none_or(|target| target.rewind.is_empty());
        let owner = core.and_then(|core| core.owner).map(|owner| NodeId::new(owner.node));
        let may_release = owner.is_some_and(|node| node == groups.node || context.peers.is_up(node));
        let settings = match (&self.phase, &own.settings) {
            (_, Err(reason)) => return Some(self.hold(reason.clone())),
            (Phase::Releasing(until), _) if may_release && context.now < *until => return None,
            (Phase::Configuring { replaces, .. }, _) if *replaces == configured && !is_current => {
                return None;
            }
            _ if !knows_version(groups, configured) => return None,
            (_, Ok(settings)) if !is_current => {
                let op = own.operation(&self.client_id, settings, groups.route, configured);
                let skips =
                    op.cursor_changes.iter().filter(|one| one.skip.is_some() && one.after >= configured);
                self.status.count(MessageResult::Skipped, skips.count() as u64);
                serving.proposals.push_op(self.group(groups), Kind::Configure(op), OnApplied::Nothing);
                return Some(Phase::Configuring { boot: serving.boot, replaces: configured });
            }
            (_, Ok(settings)) => Arc::clone(settings),
        };
        self.status.lock().waiting = None;
        let role = match IntegrationRole::of(&self.name, &settings, groups.leaders.shared().policy()) {
            Err(reason) => return Some(self.hold(reason)),
            Ok(_) if own.row.paused => return Some(Phase::Held),
            Ok(role) => role,
        };
        if let Some(bridge) = settings.bridge() {
            // The state is `running` only when the target has the subscriptions, however late the run begins.
            let reason = format!("connecting to {}", bridge.server);
            self.status.lock().waiting =
                Some(Waiting { is_misconfigured: false, reason, next_attempt: None });
        }
        let assignment = Arc::new(Assignment {
            name: self.name.clone(),
            settings,
            role,
            status: Arc::clone(&self.status),
            cluster: groups.meta().founding()?.cluster_id.clone(),
            node: groups.node.get(),
            boot: serving.boot,
            publisher: groups.meta().publisher(&self.client_id),
            lease_end: Arc::clone(context.lease_end),
            created_at: own.row.created_at.clone(),
            partitions: groups.route.partitions(),
            former_partitions: groups.route.former_partitions(),
            version: own.version.max(self.role_version.unwrap_or(0)),
            unchanged_since: own
                .row
                .unchanged_since
                .unwrap_or(own.version)
                .max(self.role_version.unwrap_or(0)),
            was_reconfigured: self.was_reconfigured,
        });
        let (sender, stop) = watch::channel(false);
        if context.thread.is_none_or(|thread| thread.send(StartRun { assignment, stop }).is_err()) {
            return Some(Phase::Idle(context.now + RESTART_DELAY));
        }
        tracing::debug!(integration = self.name, "this node runs an integration");
        Some(Phase::Running(serving.boot, sender))
    }

    fn hold(&self, reason: String) -> Phase {
        tracing::warn!(integration = self.name, "an integration cannot run: {reason}");
        self.status.lock().waiting = Some(Waiting { is_misconfigured: true, reason, next_attempt: None });
        Phase::Held
    }

    /// Why its messages wait at the group time `now`, ms. One that waits to store a dead letter has no failing request.
    pub(super) fn waiting(&self, status: &Status, now: u64, groups: &Groups) -> Option<Waiting> {
        let is_stopped = status.lacks_room(now)
            && groups.leaders.shared().dead_letters.is_stopped(&format!("{TOPIC_PREFIX}{}", self.name));
        let for_room = || Waiting { is_misconfigured: false, reason: NO_ROOM.to_owned(), next_attempt: None };
        status.waiting.clone().or_else(|| is_stopped.then(for_room))
    }

    /// State and lag; `None` if another node reports them.
    ///
    /// `waiting` is from the copy of the status that is reported with them. The run may have changed the original since.
    pub(super) fn progress(
        &self,
        waiting: Option<&Waiting>,
        now: Now,
        groups: &Groups,
        samples: &EndSamples,
    ) -> Option<Progress> {
        let own = self.configuration.as_ref().filter(|_| groups.leads(self.group(groups)))?;
        let record = session(groups, &self.client_id);
        let state = match (&self.phase, waiting) {
            _ if own.row.paused => IntegrationState::Paused,
            (Phase::Running(..) | Phase::Held, Some(waiting)) if waiting.is_misconfigured => {
                IntegrationState::Misconfigured
            }
            (Phase::Running(..), Some(_)) => IntegrationState::Retrying,
            (Phase::Running(..), None) => IntegrationState::Running,
            _ => IntegrationState::NoLeader,
        };
        let core = record.map(|record| &record.core);
        let core = core.filter(|core| core.owner.is_some_and(|owner| owner.node == groups.node.get()));
        let oldest = record.and_then(|record| record.window.flights.first());
        Some(Progress {
            state,
            epoch: core.map(|core| core.epoch),
            lag: Backlog::of(&self.client_id, &self.sizes, groups).lag(samples, now.group),
            rate: self.rate,
            mean_rate: (self.rates.iter().sum::<f64>() * 100.0 / self.rates.len().max(1) as f64)
                .round()
                .abs()
                / 100.0,
            oldest: oldest
                .map(|flight| MessagePosition { partition: flight.partition, offset: flight.offset }),
        })
    }

    /// Adds the offsets that the integration keeps at the group time `now`, ms: its cursor, and a start or seek that its session
    /// has not applied yet. This node leads its session group.
    pub(super) fn add_floors(
        &self,
        floors: &mut IntegrationFloors,
        forgotten_before: u64,
        now: u64,
        groups: &Groups,
    ) {
        let first_range = floors.ranges.len();
        let backlog = Backlog::of(&self.client_id, &self.sizes, groups);
        floors.add(&self.name, &backlog, self.settings(), now);
        let is_forgotten = self.is_forgotten(forgotten_before);
        floors.ranges[first_range..].iter_mut().for_each(|range| range.is_forgotten = is_forgotten);
        let configured = session(groups, &self.client_id).map_or(0, |record| record.core.configured);
        if let Some(own) = self.configuration.as_ref().filter(|own| own.settings.is_ok()) {
            let mut pending: Vec<(u32, u64)> = Vec::new();
            if configured < own.created {
                pending.extend(own.starts(groups.route).map(|start| (start.partition, start.next)));
            }
            for (_, command) in own.row.commands.range(configured..) {
                if let CursorCommand::Seek(to) = command {
                    pending.extend(to.clone());
                }
            }
            pending
                .into_iter()
                .for_each(|(partition, offset)| floors.add_pending(&self.name, partition, offset));
        }
    }

    /// Whether it has been paused or failing since before this group time, ms.
    fn is_forgotten(&self, forgotten_before: u64) -> bool {
        self.stalled_since.is_some_and(|since| since < forgotten_before)
    }

    /// Adds what its session does not know to its claim. Times are group time, ms.
    pub(super) fn complete_claim(&self, claim: &mut Claim, forgotten_before: u64, now: u64, groups: &Groups) {
        let Some(settings) = self.settings() else { return };
        claim.integration = Some(Backlog::of(&self.client_id, &self.sizes, groups).terms(settings, now));
        claim.is_offline = self.is_forgotten(forgotten_before);
    }

    /// Updates rate and gauges. `passed` is the time since the last call.
    pub(super) fn sample(&mut self, now: Now, passed: Duration, groups: &Groups, samples: &EndSamples) {
        let delivered = self.status.lock().messages.get(&MessageResult::Delivered).copied().unwrap_or(0);
        let new = delivered - std::mem::replace(&mut self.delivered, delivered);
        self.rates.truncate(9);
        self.rates.push_front(new as f64 / passed.as_secs_f64());
        self.rate = self.rates[0].round() as u64;
        let waiting = self.waiting(&self.status.lock(), now.group, groups);
        let progress = self.progress(waiting.as_ref(), now, groups, samples);
        let is_stalled =
            new == 0 && progress.as_ref().is_some_and(|progress| progress.state != IntegrationState::Running);
        self.stalled_since = is_stalled.then(|| self.stalled_since.unwrap_or(now.group));
        match progress {
            Some(Progress { state, lag, .. }) => {
                self.status.metrics.set(Some(state), lag.messages, lag.seconds)
            }
            None => {
                let has_no_leader = groups.leaders.leader(self.group(groups)).is_none();
                self.status.metrics.set(has_no_leader.then_some(IntegrationState::NoLeader), 0, 0);
            }
        }
    }
}

/// Whether the rows here are not behind a version of the meta group. A single node is never behind: after a recovery by an
/// earlier build its sessions may have versions that its meta group has lost.
pub(super) fn knows_version(groups: &Groups, version: u64) -> bool {
    groups.meta().count() == 1
        || groups
            .engine
            .status(META)
            .is_some_and(|status| groups.meta().version_at(status.applied) >= version)
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        self.status.metrics.set(None, 0, 0);
    }
}

impl Configuration {
    fn new(stored: &AccessRow) -> Self {
        let (row, settings) = match serde_json::from_str::<IntegrationRow>(&stored.document) {
            Ok(row) => {
                let settings = IntegrationSettings::parse(&row.settings);
                (row, settings.map(Arc::new).map_err(|invalid| invalid.to_string()))
            }
            Err(error) => {
                (IntegrationRow::default(), Err(format!("its stored configuration cannot be read: {error}")))
            }
        };
        Self { version: stored.version, created: stored.created, row, settings }
    }

    /// The offset at which the integration begins in each partition. It gets all of those that are newer than its row.
    fn starts(&self, route: Routing) -> impl Iterator<Item = Position> {
        route.all_partitions().map(move |partition| {
            let stored = self.row.starts.get(partition.index()).copied();
            let next = stored.unwrap_or_else(|| route.generation_of(partition).first_offset());
            Position { partition: partition.get().into(), next }
        })
    }

    /// The operation that applies this version to the session.
    fn operation(
        &self,
        client_id: &str,
        settings: &IntegrationSettings,
        route: Routing,
        replaces: u64,
    ) -> Configure {
        let mut filters = BTreeMap::from([(client_id, Qos::AtLeastOnce)]);
        for (filter, qos) in settings.subscriptions() {
            let highest = filters.entry(filter).or_insert(qos);
            *highest = qos.max(*highest);
        }
        let subscriptions = filters.into_iter().map(|(filter, qos)| {
            let options =
                SubscribeOptions { no_local: true, retain_as_published: true, ..SubscribeOptions::new(qos) };
            let partition = match route.covers(filter) {
                Cover::One(partition) => Some(u32::from(partition.get())),
                Cover::All | Cover::None => None,
            };
            let cover = route.stored_cover(filter);
            let sealed =
                route.all_partitions().take(route.first_open().into()).filter(|one| cover.contains(*one));
            let sealed = sealed.map(|one| one.get().into()).collect();
            ConfiguredFilter {
                filter: filter.to_owned(),
                options: u32::from(options.to_u8()),
                partition,
                sealed,
            }
        });
        let cursor_changes = self.row.commands.iter().map(|(&after, command)| match command {
            CursorCommand::Seek(to) => {
                let seek = to.iter().map(|(&partition, &next)| Position { partition, next }).collect();
                CursorChange { after, seek, skip: None }
            }
            CursorCommand::Skip(one) => {
                let skip = Some(Position { partition: one.partition, next: one.offset });
                CursorChange { after, seek: Vec::new(), skip }
            }
        });
        Configure {
            client_id: client_id.to_owned(),
            version: self.version,
            created: self.created,
            replaces,
            subscriptions: subscriptions.collect(),
            starts: self.starts(route).collect(),
            retained: settings.retained,
            cursor_changes: cursor_changes.collect(),
        }
    }
}
