//! A durable session on a new connection: its subscriptions are put in place, unfinished messages are sent again, and
//! it reads on from the positions of its record.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_codec::{Qos, SubscribeOptions, TopicFilter};
use holdfast_node_base::fault::Fault;
use holdfast_node_base::routing::Cover;
use holdfast_node_base::topic::bridge_state::reads_statistics;
use holdfast_node_channel::{ConnectionKey, Request};
use holdfast_node_session::{RestoringSession, Subscription};
use holdfast_node_state::session::Attached;
use holdfast_node_state::session::op::{Kind, Subscribe, Unsubscribe};
use holdfast_node_state::session::record::Positions;

use super::Delivery;
use super::bridge_retained::mark_backlog;
use super::holds::replays_changed;
use super::log_replay::hold_newer_messages;
use super::resend::request_resends;
use crate::worker::connection::connections::Connections;
use crate::worker::context::awaited::Awaited;
use crate::worker::context::environment::Environment;
use crate::worker::shared;

/// The CONNECT of a durable session is committed. Its subscriptions are announced, and the hub is asked for the next
/// offset of each partition that it reads.
pub(crate) fn begin_restore(
    conns: &mut Connections,
    delivery: &mut Delivery,
    key: ConnectionKey,
    attached: &Attached,
) {
    let subscriptions = subscriptions(&conns.env, attached);
    for subscription in &subscriptions {
        delivery.subscriptions.announce(&conns.env, subscription);
    }
    let route = conns.env.context.route;
    let session = conns.open_session(key);
    delivery.has_integrations |= session.client.integration.is_some();
    let unfinished = !session.outbound.retained_replays.is_empty() || session.outbound.in_flight() > 0;
    if subscriptions.is_empty() && !unfinished {
        return;
    }
    let of_flights = session.outbound.flights().filter_map(|flight| route.numbered(flight.partition.into()));
    let covers = subscriptions.iter().map(|one| route.covers(one.plain())).chain(of_flights.map(Cover::One));
    let covers = covers.collect();
    session.outbound.commit.restoring = true;
    let positions = attached.record.window.next.clone();
    session.requests.restoring = Some(Box::new(RestoringSession {
        subscriptions,
        positions,
        ahead: attached.record.window.ahead.clone(),
    }));
    delivery.subscriptions.send_filter_changes(&mut conns.env);
    let from = conns.env.reply_to(key, Awaited::Restore.tag());
    conns.env.out.requests.push(Request::Barrier(from, covers));
}

/// The subscriptions of a session's record.
fn subscriptions(env: &Environment, attached: &Attached) -> Vec<Subscription> {
    let recorded = attached.record.subscriptions.iter();
    let parsed = recorded.filter_map(|recorded| {
        let filter = TopicFilter::parse(&recorded.filter, &env.settings.limits)?;
        let options = SubscribeOptions::from_u8(u8::try_from(recorded.options).ok()?).ok()?;
        let id = (recorded.id > 0).then_some(recorded.id);
        let replayed_from = Some(&*recorded.replayed_from).filter(|value| !value.is_empty()).map(Box::from);
        let new = Subscription::new(&filter, options, id);
        Some(Subscription { starts: Some(recorded.starts.clone()), replayed_from, ..new })
    });
    parsed.collect()
}

/// The next offset of each partition is known: puts the subscriptions in place and continues from the record.
pub(crate) fn finish_restore(
    conns: &mut Connections,
    delivery: &mut Delivery,
    key: ConnectionKey,
    starts: &Positions,
) {
    let Some(session) = conns.session(key) else { return };
    let Some(restoring) = session.requests.restoring.take() else { return };
    let RestoringSession { subscriptions, positions, ahead } = *restoring;
    mark_backlog(session, starts);
    let is_client = session.client.integration.is_none();
    let skips_missed_qos0 = is_client && !conns.env.settings.queue_qos0_subscriptions;
    let route = conns.env.context.route;
    let mut next: BTreeMap<u16, u64> = BTreeMap::new();
    for mut subscription in subscriptions {
        if subscription.is_shared() {
            let filter = Arc::clone(&subscription.filter);
            delivery.subscriptions.put(conns, key, subscription);
            shared::rejoin(conns, key, &filter, starts);
            continue;
        }
        let covers = route.covers(subscription.plain());
        let has_no_backlog = is_client && reads_statistics(subscription.plain());
        if covers != Cover::None
            && !has_no_backlog
            && subscription.filter.starts_with('$')
            && subscription.starts.as_ref().is_some_and(Positions::is_empty)
        {
            start_now(conns, key, &mut subscription, starts.covered(covers));
        }
        if has_no_backlog || skips_missed_qos0 && subscription.qos() == Qos::AtMostOnce {
            // The record keeps the old starts, because each return moves them anew.
            subscription.starts = Some(starts.covered(covers));
        }
        for start in subscription.starts.iter().flat_map(Positions::iter) {
            if let Some(partition) = route.numbered(start.partition).filter(|one| covers.contains(*one)) {
                let from = positions.get(start.partition).unwrap_or(0).max(start.next);
                next.entry(partition.get()).and_modify(|next| *next = from.min(*next)).or_insert(from);
            }
        }
        delivery.subscriptions.put(conns, key, subscription);
    }
    let forget = Fault::ForgetCursor.is_in(conns.env.settings.fault);
    for (partition, next) in next {
        if !forget && next < delivery.tails.next(partition) {
            conns.start_lag(key.slot, partition, next);
            if let Some(ahead) = ahead.iter().find(|ahead| ahead.partition == u32::from(partition)) {
                delivery.backlogs.of(key.slot).set_ahead(partition, ahead.ranges().collect());
            }
        }
    }
    for lag in &mut conns.open_session(key).outbound.lags {
        lag.fed_from = delivery.tails.next(lag.partition);
        lag.prefers_index = true;
        lag.is_resumed = true;
    }
    delivery.members.withdraw_flights(conns, key);
    hold_newer_messages(conns, delivery, key.slot);
    conns.open_session(key).outbound.commit.restoring = false;
    if let Some(mut sender) = delivery.sender_of(conns, key) {
        request_resends(&mut sender);
    }
    conns.window_changed(key.slot);
    replays_changed(delivery, conns, key.slot);
    conns.resume_reading(key);
}

/// Gives starts to a subscription that has none: up to feature level 6 a filter such as `$aws/#` read no partition.
fn start_now(
    conns: &mut Connections,
    key: ConnectionKey,
    subscription: &mut Subscription,
    starts: Positions,
) {
    let (number, session) = (conns.env.next_request(), conns.open_session(key));
    let (client_id, epoch, group) = (session.client_id.to_string(), session.epoch, session.group);
    // A subscription that is only replaced keeps its starts.
    let removal = Unsubscribe {
        client_id: client_id.clone(),
        epoch,
        filters: vec![subscription.filter.to_string()],
        number,
    };
    conns.env.send_unanswered_op(group, Kind::Unsubscribe(removal));
    let subscriptions = vec![subscription.to_record(starts.clone())];
    conns.env.send_unanswered_op(
        group,
        Kind::Subscribe(Subscribe { client_id, epoch, subscriptions, owed: Vec::new() }),
    );
    subscription.starts = Some(starts);
}
