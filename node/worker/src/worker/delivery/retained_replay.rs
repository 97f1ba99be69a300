//! Retained messages for new subscriptions. The hub sends them a page at a time, and only as the session has room. MQTT
//! 5.0, 3.3.1.3.

use holdfast_codec::Qos;
use holdfast_node_base::logged_message::HistoryPosition;
use holdfast_node_base::message::Record;
use holdfast_node_base::routing::Routing;
use holdfast_node_base::topic::matches_filter;
use holdfast_node_channel::{Request, RetainedHit, RetainedPage, RetainedScan};
use holdfast_node_context::awaited::Awaited;
use holdfast_node_session::{Lag, RetainedReplay, Session, Subscription};

use super::Delivery;
use super::holds::replays_changed;
use super::log_replay::{end_forbidden_replay, request_log_page};
use super::resend::resend_retained;
use super::sender::{Blocked, SendClass, SendOptions, SessionSender};
use super::stored::Stored;
use crate::worker::connection::conn::List;
use crate::worker::connection::connections::Connections;

/// Messages of a prefetched page. All of them together have as many as the page of the first replay.
const PREFETCH_HITS: usize = 16;

/// Sends the retained messages that are here, as far as there is room, and asks for the next page.
pub(super) fn replay_retained(conns: &mut Connections, delivery: &mut Delivery, slot: u32) {
    if delivery.unconfirmed.holds_up_replay(conns, slot) {
        return;
    }
    let page = PageSize { hits: delivery.holds.page_hits(), bytes: delivery.holds.page_bytes(&conns.env) };
    let route = conns.env.context.route;
    while let Some(mut sender) = delivery.sender(conns, slot) {
        end_forbidden_replay(&mut sender.open);
        let session = &mut *sender.open.session;
        let Some(replay) = session.outbound.waiting().retained_replays.front() else { return };
        if session.requests.restoring.is_some() || session.outbound.awaits_suback() {
            // The subscription is not in place yet, so its messages would be skipped.
            return;
        }
        if let Some(hit) = replay.hits.front().cloned() {
            if awaits_earlier(session, route, &hit) || send_hit(&mut sender, &hit).is_err() {
                return unload_large(sender.open.session, route, page.bytes);
            }
            if let Some(replay) = sender.open.session.outbound.first_replay_mut() {
                replay.hits.pop_front();
                if let Some(log) = &mut replay.log {
                    let (partition, offset) = (hit.partition.get(), hit.offset);
                    log.sent = HistoryPosition { time: hit.stamp, partition, offset };
                }
            }
            sender.open.window_changed();
        } else if replay.is_done() {
            if session.outbound.is_committing_retained() {
                return;
            }
            session.outbound.replay_done();
            sender.open.window_changed();
            replays_changed(delivery, conns, slot);
        } else if replay.log.is_some() {
            return request_log_page(conns, slot);
        } else if replay.requested.is_some() || !stays_paused(&mut sender) {
            return request_pages(conns, slot, page);
        } else {
            return;
        }
    }
}

/// Limits of a page.
#[derive(Clone, Copy, Debug)]
struct PageSize {
    hits: usize,
    bytes: usize,
}

/// Drops a message that is larger than a page, while the session has to wait. It would be in memory outside all budgets.
fn unload_large(session: &mut Session, route: Routing, page_bytes: usize) {
    let is_waiting_for_earlier = |hit: &RetainedHit| awaits_earlier(session, route, hit);
    let Some(replay) = session.outbound.waiting().retained_replays.front() else { return };
    let Some(last) = replay.hits.back().filter(|last| last.record.len() > page_bytes) else { return };
    if replay.log.is_some() || session.client.integration.is_some() || is_waiting_for_earlier(last) {
        return;
    }
    let granted = session.subscription(&replay.filter).map_or(Qos::AtMostOnce, Subscription::qos);
    let qos = Record::decode(&last.record).map_or(granted, |(record, _)| record.qos.min(granted));
    let replay = session.outbound.first_replay_mut().expect("just seen");
    replay.unload_last();
    replay.paused_for = Some(qos);
}

/// Whether the next page of the first replay has to wait for room. The session is woken when it has some.
fn stays_paused(sender: &mut SessionSender<'_>) -> bool {
    let paused_for =
        sender.open.session.outbound.waiting().retained_replays.front().and_then(|replay| replay.paused_for);
    let stays = match paused_for {
        Some(qos) => {
            sender.open.listed.has(List::AwaitsRoom)
                || sender.room_of_client(SendClass::Lossless, qos).is_err()
        }
        None => sender.open.output.is_full(sender.open.env),
    };
    if let Some(replay) = sender.open.session.outbound.first_replay_mut() {
        replay.paused_for = stays.then(|| paused_for.unwrap_or(Qos::AtMostOnce));
    }
    stays
}

