//! Tells operators why a client was refused or closed, and which setting would change that: in the log and the list of refusals.

use std::sync::atomic::Ordering;

use holdfast_codec::{ReasonCode, Violation};
use holdfast_node_access::Method;
use holdfast_node_access::logins::{ProviderReason, RefusedClient};
use holdfast_node_base::characters;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_context::close::Close;

use super::client_log;
use crate::worker::connection::connections::Connections;

/// Reports a connection that is about to end. `user` is the name of a client that has no session.
pub(crate) fn report(
    conns: &mut Connections,
    key: ConnectionKey,
    user: Option<&str>,
    reasons: Vec<ProviderReason>,
) {
    let Some(conn) = conns.get(key).filter(|conn| !conn.is_closing()) else { return };
    let (address, listener) = (conn.peer.address().ip(), conn.peer.listener());
    let (client_id, user) = match conn.session() {
        Some(session) => (session.client_id.to_string(), session.client.user().map(str::to_owned)),
        None => (conn.peer.claimed_id.as_deref().unwrap_or_default().to_owned(), user.map(str::to_owned)),
    };
    let env = &conns.env;
    let listener = env.settings.listeners.get(listener).map_or("", String::as_str);
    env.context.shared.logins.report(
        listener,
        RefusedClient { client_id, user, address },
        reasons,
        env.now.group,
    );
}

pub(crate) fn limit(conns: &mut Connections, key: ConnectionKey, reason: &str) {
    report(conns, key, None, vec![ProviderReason::failure("limits", reason)]);
}

/// Reports a 3.x client that is closed because its message was refused.
#[cold]
pub(crate) fn refused_before_v5(conns: &mut Connections, key: ConnectionKey) {
    let refusal = "its message was refused, and MQTT 3 cannot be told so";
    let settings =
        "storage.bytes_max, storage.reserve_bytes, memory_max, storage.retained_index_bytes, limits.action";
    let reason = match conns.env.context.shared.storage_refusal() {
        Some(cause) => format!("{refusal}: {cause}"),
        None => format!("{refusal} ({settings}, quotas of its roles)"),
    };
    limit(conns, key, &reason);
}

/// Reports a string with a control character, and returns the close for it. MQTT 5.0, 1.5.4.
#[cold]
pub(crate) fn disallowed_character(conns: &mut Connections, key: ConnectionKey, field: &str) -> Close {
    limit(conns, key, &format!("{field} {}", characters::REFUSAL));
    Close::ByBroker(ReasonCode::MalformedPacket)
}

/// Reports a malformed filter of a 3.x client, and returns the close for it [MQTT-4.8.0-1 of 3.1.1].
pub(crate) fn malformed_filter(conns: &mut Connections, key: ConnectionKey) -> Close {
    let reason = "it breaks the protocol: a topic filter is empty or has a misplaced wildcard (section 4.7)";
    report(conns, key, None, vec![ProviderReason::failure("mqtt", reason)]);
    Close::ByBroker(ReasonCode::MalformedPacket)
}

/// Reports a refused CONNECT, also on the page of its client. Only the first call for a connection counts.
pub(crate) fn connect(
    conns: &mut Connections,
    key: ConnectionKey,
    code: ReasonCode,
    user: Option<&str>,
    reasons: &[ProviderReason],
) {
    if !reasons.is_empty() && conns.get(key).is_some_and(|conn| conn.peer.claimed_id.is_some()) {
        report(conns, key, user, reasons.to_vec());
    }
    client_log::refused(conns, key, code, reasons);
}

const NO_RETAIN: &str =
    "it sets the retain flag, but retained messages are disabled (mqtt.retained_available)";
const BAD_TOPIC: &str =
    "a topic is invalid, is longer than 4096 bytes, or has too many levels (mqtt.topic_levels_max)";
const FOREIGN_SESSION: &str = "its client id belongs to a session of another user, password file or mount point; only an \
    offline one can be replaced, if a role of its owner allows that (replaceable_sessions)";
const CHANGING_USER: &str = r#"if its user name changes with each login, let the HTTP service name the `user` in its response, or give the provider "identity": "client_id""#;

