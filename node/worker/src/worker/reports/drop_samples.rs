//! Tells operators whose messages are dropped. A flood costs a worker a bounded number of notes.

use holdfast_codec::{ReasonCode, Subscribe};
use holdfast_node_access::RefusalCause;
use holdfast_node_access::logins::{ProviderReason, REFUSED_PUBLISH, REFUSED_SUBSCRIPTION, RefusedClient};
use holdfast_node_base::metrics::Dropped;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_channel::dropped_messages::noted_topic;
use holdfast_node_session::Session;

use crate::worker::connection::connections::Connections;
use crate::worker::connection::open::OpenConnection;

/// A connection gets one note for each cause in this time. Unit: seconds.
const INTERVAL: u32 = 5;
/// Notes of a worker in that time.
const NOTES_MAX: usize = 100;
const FILTER_BYTES_MAX: usize = 256;

/// Notes a dropped message. A forbidden PUBLISH is also a refusal.
#[cold]
pub(crate) fn note(open: &mut OpenConnection<'_>, why: Dropped, topic: &str, is_forbidden: bool) {
    note_with_rule(open, why, topic, |Session { client, .. }| {
        is_forbidden.then(|| (client.publish_cause(topic), client.publish_refusal(topic)))
    });
}

/// The same. `rule` describes what has refused the message, and is called only if there is a note.
pub(crate) fn note_with_rule(
    open: &mut OpenConnection<'_>,
    why: Dropped,
    topic: &str,
    rule: impl FnOnce(&Session) -> Option<(RefusalCause, String)>,
) {
    let Some(client) = sampled_client(open, why as u8) else { return };
    let listener = open.peer.listener();
    let session = &open.session;
    let env = &open.env;
    let listener = env.settings.listeners.get(listener).map_or("", String::as_str);
    let (cause, text) = rule(session).unzip();
    env.context.shared.note_drop(listener, client, why, topic, cause.zip(text.as_deref()), env.now.group);
}

/// Notes the first forbidden filter of a SUBSCRIBE. It explains why a request to that client gets no answer.
pub(crate) fn note_refused_filter(
    conns: &mut Connections,
    key: ConnectionKey,
    packet: &Subscribe<'_>,
    codes: &[ReasonCode],
) {
    let forbidden = packet.filters.iter().zip(codes).find(|(_, code)| **code == ReasonCode::NotAuthorized);
    let Some(((Ok(filter), _), _)) = forbidden else { return };
    note_forbidden_filter(conns, key, filter.filter());
}

/// The same for any filter.
pub(crate) fn note_forbidden_filter(conns: &mut Connections, key: ConnectionKey, filter: &str) {
    let Some(mut open) = conns.open_at(key.slot) else { return };
    // No cause of a drop has this number.
    let Some(client) = sampled_client(&mut open, u8::MAX) else { return };
    let filter = &filter[..filter.floor_char_boundary(FILTER_BYTES_MAX)];
    open.env.context.shared.logins.dropped(client, REFUSED_SUBSCRIPTION, filter, open.env.now.group);
}

/// Lists a client that may not replay among the refusals, with what it lacks.
#[cold]
pub(crate) fn note_refused_replay(open: &mut OpenConnection<'_>) {
    let Some((cause, reason)) = open.session.client.security_context().map(|rights| rights.replay_refusal())
    else {
        return;
    };
    // No cause of a drop has this number either.
    let Some(client) = sampled_client(open, u8::MAX - 1) else { return };
    let env = &open.env;
    let listener = env.settings.listeners.get(open.peer.listener()).map_or("", String::as_str);
    let reasons = vec![ProviderReason::failure("access", cause, reason)];
    env.context.shared.logins.report(listener, client, reasons, env.now.group);
}

/// Notes a client that is disconnected for a refused PUBLISH. That happens once to a connection, so it needs no sample.
pub(crate) fn note_refused_publish(conns: &mut Connections, key: ConnectionKey, topic: &str) {
    let Some(open) = conns.open_at(key.slot) else { return };
    let now = open.env.now.group;
    open.env.context.shared.logins.dropped(client_of(&open), REFUSED_PUBLISH, noted_topic(topic), now);
}

/// The client of a connection, unless this interval has its note for that cause already, or is full.
fn sampled_client(open: &mut OpenConnection<'_>, cause: u8) -> Option<RefusedClient> {
    let interval = open.env.second() / INTERVAL;
    let (noted_in, noted) = &mut open.env.noted_drops;
    if std::mem::replace(noted_in, interval) != interval {
        noted.clear();
    }
    if noted.len() >= NOTES_MAX || !noted.insert((open.key, cause)) {
        return None;
    }
    Some(client_of(open))
}

fn client_of(open: &OpenConnection<'_>) -> RefusedClient {
    RefusedClient {
        client_id: open.session.client_id.to_string(),
        user: open.session.client.user().map(str::to_owned),
        address: open.peer.address().ip(),
    }
}
