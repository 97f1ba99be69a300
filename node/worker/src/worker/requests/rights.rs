//! Sessions that follow changed users, rules and credentials.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use holdfast_codec::ReasonCode;
use holdfast_log::GroupId;
use holdfast_node_access::{
    AccessRefusal, Block, ClientNames, CredentialId, FoundCredential, Policy, SecurityContext,
};
use holdfast_node_base::fault::Fault;
use holdfast_node_base::routing::Routing;
use holdfast_node_channel::planned_access::{ConnectedClient, HarmedConnections};
use holdfast_node_channel::{ConnectionKey, CountClosed};
use holdfast_node_context::close::Close;
use holdfast_node_session::Session;

use crate::worker::connection::conn::{Conn, Phase};
use crate::worker::connection::connections::Connections;
use crate::worker::delivery::Delivery;
use crate::worker::delivery::forbidden::follow_permissions;
use crate::worker::requests::Requests;

/// Changed credentials with their new state; `None`: deleted.
pub(crate) type ChangedCredentials = [(CredentialId, Option<FoundCredential>)];

/// Lets the session of a connection follow a new policy.
///
/// # Errors
/// The reason to close the connection, if its client is no longer allowed to connect.
pub(crate) fn follow_policy(
    conns: &mut Connections,
    delivery: &mut Delivery,
    requests: &mut Requests,
    key: ConnectionKey,
    policy: &Arc<Policy>,
) -> Result<(), Close> {
    let now = conns.env.date();
    let Some(conn) = conns.get(key) else { return Ok(()) };
    let (address, policy) = (conn.peer.address().ip(), policy.of_listener(conn.peer.listener()));
    if let Some(session) = conn.session() {
        if session.client.integration.is_some() {
            // The hub starts it anew when its role changes.
            return Ok(());
        }
        if let Some(Block { discard_will, .. }) = find_block(policy, session, address, now) {
            return Err(Close::Blocked { discard_will: *discard_will });
        }
    }
    follow(conns, delivery, requests, key, |session| {
        let Session { client, client_id, .. } = session;
        client.follow(policy, client_id)
    })
}

/// Lets a connection follow changed credentials, also one whose CONNECT is not answered yet.
///
/// # Errors
/// The reason to close the connection, if the credential of its client is withdrawn.
pub(crate) fn follow_credentials(
    conns: &mut Connections,
    delivery: &mut Delivery,
    requests: &mut Requests,
    key: ConnectionKey,
    changed: &ChangedCredentials,
) -> Result<(), Close> {
    match conns.get(key).map(|conn| &mut conn.phase) {
        Some(Phase::Authenticating(Some(pending))) => {
            for (id, now) in changed {
                pending.attempt.follow_credential(id, now.as_ref());
            }
            Ok(())
        }
        Some(Phase::Connecting(pending)) => {
            let Some(access) = &mut pending.access else { return Ok(()) };
            let mut changed = changed.iter();
            changed.try_for_each(|(id, now)| access.follow_credential(id, now.as_ref())).map_err(refused)
        }
        Some(Phase::Open(_)) => follow(conns, delivery, requests, key, |session| {
            let mut changed = changed.iter();
            changed.try_for_each(|(id, now)| session.client.follow_credential(id, now.as_ref()))
        }),
        _ => Ok(()),
    }
}

/// Whether a client depends on a credential in one of these sorted groups, or is about to.
pub(crate) fn uses_credential_of(conn: &Conn, groups: &[GroupId], route: Routing) -> bool {
    let is_in = |name: &str| groups.binary_search(&route.session_group(name)).is_ok();
    let depends = |rights: &SecurityContext| rights.principal().credential_group_names().any(is_in);
    match &conn.phase {
        Phase::Authenticating(Some(pending)) => {
            pending.attempt.credentials().map(CredentialId::group_name).any(is_in)
        }
        Phase::Connecting(pending) => pending.access.as_deref().is_some_and(depends),
        Phase::Open(session) => session.client.security_context().is_some_and(depends),
        _ => false,
    }
}

/// Changes the rights of a session. It leaves each shared subscription of which it may no longer read all messages, so that the
/// other members get them, and returns to it when it may again.
fn follow(
    conns: &mut Connections,
    delivery: &mut Delivery,
    requests: &mut Requests,
    key: ConnectionKey,
    change: impl FnOnce(&mut Session) -> Result<(), AccessRefusal>,
) -> Result<(), Close> {
    let Some(session) = conns.session(key) else { return Ok(()) };
    let before = readable_shares(session);
    change(session).map_err(refused)?;
    let after = readable_shares(session);
    follow_permissions(conns, delivery, key);
    for share in before.difference(&after) {
        delivery.members.deny(conns, key, share);
        requests.member_known(conns, delivery, key, share);
    }
    let stays_out = Fault::MemberStaysOut.is_in(conns.env.settings.fault);
    for share in after.difference(&before).filter(|_| !stays_out) {
        delivery.members.register(conns, key, share);
    }
    Ok(())
}

/// A block of a client id applies to the id of the session, and to the one that the client has sent.
fn find_block<'a>(policy: &'a Policy, session: &Session, address: IpAddr, now: u64) -> Option<&'a Block> {
    let find = |client_id: &Arc<str>| {
        policy.blocks().find(ClientNames { client_id, user: session.client.user(), address }, now)
    };
    let sent_client_id = session.client.sent_client_id().filter(|sent| **sent != session.client_id);
    find(&session.client_id).or_else(|| find(sent_client_id?))
}

fn refused(_refusal: AccessRefusal) -> Close {
    Close::ByBroker(ReasonCode::NotAuthorized)
}

/// Shared subscriptions of which the client may read all messages.
fn readable_shares(session: &Session) -> BTreeSet<Arc<str>> {
    let shared = session.subscriptions.iter().flatten().filter(|subscription| subscription.is_shared());
    let readable = shared.filter(|subscription| session.client.may_subscribe(subscription));
    readable.map(|subscription| Arc::clone(&subscription.filter)).collect()
}

/// Adds a connection to `harmed` if a change of access would close or restrict it. `now` is the date, ms.
pub(crate) fn count_harmed(conn: &Conn, question: &CountClosed, now: u64, harmed: &mut HarmedConnections) {
    let Phase::Open(session) = &conn.phase else { return };
    if session.client.integration.is_some() {
        return;
    }
    let client = ConnectedClient {
        rights: session.client.security_context(),
        client_id: &session.client_id,
        listener: conn.peer.listener(),
        is_blocked: find_block(&question.policy, session, conn.peer.address().ip(), now).is_some(),
    };
    let filters = session.subscriptions.iter().flatten().map(|one| (one.plain(), one.is_shared()));
    question.count(client, filters, harmed);
}
