//! Authentication of clients that connect, until they are accepted or refused.
//!
//! ```text
//! CONNECT -> each provider in its order -> names and will allowed by the rules -> Attach
//!                       \-> refused after a fixed time, so that it does not show what was wrong
//! ```

use std::sync::Arc;
use std::time::Duration;

use holdfast_codec::{Auth, Connect, ReasonCode, Version};
use holdfast_node_access::logins::{ProviderReason, Stranger};
use holdfast_node_access::{
    ClientNames, FoundCredential, Mechanism, Policy, Principal, ProviderAnswer, RefusalCause, RefusalCode,
    ScramExchange,
};
use holdfast_node_authentication::{GUESSER_INTERVAL, GuessLimit, REFUSAL_INTERVAL};
use holdfast_node_base::metrics::record_authentication;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::{ConnectionKey, Request, SecretCheck, SecretResult, ServiceCall};
use holdfast_node_context::awaited::Awaited;
use holdfast_node_context::close::Close;
use holdfast_node_state::access::AccessOp;

use super::admission::admit;
use super::renewals::{Renewals, send_auth};
use crate::worker::connection::conn::{AcceptedConnect, PendingAuthentication, Phase, ScramProof};
use crate::worker::connection::connections::Connections;
use crate::worker::reports::client_events::authentication_failed;
use crate::worker::reports::refusals;
use holdfast_node_authentication::{Attempt, AttemptStep, Login};

/// Next step for a client that connects.
#[derive(Debug)]
pub(crate) enum ConnectStep {
    /// Attach it to its session.
    Attach(Box<AcceptedConnect>),
    /// Wait for a result.
    Wait,
    /// Refuse it at once.
    Refuse(Version, ReasonCode),
    /// Close a connection that was open, because its client has failed to authenticate again.
    End(Close),
}

/// A refusal that is sent at a fixed time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Refusal {
    pub(crate) key: ConnectionKey,
    pub(crate) version: Version,
    pub(crate) code: ReasonCode,
    /// Monotonic time, ms.
    due: u64,
}

/// Refusals that are not due yet, and connected clients that authenticate again.
#[derive(Debug, Default)]
pub(crate) struct Authentication {
    refusals: Vec<Refusal>,
    pub(crate) renewals: Renewals,
}

impl Authentication {
    /// Begins the authentication of a client. If no access control is configured, every client is accepted.
    pub(crate) fn begin(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        packet: &Connect<'_>,
        connect: AcceptedConnect,
    ) -> ConnectStep {
        let Some(policy) = conns.policy(key) else {
            if is_foreign_page(conns, key) {
                refusals::connect(conns, key, ReasonCode::NotAuthorized, packet.username, &[foreign_page()]);
                return ConnectStep::Refuse(packet.version, ReasonCode::NotAuthorized);
            }
            return ConnectStep::Attach(Box::new(connect));
        };
        let now = conns.env.now;
        let properties = &packet.properties;
        let mechanism = properties.auth_method.and_then(Mechanism::named);
        let first = properties.auth_data.unwrap_or_default();
        let scram = mechanism.map(|mechanism| ScramExchange::begin(mechanism, first));
        if let Some(None) = scram {
            authentication_failed(conns, key, &connect.attach.client_id, packet.username, "credentials");
            refusals::connect(
                conns,
                key,
                ReasonCode::NotAuthorized,
                packet.username,
                &[ProviderReason::failure(
                    "access",
                    RefusalCode::Protocol,
                    "its first SCRAM message is invalid",
                )],
            );
            return ConnectStep::Refuse(packet.version, ReasonCode::NotAuthorized);
        }
        let scram = scram.flatten();
        let user = scram.as_ref().map(|scram| scram.user()).or(packet.username);
        if let Some(block) = block_of(conns, key, &policy, &connect.attach.client_id, user) {
            authentication_failed(conns, key, &connect.attach.client_id, user, "blocked");
            refusals::blocked(conns, key, user, block);
            return ConnectStep::Refuse(connect.pending.version, ReasonCode::Banned);
        }
        let login = Login {
            client_id: connect.attach.client_id.as_str().into(),
            user: packet.username.map(Into::into),
            password: packet.password.map(Into::into),
            // A browser shows its certificate for any page.
            certificate: conns
                .get(key)
                .filter(|conn| !conn.peer.is_foreign_page)
                .and_then(|conn| conn.peer.certificate().map(Arc::clone)),
            scram,
        };
        let (attempt, step) = Attempt::begin(&policy, login, conns.env.date());
        let is_guesser = guess_limit(conns, key).is_some_and(|limit| limit.must_wait(&attempt));
        let refusal_interval = if is_guesser { GUESSER_INTERVAL } else { REFUSAL_INTERVAL };
        let since = now.monotonic;
        let pending = PendingAuthentication { connect, attempt, since, refusal_interval };
        self.follow(conns, key, Box::new(pending), step)
    }

