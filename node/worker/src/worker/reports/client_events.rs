//! Lifecycle events of the clients of a worker.
//!
//! For `connected` and `disconnected` the worker only marks its operations; the session group writes them. It writes
//! the other kinds itself, and nobody waits for their commit. There is no event about a topic that begins with `$`, so
//! events cannot cause events.
//!
//! Only refusals have a rate limit, because they need no permission. No flood of them displaces the events of a client
//! that has logged in.

use std::sync::Arc;

use holdfast_codec::{ReasonCode, TopicFilter};
use holdfast_node_api::answer::Time;
use holdfast_node_base::events::EventKind;
use holdfast_node_base::metrics::Dropped;
use holdfast_node_base::topic::is_reserved;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_channel::demand::EVENTS_PER_SECOND;
use holdfast_node_channel::event_message::EventMessage;
use holdfast_node_context::close::Close;
use holdfast_node_context::environment::Environment;
use holdfast_node_context::event_queue::EventClient;
use holdfast_node_state::session::event::{BY_OPERATOR, NODE_LOST, TAKEN_OVER};
use holdfast_node_state::session::op::DetachEvent;
use holdfast_node_state::session::record::WantedEvents;
use serde_json::{Value, json};

use crate::worker::connection::connections::Connections;
use crate::worker::connection::open::OpenConnection;

/// Bytes of the filters in one event, at most.
const FILTER_BYTES_MAX: usize = 16 * 1024;

/// Characters of a name that a refused client has claimed, at most. Anybody can cause such events.
const CLAIMED_NAME_MAX: usize = 256;

/// Connections and reasons whose dropped messages a worker reports in a second. Further drops are summed up. A broadcast to a slow
/// fleet would otherwise fill the room that events share with the copies for integrations.
const DROPS_MAX: usize = 10_000;

/// What has caused an event.
#[derive(Clone, Copy, Debug)]
enum Cause {
    /// Something that the client may do.
    Allowed,
    /// A refused request of this connection, which has logged in.
    RefusedUser(ConnectionKey),
    /// A refused request of a client that has not logged in.
    RefusedStranger,
}

impl Cause {
    fn refusal(key: ConnectionKey, has_logged_in: bool) -> Self {
        if has_logged_in { Self::RefusedUser(key) } else { Self::RefusedStranger }
    }
}

/// The events that a CONNECT asks its session group for.
pub(crate) fn of_attach(env: &Environment, user: Option<&str>) -> Option<Box<WantedEvents>> {
    let [connected, disconnected] =
        [EventKind::Connected, EventKind::Disconnected].map(|kind| env.demand.wants(kind));
    (connected || disconnected)
        .then(|| Box::new(WantedEvents { connected, disconnected, user: user.map(str::to_owned) }))
}

/// The event that the end of a connection asks its session group for.
pub(crate) fn of_detach(
    conns: &mut Connections,
    key: ConnectionKey,
    client_id: &str,
    close: Close,
) -> Option<Box<DetachEvent>> {
    if !conns.env.demand.wants(EventKind::Disconnected) || !is_client(client_id) {
        return None;
    }
    let reason = match close {
        Close::ByClient { .. } => "client",
        Close::Lost => "network",
        Close::Blocked { .. } => "blocked",
        Close::ByBroker(reason) => match reason {
            ReasonCode::KeepAliveTimeout => "keep_alive",
            ReasonCode::SessionTakenOver => TAKEN_OVER,
            ReasonCode::ServerShuttingDown => "shutdown",
            ReasonCode::AdministrativeAction => BY_OPERATOR,
            ReasonCode::QuotaExceeded => "quota",
            ReasonCode::NotAuthorized | ReasonCode::MaximumConnectTime => "not_authorized",
            ReasonCode::UseAnotherServer | ReasonCode::ServerBusy => NODE_LOST,
            _ => "protocol",
        },
    };
    let user = conns.session(key).and_then(|session| session.client.user().map(str::to_owned));
    Some(Box::new(DetachEvent { reason: reason.to_owned(), user }))
}

/// A client that has claimed these names is refused.
pub(crate) fn authentication_failed(
    conns: &mut Connections,
    key: ConnectionKey,
    client_id: &str,
    user: Option<&str>,
    reason: &str,
) {
    let kind = EventKind::AuthenticationFailed;
    if let Some(client) = claimed(conns, key, client_id, user)
        && admit(&mut conns.env, kind, Cause::RefusedStranger)
    {
        write(&mut conns.env, kind, Some(&client), json!({ "reason": reason }));
    }
}

