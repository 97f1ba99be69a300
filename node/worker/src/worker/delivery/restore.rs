//! A durable session on a new connection: its subscriptions are put in place, unfinished messages are sent again, and
//! it reads on from the positions of its record.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_codec::{Qos, SubscribeOptions, TopicFilter};
use holdfast_node_base::fault::Fault;
use holdfast_node_base::routing::{Cover, Partition};
use holdfast_node_base::topic::bridge_state::reads_statistics;
use holdfast_node_channel::{ConnectionKey, Request};
use holdfast_node_context::awaited::Awaited;
use holdfast_node_context::environment::Environment;
use holdfast_node_session::{Lag, RestoringSession, Session, Step, Subscription};
use holdfast_node_state::session::Attached;
use holdfast_node_state::session::op::{Kind, Subscribe, Unsubscribe};
use holdfast_node_state::session::order::Ahead;
use holdfast_node_state::session::record::{Position, Positions};

use super::Delivery;
use super::bridge_retained::mark_backlog;
use super::forbidden::follow_permissions;
use super::holds::replays_changed;
use super::log_replay::hold_newer_messages;
use super::resend::{request_resends, resend_pubrels};
use crate::worker::connection::connections::Connections;
use crate::worker::connection::open::OpenConnection;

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
    let unfinished =
        !session.outbound.waiting().retained_replays.is_empty() || session.outbound.in_flight() > 0;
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
        let replayed_from =
            Some(&recorded.replayed_from).filter(|value| !value.is_empty()).cloned().map(Arc::new);
        let new = Subscription::new(&filter, options, id);
        Some(Subscription { starts: Some(recorded.starts.clone()), replayed_from, ..new })
    });
    parsed.collect()
}

/// Whether a session can go on although the next offsets of the `open` partitions are not known. It cannot if it needs them as the
/// starts of its subscriptions.
pub(crate) fn can_restore_without(conns: &mut Connections, key: ConnectionKey, open: &[Partition]) -> bool {
    let route = conns.env.context.route;
    let Some(session) = conns.session(key) else { return false };
    let Some(restoring) = &session.requests.restoring else { return false };
    let needs_open_end = |subscription: &Subscription| {
        let covers = route.covers(subscription.plain());
        lacks_starts(subscription) && open.iter().any(|partition| covers.contains(*partition))
    };
    // An integration gets QoS 0 from the log, so it loses nothing by the wait.
    session.client.integration.is_none() && !restoring.subscriptions.iter().any(needs_open_end)
}

/// Up to feature level 6 a filter such as `$aws/#` read no partition.
fn lacks_starts(subscription: &Subscription) -> bool {
    subscription.filter.starts_with('$') && subscription.starts.as_ref().is_some_and(Positions::is_empty)
}

/// Whether a subscription gets nothing that was stored before the return of its client.
fn skips_backlog(env: &Environment, session: &Session, subscription: &Subscription) -> bool {
    let skips_qos0 = !env.settings.queue_qos0_subscriptions && subscription.qos() == Qos::AtMostOnce;
    let is_of_client = session.client.integration.is_none() && !subscription.is_shared();
    is_of_client && (skips_qos0 || reads_statistics(subscription.plain()))
}

/// The next offset of each partition is known, except of the `open` ones: puts the subscriptions in place and continues from the
/// record.
pub(crate) fn finish_restore(
    conns: &mut Connections,
    delivery: &mut Delivery,
    key: ConnectionKey,
    starts: &Positions,
    open: &[Partition],
) {
    let Some(session) = conns.session(key) else { return };
    let Some(restoring) = session.requests.restoring.take() else { return };
    let RestoringSession { subscriptions, positions, ahead } = *restoring;
    mark_backlog(session, starts);
    let is_client = session.client.integration.is_none();
    let route = conns.env.context.route;
    let mut next: BTreeMap<u16, u64> = BTreeMap::new();
    for mut subscription in subscriptions {
        if subscription.is_shared() {
            let filter = Arc::clone(&subscription.filter);
            let starts = known_starts(&subscription, starts, open);
            delivery.subscriptions.put(conns, key, subscription);
            delivery.members.rejoin(conns, key, &filter, &starts);
            continue;
        }
        let covers = route.covers(subscription.plain());
        let has_no_backlog = is_client && reads_statistics(subscription.plain());
        if covers != Cover::None && !has_no_backlog && lacks_starts(&subscription) {
            start_now(conns, key, &mut subscription, starts.covered(covers));
        }
        if conns.open_at(key.slot).is_some_and(|open| skips_backlog(open.env, open.session, &subscription)) {
            // The record keeps the old starts, because each return moves them anew.
            subscription.skip_to(&known_starts(&subscription, starts, open), covers, route);
        }
        for start in subscription.starts.iter().flat_map(Positions::iter) {
            let is_read = |one: &Partition| route.is_sealed(one.get()) || covers.contains(*one);
            if let Some(partition) = route.numbered(start.partition).filter(is_read) {
                let from = positions.get(start.partition).unwrap_or(0).max(start.next);
                next.entry(partition.get()).and_modify(|next| *next = from.min(*next)).or_insert(from);
            }
        }
        delivery.subscriptions.put(conns, key, subscription);
    }
    start_lags(conns, delivery, key, next, &ahead, open);
    delivery.members.withdraw_flights(conns, key);
    hold_newer_messages(conns, delivery, key.slot);
    conns.open_session(key).outbound.commit.restoring = false;
    follow_permissions(conns, delivery, key);
    start_resends(conns, delivery, key, open);
    conns.window_changed(key.slot);
    replays_changed(delivery, conns, key.slot);
    conns.resume_reading(key);
}