    /// The stored credentials of a client are known.
    pub(crate) fn credentials_found(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        found: Option<Vec<FoundCredential>>,
    ) -> ConnectStep {
        if conns.session(key).is_some() {
            let continued = self.renewals.credentials_found(conns, key, found);
            return continued.map_or_else(ConnectStep::End, |()| ConnectStep::Wait);
        }
        self.advance(conns, key, |attempt, policy| attempt.credentials_found(policy, found))
    }

    /// An HTTP service has answered about a client.
    pub(crate) fn service_answered(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        answer: ProviderAnswer,
    ) -> ConnectStep {
        self.advance(conns, key, |attempt, policy| attempt.provider_answered(policy, answer))
    }

    /// A client that is not connected has sent AUTH. It must belong to the exchange that it has begun [MQTT-4.12.0-5].
    pub(crate) fn challenge_answered(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        packet: &Auth<'_>,
    ) -> ConnectStep {
        let begun = match conns.get(key).map(|conn| &conn.phase) {
            Some(Phase::Authenticating(Some(pending))) => {
                pending.attempt.scram().map(|scram| scram.mechanism().name())
            }
            _ => None,
        };
        if begun.is_none()
            || packet.auth_method != begun
            || packet.reason != ReasonCode::ContinueAuthentication
        {
            return ConnectStep::Refuse(Version::V5, ReasonCode::ProtocolError);
        }
        let message = packet.auth_data.unwrap_or_default();
        let Some(mut pending) = take_pending(conns, key) else { return ConnectStep::Wait };
        let Some(limit) = guess_limit(conns, key) else { return ConnectStep::Wait };
        let step = limit.challenge_answered(&mut pending.attempt, message);
        self.follow(conns, key, pending, step)
    }

    /// The pool has verified the secret of a client, or not.
    pub(crate) fn secret_checked(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        result: SecretResult,
    ) -> ConnectStep {
        if let SecretResult::Rehashed(change) = result {
            let request = change.map(|change| {
                let op = AccessOp { changes: vec![*change], ..AccessOp::default() };
                Request::Query(Query::ChangeAccess {
                    op,
                    confirm: false,
                    reply: tokio::sync::oneshot::channel().0,
                })
            });
            conns.env.out.requests.extend(request);
            return ConnectStep::Wait;
        }
        self.advance(conns, key, |attempt, policy| attempt.checked(policy, result))
    }

    fn advance(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        advance: impl FnOnce(&mut Attempt, &Policy) -> AttemptStep,
    ) -> ConnectStep {
        let policy = conns.policy(key);
        let (Some(mut pending), Some(policy)) = (take_pending(conns, key), policy) else {
            return ConnectStep::Wait;
        };
        let step = advance(&mut pending.attempt, &policy);
        self.follow(conns, key, pending, step)
    }

