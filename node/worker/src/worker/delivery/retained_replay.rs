//! Retained messages for new subscriptions. The hub sends them a page at a time, and only as the session has room. MQTT
//! 5.0, 3.3.1.3.

use std::sync::Arc;

use holdfast_codec::{Qos, SubscribeOptions};
use holdfast_node_base::logged_message::HistoryPosition;
use holdfast_node_base::message::Record;
use holdfast_node_base::topic::matches_filter;
use holdfast_node_channel::{Request, RetainedHit, RetainedPage, RetainedScan};

use super::encoded::PublishForm;
use super::holds::{is_blocked, replays_changed};
use super::integration_queue::{self, FeedRecord};
use super::large_outputs::content_bytes;
use super::log_replay::request_log_page;
use super::resend::resend_retained;
use super::{Delivery, Offer, start_flight};
use crate::session::{Flight, Lag, Session, Source, Step};
use crate::worker::connection::connections::Connections;
use crate::worker::context::awaited::Awaited;
use crate::worker::tail::origin::LogPosition;

/// Messages of a prefetched page. All of them together have as many as the page of the first replay.
const PREFETCH_HITS: usize = 16;

/// Sends the retained messages that are here, as far as there is room, and asks for the next page.
pub(super) fn replay_retained(conns: &mut Connections, delivery: &mut Delivery, slot: u32) {
    loop {
        let Some(session) = conns.session_at(slot) else { return };
        let Some(replay) = session.outbound.retained_replays.front() else { return };
        if session.requests.restoring.is_some() || session.outbound.awaits_suback() {
            // The subscription is not in place yet, so its messages would be skipped.
            return;
        }
        if let Some(hit) = replay.hits.front().cloned() {
            let filter = Arc::clone(&replay.filter);
            if awaits_earlier(session, &hit) || !send_retained(conns, delivery, slot, &filter, &hit) {
                return;
            }
            let session = conns.session_at(slot).expect("it was there before");
            if let Some(replay) = session.outbound.retained_replays.front_mut() {
                replay.hits.pop_front();
                if let Some(log) = &mut replay.log {
                    let (partition, offset) = (hit.partition.get(), hit.offset);
                    log.sent = HistoryPosition { time: hit.stamp, partition, offset };
                }
            }
            conns.window_changed(slot);
        } else if replay.is_done() {
            if session.outbound.is_committing_retained() {
                return;
            }
            session.outbound.replay_done();
            conns.window_changed(slot);
            replays_changed(delivery, conns, slot);
        } else if replay.log.is_some() {
            return request_log_page(conns, slot);
        } else {
            return request_pages(conns, slot, delivery.holds.page_hits());
        }
    }
}

/// Whether the session has still to get a message that may be an older value of the topic.
fn awaits_earlier(session: &Session, hit: &RetainedHit) -> bool {
    let (outbound, partition) = (&session.outbound, hit.partition.get());
    let is_behind = |lag: &Lag| {
        lag.partition == partition
            && (lag.loaded > 0
                || lag.next <= hit.offset
                    && outbound.first_retained().is_some_and(|replay| lag.next < replay.held_from(partition)))
    };
    !outbound.resend.is_empty()
        || outbound.lags.iter().any(is_behind) && session.ordered_replays().next().is_none()
}

/// Asks for the next page of the first replay, and for a small first page of those behind it. So a SUBSCRIBE with many filters
/// does not take a round trip for each.
fn request_pages(conns: &mut Connections, slot: u32, hits_max: usize) {
    request_page(conns, slot, 0, hits_max);
    for place in 1..=hits_max / PREFETCH_HITS {
        let Some(session) = conns.session_at(slot) else { return };
        let Some(replay) = session.outbound.retained_replays.get(place) else { return };
        if replay.may_prefetch() {
            request_page(conns, slot, place, PREFETCH_HITS);
        }
    }
}

fn request_page(conns: &mut Connections, slot: u32, place: usize, hits_max: usize) {
    let tag = Awaited::ReplayPage { number: conns.env.next_request() }.tag();
    let from = conns.env.reply_to(conns.key_at(slot), tag);
    let partitions = conns.env.context.route.partitions();
    let Some(session) = conns.session_at(slot) else { return };
    let Some(replay) = session.outbound.retained_replays.get_mut(place) else { return };
    let (None, Some(after)) = (replay.requested, replay.next.clone()) else { return };
    replay.requested = Some(tag);
    let scan = RetainedScan {
        from,
        filter: replay.filter.to_string(),
        below: replay.below.to_dense(partitions),
        after,
        hits_max,
        includes_replaced: replay.barrier.is_some() && !session.outbound.is_overtaken,
        is_prefetch: place > 0,
    };
    conns.env.out.requests.push(Request::Retained(Box::new(scan)));
}

