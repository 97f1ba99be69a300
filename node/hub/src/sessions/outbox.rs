//! Tasks that session groups have for other groups: publish wills and events, leave shared subscriptions, remove the tokens of
//! ended sessions. The leader of a session group carries out the entries of its outbox.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_codec::Qos;
use holdfast_log::GroupId;
use holdfast_node_access::Subject;
use holdfast_node_api::answer::Time;
use holdfast_node_base::cluster_time;
use holdfast_node_base::events::EventKind;
use holdfast_node_base::fault::Fault;
use holdfast_node_base::message::{Awaits, Dependencies, Order, WillNote, low_epoch};
use holdfast_node_base::message::{Extension, ExtensionFields, Record, Token};
use holdfast_node_base::metrics::{Dropped, Limited};
use holdfast_node_base::routing::{Partition, Routing};
use holdfast_node_channel::event_message::EventMessage;
use holdfast_node_ingress::{Admitted, check_due};
use holdfast_node_integration::topic_rules::{MESSAGE_WORK_MAX, Sender};
use holdfast_node_state::partition::{CommandKind, Forget};
use holdfast_node_state::session::event::{Connected, ConnectionEvent, TAKEN_OVER};
use holdfast_node_state::session::op::{Kind, OutboxDone, ShareLeave};
use holdfast_node_state::session::outbox::Task;
use holdfast_node_state::session::record::Will;

use super::held_events::HeldEvents;
use crate::credentials::{WillCredentials, WillRights};
use crate::groups::state_machines::StateMachines;
use crate::groups::table::Groups;
use crate::proposals::on_commit::{OnApplied, OnCommit};
use crate::proposals::queue::ProposalQueue;

/// Sessions in one command to a partition, at most.
const FORGOTTEN_MAX: usize = 2_048;
/// Entries of one outbox that are started at once. The next ones follow with the lifecycle events.
const STARTED_MAX: usize = 2_048;
/// Shortest time between two starts of lifecycle events. Each start costs two syncs, and an entry in each group that it concerns.
const EVENTS_INTERVAL: Duration = Duration::from_millis(20);

/// Outbox entries that this node has started as leader.
#[derive(Debug)]
pub(crate) struct OutboxProgress {
    /// Highest started number of each session group; 0 if there is none.
    started: Vec<u64>,
    /// Session groups whose new entries are all lifecycle events, with the number of the last one.
    deferred: BTreeMap<GroupId, u64>,
    /// Monotonic time from which they may be started.
    not_before: Duration,
    /// The events that `started` has passed, and that wait for a CONNACK.
    held: BTreeMap<GroupId, HeldEvents>,
    /// Monotonic time at which this turn began.
    now: Duration,
    /// Work of topic rules for wills in this interval. Above a limit the next wills wait, so that the hub stays responsive.
    rule_work: usize,
    pub(crate) wills: WillCredentials,
    /// Started leaves that may have to wait for dead letters. The end of the turn takes them.
    pub(crate) ended_members: Vec<(ShareLeave, OnApplied)>,
}

impl OutboxProgress {
    pub(crate) fn new(route: Routing) -> Self {
        Self {
            started: vec![0; usize::from(route.session_groups())],
            deferred: BTreeMap::new(),
            not_before: Duration::ZERO,
            held: BTreeMap::new(),
            now: Duration::ZERO,
            rule_work: 0,
            wills: WillCredentials::default(),
            ended_members: Vec::new(),
        }
    }

    /// Starts all entries of a group again: it is unknown how many the last leader completed.
    pub(crate) fn restart(&mut self, group: GroupId) {
        self.started[StateMachines::session_index(group)] = 0;
        self.deferred.remove(&group);
        self.held.remove(&group);
    }

    /// A resumed session has got its CONNACK, so its `connected` event may be started.
    pub(crate) fn session_resumed(&mut self, client_id: &str, epoch: u64, groups: &Groups) {
        let group = groups.route.session_group(client_id);
        if groups.leads(group) {
            self.held.entry(group).or_default().report(client_id, epoch);
        }
    }

