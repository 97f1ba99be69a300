//! Deferred publishes of connections that have ended. They continue as if the client were there, without acknowledgements.
//!
//! After a refusal, or intents that came too late, only QoS 0 continues: the client sends the rest again, and nothing may overtake that.

use holdfast_node_channel::ConnectionKey;
use holdfast_node_session::{Outbound, Session};

use super::publisher::Publisher;
use crate::worker::connection::connections::Connections;

/// Keeps the session of a connection that has ended, if it has publishes that still need their place in its order.
pub(crate) fn keep_ended(
    publisher: &mut Publisher,
    conns: &mut Connections,
    key: ConnectionKey,
    mut session: Box<Session>,
) {
    if !publisher.has_unsent(key, &session.inbound) {
        return;
    }
    if !session.inbound.deferred().refusals.is_empty() {
        publisher.budget.remove_deferred(session.inbound.keep_only_qos0());
    }
    session.outbound = Outbound::default();
    conns.ended.insert(key, session);
    publisher.deferring.push(key);
}

/// The intents of an ended connection were not committed, because its session has a newer owner.
pub(crate) fn intents_stale(publisher: &mut Publisher, conns: &mut Connections, key: ConnectionKey) {
    let Some(session) = conns.ended.get_mut(&key) else { return };
    publisher.budget.remove_deferred(session.inbound.keep_only_qos0());
    session.inbound.deferred_mut().committing = None;
    publisher.deferring.push(key);
}

pub(crate) fn release_if_settled(publisher: &mut Publisher, conns: &mut Connections, key: ConnectionKey) {
    let inbound = conns.ended.get(&key).map(|session| &session.inbound);
    if inbound.is_some_and(|inbound| inbound.deferred().publishes.is_empty() && inbound.unsettled() == 0) {
        conns.ended.remove(&key);
        publisher.released.push(key);
    }
}

/// The boot epoch has ended, so nothing continues.
pub(crate) fn drop_ended(publisher: &mut Publisher, conns: &mut Connections) {
    let deferred = conns
        .ended
        .drain()
        .flat_map(|(_, mut session)| std::mem::take(&mut session.inbound.deferred_mut().publishes));
    publisher.budget.remove_deferred(deferred);
}