/// A page of retained messages has arrived.
pub(crate) fn retained_page(conns: &mut Connections, delivery: &mut Delivery, page: RetainedPage) {
    if let Some(Awaited::RetainedResend { packet_id }) = Awaited::from_tag(page.tag) {
        return resend_retained(conns, delivery, &page, packet_id);
    }
    let Some(session) = conns.session(page.connection) else { return };
    // The subscription may be gone, and its replay with it.
    let Some(replay) =
        session.outbound.retained_replays.iter_mut().find(|replay| replay.requested == Some(page.tag))
    else {
        return;
    };
    replay.requested = None;
    if let Some(hits) = replay.newer.filter_page(page.hits) {
        replay.hits.extend(hits);
        replay.next = page.next;
    }
    delivery.holds.advanced(page.connection.slot, conns.env.now.monotonic);
    conns.schedule_catch_up(page.connection.slot);
}

/// Sends one retained message to the subscription with this filter. Returns false if there is no room.
fn send_retained(
    conns: &mut Connections,
    delivery: &mut Delivery,
    slot: u32,
    filter: &str,
    hit: &RetainedHit,
) -> bool {
    let (is_full, now) = (is_blocked(delivery, conns, slot), conns.env.now.monotonic);
    let total_allows = conns.total_allows_message();
    let Some(session) = conns.session_at(slot) else { return false };
    let Some(subscription) = session.subscription(filter) else { return true };
    let (record, _) = Record::decode(&hit.record).expect("the partition encoded it");
    let Some(authorized) = session.client.authorize(record.topic) else { return true };
    let mut later = session.outbound.retained_replays.iter().skip(1);
    if session.client.integration.is_some()
        && later.any(|replay| matches_filter(&replay.filter, record.topic))
    {
        // An integration gets it once, with the last of its filters.
        return true;
    }
    let replays_log = session.outbound.retained_replays.front().is_some_and(|replay| replay.log.is_some());
    if replays_log && subscription.options.no_local && session.publisher == record.publisher {
        return true;
    }
    let retain = !replays_log || subscription.options.retain_as_published && record.retain;
    let qos = subscription.qos().min(record.qos);
    let ids: smallvec::SmallVec<[u32; 2]> = subscription.id.into_iter().collect();
    if is_full || (qos > Qos::AtMostOnce && !session.outbound.has_room()) {
        return false;
    }
    if !total_allows || !session.client.may_send(now) {
        conns.wait_for_messages(slot);
        return false;
    }
    let Some(expiry) = conns.env.expiry_left(&record, hit.stamp) else { return true };
    let session = conns.session_at(slot).expect("it was there before");
    let source = || Source::Retained(Box::new(hit.clone()));
    if session.client.feed().is_some() {
        let (position, stamp) = (LogPosition::new(hit.partition.get(), hit.offset), hit.stamp);
        let message = FeedRecord { record: &record, position, stamp, expiry };
        return integration_queue::start(conns, slot, message, true, source) == Offer::Done;
    }
    if !delivery.large.admit(conns, slot, content_bytes(&record)) {
        return false;
    }
    let packet_id =
        conns.session_at(slot).filter(|_| qos > Qos::AtMostOnce).map(|session| session.outbound.take_id());
    if let Some(packet_id) = packet_id {
        let flight = Flight {
            packet_id: packet_id.get(),
            partition: hit.partition.get(),
            exactly_once: qos == Qos::ExactlyOnce,
            offset: hit.offset,
            bytes: u32::try_from(hit.record.len()).unwrap_or(u32::MAX),
            step: Step::Published,
            source: None,
            retained: (!replays_log).then(|| record.topic.into()),
            share: None,
            replayed: replays_log,
            is_unsent: false,
            options: SubscribeOptions { retain_as_published: retain, ..SubscribeOptions::new(qos) }.to_u8(),
        };
        if !start_flight(conns, slot, flight, source) {
            return true;
        }
    }
    delivery.encoded.clear();
    let form = PublishForm { qos, retain, dup: false, expiry, ids: &ids, packet_id, authorized };
    if !delivery.write_publish(conns, slot, &record, form)
        && let Some(packet_id) = packet_id
        && let Some(session) = conns.session_at(slot)
    {
        session.outbound.finish(packet_id.get(), now);
    }
    true
}
