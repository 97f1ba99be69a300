//! Integrations on this node: their rows in force, their runs, and their status.

mod losses;
mod supervisor;
mod backlog;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_log::GroupId;
use holdfast_node_base::routing::META;
use holdfast_node_base::topic::DEAD_LETTERS;
use holdfast_node_channel::demand::IntegrationDemand;
use holdfast_node_channel::query::integration::{IntegrationFacts, IntegrationQuery};
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::view::{ViewQos0, Views};
use holdfast_node_integration::assignment::StartRun;
use holdfast_node_integration::row::{CLIENT_ID_PREFIX, client_id};
use holdfast_node_integration::status::Status;
use holdfast_node_state::access::{AccessKind, AccessTable};
use holdfast_node_state::partition::CommandKind;
use holdfast_node_state::partition::dead_letters::ReleaseLetters;
use holdfast_node_state::session::claims::Claim;
use holdfast_node_state::session::op::{Forget, Kind};
use holdfast_node_time::{Now, millis};
use tokio::sync::mpsc::UnboundedSender;

use crate::Hub;
use crate::groups::table::Groups;
use crate::peers::leader_queries::ask_all;
use crate::proposals::on_commit::{OnApplied, OnCommit};
use crate::proposals::queue::ProposalQueue;
use crate::sessions::session_questions::{SessionQuestion, ask_one};
use backlog::{Backlog, EndSamples, IntegrationFloors, LogSizes, holds_ranges, sessions, size_queries};
use supervisor::{Supervisor, SupervisorContext, knows_version};

pub(crate) use backlog::{LimitedFloor, MeasureLog};
pub(crate) use losses::{CountLoss, report_loss};

/// Bytes of dead letters and replies that are stored on full disks even without headroom.
const RESERVE_BYTES: usize = 16 << 20;
/// Interval between two updates of rates and gauges.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Time that the leaders have to measure a backlog. Then their last answers count.
const MEASURE_MAX: Duration = Duration::from_millis(500);

/// All integrations, as this node knows them.
#[derive(Debug, Default)]
pub(crate) struct Integrations {
    supervisors: BTreeMap<String, Supervisor>,
    /// Channel to the integration thread; `None` before its start.
    thread: Option<UnboundedSender<StartRun>>,
    /// End of the lease of this node by the monotonic clock, ms.
    lease_end: Arc<AtomicU64>,
    samples: EndSamples,
    sampled_at: Duration,
    /// The used part of [`RESERVE_BYTES`].
    reserve_used: usize,
    /// The views of Kafka consumers. They demand copies and names as integrations do.
    pub(crate) views: Arc<Views>,
}

impl Integrations {
    /// Follows the rows of the meta group. Runs of changed integrations start no request from now on.
    pub(crate) fn load(&mut self, table: &AccessTable, shared: &SharedState) {
        for (name, _) in table.rows_of(AccessKind::Integration, Bound::Unbounded) {
            self.supervisors.entry(name.to_owned()).or_insert_with(|| Supervisor::new(name));
        }
        self.supervisors.values_mut().for_each(|one| one.load(table));
        let mut demand = IntegrationDemand::default();
        for settings in self.supervisors.values().filter_map(Supervisor::settings) {
            let filters = || settings.filters.iter().map(|(filter, _)| filter.clone());
            demand.names.extend(filters().filter(|_| settings.needs_names()));
            demand.copies.extend(filters().filter(|_| settings.forwards_qos0));
            demand.events = demand.events.or(settings.events.unwrap_or_default());
        }
        for view in self.views.values().map(|view| &view.document) {
            demand.names.extend(view.topics.iter().filter(|_| view.headers).cloned());
            demand.copies.extend(view.topics.iter().filter(|_| view.qos0 == ViewQos0::Forward).cloned());
        }
        shared.demand().set_integrations(demand);
        let has_policies = table.rows_of(AccessKind::SharePolicy, Bound::Unbounded).next().is_some();
        shared.expects_dead_letters.store(has_policies || !self.supervisors.is_empty(), Ordering::Release);
    }

