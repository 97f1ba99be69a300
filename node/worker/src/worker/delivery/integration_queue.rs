//! Delivery to the session of an integration that has no socket. Each message is a flight of QoS 1, whatever its own
//! QoS is, and goes to the integration thread as a record. Only a bridge has flights of QoS 2.

use std::ops::Range;
use std::sync::Arc;

use holdfast_codec::Qos;
use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_base::message::Record;
use holdfast_node_base::metrics::MessageResult;
use holdfast_node_base::offsets::messages_between;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::FeedMessage;
use holdfast_node_integration::logged::is_wanted;
use holdfast_node_integration::status::Gap;

use super::{Offer, start_flight};
use crate::session::{Flight, Session, Source, Step};
use crate::worker::connection::connections::Connections;
use crate::worker::tail::origin::{LogPosition, Message, Origin};

/// A message of the log for a feed.
#[derive(Clone, Copy)]
pub(super) struct FeedRecord<'a> {
    pub(super) record: &'a Record<'a>,
    pub(super) position: LogPosition,
    /// Group time at which it was stored, ms.
    pub(super) stamp: u64,
    /// Rest of its Message Expiry Interval, seconds.
    pub(super) expiry: Option<u32>,
}

/// Offers a message. One that is not in the log is ignored, because its copy follows.
#[inline(never)]
pub(super) fn offer(conns: &mut Connections, slot: u32, message: Message<'_>) -> Offer {
    let Message { record, expiry, origin: Origin::Log(from) } = message else { return Offer::Done };
    let (position, stamp) = (from.position, from.entry.stamp.get());
    start(conns, slot, FeedRecord { record, position, stamp, expiry }, false, || {
        Source::Entry(Arc::clone(from.entry))
    })
}

/// Takes a message into flight and passes it on. `is_retained`: it comes from the retained messages. A flight
/// that waits for its commit is read from `source` then.
pub(super) fn start(
    conns: &mut Connections,
    slot: u32,
    message: FeedRecord<'_>,
    is_retained: bool,
    source: impl FnOnce() -> Source,
) -> Offer {
    let Some(session) = conns.session_at(slot) else { return Offer::Done };
    if !session
        .client
        .integration
        .as_ref()
        .is_some_and(|own| is_wanted(&own.assignment.settings, message.record))
    {
        return Offer::Done;
    }
    if !session.outbound.has_room() {
        return Offer::Full;
    }
    let packet_id = session.outbound.take_id().get();
    let Record { qos, topic, properties, payload, .. } = *message.record;
    let bridge = session.client.integration.as_ref().and_then(|own| own.assignment.settings.bridge());
    let exactly_once = qos == Qos::ExactlyOnce
        && bridge.and_then(|own| own.outgoing_mapping(topic)).is_some_and(|mapping| mapping.qos_max == qos);
    let flight = Flight {
        packet_id,
        partition: message.position.partition,
        exactly_once,
        offset: message.position.offset,
        bytes: u32::try_from(topic.len() + properties.len() + payload.len()).unwrap_or(u32::MAX),
        step: Step::Published,
        source: None,
        retained: is_retained.then(|| message.record.topic.into()),
        share: None,
        replayed: false,
        is_unsent: false,
        options: 0,
    };
    if start_flight(conns, slot, flight, source)
        && let Some(session) = conns.session_at(slot)
    {
        pass(session, packet_id, message, false);
    }
    Offer::Done
}

/// Passes the message of a flight on. `is_repeat`: an earlier owner of the session had it.
pub(super) fn pass(session: &mut Session, packet_id: u16, message: FeedRecord<'_>, is_repeat: bool) {
    let FeedRecord { record, position: LogPosition { partition, offset }, stamp, expiry } = message;
    let Some(feed) = session.client.feed() else { return };
    let mut bytes = Vec::new();
    record.encode(&mut bytes);
    session.outbound.set_bytes(packet_id, u32::try_from(bytes.len()).unwrap_or(u32::MAX));
    let message = LoggedMessage { partition: Partition::new(partition), offset, stamp, record: bytes.into() };
    let (exactly_once, is_retained) = session
        .outbound
        .by_id(packet_id)
        .map(|flight| (flight.exactly_once, flight.retained.is_some()))
        .unwrap_or_default();
    feed.messages.push(FeedMessage { packet_id, exactly_once, is_repeat, expiry, message, is_retained });
}

/// Counts a message that expired before a session read it, if the session is that of an integration.
pub(super) fn count_expired(conns: &mut Connections, slot: u32) {
    if let Some(own) = conns.session_at(slot).and_then(|session| session.client.integration.as_ref()) {
        own.assignment.status.count(MessageResult::Expired, 1);
    }
}

/// Counts offsets that retention removed before a session read them, also for its integration if it is one.
pub(super) fn count_lost(conns: &mut Connections, slot: u32, partition: u16, offsets: Range<u64>) {
    conns.env.counters.lost_to_retention(messages_between(offsets.start, offsets.end));
    let gap = Gap { partition, from: offsets.start, to: offsets.end, time: conns.env.now.wall };
    if let Some(own) = conns.session_at(slot).and_then(|session| session.client.integration.as_ref()) {
        own.assignment.status.gap(gap);
    }
}
