//! Decides whether a message may be retained: by the quotas of its user, the memory of the nodes, and the room in their index.
//!
//! The hub may have to be asked first. Meanwhile the PUBLISH stays in the input of its connection, so nobody else waits.

use std::sync::{MutexGuard, PoisonError};

use holdfast_codec::{Publish, ReasonCode};
use holdfast_node_base::message::Record;
use holdfast_node_base::metrics::Limited;
use holdfast_node_base::topic::{delayed, sparkplug};
use holdfast_node_channel::retained_usage::{RetainedUsage, SharedUsage};
use holdfast_node_channel::{ConnectionKey, Request};
use holdfast_node_context::close::Close;
use holdfast_node_context::environment::Environment;
use holdfast_node_session::RetainedCheck;
use holdfast_node_state::partition::OwnedRetained;

use super::client_topics::resolve_target;
use crate::worker::connection::connections::Connections;
use crate::worker::reports::refusals;

/// Whether a PUBLISH is retained, or may be a birth or a delayed message.
#[inline]
pub(crate) fn concern(publish: &Publish<'_>) -> bool {
    publish.retain
        || publish.topic.is_empty()
        || sparkplug::is_birth(publish.topic)
        || publish.topic.starts_with(delayed::PREFIX)
}

/// The topic of the retained copy, if this is the topic of a birth that gets one.
#[inline]
pub(crate) fn certificate_topic(env: &Environment, topic: &str) -> Option<String> {
    let is_on = || env.settings.sparkplug_aware && env.settings.retained_available;
    (sparkplug::is_birth(topic) && is_on()).then(|| [sparkplug::CERTIFICATES, topic].concat())
}

/// Whether a PUBLISH has to wait for the hub. If so, asks it.
pub(crate) fn must_wait(conns: &mut Connections, key: ConnectionKey, publish: &Publish<'_>) -> bool {
    if conns.session(key).is_none_or(|session| session.client.retained_check != RetainedCheck::None) {
        return false;
    }
    let Ok(resolved) = resolve_target(conns, key, publish) else { return false };
    let topic = resolved.topic.as_deref().unwrap_or(publish.topic);
    let is_delayed = resolved.delay.is_some();
    let certificate = certificate_topic(&conns.env, topic).filter(|_| !is_delayed);
    let retains = publish.retain || certificate.is_some();
    if !retains && !is_delayed {
        return false;
    }
    let from = conns.env.reply_to(key, conns.env.now.monotonic);
    let request = if let Some(owner) = owner_without_list(conns, key) {
        Request::OwnedRetained { from, owner }
    } else if retains
        && conns.env.context.shared.memory.is_index_full()
        && !publish.payload.is_empty()
        && conns.open_session(key).client.integration.is_none()
    {
        Request::FindRetained(
            from,
            publish.retain.then(|| topic.to_owned()).into_iter().chain(certificate).collect(),
        )
    } else {
        return false;
    };
    conns.env.out.requests.push(request);
    conns.open_session(key).client.retained_check =
        if publish.retain || is_delayed { RetainedCheck::Asked } else { RetainedCheck::AskedForCopy };
    if let Some(conn) = conns.get(key) {
        conn.input_waits = true;
    }
    true
}

/// The subject of a client with a quota, if the list of its retained messages is too old.
fn owner_without_list(conns: &mut Connections, key: ConnectionKey) -> Option<String> {
    let client = &mut conns.open_session(key).client;
    let held = client.retained_usage.take();
    let quotas = client.quotas();
    let owner = (quotas.limits_retained() || quotas.limits_delayed())
        .then(|| client.subject().unwrap_or_default())?;
    let usage = held.unwrap_or_else(|| conns.env.context.shared.retained_usages.of(owner.clone()));
    let is_current = lock(&usage).is_current(conns.env.now.monotonic);
    conns.open_session(key).client.retained_usage = Some(usage);
    (!is_current).then_some(owner)
}

/// Takes the list, and lets the connection go on.
///
/// # Errors
/// The reason to close the connection, if its own retained message cannot be decided.
pub(crate) fn listed(
    conns: &mut Connections,
    key: ConnectionKey,
    asked_at: u64,
    found: Option<&OwnedRetained>,
) -> Result<(), Close> {
    let now = conns.env.now.monotonic;
    let Some(client) = conns.session(key).map(|session| &mut session.client) else { return Ok(()) };
    client.retained_check = match found {
        Some(found) => {
            if let Some(mut usage) =
                client.retained_usage.as_ref().map(lock).filter(|usage| !usage.is_current(now))
            {
                usage.load(found.clone(), asked_at, now);
            }
            RetainedCheck::None
        }
        None if client.retained_check == RetainedCheck::AskedForCopy => {
            RetainedCheck::Refuses { message: false, copy: true }
        }
        None => return Err(Close::ByBroker(ReasonCode::ServerBusy)),
    };
    conns.resume_reading(key);
    Ok(())
}

/// Takes the topics for which the full index has no room, and lets the connection go on.
pub(crate) fn found_missing(conns: &mut Connections, key: ConnectionKey, missing: &[String]) {
    let Some(session) = conns.session(key) else { return };
    let copy = missing.iter().any(|topic| topic.starts_with(sparkplug::CERTIFICATES));
    session.client.retained_check =
        RetainedCheck::Refuses { message: missing.len() > usize::from(copy), copy };
    if !missing.is_empty() {
        refusals::limit(
            conns,
            key,
            "storage.retained_index_bytes",
            "there is no room for another retained topic (storage.retained_index_bytes)",
        );
    }
    conns.resume_reading(key);
}

/// The PUBLISH is handled, so the answer of the hub no longer counts.
pub(crate) fn finish(conns: &mut Connections, key: ConnectionKey) {
    if let Some(session) = conns.session(key) {
        session.client.retained_check = RetainedCheck::None;
    }
}

/// Counts the record of a PUBLISH as a retained message, after [`must_wait`]. Returns the limit that refuses it.
pub(crate) fn count(
    conns: &mut Connections,
    key: ConnectionKey,
    record: &Record<'_>,
    publish: &Publish<'_>,
) -> Option<Limited> {
    let topic = record.topic;
    let (now, is_memory_low) = (conns.env.now.monotonic, conns.env.context.shared.memory.is_low());
    let session = conns.open_session(key);
    let usage = session.client.retained_usage.as_ref().filter(|_| session.client.counts_retained());
    if publish.payload.is_empty() {
        lock(usage?).remove(topic, now);
        return None;
    }
    // The repeat of a QoS 2 message may be stored already.
    let is_copy = topic.starts_with(sparkplug::CERTIFICATES);
    let may_refuse = || is_copy || !publish.packet_id.is_some_and(|id| session.inbound.is_counted(id.get()));
    if is_memory_low && session.client.integration.is_none() && may_refuse() {
        return Some(Limited::Memory);
    }
    if let RetainedCheck::Refuses { message, copy } = session.client.retained_check
        && (if is_copy { copy } else { message })
        && may_refuse()
    {
        return Some(Limited::RetainedIndex);
    }
    let bytes = (topic.len() + record.properties.len() + publish.payload.len()) as u64;
    (!lock(usage?).try_put(topic, bytes, &session.client.quotas(), now) && may_refuse())
        .then_some(Limited::Quota)
}

pub(super) fn lock(usage: &SharedUsage) -> MutexGuard<'_, RetainedUsage> {
    usage.lock().unwrap_or_else(PoisonError::into_inner)
}