/// The same where the code says it all.
pub(crate) fn connect_by_code(conns: &mut Connections, key: ConnectionKey, code: ReasonCode) {
    let is_node_full =
        conns.env.context.connected_clients.load(Ordering::Relaxed) > conns.env.settings.connections_max;
    let is_listener_full = conns.get(key).is_some_and(|conn| conn.peer.lacks_permit());
    let (part, reason) = match code {
        ReasonCode::QuotaExceeded if is_listener_full => {
            ("limits", "the listener is full (listener.*.connections_max)")
        }
        ReasonCode::QuotaExceeded if is_node_full => {
            ("limits", "the node is full (mqtt.connections_max, ulimit -n)")
        }
        ReasonCode::QuotaExceeded => (
            "limits",
            "there is no room for its session (mqtt.sessions_max, quotas of its roles, memory_max)",
        ),
        ReasonCode::ConnectionRateExceeded => {
            ("limits", "it connects too often (limits.connects.client_id, limits.connects.address)")
        }
        ReasonCode::ServerBusy => {
            ("limits", "too many clients are waiting for authentication (mqtt.connect_timeout)")
        }
        ReasonCode::RetainNotSupported => ("limits", NO_RETAIN),
        ReasonCode::TopicNameInvalid if conns.env.settings.delayed_publish => (
            "limits",
            "its will topic begins with $delayed/, is invalid, is longer than 4096 bytes, or has too many levels (mqtt.topic_levels_max)",
        ),
        ReasonCode::TopicNameInvalid => ("limits", BAD_TOPIC),
        ReasonCode::ClientIdentifierNotValid => {
            ("mqtt", "its client id is reserved, or empty where MQTT needs one")
        }
        ReasonCode::BadAuthenticationMethod => ("access", "no provider offers its Authentication Method"),
        ReasonCode::NotAuthorized if has_service(conns, key) => {
            let reason = format!("{FOREIGN_SESSION}; {CHANGING_USER}");
            return connect(conns, key, code, None, &[ProviderReason::failure("session", reason)]);
        }
        ReasonCode::NotAuthorized => ("session", FOREIGN_SESSION),
        ReasonCode::MalformedPacket => {
            let reason = format!("the topic or a property of its will {}", characters::REFUSAL);
            return connect(conns, key, code, None, &[ProviderReason::failure("limits", reason)]);
        }
        ReasonCode::Banned => return blocked(conns, key, None),
        _ => return connect(conns, key, code, None, &[]),
    };
    connect(conns, key, code, None, &[ProviderReason::failure(part, reason)]);
}

/// Whether an HTTP service may have admitted the client of a connection.
fn has_service(conns: &mut Connections, key: ConnectionKey) -> bool {
    let Some(policy) = conns.policy(key) else { return false };
    policy.providers().iter().any(|provider| matches!(provider.method(), Method::Service(_)))
}

/// Reports a client that is blocked.
pub(crate) fn blocked(conns: &mut Connections, key: ConnectionKey, user: Option<&str>) {
    connect(conns, key, ReasonCode::Banned, user, &[ProviderReason::failure("access", "it is blocked")]);
}

/// Reports a close if it is one for a limit.
pub(crate) fn close(conns: &mut Connections, key: ConnectionKey, close: Close) {
    let reason = match close.reason() {
        Some(ReasonCode::ReceiveMaximumExceeded) => {
            "it has too many unacknowledged messages (mqtt.receive_maximum, mqtt.receive_maximum_strict)"
        }
        Some(ReasonCode::TopicAliasInvalid) => "its Topic Alias is too high (mqtt.topic_alias_max)",
        Some(ReasonCode::PacketTooLarge) => {
            "a response packet is larger than the Maximum Packet Size that the client has set"
        }
        Some(ReasonCode::RetainNotSupported) => NO_RETAIN,
        Some(ReasonCode::TopicNameInvalid) => BAD_TOPIC,
        _ => return,
    };
    limit(conns, key, reason);
}

/// Reports a packet that cannot be decoded. It is at the start of `bytes`.
pub(crate) fn violation(conns: &mut Connections, key: ConnectionKey, violation: Violation, bytes: &[u8]) {
    let is_first = conns.session(key).is_none();
    let (part, reason) = match violation {
        _ if is_first && bytes.starts_with(&[22, 3]) => {
            ("mqtt", "it speaks TLS, and the listener does not (listeners.mqtts, listener.*.kind)".to_owned())
        }
        _ if is_first && bytes.starts_with(b"GET ") => (
            "mqtt",
            "it speaks HTTP or WebSocket, and the listener does not (listeners.ws, listener.*.kind)"
                .to_owned(),
        ),
        _ if is_first && (bytes.starts_with(b"PROXY ") || bytes.starts_with(b"\r\n\r\n\0")) => {
            ("mqtt", "it sends a PROXY header (listener.*.proxy_from)".to_owned())
        }
        Violation::PacketTooLarge { max, .. } if is_first => {
            ("limits", format!("its CONNECT is larger than {max} bytes (mqtt.connect_bytes_max)"))
        }
        Violation::PacketTooLarge { max, .. } => {
            ("limits", format!("a packet is larger than {max} bytes (mqtt.packet_bytes_max)"))
        }
        Violation::ClientIdTooLong => ("limits", format!("{violation} (mqtt.client_id_bytes_max)")),
        Violation::TopicTooDeep => ("limits", format!("{violation} (mqtt.topic_levels_max)")),
        Violation::TopicTooLong | Violation::UserPropertiesTooMany => {
            ("limits", format!("{violation}; this limit is fixed"))
        }
        _ => ("mqtt", format!("it breaks the protocol: {violation} ({})", violation.statement())),
    };
    report(conns, key, None, vec![ProviderReason::failure(part, reason)]);
}

/// Reports a session that has fallen behind the start of the log, and returns its close.
pub(crate) fn overtaken_by_retention(conns: &mut Connections, key: ConnectionKey) -> Close {
    limit(
        conns,
        key,
        "it reads so slowly that its messages were deleted (retention.node_bytes, retention.bytes, retention.age)",
    );
    Close::ByBroker(ReasonCode::QuotaExceeded)
}