    /// Does what the attempt asks for.
    fn follow(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        mut pending: Box<PendingAuthentication>,
        step: AttemptStep,
    ) -> ConnectStep {
        let worker = conns.env.context.worker;
        let (Some(policy), Some(limit)) = (conns.policy(key), guess_limit(conns, key)) else {
            return ConnectStep::Wait;
        };
        let (step, stranger) = limit.recall(&mut pending.attempt, &policy, step);
        let attempt = pending.attempt.presence();
        match step {
            AttemptStep::Accept(principal) => return accept(conns, key, pending, *principal),
            AttemptStep::RefuseBusy => {
                return ConnectStep::Refuse(pending.connect.pending.version, ReasonCode::ServerBusy);
            }
            AttemptStep::Refuse => {
                limit.count_refusal(&pending.attempt);
                self.refuse_later(conns, key, &policy, &pending);
                return ConnectStep::Wait;
            }
            AttemptStep::FindCredentials => {
                let (user, client_id) = pending.attempt.names();
                let from = conns.env.reply_to(key, Awaited::Connect.tag());
                conns.env.out.requests.push(Request::FindCredentials { from, user, client_id });
            }
            AttemptStep::Check(secret) => {
                conns.env.out.secret_checks.push(SecretCheck {
                    worker,
                    connection: key,
                    secret,
                    stranger,
                    attempt,
                });
            }
            AttemptStep::Ask(question) => {
                let call = ServiceCall { worker, connection: key, question, stranger, attempt };
                conns.env.out.service_calls.push(call);
            }
            AttemptStep::Challenge(message) => {
                let mechanism = pending.attempt.scram().map(|scram| scram.mechanism());
                send_auth(conns, key, ReasonCode::ContinueAuthentication, mechanism, &message);
            }
        }
        if let Some(conn) = conns.get(key) {
            conn.phase = Phase::Authenticating(Some(pending));
            if !conn.reads_paused() {
                conns.resume_reading(key);
            }
        }
        ConnectStep::Wait
    }

    /// Refuses a client after a multiple of its interval.
    fn refuse_later(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        policy: &Policy,
        pending: &PendingAuthentication,
    ) {
        let now = conns.env.now;
        let intervals = (now.monotonic - pending.since) / pending.refusal_interval + 1;
        let due = pending.since + intervals * pending.refusal_interval;
        let Some(conn) = conns.get(key) else { return };
        conn.phase = Phase::Authenticating(None);
        // A client may give up for good after "not authorized".
        let code = if pending.attempt.is_undecided() {
            ReasonCode::ServerUnavailable
        } else {
            ReasonCode::NotAuthorized
        };
        self.refusals.push(Refusal { key, version: pending.connect.pending.version, code, due });
        let client = pending.attempt.client(conn.peer.address().ip());
        let mut reasons = pending.attempt.reasons(policy);
        if conn.peer.is_foreign_page && conn.peer.certificate().is_some() {
            reasons.push(foreign_page());
        }
        record_authentication(Duration::from_millis(due - pending.since));
        let (peer, client_id) = (conn.peer.address(), &client.client_id);
        // The subject of a cause may have the user name, which may be a password.
        let said: Vec<_> = reasons.iter().map(|said| (&said.provider, &said.reason)).collect();
        tracing::debug!(%peer, client_id, reasons = ?said, "refused: wrong user name or password, or none");
        authentication_failed(conns, key, client_id, client.user.as_deref(), "credentials");
        refusals::connect(conns, key, code, client.user.as_deref(), &reasons);
    }

    pub(crate) fn has_delayed_refusals(&self) -> bool {
        !self.refusals.is_empty()
    }

    /// Removes and returns the refusals that are due.
    pub(crate) fn take_due(&mut self, conns: &mut Connections) -> Vec<Refusal> {
        let now = conns.env.now.monotonic;
        let due = self.refusals.extract_if(.., |refusal| refusal.due <= now);
        due.filter(|refusal| conns.get(refusal.key).is_some_and(|conn| !conn.is_closing())).collect()
    }
}

