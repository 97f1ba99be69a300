//! Answers to the admin API about the connections and subscriptions of a worker.

use std::sync::Arc;

use holdfast_node_api::answer::Subscription;
use holdfast_node_base::metrics::Limited;
use holdfast_node_base::offsets::messages_between;
use holdfast_node_base::routing::Routing;
use holdfast_node_channel::query::status::{
    Connection, ConnectionStatus, CursorSubscription, SessionCursor, SlowConsumerSearch,
};
use holdfast_node_channel::topic_rates::UNCOUNTED;
use holdfast_node_channel::{ConnectionKey, CountSubscribers, ReadConnections, ReadSubscriptions};
use holdfast_node_session::Session;
use holdfast_node_state::session::SLOW_BEHIND;
use holdfast_node_tail::Tails;

use super::connection::conn::List;
use super::connection::connections::Connections;
use super::delivery::Delivery;
use super::delivery::backlogs::rewind_to_unsent;
use super::matching::subscriptions::LocalSubscriptions;

/// Subscriptions that are read for one answer to the admin API. Those of the last session are completed.
const SUBSCRIPTIONS_READ_MAX: usize = 4_096;

/// Subscriptions that are looked at for one question about the subscribers of topics: some milliseconds.
const COUNTED_MAX: usize = 200_000;

/// Counts the subscribers of topics.
pub(crate) fn count_subscribers(subscriptions: &mut LocalSubscriptions, question: &CountSubscribers) {
    let mut budget = COUNTED_MAX;
    let mut count = |topic: &String| subscriptions.count(topic, &mut budget);
    question
        .tally
        .add(&question.topics.iter().map(|topic| count(topic).unwrap_or(UNCOUNTED)).collect::<Vec<_>>());
}

/// Lists the subscriptions of connections.
pub(crate) fn read_subscriptions(conns: &mut Connections, question: &ReadSubscriptions) {
    let (mut found, mut read) = (Vec::new(), 0);
    for (at, key) in (1..).zip(&question.connections) {
        // The connection may be gone, and its subscriptions with it.
        let Some(session) = conns.session(*key) else { continue };
        read += session.subscriptions.len();
        let subscriptions = session.subscriptions.iter().flatten();
        let wanted = subscriptions.filter(|subscription| question.filter.shows(&subscription.filter));
        found.extend(wanted.filter_map(|subscription| {
            let options = subscription.options.to_u8();
            let (client_id, filter) = (&session.client_id, &subscription.filter);
            Subscription::of(client_id, filter, options, subscription.id)
        }));
        if read >= SUBSCRIPTIONS_READ_MAX && at < question.connections.len() {
            let through = session.client_id.to_string();
            return question.gather.add(found, Some(through));
        }
    }
    question.gather.add(found, None);
}

/// Describes connections. Those that have ended are left out. A new capture reaches its connection this way too.
pub(crate) fn read_connections(conns: &mut Connections, delivery: &Delivery, question: &ReadConnections) {
    let (tails, route) = (&delivery.tails, conns.env.context.route);
    for key in &question.connections {
        conns.follow_captures(*key);
        let Some(mut status) = status(conns, tails, *key) else { continue };
        let queues_qos0 = conns.env.settings.queue_qos0_subscriptions;
        let session = conns.open_session(*key);
        status.cursor =
            question.cursor.as_ref().map(|wanted| cursor(session, tails, route, wanted.topic.as_deref()));
        if let Some(cursor) = &mut status.cursor {
            rewind_to_unsent(delivery, session, key.slot, &mut cursor.next);
            if !queues_qos0 {
                let returned_at = |partition| session.returned_at(partition).unwrap_or(0);
                cursor.qos0_from = (0..route.partitions()).map(returned_at).collect();
            }
        }
        // The receiver may have given up.
        let _ = question.found.send(status);
    }
}