/// A client is refused because it may not publish to the topic of its will.
pub(crate) fn will_refused(
    conns: &mut Connections,
    key: ConnectionKey,
    client_id: &str,
    user: Option<&str>,
    topic: &str,
) {
    let kind = EventKind::AuthorizationFailed;
    if let Some(client) = claimed(conns, key, client_id, user)
        && admit(&mut conns.env, kind, Cause::refusal(key, user.is_some()))
    {
        write(&mut conns.env, kind, Some(&client), json!({ "action": "will", "topic": topic }));
    }
}

/// A client may not `publish` to a topic, or not `subscribe` to a filter.
#[cold]
pub(crate) fn authorization_failed(conns: &mut Connections, key: ConnectionKey, action: &str, topic: &str) {
    let cause = refusal_of(conns, key);
    report(conns, key, EventKind::AuthorizationFailed, cause, || json!({ "action": action, "topic": topic }));
}

/// The filters of a SUBSCRIBE or UNSUBSCRIBE that events name, each with its index in the packet.
pub(crate) fn named_filters<'a>(
    env: &Environment,
    filters: impl Iterator<Item = Option<TopicFilter<'a>>>,
) -> Vec<(usize, String)> {
    let kinds = [EventKind::Subscribed, EventKind::Unsubscribed, EventKind::AuthorizationFailed];
    if !kinds.into_iter().any(|kind| env.demand.wants(kind)) {
        return Vec::new();
    }
    let (mut named, mut bytes) = (Vec::new(), 0);
    for (at, filter) in filters.enumerate() {
        let Some(filter) = filter.filter(|filter| !is_reserved(filter.filter())) else { continue };
        // The other fields of a filter count too.
        bytes += filter.as_str().len() + 48;
        if bytes > FILTER_BYTES_MAX {
            break;
        }
        named.push((at, filter.as_str().to_owned()));
    }
    named
}

/// A SUBSCRIBE or UNSUBSCRIBE is answered with `reasons`. `filters` are from [`named_filters`].
pub(crate) fn request_answered(
    conns: &mut Connections,
    key: ConnectionKey,
    kind: EventKind,
    filters: &[(usize, String)],
    reasons: &[ReasonCode],
) {
    if filters.is_empty() {
        return;
    }
    for (_, filter) in filters.iter().filter(|(at, _)| reasons[*at] == ReasonCode::NotAuthorized) {
        authorization_failed(conns, key, "subscribe", filter);
    }
    let describe = |(at, filter): &(usize, String)| {
        let reason = reasons[*at];
        let result = match reason {
            ReasonCode::NoSubscriptionExisted => "not_subscribed",
            ReasonCode::NotAuthorized => "not_authorized",
            ReasonCode::QuotaExceeded => "quota",
            _ if reason.is_error() => "failed",
            _ => "success",
        };
        if kind == EventKind::Subscribed {
            json!({ "filter": filter, "qos": (!reason.is_error()).then_some(reason as u8), "result": result })
        } else {
            json!({ "filter": filter, "result": result })
        }
    };
    let has_effect = |reason: ReasonCode| !reason.is_error() && reason != ReasonCode::NoSubscriptionExisted;
    let is_allowed = filters.iter().any(|(at, _)| has_effect(reasons[*at]));
    let cause = if is_allowed { Cause::Allowed } else { refusal_of(conns, key) };
    report(conns, key, kind, cause, || json!({ "filters": filters.iter().map(describe).collect::<Value>() }));
}

/// As [`count_drop`], for the session in `slot`, which may have ended.
#[cold]
pub(crate) fn message_dropped(conns: &mut Connections, slot: u32, why: Dropped, topic: &str) {
    match conns.open_at(slot) {
        Some(mut open) => count_drop(&mut open, why, topic),
        None => conns.env.counters.dropped(why),
    }
}

/// Counts a dropped message to or from a client: in the metrics, in its log and for its event.
#[cold]
pub(crate) fn count_drop(open: &mut OpenConnection<'_>, why: Dropped, topic: &str) {
    open.env.counters.dropped(why);
    super::drop_samples::note(open, why, topic, false);
    if !is_reserved(topic) {
        add_drops(open, why, 1);
    }
}

