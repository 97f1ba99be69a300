//! Durable sessions whose ACL file forbids all their subscriptions. Nobody is asked before a file is saved, so that may be a typo.
//! Such a session keeps its position and its flights while the history has their messages.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_node_access::Grant;
use holdfast_node_backlog::Offered;
use holdfast_node_base::message::Record;
use holdfast_node_base::message_end::{MessageEnd, Obstacle, Recipient};
use holdfast_node_base::metrics::Dropped;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_context::environment::Environment;
use holdfast_node_session::{Session, Subscription};

use super::Delivery;
use crate::worker::connection::connections::Connections;
use crate::worker::connection::open::OpenConnection;
use crate::worker::reports::client_events::count_drop;
use crate::worker::reports::drop_samples::note_forbidden_filter;

/// Those of this worker.
#[derive(Debug, Default)]
pub(super) struct ForbiddenSessions {
    keys: BTreeSet<ConnectionKey>,
    /// The second of the last check.
    checked_in: u64,
}

/// The offset from which on a session does not pass the messages of a partition.
#[inline]
pub(super) fn kept_from(env: &Environment, session: &Session, partition: u16) -> u64 {
    let history_start = || env.context.shared.cleaned[usize::from(partition)].history_start();
    if session.client.is_forbidden { history_start() } else { u64::MAX }
}

/// Lets a session keep its position or go on, by its present permissions and subscriptions.
pub(crate) fn follow_permissions(conns: &mut Connections, delivery: &mut Delivery, key: ConnectionKey) {
    let route = conns.env.context.route;
    let Some(session) = conns.session(key) else {
        delivery.forbidden.keys.remove(&key);
        return;
    };
    let mut subscriptions = session.subscriptions.iter().flatten().peekable();
    let follows_file = session.durable()
        && session.client.security_context().is_some_and(|rights| rights.follows_acl_file());
    let given_up = follows_file
        .then(|| session.plain_subscriptions().find(|one| allows_nothing(session, one)))
        .flatten();
    let given_up = given_up.map(|subscription| Arc::clone(&subscription.filter));
    let is_forbidden = follows_file
        && subscriptions.peek().is_some()
        && subscriptions
            .all(|subscription| !subscription.is_shared() && allows_nothing(session, subscription));
    let was_forbidden = std::mem::replace(&mut session.client.is_forbidden, is_forbidden);
    if is_forbidden {
        delivery.forbidden.keys.insert(key);
        // A session that follows the tail is no receiver of a forbidden message, and so would pass it.
        let covers: Vec<_> = session.plain_subscriptions().map(|one| route.covers(one.plain())).collect();
        for partition in route.open_partitions().filter(|one| covers.iter().any(|cover| cover.contains(*one)))
        {
            if conns.open_session(key).outbound.lag(partition.get()).is_none() {
                conns.start_lag(key.slot, partition.get(), delivery.tails.next(partition.get()));
            }
        }
    } else if was_forbidden {
        delivery.forbidden.keys.remove(&key);
    }
    if let Some(filter) = given_up.filter(|_| !is_forbidden) {
        note_forbidden_filter(conns, key, &filter);
    }
    if is_forbidden || was_forbidden {
        conns.schedule_catch_up(key.slot);
    }
}

/// Once a second, lets them pass what the history has lost.
pub(crate) fn check_forbidden(conns: &mut Connections, delivery: &mut Delivery) {
    let second = conns.env.now.monotonic / 1_000;
    if std::mem::replace(&mut delivery.forbidden.checked_in, second) != second {
        for key in delivery.forbidden.keys.clone() {
            follow_permissions(conns, delivery, key);
        }
    }
}

/// Passes a record of a backlog that no subscription gets. If it has lost its permission since, an event of the client says so.
#[inline]
pub(super) fn pass_without_receiver(open: &mut OpenConnection<'_>, record: &Record<'_>) -> Offered {
    let session = &*open.session;
    if !session.subscriptions.matching(record.topic).any(|one| allows_nothing(session, one)) {
        return Offered::NotOwed;
    }
    count_drop(open, Dropped::NotAuthorized, record.topic);
    Offered::Ended(MessageEnd::of(Obstacle::Permission, Recipient::Session))
}

fn allows_nothing(session: &Session, subscription: &Subscription) -> bool {
    let rights = session.client.security_context();
    rights.is_some_and(|rights| rights.may_subscribe(subscription.plain(), false) == Grant::Refused)
}
