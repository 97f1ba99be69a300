//! Notes the events of this worker's clients for operators.

use std::sync::Arc;

use holdfast_codec::{ReasonCode, Subscribe};
use holdfast_node_access::logins::ProviderReason;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_channel::client_log::{ClientLogEvent, ClientLogKind};
use holdfast_node_context::close::Close;

use crate::worker::connection::connections::Connections;

/// Topic Filters of one packet that are noted.
const FILTERS_MAX: usize = 10;

fn add(conns: &mut Connections, key: ConnectionKey, kind: ClientLogKind, event: ClientLogEvent) {
    let Some(conn) = conns.get(key) else { return };
    let claimed = conn.peer.take_claimed_id();
    let Some(client_id) = conn.session().map(|session| Arc::clone(&session.client_id)).or(claimed) else {
        return;
    };
    let publisher = conn
        .session()
        .map(|session| session.publisher)
        .filter(|_| matches!(kind, ClientLogKind::Connected | ClientLogKind::Closed));
    let address = conn.peer.address();
    let reconnects = &conns.env.context.shared.reconnects;
    match kind {
        ClientLogKind::Connected => reconnects.count_connect(&client_id, address, conns.env.now.group),
        ClientLogKind::TakenOver => reconnects.count_takeover(&client_id, conns.env.now.group),
        _ => {}
    }
    let event = ClientLogEvent { time: conns.env.now.group, publisher, kind: kind.into(), ..event };
    conns.env.context.shared.client_log.add(&client_id, event);
}

fn of_connect(conns: &mut Connections, key: ConnectionKey) -> ClientLogEvent {
    let address = conns.get(key).map(|conn| conn.peer.address().to_string());
    ClientLogEvent { address, ..ClientLogEvent::default() }
}

/// A CONNECT has come. Its client id is kept until it is answered.
pub(crate) fn connect_received(conns: &mut Connections, key: ConnectionKey, client_id: &str) {
    if let Some(conn) = conns.get(key) {
        conn.peer.claim_id(client_id);
    }
}

/// A CONNECT is accepted.
pub(crate) fn connected(conns: &mut Connections, key: ConnectionKey, session_present: bool) {
    // A capture may have started since the CONNECT.
    conns.follow_captures(key);
    let event = ClientLogEvent { session_present, ..of_connect(conns, key) };
    add(conns, key, ClientLogKind::Connected, event);
}

/// A CONNECT is refused. Only the first call for a connection counts.
pub(crate) fn refused(
    conns: &mut Connections,
    key: ConnectionKey,
    code: ReasonCode,
    reasons: &[ProviderReason],
) {
    let said: Vec<String> = reasons.iter().map(|one| format!("{}: {}", one.provider, one.reason)).collect();
    let providers = (!said.is_empty()).then(|| said.join("; "));
    let event = ClientLogEvent { code: Some(code.get().into()), providers, ..of_connect(conns, key) };
    add(conns, key, ClientLogKind::Refused, event);
}

/// A connection with a session ends.
pub(crate) fn closed(conns: &mut Connections, key: ConnectionKey, close: Close) {
    let code =
        if matches!(close, Close::ByClient { .. }) { Some(ReasonCode::Success) } else { close.reason() };
    let kind = if code == Some(ReasonCode::SessionTakenOver) {
        ClientLogKind::TakenOver
    } else {
        ClientLogKind::Closed
    };
    add(
        conns,
        key,
        kind,
        ClientLogEvent { code: code.map(|code| code.get().into()), ..ClientLogEvent::default() },
    );
}

/// Subscriptions were added or removed.
pub(crate) fn filters_changed<'a>(
    conns: &mut Connections,
    key: ConnectionKey,
    kind: ClientLogKind,
    filters: impl Iterator<Item = &'a str>,
) {
    for filter in filters.take(FILTERS_MAX) {
        add(
            conns,
            key,
            kind,
            ClientLogEvent { filter: Some(filter.to_owned()), ..ClientLogEvent::default() },
        );
    }
}

/// Notes the filters of a SUBSCRIBE that are refused.
pub(crate) fn filters_checked(
    conns: &mut Connections,
    key: ConnectionKey,
    packet: &Subscribe<'_>,
    codes: &[ReasonCode],
) {
    let refused = packet.filters.iter().zip(codes).filter(|(_, code)| code.is_error());
    for ((filter, _), code) in refused.take(FILTERS_MAX) {
        let filter = Some(filter.as_ref().map_or("an invalid filter", |filter| filter.as_str()).to_owned());
        let event = ClientLogEvent { filter, code: Some(code.get().into()), ..ClientLogEvent::default() };
        add(conns, key, ClientLogKind::Refused, event);
    }
}