/// Counts dropped messages for the event of a client.
pub(crate) fn add_drops(open: &mut OpenConnection<'_>, why: Dropped, messages: u64) {
    if !open.env.demand.wants(EventKind::MessageDropped) {
        return;
    }
    let queue = &mut open.env.events;
    if let Some((_, count)) = queue.drops.get_mut(&(open.key, why.label())) {
        *count += messages;
    } else if queue.drops.len() >= DROPS_MAX {
        queue.other_drops += messages;
    } else if let Some(client) = connected(open) {
        open.env.events.drops.insert((open.key, why.label()), (client, messages));
    }
}

/// Once a second: writes the events of dropped messages, and those that sum up what was above the rate limit.
pub(crate) fn write_counts(env: &mut Environment) {
    let (second, kind) = (env.second(), EventKind::MessageDropped);
    if !env.events.begin_second(second) {
        return;
    }
    env.events.refusals.clear();
    for ((_, reason), (client, count)) in std::mem::take(&mut env.events.drops) {
        if admit(env, kind, Cause::Allowed) {
            write(env, kind, Some(&client), json!({ "reason": reason, "count": count }));
        }
    }
    let mut limit = env.context.shared.demand().event_limit();
    limit.omit(kind, std::mem::take(&mut env.events.other_drops));
    let omitted = limit.take_omitted(second);
    drop(limit);
    for (kind, count) in omitted {
        write(env, kind, None, json!({ "count": count }));
    }
}

/// Whether the session belongs to a client. Those of integrations have no events.
fn is_client(client_id: &str) -> bool {
    !client_id.starts_with("$integration/")
}

fn connected(open: &OpenConnection<'_>) -> Option<EventClient> {
    let session = &open.session;
    is_client(&session.client_id).then(|| EventClient {
        client_id: Arc::clone(&session.client_id),
        user: session.client.user().map(str::to_owned),
        address: open.peer.address(),
        epoch: Some(session.epoch),
    })
}

fn claimed(
    conns: &mut Connections,
    key: ConnectionKey,
    client_id: &str,
    user: Option<&str>,
) -> Option<EventClient> {
    let short = |name: &str| name.chars().take(CLAIMED_NAME_MAX).collect::<String>();
    let address = conns.get(key)?.peer.address();
    Some(EventClient { client_id: short(client_id).into(), user: user.map(short), address, epoch: None })
}

fn refusal_of(conns: &mut Connections, key: ConnectionKey) -> Cause {
    let context = conns.session(key).and_then(|session| session.client.security_context());
    Cause::refusal(key, context.is_some_and(|context| context.principal().has_logged_in()))
}

/// Writes an event of a connected client, if it is wanted and within the rate limit.
fn report(
    conns: &mut Connections,
    key: ConnectionKey,
    kind: EventKind,
    cause: Cause,
    details: impl FnOnce() -> Value,
) {
    if conns.session(key).is_some_and(|session| is_client(&session.client_id))
        && admit(&mut conns.env, kind, cause)
    {
        let client = conns.open_at(key.slot).and_then(|open| connected(&open));
        write(&mut conns.env, kind, client.as_ref(), details());
    }
}

/// Whether an event is wanted and within the rate limit. Above the limit it is added to the sum of its kind.
fn admit(env: &mut Environment, kind: EventKind, cause: Cause) -> bool {
    if !env.demand.wants(kind) {
        return false;
    }
    let demand = env.context.shared.demand();
    let is_admitted = match cause {
        Cause::Allowed => true,
        Cause::RefusedUser(key) => {
            let refusals = env.events.refusals.entry(key).or_default();
            *refusals += 1;
            *refusals <= EVENTS_PER_SECOND
        }
        Cause::RefusedStranger => demand.event_limit().admit(env.second()),
    };
    if !is_admitted {
        demand.event_limit().omit(kind, 1);
    }
    is_admitted
}

fn write(env: &mut Environment, event: EventKind, client: Option<&EventClient>, details: Value) {
    let address = client.map(|client| client.address.to_string());
    let message = EventMessage {
        event,
        client_id: client.map(|client| &*client.client_id),
        user: client.and_then(|client| client.user.as_deref()),
        address: address.as_deref(),
        node: env.context.node,
        time: Time(env.now.group),
        epoch: client.and_then(|client| client.epoch),
        details,
    };
    message.write(|record| record.encode(&mut env.events.records));
}
