//! Applies `session_id` of a listener to a client that has authenticated.

use std::sync::Arc;

use holdfast_codec::ReasonCode;
use holdfast_node_access::logins::ProviderReason;
use holdfast_node_access::{ClientIds, ClientNames, Names, Policy, Principal, Proof, RefusalCause};
use holdfast_node_base::characters;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_context::environment::Environment;
use holdfast_node_integration::row::CLIENT_ID_PREFIX;
use holdfast_node_state::session::op::Attach;

use crate::worker::connection::connections::Connections;

/// Replaces the client id of the session and of the rules. Returns the one that the client has sent, if it is replaced.
pub(super) fn apply(
    conns: &mut Connections,
    key: ConnectionKey,
    policy: &Policy,
    attach: &mut Attach,
    principal: &mut Principal,
) -> Result<Option<Arc<str>>, (ReasonCode, ProviderReason)> {
    let Some(template) = policy.listener().and_then(|listener| listener.rules.session_id.as_ref()) else {
        return Ok(None);
    };
    let refused = |code, reason: &str| {
        (
            code,
            ProviderReason::failure(
                "session",
                RefusalCause::setting("listener.*.session_id"),
                format!("{reason} (listener.*.session_id)"),
            ),
        )
    };
    // All anonymous clients are one owner, so one without the certificate could take the session on another listener.
    let is_anonymous = matches!(principal.proof, Proof::Nothing);
    let certificate = conns
        .get(key)
        .filter(|conn| !is_anonymous && !conn.peer.is_foreign_page)
        .and_then(|conn| conn.peer.certificate().cloned());
    let common_name = certificate.as_ref().and_then(|certificate| certificate.names.first()?.as_deref());
    let user = principal.user.as_deref();
    let names = Names { user, client_id: &principal.client_id, common_name };
    let ClientIds { session, in_rules } =
        template.fill(names).map_err(|fault| refused(ReasonCode::NotAuthorized, fault))?;
    check(&conns.env, &session).map_err(|fault| refused(ReasonCode::ClientIdentifierNotValid, fault))?;
    // A refusal from here on is shown on the page of the session.
    if let Some(conn) = conns.get(key) {
        conn.peer.claim_id(&session);
    }
    let names = principal.address.map(|address| ClientNames { client_id: &session, user, address });
    if let Some(block) = names.and_then(|names| policy.blocks().refusal(names, conns.env.date())) {
        return Err((ReasonCode::Banned, ProviderReason::blocked(block)));
    }
    attach.client_id = session;
    let in_rules = in_rules.into();
    Ok(Some(std::mem::replace(&mut principal.client_id, in_rules)))
}

/// A name must not give an id that no client could have sent.
fn check(env: &Environment, session_id: &str) -> Result<(), &'static str> {
    let has_control_character = session_id.contains('\0')
        || !env.settings.allow_control_characters && characters::has_disallowed(session_id);
    if session_id.len() > usize::from(env.settings.limits.client_id_bytes_max) {
        Err("its session id is longer than mqtt.client_id_bytes_max")
    } else if session_id.starts_with(CLIENT_ID_PREFIX) {
        Err("its session id is reserved for integrations")
    } else if has_control_character {
        Err("its session id contains a control character")
    } else {
        Ok(())
    }
}