/// Finds slow consumers whose sessions end with their connections. No session group knows their cursors.
pub(crate) fn find_slow_consumers(conns: &mut Connections, tails: &Tails, search: &SlowConsumerSearch) {
    if search.slots.start as usize >= conns.slot_bound() {
        return;
    }
    let slow = search.slots.clone().filter_map(|slot| {
        let session = conns.session_at(slot)?;
        (session.lifetime.expiry == 0 && behind(session, tails) > SLOW_BEHIND)
            .then(|| session.client_id.to_string())
    });
    // The receiver may have given up.
    let _ = search.found.send(slow.collect());
}

/// Messages after the cursor of a session, whether they match or not.
fn behind(session: &Session, tails: &Tails) -> u64 {
    session
        .outbound
        .waiting()
        .lags
        .iter()
        .map(|lag| {
            messages_between(lag.partition, lag.next, tails.next(lag.partition)) + u64::from(lag.loaded)
        })
        .sum()
}

fn status(conns: &mut Connections, tails: &Tails, key: ConnectionKey) -> Option<ConnectionStatus> {
    let (settings, limits) = (Arc::clone(&conns.env.settings), conns.env.context.shared.limits().get());
    let conn = conns.get(key)?;
    let (listener, outgoing_bytes, delivered) =
        (settings.listeners.get(conn.peer.listener()), conn.unwritten(), conn.delivered);
    let back_pressure = conn.listed.has(List::Paused).then_some(Limited::BackPressure);
    // Until a resumed session is restored, its record knows more.
    let session = conn.session().filter(|session| !session.outbound.commit.restoring)?;
    let (outbound, client) = (&session.outbound, &session.client);
    Some(ConnectionStatus {
        client_id: session.client_id.to_string(),
        epoch: session.epoch,
        delivered,
        subscriptions: session.subscriptions.iter().flatten().count() as u64,
        inflight: outbound.in_flight() as u64,
        behind: behind(session, tails),
        cursor: None,
        connection: Connection {
            listener: listener.cloned(),
            transport: None,
            inflight_window: outbound.window.size(),
            inflight_max: outbound.window.max(),
            receive_maximum: client.receive_maximum,
            packet_bytes_max: Some(session.client.packet_max).filter(|bytes| *bytes < u32::MAX),
            outgoing_bytes,
            outgoing_bytes_max: settings.out_bytes_max,
            subscriptions_max: settings.subscriptions_max,
            replays: outbound.log_replays().count(),
            limits: client.limits(&limits, listener.map(String::as_str)),
            limited_by: client
                .limited_by()
                .chain(back_pressure)
                .map(|limit| limit.label().to_owned())
                .collect(),
        },
    })
}

fn cursor(session: &Session, tails: &Tails, route: Routing, topic: Option<&str>) -> SessionCursor {
    let outbound = &session.outbound;
    let mut next = tails.all_next();
    for lag in &outbound.waiting().lags {
        next[usize::from(lag.partition)] = lag.next;
    }
    let wanted =
        session.subscriptions.iter().flatten().filter(|one| SessionCursor::includes(&one.filter, topic));
    let subscriptions = wanted.filter_map(|one| {
        let replay = outbound.log_replays().find(|replay| replay.filter == one.filter);
        Some(CursorSubscription {
            filter: one.filter.to_string(),
            options: one.options.to_u8(),
            starts: one.starts.as_ref()?.to_dense_in(route),
            replayed_from: one.replayed_from.as_deref().cloned(),
            replayed_to: replay.and_then(|replay| Some(replay.log.as_ref()?.sent)),
        })
    });
    SessionCursor {
        subscriptions: subscriptions.take(SessionCursor::SUBSCRIPTIONS_MAX).collect(),
        next,
        qos0_from: Vec::new(),
        publisher: Some(session.publisher),
        flights: topic
            .iter()
            .flat_map(|_| outbound.flights())
            .map(|one| (one.partition, one.offset))
            .collect(),
        shared_flights: outbound.flights().filter(|one| one.share.is_some() && !one.exactly_once).count()
            as u64,
        allowed: topic.map(|topic| session.client.authorize(topic).is_some()),
    }
}
