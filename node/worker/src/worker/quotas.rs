//! Decides whether a connection may add subscriptions and retained messages: by the quotas of its roles, and by the memory of the
//! nodes. The leader of the session group decides about sessions.

use std::sync::{MutexGuard, PoisonError};

use holdfast_codec::Publish;
use holdfast_node_access::subscription_bytes;
use holdfast_node_base::metrics::Limited;
use holdfast_node_channel::retained_usage::{RetainedUsage, SharedUsage};
use holdfast_node_channel::{ConnectionKey, Request};
use holdfast_node_state::partition::OwnedRetained;

use super::connections::Connections;

/// Subscriptions that a session may have while memory is low, so that a device which starts anew can work. Unit: as in quotas.
const LOW_MEMORY_SUBSCRIPTION_BYTES: u64 = 8 * 1024;

/// Bytes of subscriptions that a session may add to its own and the `requested` ones, and the limit that says so. `None`: any.
pub(super) fn subscription_room<'a>(
    conns: &mut Connections,
    key: ConnectionKey,
    requested: impl Iterator<Item = &'a str>,
) -> Option<(u64, Limited)> {
    let is_memory_low = conns.env.context.shared.memory.is_low();
    let session = conns.open_session(key);
    let by_role = session.client.quotas().subscription_bytes.map(|bytes| (bytes, Limited::Quota));
    let by_memory = (is_memory_low && session.client.integration.is_none())
        .then_some((LOW_MEMORY_SUBSCRIPTION_BYTES, Limited::Memory));
    let (bytes, limit) = by_role.into_iter().chain(by_memory).min_by_key(|(bytes, _)| *bytes)?;
    let used = session
        .subscriptions
        .iter()
        .flatten()
        .map(|subscription| subscription_bytes(&subscription.filter))
        .chain(requested.filter(|filter| session.place_of(filter).is_none()).map(subscription_bytes))
        .sum();
    Some((bytes.saturating_sub(used), limit))
}

/// Whether a retained PUBLISH has to wait for the list of its user's retained messages. If so, asks for it.
pub(super) fn awaits_list(conns: &mut Connections, key: ConnectionKey) -> bool {
    let Some(client) = conns.session(key).map(|session| &mut session.client) else { return false };
    let held = client.retained_usage.take();
    if !client.quotas().limits_retained() {
        return false;
    }
    let (owner, now) = (client.subject().unwrap_or_default(), conns.env.now.monotonic);
    let usage = held.unwrap_or_else(|| conns.env.context.shared.retained_usages.of(owner.clone()));
    let waits = !lock(&usage).is_current(now);
    let client = &mut conns.open_session(key).client;
    (client.retained_usage, client.awaits_usage) = (Some(usage), waits);
    if waits && let Some(conn) = conns.get(key) {
        conn.input_waits = true;
        let from = conns.env.reply_to(key, now);
        conns.env.out.requests.push(Request::OwnedRetained { from, owner });
    }
    waits
}

/// Takes the list, and lets the connection go on.
pub(super) fn listed(conns: &mut Connections, key: ConnectionKey, asked_at: u64, found: &OwnedRetained) {
    let now = conns.env.now.monotonic;
    let Some(session) = conns.session(key) else { return };
    if let Some(mut usage) =
        session.client.retained_usage.as_ref().map(lock).filter(|usage| !usage.is_current(now))
    {
        usage.load(found.clone(), asked_at, now);
    }
    session.client.awaits_usage = false;
    conns.resume_reading(key);
}

/// Counts a retained PUBLISH, after [`awaits_list`]. Returns the limit that refuses it.
pub(super) fn count_retained(
    conns: &mut Connections,
    key: ConnectionKey,
    topic: &str,
    publish: &Publish<'_>,
) -> Option<Limited> {
    let (now, is_memory_low) = (conns.env.now.monotonic, conns.env.context.shared.memory.is_low());
    let session = conns.open_session(key);
    // The repeat of a QoS 2 message may be stored already.
    let is_repeat = || publish.packet_id.is_some_and(|id| session.inbound.is_counted(id.get()));
    let usage = session.client.retained_usage.as_ref();
    if publish.payload.is_empty() {
        lock(usage?).remove(topic, now);
        return None;
    }
    if is_memory_low && session.client.integration.is_none() && !is_repeat() {
        return Some(Limited::Memory);
    }
    let bytes = (topic.len() + publish.properties.forward.len() + publish.payload.len()) as u64;
    (!lock(usage?).try_put(topic, bytes, &session.client.quotas(), now) && !is_repeat())
        .then_some(Limited::Quota)
}

fn lock(usage: &SharedUsage) -> MutexGuard<'_, RetainedUsage> {
    usage.lock().unwrap_or_else(PoisonError::into_inner)
}