/// Whether the session has still to get a message that may be an older value of the topic.
fn awaits_earlier(session: &Session, route: Routing, hit: &RetainedHit) -> bool {
    let (outbound, (partition, offset)) = (&session.outbound, route.origin(hit.partition, hit.offset));
    let first_of_generation = route.generation_of(partition).first_open();
    let is_behind = |lag: &Lag| {
        let is_earlier = lag.partition < first_of_generation;
        let is_unread =
            if is_earlier { !route.is_drained(lag.partition.into(), lag.next) } else { lag.next <= offset };
        let is_free = |replay: &RetainedReplay| lag.next < replay.held_from_in(route, lag.partition);
        (is_earlier || lag.partition == partition.get())
            && (lag.loaded > 0 || is_unread && outbound.first_retained().is_some_and(is_free))
    };
    !outbound.waiting().resend.is_empty()
        || outbound.waiting().lags.iter().any(is_behind) && session.ordered_replays().next().is_none()
}

/// Asks for the next page of the first replay, and for a small first page of those behind it. So a SUBSCRIBE with many filters
/// does not take a round trip for each.
fn request_pages(conns: &mut Connections, slot: u32, page: PageSize) {
    request_page(conns, slot, 0, page);
    for place in 1..=page.hits / PREFETCH_HITS {
        let Some(session) = conns.session_at(slot) else { return };
        let Some(replay) = session.outbound.waiting().retained_replays.get(place) else { return };
        if replay.may_prefetch() {
            request_page(conns, slot, place, PageSize { hits: PREFETCH_HITS, ..page });
        }
    }
}

fn request_page(conns: &mut Connections, slot: u32, place: usize, page: PageSize) {
    let tag = Awaited::ReplayPage { number: conns.env.next_request() }.tag();
    let from = conns.env.reply_to(conns.key_at(slot), tag);
    let partitions = conns.env.context.route.partitions();
    let Some(session) = conns.session_at(slot) else { return };
    let Some(replay) = session.outbound.waiting_mut().retained_replays.get_mut(place) else { return };
    let (None, Some(after)) = (replay.requested, replay.next.clone()) else { return };
    replay.requested = Some(tag);
    let scan = RetainedScan {
        from,
        filter: replay.filter.to_string(),
        below: replay.below.to_dense(partitions),
        after,
        hits_max: page.hits,
        bytes_max: page.bytes,
        // A value that was replaced since the barrier must not follow its successor.
        includes_replaced: replay.barrier.is_some()
            && !replay.is_passed
            && !session.outbound.waiting().is_overtaken,
        is_prefetch: place > 0,
    };
    conns.env.out.requests.push(Request::Retained(Box::new(scan)));
}

/// A page of retained messages has arrived.
pub(super) fn retained_page(conns: &mut Connections, delivery: &mut Delivery, page: RetainedPage) {
    if let Some(Awaited::RetainedResend { packet_id }) = Awaited::from_tag(page.tag) {
        return resend_retained(conns, delivery, &page, packet_id);
    }
    let Some(session) = conns.session(page.connection) else { return };
    // The subscription may be gone, and its replay with it.
    let Some(replay) = session
        .outbound
        .waiting_mut()
        .retained_replays
        .iter_mut()
        .find(|replay| replay.requested == Some(page.tag))
    else {
        return;
    };
    replay.requested = None;
    if let Some(hits) = replay.newer.remove_older(page.hits) {
        replay.hits.extend(hits);
        replay.next = page.next;
    }
    delivery.holds.advanced(page.connection.slot, conns.env.now.monotonic);
    conns.schedule_catch_up(page.connection.slot);
}

/// Sends or skips one message of the first replay.
fn send_hit(sender: &mut SessionSender<'_>, hit: &RetainedHit) -> Result<(), Blocked> {
    let session = &*sender.open.session;
    let mut replays = session.outbound.waiting().retained_replays.iter();
    let Some(replay) = replays.next() else { return Ok(()) };
    let Some(subscription) = session.subscription(&replay.filter) else { return Ok(()) };
    let (record, _) = Record::decode(&hit.record).expect("the partition encoded it");
    let Some(authorized) = session.client.authorize(record.topic) else { return Ok(()) };
    if session.client.integration.is_some()
        && replays.any(|later| matches_filter(&later.filter, record.topic))
    {
        // An integration gets it once, with the last of its filters.
        return Ok(());
    }
    let replays_log = replay.log.is_some();
    if !replays_log && replay.is_newer(sender.open.env.context.route, hit) {
        return Ok(());
    }
    if replays_log && subscription.options.no_local && record.is_local_to(session.publisher) {
        return Ok(());
    }
    let id = subscription.id;
    let options = SendOptions {
        class: SendClass::Lossless,
        qos_max: subscription.qos(),
        retain: !replays_log || subscription.options.retain_as_published && record.retain,
        ids: id.as_slice(),
        share: None,
        stored: Some(if replays_log { Stored::Replayed(hit) } else { Stored::Retained(hit) }),
        authorized,
    };
    let Some(mut message) = sender.unexpired(&record, hit.stamp) else { return Ok(()) };
    sender.send(&mut message, options).map(drop)
}