    /// Starts the new entries in the outbox of `group`, if it is a session group that this node leads. Lifecycle events alone
    /// wait for [`OutboxProgress::start_events`], so that no CONNACK waits for their sync.
    pub(crate) fn start_new(&mut self, group: GroupId, groups: &Groups, proposals: &mut ProposalQueue) {
        if !groups.leads(group) || Partition::of_group(group).is_some() {
            return;
        }
        let at = StateMachines::session_index(group);
        let seen = self.deferred.remove(&group).unwrap_or(self.started[at]);
        let mut new = groups.machines.sessions[at].outbox().entries_after(seen).take(STARTED_MAX);
        match new
            .try_fold(seen, |_, (number, entry)| matches!(entry.task, Some(Task::Event(_))).then_some(number))
        {
            Some(last) if last > self.started[at] => drop(self.deferred.insert(group, last)),
            Some(_) => {}
            None => self.start_all(group, groups, proposals),
        }
    }

    /// Monotonic time at which [`OutboxProgress::start_events`] is due; `None`: no event waits.
    pub(crate) fn events_due_at(&self) -> Option<Duration> {
        let deferred = (!self.deferred.is_empty()).then_some(Duration::ZERO);
        let first = self.held.values().filter_map(HeldEvents::due_at).chain(deferred).min()?;
        Some(first.max(self.not_before))
    }

    /// A turn begins at this monotonic time.
    pub(crate) fn begin_turn(&mut self, now: Duration) {
        self.now = now;
    }

    /// Starts the lifecycle events that wait, if they are due.
    pub(crate) fn start_events(&mut self, groups: &Groups, proposals: &mut ProposalQueue) {
        let now = self.now;
        if self.events_due_at().is_some_and(|due| due <= now) {
            self.not_before = now + EVENTS_INTERVAL;
            self.rule_work = 0;
            self.held.retain(|group, _| groups.leads(*group));
            for (group, held) in &mut self.held {
                while let Some(number) = held.take_due(now) {
                    push_event((*group, number), held, groups, proposals);
                }
            }
            for group in std::mem::take(&mut self.deferred).into_keys().filter(|group| groups.leads(*group)) {
                self.start_all(group, groups, proposals);
            }
        }
    }

    /// Starts all new entries of a session group, in the order of their numbers.
    fn start_all(&mut self, group: GroupId, groups: &Groups, proposals: &mut ProposalQueue) {
        let at = StateMachines::session_index(group);
        let outbox = groups.machines.sessions[at].outbox();
        let Some(lowest_open) = outbox.lowest_open() else { return };
        let mut forgets: BTreeMap<u32, Vec<(u64, u64)>> = BTreeMap::new();
        for (count, (number, entry)) in outbox.entries_after(self.started[at]).enumerate() {
            if count == STARTED_MAX || self.rule_work >= MESSAGE_WORK_MAX {
                self.deferred.insert(group, self.started[at]);
                break;
            }
            if self.wills.must_wait(group, number, entry.task.as_ref(), groups) {
                break;
            }
            self.started[at] = number;
            let held = self.held.entry(group).or_default();
            if let Some(earlier) = held.take_of(&entry.client_id) {
                push_event((group, earlier), held, groups, proposals);
            }
            match &entry.task {
                Some(Task::Will(_)) if Fault::DropWill.is_in(groups.fault) && number % 3 == 0 => {
                    proposals.push_op(group, Kind::OutboxDone(OutboxDone::new(number)), OnApplied::Nothing);
                }
                Some(Task::Will(will)) => {
                    let token =
                        Token { incarnation: u64::from(group.get()) << 48, token: number, lowest_open };
                    let rights = self.wills.rights(number, &entry.client_id, will, groups);
                    self.rule_work +=
                        push_will(&entry.client_id, will, &rights, token, group, groups, proposals);
                }
                Some(Task::Event(event)) => {
                    let is_held = awaits_connack(&entry.client_id, event, groups)
                        && held.hold(number, &entry.client_id, event.epoch, self.now);
                    if !is_held {
                        push_event((group, number), held, groups, proposals);
                    }
                }
                Some(Task::LeaveShare(leave)) => {
                    let op = ShareLeave {
                        share: leave.share.clone(),
                        client_id: entry.client_id.clone(),
                        at: leave.at,
                    };
                    self.start_leave(op, OnApplied::Outbox { group, number }, groups, proposals);
                }
                Some(Task::ForgetTokens(task)) => {
                    forgets.entry(task.partition).or_default().push((number, task.incarnation));
                }
                None => unreachable!("an entry of a future version stops the replica at decode"),
            }
        }
        for (partition, ended) in forgets {
            proposals.push_closed_boots(groups.machines.sessions[at].owners().unfenced_boots(), groups);
            push_forgets(group, numbered(partition, groups.route), &ended, proposals);
        }
    }

