//! Messages of a resumed session that the client did not acknowledge. They are read and sent again in order, before any
//! new one [MQTT-4.4.0-1]. Copies of a message that have had no room wait in the same queue.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_codec::{Qos, ReasonCode};
use holdfast_log::Entry;
use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_base::message::records;
use holdfast_node_base::message_end::Obstacle;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::{
    ConnectionKey, ReadAnswer, ReadRequest, Request, RetainedPage, RetainedPosition, RetainedScan,
};
use holdfast_node_context::awaited::Awaited;
use holdfast_node_session::{Source, Step};

use super::Delivery;
use super::encoded::EncodedMessage;
use super::forbidden::kept_from;
use super::integration_queue::count_lost;
use super::log_replay::with_position;
use super::sender::{SendClass, SessionSender};
use super::stored::bytes_of;
use crate::worker::connection::conn::List;
use crate::worker::connection::connections::Connections;

/// Sends the PUBRELs of a resumed session again.
pub(super) fn resend_pubrels(sender: &mut SessionSender<'_>) {
    let outbound = &sender.open.session.outbound;
    let released = outbound.flights().filter(|flight| flight.step == Step::Released);
    let released: Vec<u16> = released.map(|flight| flight.packet_id).collect();
    for packet_id in released {
        sender.send_pubrel(packet_id, ReasonCode::Success);
    }
}

/// Asks the log reader for the messages whose PUBLISH is sent again, in the partitions whose barrier `has_passed`.
pub(super) fn request_resends(sender: &mut SessionSender<'_>, has_passed: impl Fn(&Partition) -> bool) {
    let outbound = &sender.open.session.outbound;
    let mut wanted: BTreeMap<u16, Vec<u64>> = BTreeMap::new();
    for flight in outbound.flights().filter(|flight| flight.step == Step::Published) {
        wanted.entry(flight.partition).or_default().push(flight.offset);
    }
    wanted.retain(|partition, _| has_passed(&Partition::new(*partition)));
    for (partition, mut offsets) in wanted {
        offsets.sort_unstable();
        sender.open.env.out.reads.push(ReadRequest {
            worker: sender.open.env.context.worker,
            connection: Some(sender.open.key),
            tag: Awaited::Resends.tag(),
            partition: Partition::new(partition),
            from: 0,
            filters: Arc::from([]),
            offsets,
        });
    }
}

/// Entries with messages that are sent again came from the log.
pub(crate) fn resends_read(
    conns: &mut Connections,
    delivery: &mut Delivery,
    key: ConnectionKey,
    answer: &ReadAnswer,
) {
    let outbound = &mut conns.open_session(key).outbound;
    let mut missing = Vec::new();
    let mut retained = Vec::new();
    for flight in outbound.flights_mut() {
        if flight.partition != answer.partition.get() || flight.step != Step::Published {
            continue;
        }
        let mut entries = answer.entries.iter();
        match entries.find(|entry| (entry.base.get()..entry.end().get()).contains(&flight.offset)) {
            Some(entry) if flight.replayed => {
                flight.source = Some(replayed(entry, answer.partition, flight.offset))
            }
            Some(entry) => flight.source = Some(Source::Entry(Arc::clone(entry))),
            None => match &flight.retained {
                // Its entry was truncated, but it may still be the retained message of the topic.
                Some(topic) => retained.push((flight.packet_id, topic.to_string(), flight.offset)),
                None => missing.push((flight.packet_id, flight.offset)),
            },
        }
    }
    let route = conns.env.context.route;
    for (packet_id, filter, offset) in retained {
        let from = conns.env.reply_to(key, Awaited::RetainedResend { packet_id }.tag());
        let below = vec![route.moved_offset(answer.partition, offset) + 1; route.partitions().into()];
        let scan = RetainedScan {
            from,
            filter,
            below,
            after: RetainedPosition::default(),
            hits_max: 1,
            bytes_max: usize::MAX,
            is_prefetch: false,
            includes_replaced: false,
        };
        conns.env.out.requests.push(Request::Retained(Box::new(scan)));
    }
    for (packet_id, offset) in missing {
        // Truncated by a hard limit.
        count_lost(conns, key.slot, answer.partition.get(), offset..offset + 1);
        if let Some(mut sender) = delivery.sender_of(conns, key) {
            sender.complete_without_message(packet_id, Obstacle::Retention);
        }
    }
    conns.schedule_catch_up(key.slot);
    if conns.get(key).is_some_and(|conn| !conn.listed.has(List::CatchingUp)) {
        send_resends(conns, delivery, key.slot);
    }
}

