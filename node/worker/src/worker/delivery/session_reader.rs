//! A session as the reader of its backlog.

use std::sync::Arc;

use holdfast_codec::Qos;
use holdfast_node_backlog::receiver::{Receiver, receiver_of_record};
use holdfast_node_backlog::{BacklogReader, LiveOrder, Offered, ReadAhead};
use holdfast_node_base::fault::Fault;
use holdfast_node_base::message::Record;
use holdfast_node_base::message_end::{MessageEnd, Obstacle, Recipient};
use holdfast_node_base::routing::{Cover, Partition};
use holdfast_node_channel::ReadRequest;
use holdfast_node_channel::dropped_deliveries::DropCause;
use holdfast_node_context::awaited::Awaited;
use holdfast_node_context::environment::Environment;
use holdfast_node_session::{Lag, Session};
use holdfast_node_tail::origin::{LogPosition, Origin};
use holdfast_node_tail::{FilterKey, TailRead, Tails};

use super::forbidden::pass_without_receiver;
use super::holds::held_from;
use super::shared_reads::{Plan, ReadKey};
use super::{Delivery, Offer};
use crate::worker::connection::connections::Connections;

/// Messages that one session gets in one turn at most, so that the other sessions get their share.
const TURN_MESSAGES_MAX: usize = 512;

pub(super) struct SessionReader<'a> {
    conns: &'a mut Connections,
    delivery: &'a mut Delivery,
    slot: u32,
    /// Stored messages that it may still get in this turn.
    pub(super) budget: usize,
}

impl<'a> SessionReader<'a> {
    pub(super) fn new(conns: &'a mut Connections, delivery: &'a mut Delivery, slot: u32) -> Self {
        Self { conns, delivery, slot, budget: TURN_MESSAGES_MAX }
    }

    /// Asks the log reader for a page before a lag has come to it, unless the tail has those entries.
    pub(super) fn read_ahead(&mut self, from: LogPosition) -> Option<ReadAhead> {
        let lag = Lag { next: from.offset, ..*self.session().outbound.lag(from.partition)? };
        let offsets = from.offset..self.delivery.tails.next(from.partition);
        if offsets.is_empty() || !matches!(self.tail(&lag), TailRead::Missing) {
            return None;
        }
        let tag = Awaited::ReadAhead { number: self.conns.env.next_request() }.tag();
        let request = ReadRequest { tag, ..read_request(self.conns, self.slot, from) };
        self.conns.env.out.reads.push(request);
        Some(ReadAhead { tag, offsets })
    }

    #[inline]
    fn session(&mut self) -> &mut Session {
        self.conns.session_at(self.slot).expect("a backlog ends with its session")
    }
}

impl BacklogReader for SessionReader<'_> {
    #[inline]
    fn state(&mut self) -> (&mut Vec<Lag>, &LiveOrder) {
        (
            &mut self
                .conns
                .session_at(self.slot)
                .expect("a backlog ends with its session")
                .outbound
                .waiting_mut()
                .lags,
            &self.delivery.order,
        )
    }

    #[inline]
    fn worker(&mut self) -> (&Environment, &mut LiveOrder) {
        (&self.conns.env, &mut self.delivery.order)
    }

    fn tail(&mut self, lag: &Lag) -> TailRead<'_> {
        match self.delivery.tails.read(lag) {
            TailRead::Missing if !reads(self.conns, self.slot, Partition::new(lag.partition)) => {
                TailRead::End
            }
            read => read,
        }
    }

    #[inline]
    fn tails(&self) -> &Tails {
        &self.delivery.tails
    }

    fn filter_count(&mut self) -> usize {
        self.session().subscriptions.len()
    }

    fn filter_keys(&mut self) -> Option<Vec<FilterKey>> {
        if Fault::IgnoreFilter.is_in(self.conns.env.settings.fault) {
            return None;
        }
        self.session().plain_subscriptions().map(|one| FilterKey::of(one.plain())).collect()
    }

    fn held_from(&mut self, partition: u16) -> u64 {
        held_from(self.conns, self.slot, partition)
    }

    fn request_read(&mut self, at: usize) {
        request_log_read(self.conns, self.delivery, self.slot, at);
    }

    #[inline]
    fn wants(&mut self, record: &Record<'_>) -> bool {
        let (ignores_filters, session) =
            (Fault::IgnoreFilter.is_in(self.conns.env.settings.fault), self.session());
        session.reads(record)
            && (ignores_filters || session.subscriptions.matching(record.topic).next().is_some())
    }

    #[inline]
    fn offer(&mut self, record: &Record<'_>, origin: Origin<'_>) -> Offered {
        let slot = self.slot;
        let ignores_filters = Fault::IgnoreFilter.is_in(self.conns.env.settings.fault);
        let mut sender = self.delivery.sender(self.conns, slot).expect("a backlog ends with its session");
        let session = &*sender.open.session;
        if !sender.open.env.settings.queue_qos0_subscriptions && is_missed_qos0(session, record, origin) {
            return Offered::NotOwed;
        }
        let receiver = match origin.position() {
            Some(_) if self.budget == 0 || session.may_match_unstarted(record.topic) => {
                return Offered::Later;
            }
            Some(_) if !session.reads(record) => return Offered::NotOwed,
            position => receiver_of_record(session, slot, record, position, ignores_filters),
        };
        let Some(receiver) = &receiver else { return pass_without_receiver(&mut sender.open, record) };
        let must_wait = follows_unwritten(session, receiver, record);
        let Some(mut message) = sender.unexpired(record, origin.stamp()) else {
            if let Some(position) = origin.position() {
                sender.note_dropped(position, DropCause::Expired);
            }
            return Offered::Ended(MessageEnd::of(Obstacle::Expiry, Recipient::Session));
        };
        let is_done =
            !must_wait && self.delivery.offer(self.conns, receiver, &mut message, origin) == Offer::Done;
        self.budget = self.budget.saturating_sub(is_done.into());
        if is_done { Offered::Taken } else { Offered::Later }
    }
}