fn is_foreign_page(conns: &mut Connections, key: ConnectionKey) -> bool {
    conns.get(key).is_some_and(|conn| conn.peer.is_foreign_page)
}

fn foreign_page() -> ProviderReason {
    ProviderReason::failure(
        "websocket",
        RefusalCause::setting("listener.*.origins"),
        "a web page from another origin needs a verified password or token, or an entry in listener.*.origins",
    )
}

fn take_pending(conns: &mut Connections, key: ConnectionKey) -> Option<Box<PendingAuthentication>> {
    match conns.get(key).map(|conn| &mut conn.phase) {
        Some(Phase::Authenticating(pending)) => pending.take(),
        _ => None,
    }
}

/// The limit on guessing for a client that connects.
fn guess_limit(conns: &mut Connections, key: ConnectionKey) -> Option<GuessLimit<'_>> {
    let since = conns.env.now.monotonic;
    let client = Stranger::new(conns.get(key)?.peer.address().ip(), since);
    Some(GuessLimit { logins: &conns.env.context.shared.logins, client, now: conns.env.now.group })
}

/// The block that refuses a client with these names.
fn block_of(
    conns: &mut Connections,
    key: ConnectionKey,
    policy: &Policy,
    client_id: &str,
    user: Option<&str>,
) -> Option<RefusalCause> {
    let now = conns.env.date();
    let address = conns.get(key)?.peer.address().ip();
    policy.blocks().refusal(ClientNames { client_id, user, address }, now)
}

/// Accepts a client whose providers have said who it is, unless it is blocked under that name.
fn accept(
    conns: &mut Connections,
    key: ConnectionKey,
    mut pending: Box<PendingAuthentication>,
    mut principal: Principal,
) -> ConnectStep {
    let Some(policy) = conns.policy(key) else { return ConnectStep::Wait };
    let now = conns.env.now;
    if let Some(digest) = pending.attempt.accepted_digest() {
        conns.env.context.shared.logins.verified(digest, now.group);
    }
    record_authentication(Duration::from_millis(now.monotonic - pending.since));
    if let Some(block) = block_of(conns, key, &policy, &principal.client_id, principal.user.as_deref()) {
        authentication_failed(conns, key, &principal.client_id, principal.user.as_deref(), "blocked");
        refusals::blocked(conns, key, principal.user.as_deref(), block);
        return ConnectStep::Refuse(pending.connect.pending.version, ReasonCode::Banned);
    }
    if let Some(certificate) = conns.get(key).and_then(|conn| conn.peer.certificate()) {
        let own = principal.expires_at.unwrap_or(u64::MAX);
        principal.expires_at = Some(own.min(certificate.expires_at));
    }
    principal.address = conns.get(key).map(|conn| conn.peer.address().ip());
    let (worker, rehash) = (conns.env.context.worker, pending.attempt.rehash.take());
    conns.env.out.secret_checks.extend(rehash.map(|secret| SecretCheck {
        worker,
        connection: key,
        secret,
        stranger: None,
        attempt: pending.attempt.presence(),
    }));
    let proof = pending.attempt.take_proof();
    let mechanism = pending.attempt.scram().map(|scram| scram.mechanism());
    let proof = mechanism.zip(proof).map(|(mechanism, message)| ScramProof { mechanism, message });
    pending.connect.pending.scram = proof;
    let version = pending.connect.pending.version;
    let admitted = if is_foreign_page(conns, key) && !pending.attempt.has_verified_secret(&principal) {
        Err((ReasonCode::NotAuthorized, foreign_page()))
    } else {
        admit(conns, key, &policy, &mut pending.connect, principal)
    };
    let Err((code, reason)) = admitted else { return ConnectStep::Attach(Box::new(pending.connect)) };
    let user = conns.get(key).and_then(|conn| pending.attempt.client(conn.peer.address().ip()).user);
    refusals::connect(conns, key, code, user.as_deref(), &[reason]);
    ConnectStep::Refuse(version, code)
}