    fn start_leave(
        &mut self,
        op: ShareLeave,
        then: OnApplied,
        groups: &Groups,
        proposals: &mut ProposalQueue,
    ) {
        // The end of a session comes after all its requests.
        let has_session_ended = op.at.number == u64::MAX;
        let to = groups.route.share_group(&op.share);
        let may_owe =
            !groups.leads(to)
                || groups.machines.sessions_of(to).share(&op.share).is_some_and(|share| {
                    share.window.has_dead_letters && !share.window.assignments.is_empty()
                });
        if has_session_ended && may_owe {
            self.ended_members.push((op, then));
        } else {
            proposals.push_op(to, Kind::ShareLeave(op), then);
        }
    }
}

/// Proposes a will from the outbox of `group`, unless it is not admitted. Returns the work of the rules.
fn push_will(
    client_id: &str,
    will: &Will,
    rights: &WillRights,
    token: Token,
    group: GroupId,
    groups: &Groups,
    proposals: &mut ProposalQueue,
) -> usize {
    let number = token.token;
    let record = will_record(will, groups.meta().publisher(client_id), token, groups.route);
    let done = Kind::OutboxDone(OutboxDone::new(number));
    let Ok(Ok(checked)) = rights.as_ref().map(|rights| check_due(rights.as_ref(), record)) else {
        Dropped::NotAuthorized.add(1);
        proposals.push_op(group, done, OnApplied::Nothing);
        return 0;
    };
    let shared = groups.leaders.shared();
    let sender = will_sender(client_id, will);
    let mut rules = shared.topic_rules.applier();
    // Only rules use the clock of the process, so simulations without rules stay repeatable.
    let admitted = match checked.admit(&mut rules, sender, cluster_time::date()) {
        Ok(admitted) => admitted,
        Err(refusal) => {
            shared.report_rejection(&refusal.into(), sender, None, &will.topic, cluster_time::group_time());
            proposals.push_op(group, done, OnApplied::Nothing);
            return rules.work();
        }
    };
    let mut block = Vec::new();
    let mut marked_block = Vec::new();
    let retain = will.retain && has_room_to_retain(will, groups);
    let names = will_names(client_id, will, groups, &mut block);
    let extension = if retain && admitted.retain {
        let mut mark = will.mark();
        if Fault::WillTakenForLate.is_in(groups.fault) {
            mark.lost_at = mark.heard_at;
        }
        WillNote::Due(mark).encode(names, &mut marked_block)
    } else {
        names
    };
    let record = admitted.with_header(Record { retain, order: will_order(will), extension, ..record });
    let partition = groups.route.partition_of_slot(record.slot);
    proposals.push_from_outbox(partition, record, (group, number));
    proposals.add_dependencies(
        partition,
        Dependencies(will.order.as_ref().map_or(&[], |order| &order.dependencies)),
    );
    if Fault::WillTwice.is_in(groups.fault) {
        let repeated = record.with_header(Record { token: None, ..*record });
        proposals.push_from_outbox(partition, repeated, (group, number));
    }
    rules.work()
}

/// Proposes that a partition forgets the tokens of ended sessions, given by outbox number and incarnation.
fn push_forgets(group: GroupId, partition: Partition, ended: &[(u64, u64)], proposals: &mut ProposalQueue) {
    for ended in ended.chunks(FORGOTTEN_MAX) {
        let (numbers, incarnations) = ended.iter().copied().unzip();
        let forget = CommandKind::Forget(Forget { incarnations });
        proposals.push_command(partition, forget, OnCommit::Outbox(group, numbers));
    }
}

/// Whether an event says that a session is resumed by a connection that still owns it, and whose node will report its CONNACK.
fn awaits_connack(client_id: &str, event: &ConnectionEvent, groups: &Groups) -> bool {
    let sessions = groups.sessions(client_id);
    event.connected.is_some_and(|connected| connected.session_present)
        && sessions.get(client_id).is_some_and(|record| {
            record.core.epoch == event.epoch && sessions.live_owner(&record.core).is_some()
        })
}

