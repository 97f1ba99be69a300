//! Sessions whose live messages wait until a new subscription has got its retained ones.
//!
//! Logged messages wait in the log, from the barrier of the subscription on; QoS 0 waits in the queue of the connection. Each
//! waits only for the replays that began before it, so a client that subscribes all the time still gets them.

use std::collections::BTreeMap;

use holdfast_node_backlog::first_waiting_partition;
use holdfast_node_backlog::receiver::Receiver;
use holdfast_node_base::fault::Fault;
use holdfast_node_base::message::Record;
use holdfast_node_base::routing::{Partition, Routing};
use holdfast_node_channel::RetainedScan;
use holdfast_node_context::environment::Environment;
use holdfast_node_integration::settings::OrderBy;
use holdfast_node_session::Session;
use holdfast_node_tail::origin::{LogPosition, Origin};

use super::Delivery;
use super::forbidden::kept_from;
use crate::worker::connection::connections::Connections;
use crate::worker::connection::open::OpenConnection;

/// Time without an answer of the cluster after which live messages go on. Unit: ms.
const WAIT_MAX: u64 = 5_000;
/// Messages in the pages of all sessions of a worker, and in one page at least.
const WORKER_HITS: usize = 16_384;
const PAGE_HITS_MIN: usize = 64;
/// The pages of a node take this part of the budget for outputs, besides it. A page has at least the bytes that follow. Unit: bytes.
const PAGES_DIVISOR: usize = 8;
const PAGE_BYTES_MIN: usize = 16 << 10;

/// By slot: the monotonic time since which a session with a replay waits for the cluster, ms.
#[derive(Debug, Default)]
pub(super) struct Holds(BTreeMap<u32, u64>);

impl Holds {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The cluster has answered.
    pub(super) fn advanced(&mut self, slot: u32, now: u64) {
        self.0.entry(slot).and_modify(|since| *since = now);
    }

    pub(super) fn remove(&mut self, slot: u32) {
        self.0.remove(&slot);
    }

    /// Messages of a page. Large pages are faster, but each session has one in memory.
    pub(super) fn page_hits(&self) -> usize {
        (WORKER_HITS / self.0.len().max(1)).clamp(PAGE_HITS_MIN, RetainedScan::HITS_MAX)
    }

    /// The same in bytes. A page ends with the message that reaches them.
    pub(super) fn page_bytes(&self, env: &Environment) -> usize {
        let worker_bytes = env.settings.outputs_bytes_max / PAGES_DIVISOR / env.context.workers as usize;
        (worker_bytes / self.0.len().max(1)).clamp(PAGE_BYTES_MIN, RetainedScan::BYTES_MAX)
    }
}

/// Replays of a session have begun or ended.
pub(crate) fn replays_changed(delivery: &mut Delivery, conns: &mut Connections, slot: u32) {
    let (now, fault) = (conns.env.now.monotonic, conns.env.settings.fault);
    let Some(session) = conns.session_at(slot) else { return };
    if delivery.holds.0.contains_key(&slot) {
        session
            .outbound
            .lags_mut()
            .iter_mut()
            .for_each(|lag| lag.held_to = delivery.tails.next(lag.partition));
    }
    if session.outbound.first_retained().is_some() {
        session.outbound.waiting_mut().is_overtaken |= Fault::LiveBeforeRetained.is_in(fault);
        delivery.holds.0.entry(slot).or_insert(now);
    } else {
        if let Some(waiting) = session.outbound.waiting_if_any() {
            waiting.is_overtaken = false;
        }
        session.outbound.free_waiting();
        delivery.holds.remove(slot);
    }
    delivery.queues.admit_early(conns, slot);
    if delivery.queues.first(slot).is_some() {
        delivery.queues.ready.push(slot);
    }
    conns.find_direct(conns.key_at(slot));
    conns.schedule_catch_up(slot);
}

/// Lets the live messages of sessions go on that have waited too long. The time that a client takes counts only for QoS 0.
pub(crate) fn check_holds(delivery: &mut Delivery, conns: &mut Connections) {
    let clocks = conns.env.now;
    let now = clocks.monotonic;
    let mut late = Vec::new();
    for (slot, since) in &mut delivery.holds.0 {
        let Some(session) = conns.session_at(*slot).filter(|session| session.is_held()) else {
            continue;
        };
        delivery.queues.release_overdue(*slot, clocks);
        let outbound = &mut session.outbound;
        let first = outbound.waiting().retained_replays.front();
        let has_page = first.is_some_and(|replay| !replay.hits.is_empty() || replay.paused_for.is_some());
        let resend = outbound.waiting().resend.front().copied().and_then(|number| outbound.get(number));
        if has_page
            && resend.is_none_or(|flight| flight.source.is_some())
            && !outbound.last_flight_waits()
            && !outbound.waiting().lags.iter().any(|lag| lag.reading)
        {
            *since = now;
        } else if now >= *since + WAIT_MAX {
            outbound.waiting_mut().is_overtaken = true;
            late.push(*slot);
        }
    }
    late.into_iter().for_each(|slot| replays_changed(delivery, conns, slot));
}

/// The offset from which on a session that lags may not read a partition yet.
pub(super) fn held_from(conns: &mut Connections, slot: u32, partition: u16) -> u64 {
    let route = conns.env.context.route;
    let Some(OpenConnection { session, env, .. }) = conns.open_at(slot) else { return u64::MAX };
    if route.has_sealed() && awaits_sealed_flight(session, route, partition) {
        return 0;
    }
    let behind_replay =
        session.holding_replay().map_or(u64::MAX, |replay| replay.held_from_in(route, partition));
    behind_replay.min(kept_from(env, session, partition))
}

/// Whether a session has still to get or finish messages of an earlier generation than that of a partition.
pub(super) fn follows_sealed(conns: &mut Connections, slot: u32, partition: u16) -> bool {
    let (route, fault) = (conns.env.context.route, conns.env.settings.fault);
    conns.session_at(slot).is_some_and(|session| {
        partition >= first_waiting_partition(route, fault, &session.outbound.waiting().lags)
            || awaits_sealed_flight(session, route, partition)
    })
}

/// An integration whose key is the partition would let a new message pass an old one of its topic that is being retried.
fn awaits_sealed_flight(session: &Session, route: Routing, partition: u16) -> bool {
    let integration = session.client.integration.as_ref();
    let first = route.generation_of(Partition::new(partition)).first_open();
    integration.is_some_and(|own| own.assignment.settings.order_by == OrderBy::Partition)
        && session.outbound.flights().next().is_some_and(|oldest| oldest.partition < first)
}

/// Whether a logged message comes before a replay, or has waited for one. Then it also waits for room, even at QoS 0.
pub(super) fn has_waited(session: &mut Session, position: LogPosition) -> bool {
    session.is_held()
        || session.outbound.lag(position.partition).is_some_and(|lag| position.offset < lag.held_to)
}

/// A message was sent. If it has passed replays, they leave out the older retained message of its topic.
#[inline]
pub(super) fn drop_older_retained(
    session: &mut Session,
    receiver: &Receiver,
    record: &Record<'_>,
    origin: Origin<'_>,
) {
    // A session that is held gets only what comes before its replays, and the messages of shared subscriptions.
    let is_newer_value = record.retain && (!session.is_held() || receiver.share.is_some());
    if session.outbound.waiting().is_overtaken || is_newer_value {
        let offset = origin.position().map_or(u64::MAX, |position| position.offset);
        session.outbound.replace_retained(record.topic, offset);
    }
}