/// Whether a record is a retained message or a will of QoS 0 that was stored before the client returned.
fn is_missed_qos0(session: &Session, record: &Record<'_>, origin: Origin<'_>) -> bool {
    let Some(position) = origin.position() else { return false };
    record.qos == Qos::AtMostOnce
        && session.returned_at(position.partition).is_some_and(|end| position.offset < end)
}

/// Whether a record would be sent at QoS 0 before the PUBLISH of an earlier flight.
#[inline]
pub(super) fn follows_unwritten(session: &Session, receiver: &Receiver, record: &Record<'_>) -> bool {
    // Two stored records of one partition need no numbers.
    (record.order.is_numbered() || record.retain || record.qos > Qos::AtMostOnce)
        && receiver.qos.min(record.qos) == Qos::AtMostOnce
        && session.client.integration.is_none()
        && session.outbound.has_unwritten_flight()
}

/// Moves the lag at an index of a session on, or lets it wait for a read.
fn request_log_read(conns: &mut Connections, delivery: &mut Delivery, slot: u32, at: usize) {
    let (key, route) = (conns.key_at(slot), conns.env.context.route);
    let Lag { partition, next: from, .. } = conns.open_session(key).outbound.waiting().lags[at];
    let request = read_request(conns, slot, LogPosition::new(partition, from));
    let tail = delivery.tails.next(partition);
    let is_shared = from < tail
        && request
            .filters
            .iter()
            .all(|filter| route.generation_of(Partition::new(partition)).covers(filter) == Cover::All);
    let plan = if is_shared {
        let has_claim = conns.open_session(key).durable();
        delivery.shared_reads.plan(
            conns,
            key,
            ReadKey { partition, filters: Arc::clone(&request.filters), has_claim },
            from,
        )
    } else {
        Plan::Read(Awaited::Backlog)
    };
    let lag = &mut conns.open_session(key).outbound.lags_mut()[at];
    match plan {
        Plan::Skip(end) => lag.next = end.min(tail),
        Plan::Wait | Plan::Read(_) => (lag.reading, lag.requested_to) = (true, u64::MAX),
    }
    if let Plan::Read(awaited) = plan {
        conns.env.out.reads.push(ReadRequest { tag: awaited.tag(), ..request });
    }
}

/// The request for the next page of a session.
fn read_request(conns: &mut Connections, slot: u32, from: LogPosition) -> ReadRequest {
    let (key, route, partition) =
        (conns.key_at(slot), conns.env.context.route, Partition::new(from.partition));
    let filters = conns
        .open_session(key)
        .plain_subscriptions()
        .map(|one| one.plain())
        .filter(|filter| route.stored_cover(filter).contains(partition))
        .map(str::to_owned)
        .collect();
    ReadRequest {
        worker: conns.env.context.worker,
        connection: Some(key),
        tag: Awaited::Backlog.tag(),
        partition,
        from: from.offset,
        filters,
        offsets: Vec::new(),
    }
}

/// Whether a subscription of the session covers the partition.
pub(super) fn reads(conns: &mut Connections, slot: u32, partition: Partition) -> bool {
    let route = conns.env.context.route;
    let Some(session) = conns.session_at(slot) else { return false };
    session
        .plain_subscriptions()
        .any(|subscription| route.stored_cover(subscription.plain()).contains(partition))
}