    /// Whether a change of an integration is not in force on this node yet.
    pub(crate) fn is_changing(&self) -> bool {
        self.supervisors.values().any(Supervisor::is_changing)
    }

    /// The offsets that the integrations of a session group keep from retention. This node leads the group. Times are group
    /// time, ms.
    pub(crate) fn floors(
        &self,
        group: GroupId,
        forgotten_before: u64,
        now: u64,
        groups: &Groups,
    ) -> IntegrationFloors {
        let mut floors = IntegrationFloors::default();
        let known = self.supervisors.values().filter(|one| one.group(groups) == group);
        known.for_each(|one| one.add_floors(&mut floors, forgotten_before, now, groups));
        // The row of a session may not have reached this node yet.
        for (name, record) in
            sessions(groups, group).filter(|(name, _)| !self.supervisors.contains_key(*name))
        {
            floors.add(name, &Backlog::of(&record.core.client_id, &LogSizes::new(), groups), None, now);
        }
        floors
    }

    /// Completes the claims of integrations among those of a session group that this node leads. One counts as offline if it has
    /// been paused or failing since before `forgotten_before`. Times are group time, ms.
    pub(crate) fn complete_claims(
        &self,
        claims: &mut [Claim],
        forgotten_before: u64,
        now: u64,
        groups: &Groups,
    ) {
        for claim in claims.iter_mut().filter(|claim| claim.integration.is_some()) {
            // Its session has no owner between two runs, and keeps its owner while the target is down.
            claim.is_offline = false;
            let name = claim.name.strip_prefix(CLIENT_ID_PREFIX);
            if let Some(supervisor) = name.and_then(|name| self.supervisors.get(name)) {
                supervisor.complete_claim(claim, forgotten_before, now, groups);
            }
        }
    }

    /// Whether a record of this length fits the rest of [`RESERVE_BYTES`].
    pub(crate) fn use_reserve(&mut self, bytes: usize) -> bool {
        self.reserve_used = self.reserve_used.saturating_add(bytes);
        self.reserve_used <= RESERVE_BYTES
    }

    fn sample(&mut self, now: Now, groups: &Groups) {
        let passed = now.monotonic - std::mem::replace(&mut self.sampled_at, now.monotonic);
        self.samples.add(now.group, &groups.ends());
        self.supervisors.values_mut().for_each(|one| one.sample(now, passed, groups, &self.samples));
    }

    fn statuses(&self, only: Option<&str>, now: Now, groups: &Groups) -> BTreeMap<String, Status> {
        let wanted = self.supervisors.iter().filter(|(name, _)| only.is_none_or(|only| only == *name));
        let statuses = wanted.map(|(name, one)| {
            let mut status = one.status.lock().clone();
            status.waiting = one.waiting(&status, now.group, groups);
            status.progress = one.progress(status.waiting.as_ref(), now, groups, &self.samples);
            status.holds_only_matches = !holds_ranges(one.settings());
            (name.clone(), status)
        });
        statuses.collect()
    }
}

/// Starts and stops runs, once in each turn of the hub.
pub(crate) fn advance(hub: &mut Hub) {
    let Hub { integrations, groups, peers, serving, lease, clock, workers, maintenance, .. } = hub;
    let now = clock.now();
    if maintenance.space.refusing().is_empty() {
        integrations.reserve_used = 0;
    }
    let lease_end = lease.remaining(now.monotonic).map_or(u64::MAX, |left| millis(now.monotonic + left));
    integrations.lease_end.store(lease_end, Ordering::Release);
    let mut serving = serving.as_mut().filter(|_| lease.serving());
    let is_sample_due = now.monotonic >= integrations.sampled_at + SAMPLE_INTERVAL;
    if is_sample_due {
        integrations.sample(now, groups);
        if let Some(serving) = &mut serving {
            forget_deleted(groups, &mut serving.proposals);
        }
    }
    let (thread, lease_end) = (integrations.thread.as_ref(), &integrations.lease_end);
    let mut context = SupervisorContext { now: now.monotonic, groups, peers, serving, thread, lease_end };
    integrations.supervisors.retain(|_, one| {
        if one.advance(&mut context) {
            // The next turn sends the proposal.
            workers.wake_hub();
        }
        one.configuration.is_some() || one.is_changing()
    });
    if is_sample_due {
        measure_backlogs(hub, |_| {});
    }
}

