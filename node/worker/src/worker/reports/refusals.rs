//! Tells operators why a client was refused or closed, and which setting would change that: in the log and the list of refusals.

use std::sync::atomic::Ordering;

use holdfast_codec::{ReasonCode, Violation};
use holdfast_node_access::logins::{ProviderReason, RefusedClient};
use holdfast_node_access::{Method, RefusalCause, RefusalCode, is_jwt};
use holdfast_node_base::characters;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_context::close::Close;

use super::client_log;
use crate::worker::connection::conn::Phase;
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
    // Even if no provider looks for a token there, an operator could log in with it.
    let user = user.filter(|user| !is_jwt(user.as_bytes()));
    let (client_id, user) = match conn.session() {
        Some(session) => (session.client_id.to_string(), session.client.user().map(str::to_owned)),
        None => (conn.peer.claimed_id().unwrap_or_default().to_owned(), user.map(str::to_owned)),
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

/// Reports a connection that ends for a limit, which `setting` changes.
pub(crate) fn limit(conns: &mut Connections, key: ConnectionKey, setting: &str, reason: &str) {
    report(conns, key, None, vec![ProviderReason::limit(setting, reason)]);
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
    limit(conns, key, "storage.bytes_max", &reason);
}

/// Reports a string with a control character, and returns the close for it. MQTT 5.0, 1.5.4.
#[cold]
pub(crate) fn disallowed_character(conns: &mut Connections, key: ConnectionKey, field: &str) -> Close {
    limit(conns, key, "mqtt.allow_control_characters", &format!("{field} {}", characters::REFUSAL));
    Close::ByBroker(ReasonCode::MalformedPacket)
}

/// Reports a malformed filter of a 3.x client, and returns the close for it [MQTT-4.8.0-1 of 3.1.1].
pub(crate) fn malformed_filter(conns: &mut Connections, key: ConnectionKey) -> Close {
    let reason = "it breaks the protocol: a topic filter is empty or has a misplaced wildcard (section 4.7)";
    report(conns, key, None, vec![ProviderReason::failure("mqtt", RefusalCode::Protocol, reason)]);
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
    if !reasons.is_empty() && conns.get(key).is_some_and(|conn| conn.peer.claimed_id().is_some()) {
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

/// The same where the code says it all. `user` is the name in a CONNECT whose client is not admitted yet.
pub(crate) fn connect_by_code(
    conns: &mut Connections,
    key: ConnectionKey,
    code: ReasonCode,
    user: Option<&str>,
) {
    let admitted = conns.get(key).and_then(|conn| match &conn.phase {
        Phase::Connecting(pending) => pending.access.as_ref()?.principal().user.clone(),
        _ => None,
    });
    let reason = match code {
        ReasonCode::QuotaExceeded => Some(lack_of_room(conns, key)),
        ReasonCode::BadAuthenticationMethod => Some(lack_of_method(conns, key)),
        ReasonCode::NotAuthorized => Some(foreign_session(conns, key)),
        ReasonCode::TopicNameInvalid if conns.env.settings.delayed_publish => Some(ProviderReason::limit(
            "mqtt.topic_levels_max",
            "its will topic begins with $delayed/, is invalid, is longer than 4096 bytes, or has too many levels (mqtt.topic_levels_max)",
        )),
        _ => reason_of_code(code),
    };
    connect(conns, key, code, admitted.as_deref().or(user), reason.as_slice());
}

/// Reports a CONNECT that has failed the checks before its authentication.
pub(crate) fn unacceptable_connect(
    conns: &mut Connections,
    key: ConnectionKey,
    code: ReasonCode,
    user: Option<&str>,
) {
    // MQTT 3.x has no code for a size, so it gets "not authorized".
    if matches!(code, ReasonCode::PacketTooLarge | ReasonCode::NotAuthorized) {
        let reason = "its will is too large (mqtt.payload_bytes_max, mqtt.packet_bytes_max)";
        return connect(conns, key, code, user, &[ProviderReason::limit("mqtt.payload_bytes_max", reason)]);
    }
    connect_by_code(conns, key, code, user);
}

fn reason_of_code(code: ReasonCode) -> Option<ProviderReason> {
    Some(match code {
        ReasonCode::ConnectionRateExceeded => ProviderReason::limit(
            "limits.connects",
            "it connects too often (limits.connects.client_id, limits.connects.address)",
        ),
        ReasonCode::ServerBusy => {
            ProviderReason::busy("too many clients are waiting for authentication (mqtt.connect_timeout)")
        }
        ReasonCode::RetainNotSupported => ProviderReason::limit("mqtt.retained_available", NO_RETAIN),
        ReasonCode::TopicNameInvalid => ProviderReason::limit("mqtt.topic_levels_max", BAD_TOPIC),
        ReasonCode::ClientIdentifierNotValid => ProviderReason::failure(
            "mqtt",
            RefusalCode::Protocol,
            "its client id is reserved, or empty where MQTT needs one",
        ),
        ReasonCode::MalformedPacket => ProviderReason::limit(
            "mqtt.allow_control_characters",
            format!("the topic or a property of its will {}", characters::REFUSAL),
        ),
        ReasonCode::Banned => ProviderReason::blocked(RefusalCode::Blocked.into()),
        _ => return None,
    })
}

fn lack_of_room(conns: &mut Connections, key: ConnectionKey) -> ProviderReason {
    if conns.get(key).is_some_and(|conn| conn.peer.lacks_permit()) {
        ProviderReason::limit(
            "listener.*.connections_max",
            "the listener is full (listener.*.connections_max)",
        )
    } else if conns.env.context.connected_clients.load(Ordering::Relaxed) > conns.env.settings.connections_max
    {
        ProviderReason::limit("mqtt.connections_max", "the node is full (mqtt.connections_max, ulimit -n)")
    } else {
        let with_quota = conns.get(key).and_then(|conn| match &conn.phase {
            Phase::Connecting(pending) => {
                pending.access.as_ref().filter(|access| access.quotas().sessions.is_some())
            }
            _ => None,
        });
        // The session group does not say which limit it was, and that of one user is the lowest by far.
        let cause = match with_quota {
            Some(access) => access.about_its_role(RefusalCode::Quota),
            None => RefusalCause::setting("mqtt.sessions_max"),
        };
        let reason = "there is no room for its session (mqtt.sessions_max, quotas of its roles, memory_max)";
        ProviderReason::failure("limits", cause, reason)
    }
}

fn lack_of_method(conns: &mut Connections, key: ConnectionKey) -> ProviderReason {
    let cause = match conns.policy(key) {
        Some(policy) => policy.lack_of_provider(|method| matches!(method, Method::Scram(_))),
        None => RefusalCode::ProviderMissing.into(),
    };
    ProviderReason::failure("access", cause, "no provider offers its Authentication Method")
}

fn foreign_session(conns: &mut Connections, key: ConnectionKey) -> ProviderReason {
    let client_id = conns.get(key).and_then(|conn| conn.peer.claimed_id().map(str::to_owned));
    let cause = RefusalCause::from(RefusalCode::ForeignSession).and("client_id", client_id.as_deref());
    if has_service(conns, key) {
        ProviderReason::failure("session", cause, format!("{FOREIGN_SESSION}; {CHANGING_USER}"))
    } else {
        ProviderReason::failure("session", cause, FOREIGN_SESSION)
    }
}

/// Whether an HTTP service may have admitted the client of a connection.
fn has_service(conns: &mut Connections, key: ConnectionKey) -> bool {
    let Some(policy) = conns.policy(key) else { return false };
    policy.providers().iter().any(|provider| matches!(provider.method(), Method::Service(_)))
}

/// Reports a client that is blocked.
pub(crate) fn blocked(conns: &mut Connections, key: ConnectionKey, user: Option<&str>, block: RefusalCause) {
    connect(conns, key, ReasonCode::Banned, user, &[ProviderReason::blocked(block)]);
}

/// Reports a close if it is one for a limit.
pub(crate) fn close(conns: &mut Connections, key: ConnectionKey, close: Close) {
    let reason = match close.reason() {
        Some(ReasonCode::ReceiveMaximumExceeded) => ProviderReason::limit(
            "mqtt.receive_maximum",
            "it has too many unacknowledged messages (mqtt.receive_maximum, mqtt.receive_maximum_strict)",
        ),
        Some(ReasonCode::TopicAliasInvalid) => ProviderReason::limit(
            "mqtt.topic_alias_max",
            "its Topic Alias is too high (mqtt.topic_alias_max)",
        ),
        Some(ReasonCode::PacketTooLarge) => ProviderReason::failure(
            "limits",
            RefusalCode::Protocol,
            "a response packet is larger than the Maximum Packet Size that the client has set",
        ),
        Some(ReasonCode::RetainNotSupported) => ProviderReason::limit("mqtt.retained_available", NO_RETAIN),
        Some(ReasonCode::TopicNameInvalid) => ProviderReason::limit("mqtt.topic_levels_max", BAD_TOPIC),
        _ => return,
    };
    report(conns, key, None, vec![reason]);
}

/// Reports a packet that cannot be decoded. It is at the start of `bytes`.
pub(crate) fn violation(conns: &mut Connections, key: ConnectionKey, violation: Violation, bytes: &[u8]) {
    let is_first = conns.session(key).is_none();
    let wrong_listener = |reason| ProviderReason::failure("mqtt", RefusalCode::WrongListener, reason);
    let limit = |key: &str, fault: String| ProviderReason::limit(key, format!("{fault} ({key})"));
    let reason = match violation {
        _ if is_first && bytes.starts_with(&[22, 3]) => {
            wrong_listener("it speaks TLS, and the listener does not (listeners.mqtts, listener.*.kind)")
        }
        _ if is_first && bytes.starts_with(b"GET ") => wrong_listener(
            "it speaks HTTP or WebSocket, and the listener does not (listeners.ws, listener.*.kind)",
        ),
        _ if is_first && (bytes.starts_with(b"PROXY ") || bytes.starts_with(b"\r\n\r\n\0")) => {
            let cause = RefusalCause::setting("listener.*.proxy_from");
            ProviderReason::failure("mqtt", cause, "it sends a PROXY header (listener.*.proxy_from)")
        }
        Violation::PacketTooLarge { max, .. } if is_first => {
            limit("mqtt.connect_bytes_max", format!("its CONNECT is larger than {max} bytes"))
        }
        Violation::PacketTooLarge { max, .. } => {
            limit("mqtt.packet_bytes_max", format!("a packet is larger than {max} bytes"))
        }
        Violation::ClientIdTooLong => limit("mqtt.client_id_bytes_max", violation.to_string()),
        Violation::TopicTooDeep => limit("mqtt.topic_levels_max", violation.to_string()),
        Violation::TopicTooLong | Violation::UserPropertiesTooMany => ProviderReason::failure(
            "limits",
            RefusalCode::Protocol,
            format!("{violation}; this limit is fixed"),
        ),
        _ => {
            let reason = format!("it breaks the protocol: {violation} ({})", violation.statement());
            ProviderReason::failure("mqtt", RefusalCode::Protocol, reason)
        }
    };
    report(conns, key, None, vec![reason]);
}

/// Reports a session that has fallen behind the start of the log, and returns its close.
pub(crate) fn overtaken_by_retention(conns: &mut Connections, key: ConnectionKey) -> Close {
    limit(
        conns,
        key,
        "retention",
        "it reads so slowly that its messages were deleted (retention.node_bytes, retention.bytes, retention.age)",
    );
    Close::ByBroker(ReasonCode::QuotaExceeded)
}