/// A message of an entry as a replay sends it.
fn replayed(entry: &Arc<Entry>, partition: Partition, offset: u64) -> Source {
    let mut walk = records(&entry.payload);
    walk.skip_records(offset - entry.base.get());
    let Some(found) = walk.next() else { return Source::Entry(Arc::clone(entry)) };
    let mut record = Vec::new();
    found.encode(&mut record);
    Source::Retained(Box::new(with_position(&LoggedMessage {
        partition,
        offset,
        stamp: entry.stamp.get(),
        record: record.into(),
    })))
}

/// The hub has looked for a retained message that is sent again.
pub(super) fn resend_retained(
    conns: &mut Connections,
    delivery: &mut Delivery,
    page: &RetainedPage,
    packet_id: u16,
) {
    let (key, route) = (page.connection, conns.env.context.route);
    let Some(mut sender) = delivery.sender_of(conns, key) else { return };
    let Some(flight) = sender.open.session.outbound.by_id(packet_id) else { return };
    let offset = route.moved_offset(Partition::new(flight.partition), flight.offset);
    match page.hits.iter().find(|hit| hit.offset == offset) {
        Some(hit) => flight.source = Some(Source::Retained(Box::new(hit.clone()))),
        // Expired or replaced since then. A newer one comes as a message of its own.
        None => sender.complete_without_message(packet_id, Obstacle::Expiry),
    }
    conns.schedule_catch_up(key.slot);
}

/// Sends messages again as far as they were read and the client accepts them. Returns whether none is left.
pub(super) fn send_resends(conns: &mut Connections, delivery: &mut Delivery, slot: u32) -> bool {
    let Some(mut sender) = delivery.sender(conns, slot) else { return false };
    while let Some(number) = sender.open.session.outbound.waiting().resend.front().copied() {
        let Some(flight) = sender.open.session.outbound.get(number) else {
            sender.open.session.outbound.waiting_mut().resend.pop_front();
            continue;
        };
        let (partition, offset) = (flight.partition, flight.offset);
        if offset >= kept_from(sender.open.env, sender.open.session, partition) {
            return false;
        }
        let flight = sender.open.session.outbound.get(number).expect("just seen");
        let Some(source) = flight.source.take() else { return false };
        let (packet_id, qos) = (flight.packet_id, flight.qos());
        let is_unsent = flight.is_unsent;
        let has_room = has_room_for(&mut sender, &source, offset, qos);
        sender.open.session.outbound.get(number).expect("just seen").source = Some(source);
        if !has_room {
            return false;
        }
        sender.open.session.outbound.waiting_mut().resend.pop_front();
        let awaits_commit =
            sender.open.session.durable() && sender.open.session.outbound.commit_before_first_publish(number);
        if !awaits_commit {
            sender.transmit(packet_id, SendClass::Resend);
        }
        if is_unsent {
            sender.open.window_changed();
        }
    }
    true
}

/// Whether the message of a flight may be sent again now.
fn has_room_for(sender: &mut SessionSender<'_>, source: &Source, offset: u64, qos: Qos) -> bool {
    let bytes = bytes_of(source);
    // A small entry has no shared payload, which saves a walk through it.
    let may_be_shared = bytes.len() >= sender.open.env.settings.shared_payload_bytes_min;
    let room = match may_be_shared.then(|| source.record(offset)).flatten() {
        Some(record) => {
            sender.room(SendClass::Resend, qos, &mut EncodedMessage::new(&record, None), Some(bytes))
        }
        None => sender.room_of_client(SendClass::Resend, qos),
    };
    room.is_ok()
}
