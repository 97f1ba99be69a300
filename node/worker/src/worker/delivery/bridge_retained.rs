//! `resend_retained`: each connection of a bridge gets the retained messages again. They follow its backlog, which may have
//! older values of their topics.

use std::sync::Arc;

use holdfast_node_channel::{ConnectionKey, FeedEvent};
use holdfast_node_session::{Flight, RetainedReplay, Session, Step};
use holdfast_node_state::session::record::Positions;

use super::Delivery;
use super::holds::replays_changed;
use super::log_replay::hold_newer_messages;
use crate::worker::connection::connections::Connections;

/// Notes where the backlog of a restored session ends, if it is that of a bridge.
pub(super) fn mark_backlog(session: &mut Session, ends: &Positions) -> Option<()> {
    let resends = session.client.integration.as_ref()?.assignment.settings.bridge()?.options.resends_retained;
    let feed = session.client.feed()?;
    feed.connected_at = ends.clone();
    feed.owes_retained = resends;
    if resends {
        session.outbound.waiting_mut().retained_replays.clear();
    }
    Some(())
}

/// Begins the replays if they are due. They leave out topics that have changed since the connection began.
pub(crate) fn resend_after_backlog(
    conns: &mut Connections,
    delivery: &mut Delivery,
    key: ConnectionKey,
) -> Option<()> {
    let route = conns.env.context.route;
    let session = conns.session(key)?;
    let feed = session.client.feed().filter(|feed| feed.owes_retained)?;
    let outbound = &session.outbound;
    let is_unsent = |flight: &Flight| {
        matches!(flight.step, Step::Committing(_)) && feed.has_missed(flight.partition, flight.offset)
    };
    let lags = outbound.waiting().lags.iter().any(|lag| feed.has_missed(lag.partition, lag.next));
    if lags || !outbound.waiting().resend.is_empty() || outbound.flights().any(is_unsent) {
        return None;
    }
    feed.owes_retained = false;
    feed.sender.send(FeedEvent::CaughtUp).ok()?;
    let ends = feed.connected_at.clone();
    for filter in Vec::from_iter(session.plain_subscriptions().map(|one| Arc::clone(&one.filter))) {
        let below = ends.covered(route.covers(&filter));
        let replay = RetainedReplay::new(filter, below, session.outbound.next_replay());
        session.outbound.waiting_mut().retained_replays.push_back(replay);
    }
    hold_newer_messages(conns, delivery, key.slot);
    replays_changed(delivery, conns, key.slot);
    Some(())
}