/// Proposes a lifecycle event. `origin` is its session group and its number there.
fn push_event(origin: (GroupId, u64), held: &HeldEvents, groups: &Groups, proposals: &mut ProposalQueue) {
    let (group, number) = origin;
    // A former leader may have completed an event while it was held.
    let Some(entry) = groups.machines.sessions_of(group).outbox().get(number) else { return };
    let Some(Task::Event(event)) = &entry.task else { return };
    // Every leader proposes the open entries in order, so the partition has all lower ones before this one, except those held.
    let lowest_open = held.lowest().map_or(number, |lowest| lowest.min(number));
    event_message(&entry.client_id, event).write(|record| {
        let token = Token { incarnation: u64::from(group.get()) << 48, token: number, lowest_open };
        proposals.push_from_outbox(
            groups.route.partition_of_slot(record.slot),
            Admitted::of_broker(Record { token: Some(token), ..record }),
            origin,
        );
    });
}

/// Nobody can be told of a refusal, so a will on a new topic is published without RETAIN while the index is full.
fn has_room_to_retain(will: &Will, groups: &Groups) -> bool {
    let is_refused = groups.leaders.shared().memory.is_index_full()
        && !will.payload.is_empty()
        && groups.retains(&will.topic) == Some(false);
    if is_refused {
        Limited::RetainedIndex.add();
    }
    !is_refused
}

fn will_record(will: &Will, publisher: u64, token: Token, route: Routing) -> Record<'_> {
    Record {
        qos: u8::try_from(will.qos).ok().and_then(Qos::from_u8).unwrap_or(Qos::AtMostOnce),
        retain: will.retain,
        slot: route.topic_slot(&will.topic),
        publisher,
        epoch: will.order.as_ref().map_or(0, |order| low_epoch(order.epoch)),
        order: Order::default(),
        expiry: will.expiry,
        token: Some(token),
        extension: Default::default(),
        topic: &will.topic,
        properties: &will.properties,
        payload: &will.payload,
    }
}

/// Also a will without dependencies has a number, so that it does not overtake the backlog of a subscriber.
fn will_order(will: &Will) -> Order {
    let has_dependencies = will.order.as_ref().is_some_and(|order| !order.dependencies.is_empty());
    Order::new(Order::LAST, if has_dependencies { Awaits::Proposed } else { Awaits::Nothing })
}

/// The names of the client of a will, if an integration reads its topic or a quota counts it.
fn will_names<'a>(client_id: &str, will: &Will, groups: &Groups, block: &'a mut Vec<u8>) -> Extension<'a> {
    let owner = will.is_owned.then_some(&*will.username);
    if owner.is_none()
        && !groups.leaders.shared().demand().index().of_topic(&will.topic, &mut Vec::new()).names
    {
        return Extension::default();
    }
    let Sender { client_id, user, common_name } = will_sender(client_id, will);
    ExtensionFields { client_id, user, common_name, copy: false, owner }.encode(block)
}

fn will_sender<'a>(client_id: &'a str, will: &'a Will) -> Sender<'a> {
    let (user, common_name) = match &will.client {
        Some(client) => (client.user.as_deref(), client.common_name.as_deref()),
        None => (Subject::parse(&will.username).name(), None),
    };
    Sender { client_id: Some(client_id), user, common_name }
}

/// Fields that only `connected` or only `disconnected` has.
#[derive(serde::Serialize)]
#[serde(untagged)]
enum EventDetails<'a> {
    Connected(Connected),
    Disconnected { reason: &'a str, taken_over: bool },
}

fn event_message<'a>(client_id: &'a str, event: &'a ConnectionEvent) -> EventMessage<'a, EventDetails<'a>> {
    let reason = event.reason.as_str();
    let (kind, details) = match event.connected {
        Some(connected) => (EventKind::Connected, EventDetails::Connected(connected)),
        None => {
            (EventKind::Disconnected, EventDetails::Disconnected { reason, taken_over: reason == TAKEN_OVER })
        }
    };
    EventMessage {
        event: kind,
        client_id: Some(client_id),
        user: event.user.as_deref(),
        address: Some(&event.peer),
        node: event.node,
        time: Time(event.stamp),
        epoch: Some(event.epoch),
        details,
    }
}

fn numbered(partition: u32, route: Routing) -> Partition {
    route.numbered(partition).expect("a worker wrote the number of a partition")
}
