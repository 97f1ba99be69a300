//! Tells operators whose messages are dropped. A flood costs a worker a bounded number of notes.

use holdfast_node_access::logins::RefusedClient;
use holdfast_node_base::metrics::Dropped;
use holdfast_node_session::Session;

use crate::worker::connection::open::OpenConnection;

/// A connection gets one note for each cause in this time. Unit: seconds.
const INTERVAL: u32 = 5;
/// Notes of a worker in that time.
const NOTES_MAX: usize = 100;

/// Notes a dropped message. A forbidden PUBLISH is also a refusal.
#[cold]
pub(crate) fn note(open: &mut OpenConnection<'_>, why: Dropped, topic: &str, is_forbidden: bool) {
    note_with_rule(open, why, topic, |session| is_forbidden.then(|| session.client.publish_refusal(topic)));
}

/// The same. `rule` describes what has refused the message, and is called only if there is a note.
pub(crate) fn note_with_rule(
    open: &mut OpenConnection<'_>,
    why: Dropped,
    topic: &str,
    rule: impl FnOnce(&Session) -> Option<String>,
) {
    let interval = open.env.second() / INTERVAL;
    let (noted_in, noted) = &mut open.env.noted_drops;
    if std::mem::replace(noted_in, interval) != interval {
        noted.clear();
    }
    if noted.len() >= NOTES_MAX || !noted.insert((open.key, why as u8)) {
        return;
    }
    let address = open.peer.address().ip();
    let listener = open.peer.listener();
    let session = &open.session;
    let client = RefusedClient {
        client_id: session.client_id.to_string(),
        user: session.client.user().map(str::to_owned),
        address,
    };
    let env = &open.env;
    let listener = env.settings.listeners.get(listener).map_or("", String::as_str);
    env.context.shared.note_drop(listener, client, why, topic, rule(session).as_deref(), env.now.wall);
}
