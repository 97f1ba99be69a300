//! Delivery to the session of an integration that has no socket. Each message is a flight of QoS 1, whatever its own
//! QoS is, and goes to the integration thread as a record. Only a bridge has flights of QoS 2.

use std::ops::Range;

use holdfast_codec::Qos;
use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_base::message::Record;
use holdfast_node_base::offsets::messages_between;
use holdfast_node_base::routing::{Partition, Routing};
use holdfast_node_base::topic::bridge_state::reads_statistics;
use holdfast_node_channel::FeedMessage;
use holdfast_node_integration::logged::is_wanted;
use holdfast_node_integration::status::Gap;
use holdfast_node_session::{Flight, IntegrationClient, Session};

use super::encoded::EncodedMessage;
use crate::worker::connection::connections::Connections;

/// The QoS of the flight for a record. `None`: the integration does not want it.
#[inline(never)]
pub(super) fn qos_of(integration: &IntegrationClient, record: &Record<'_>) -> Option<Qos> {
    let settings = &integration.assignment.settings;
    // Statistics have no position that a flight could name.
    if !is_wanted(settings, record) || reads_statistics(record.topic) {
        return None;
    }
    let bridge = settings.bridge().filter(|_| record.qos == Qos::ExactlyOnce);
    let mapping = bridge.and_then(|bridge| bridge.outgoing_mapping(record.topic));
    Some(mapping.map_or(Qos::AtLeastOnce, |mapping| mapping.qos_max.max(Qos::AtLeastOnce)))
}

/// Passes the message of a flight on. `is_repeat`: an earlier owner of the session had it.
#[inline(never)]
pub(super) fn pass(
    session: &mut Session,
    route: Routing,
    packet_id: u16,
    message: &EncodedMessage<'_>,
    stamp: u64,
    is_repeat: bool,
) {
    let Some(feed) = session.client.feed() else { return };
    let Some(flight) = session.outbound.by_id(packet_id) else { return };
    let Flight { partition, offset, exactly_once, .. } = *flight;
    let is_retained = flight.retained.is_some();
    let is_missed = is_repeat || !is_retained && feed.has_missed(partition, offset);
    let mut bytes = Vec::new();
    message.record().encode(&mut bytes);
    session.outbound.set_bytes(packet_id, u32::try_from(bytes.len()).unwrap_or(u32::MAX));
    let expiry = message.expiry();
    // Targets recognise a repeat by its position, which must outlast the move of a retained message in a reshape.
    let (partition, offset) = route.origin(Partition::new(partition), offset);
    let message = LoggedMessage { partition, offset, stamp, record: bytes.into() };
    feed.messages.push(FeedMessage {
        packet_id,
        exactly_once,
        is_repeat,
        expiry,
        message,
        is_retained,
        is_missed,
    });
}

/// Counts offsets that retention removed before a session read them, also for its integration if it is one.
pub(super) fn count_lost(conns: &mut Connections, slot: u32, partition: u16, offsets: Range<u64>) {
    if conns.session_at(slot).is_some_and(|session| session.durable()) {
        conns.env.count_claimed_gap(partition, offsets.clone());
    } else {
        conns.env.counters.lost_to_retention(messages_between(partition, offsets.start, offsets.end));
    }
    let gap = Gap { partition, from: offsets.start, to: offsets.end, time: conns.env.now.group };
    if let Some(own) = conns.session_at(slot).and_then(|session| session.client.integration.as_ref()) {
        own.assignment.status.gap(gap);
    }
}