/// Asks the leaders of partitions about the backlogs of the integrations that this node runs, and then calls `then`.
fn measure_backlogs(hub: &mut Hub, then: impl FnOnce(&mut Hub) + Send + 'static) {
    let (groups, mut keys, mut queries) = (&hub.groups, Vec::new(), Vec::new());
    for (name, one) in &mut hub.integrations.supervisors {
        let own =
            if groups.leads(one.group(groups)) { size_queries(&client_id(name), groups) } else { Vec::new() };
        if own.is_empty() {
            one.sizes.clear();
        }
        keys.extend(own.iter().map(|(group, _)| (name.clone(), *group)));
        queries.extend(own);
    }
    if queries.is_empty() {
        return then(hub);
    }
    ask_all(hub, queries, MEASURE_MAX, |hub, sizes| {
        for ((name, group), size) in keys.into_iter().zip(sizes.unwrap_or_default()) {
            if let Some(one) = hub.integrations.supervisors.get_mut(&name) {
                one.sizes.insert(group, size);
            }
        }
        then(hub);
    });
}

/// Removes the sessions of deleted integrations from the groups that this node leads, and releases their dead letters.
fn forget_deleted(groups: &Groups, proposals: &mut ProposalQueue) {
    for group in groups.led_session_groups() {
        for (name, record) in sessions(groups, group) {
            let exists = groups.meta().access().get(AccessKind::Integration, name).is_some();
            if !exists && knows_version(groups, record.core.configured) {
                let client_id = record.core.client_id.clone();
                let forget = Forget { client_id, subject: None };
                proposals.push_op(group, Kind::Forget(forget), OnApplied::Nothing);
                release_dead_letters(name, groups, proposals);
            }
        }
    }
}

/// Nobody could retry the dead letters of a deleted integration.
fn release_dead_letters(name: &str, groups: &Groups, proposals: &mut ProposalQueue) {
    let source = format!("{DEAD_LETTERS}{name}");
    let cover = groups.route.stored_cover(&source);
    for partition in groups.route.all_partitions().filter(|partition| cover.contains(*partition)) {
        let letters = ReleaseLetters { offsets: Vec::new(), source: Some(source.clone()) };
        proposals.push_command(partition, CommandKind::ReleaseLetters(letters), OnCommit::Nothing);
    }
}

/// Answers a query. The receiver of a reply may have given up.
pub(crate) fn answer(hub: &mut Hub, query: IntegrationQuery) {
    let (own, groups) = (&mut hub.integrations, &hub.groups);
    match query {
        IntegrationQuery::ThreadStarted(thread) => own.thread = Some(thread),
        IntegrationQuery::Status { name, reply } => measure_backlogs(hub, move |hub| {
            drop(reply.send(hub.integrations.statuses(name.as_deref(), hub.clock.now(), &hub.groups)));
        }),
        IntegrationQuery::Facts { reply } => {
            let policy = groups.leaders.shared().policy();
            drop(reply.send(IntegrationFacts { leads_meta: groups.leads(META), policy }));
        }
        IntegrationQuery::Session { name, reply } => {
            ask_one(hub, client_id(&name), SessionQuestion::Integration, |_, session| {
                drop(reply.send(session))
            });
        }
    }
}