/// The offsets of the barrier, and in the `open` partitions those of the SUBSCRIBE. A subscription that skips its backlog begins
/// there, and so does a shared one whose first join was interrupted.
fn known_starts(subscription: &Subscription, barrier: &Positions, open: &[Partition]) -> Positions {
    if open.is_empty() {
        return barrier.clone();
    }
    let start_in = |end: Position| {
        let is_open = open.iter().any(|partition| u32::from(partition.get()) == end.partition);
        let recorded =
            subscription.starts.as_ref().filter(|_| is_open).and_then(|own| own.get(end.partition));
        Position { next: recorded.unwrap_or(end.next), ..end }
    };
    barrier.iter().map(start_in).collect()
}

/// Lets a session lag where its `next` offset is below the tail, and in the `open` partitions.
fn start_lags(
    conns: &mut Connections,
    delivery: &mut Delivery,
    key: ConnectionKey,
    next: BTreeMap<u16, u64>,
    ahead: &[Ahead],
    open: &[Partition],
) {
    let forget = Fault::ForgetCursor.is_in(conns.env.settings.fault);
    for (partition, next) in next {
        // The reader may know more of the log than this worker's tail does.
        let next =
            delivery.shared_reads.after_gap(partition, next).min(delivery.tails.next(partition)).max(next);
        if open.contains(&Partition::new(partition)) {
            conns.open_session(key).outbound.waiting_mut().lags.push(Lag::stalled(partition, next));
            delivery.unconfirmed.insert(key.slot, Partition::new(partition));
        } else if !forget && next < delivery.tails.next(partition) {
            conns.start_lag(key.slot, partition, next);
        } else {
            continue;
        }
        if let Some(ahead) = ahead.iter().find(|ahead| ahead.partition == u32::from(partition)) {
            delivery.backlogs.of(key.slot).set_ahead(partition, ahead.ranges().collect());
        }
    }
    for lag in conns.open_session(key).outbound.lags_mut() {
        lag.fed_from = delivery.tails.next(lag.partition);
        lag.is_resumed = true;
    }
}

/// Begins to send the unfinished messages again. Those of the `open` partitions are read later, and the others keep their order.
fn start_resends(conns: &mut Connections, delivery: &mut Delivery, key: ConnectionKey, open: &[Partition]) {
    let unfinished =
        conns.open_session(key).outbound.flights().filter(|flight| flight.step == Step::Published);
    for partition in
        unfinished.map(|flight| Partition::new(flight.partition)).filter(|one| open.contains(one))
    {
        delivery.unconfirmed.insert(key.slot, partition);
    }
    if let Some(mut sender) = delivery.sender_of(conns, key) {
        resend_pubrels(&mut sender);
        request_resends(&mut sender, |partition| !open.contains(partition));
    }
}

/// A later report of the barrier leaves only the `open` partitions: the session reads on in those that have passed since.
pub(crate) fn confirm_partitions(
    conns: &mut Connections,
    delivery: &mut Delivery,
    key: ConnectionKey,
    barrier: &[u64],
    open: &[Partition],
) {
    let Some(OpenConnection { session, env, .. }) = conns.open_at(key.slot).filter(|open| open.key == key)
    else {
        return;
    };
    let passed = delivery.unconfirmed.take_passed(key.slot, open);
    if !passed.is_empty() {
        skip_backlogs(env, session, barrier, &passed);
    }
    for lag in
        session.outbound.lags_mut().iter_mut().filter(|lag| passed.contains(&Partition::new(lag.partition)))
    {
        lag.reading = false;
        lag.fed_from = delivery.tails.next(lag.partition);
    }
    // While resends are read no new flight begins, so all flights are those of the last connection.
    let has_resends = session.outbound.awaits_resend_read();
    if let Some(mut sender) = delivery.sender_of(conns, key).filter(|_| has_resends) {
        request_resends(&mut sender, |partition| passed.contains(partition));
    }
    conns.schedule_catch_up(key.slot);
}

/// Moves the subscriptions that skip their backlog to the barrier, in the partitions in which that has `passed` late.
fn skip_backlogs(env: &Environment, session: &mut Session, barrier: &[u64], passed: &[Partition]) {
    let skipped = |start: Position| {
        let partition = passed.iter().find(|partition| u32::from(partition.get()) == start.partition);
        let end = partition.and_then(|partition| barrier.get(partition.index()));
        Position { next: end.map_or(start.next, |end| start.next.max(*end)), ..start }
    };
    for place in 0..session.subscriptions.len() {
        let Some(old) = &session.subscriptions[place] else { continue };
        if skips_backlog(env, session, old) {
            let starts = old.starts.as_ref().map(|starts| starts.iter().map(skipped).collect());
            session.subscriptions.replace(place, Subscription { starts, ..old.clone() });
        }
    }
    for partition in passed.iter().map(|partition| partition.get()) {
        let start_of = |one: &Subscription| one.starts.as_ref()?.get(partition.into());
        let first_start = session.plain_subscriptions().filter_map(start_of).min();
        // No subscription reads below that, and retention may have deleted those messages.
        if let Some((lag, first_start)) = session.outbound.lag(partition).zip(first_start) {
            lag.next = lag.next.max(first_start);
        }
    }
}

/// Gives starts to a subscription that has none.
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
