//! Tells operators whose messages are dropped. A flood costs a worker a bounded number of notes.

use holdfast_node_access::logins::{DROPPED, ProviderReason, RefusedClient};
use holdfast_node_base::metrics::Dropped;
use holdfast_node_channel::client_log::DroppedMessage;

use crate::worker::connection::open::OpenConnection;

/// A connection gets one note for each cause in this time. Unit: seconds.
const INTERVAL: u32 = 5;
/// Notes of a worker in that time.
const NOTES_MAX: usize = 100;
const TOPIC_BYTES_MAX: usize = 256;

/// Notes a dropped message. A forbidden PUBLISH is also a refusal.
#[cold]
pub(crate) fn note(open: &mut OpenConnection<'_>, why: Dropped, topic: &str, is_forbidden: bool) {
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
    let rule = is_forbidden.then(|| session.client.publish_refusal(topic));
    let (env, topic) = (&open.env, &topic[..topic.floor_char_boundary(TOPIC_BYTES_MAX)]);
    let (shared, time) = (&env.context.shared, env.now.wall);
    if let Some(rule) = &rule {
        let reason = ProviderReason {
            result: DROPPED,
            ..ProviderReason::failure("roles", format!("it may not publish to {topic}: {rule}"))
        };
        shared.logins.report(
            env.settings.listeners.get(listener).map_or("", String::as_str),
            client.clone(),
            vec![reason],
            time,
        );
    }
    let event = DroppedMessage { cause: why.label(), topic, rule: rule.as_deref() }.to_event(time);
    shared.client_log.add(&client.client_id, event);
    shared.logins.dropped(client, why.label(), topic, time);
}
