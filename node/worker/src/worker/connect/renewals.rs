//! Clients that authenticate again while they are connected. MQTT 5.0, 4.12.1.
//!
//! The session goes on meanwhile. The client must be the same as before; otherwise its connection ends.

use std::collections::HashMap;
use std::sync::Arc;

use foldhash::fast::RandomState;
use holdfast_codec::{Auth, ReasonCode};
use holdfast_node_access::{FoundCredential, Mechanism, ScramExchange};
use holdfast_node_channel::{ConnectionKey, Request};
use holdfast_node_context::awaited::Awaited;
use holdfast_node_context::close::Close;

use crate::worker::connection::connections::Connections;
use holdfast_node_authentication::{Attempt, AttemptStep, Login};

/// The exchanges that are not finished.
#[derive(Debug, Default)]
pub(crate) struct Renewals {
    attempts: HashMap<ConnectionKey, Attempt, RandomState>,
}

/// Sends an AUTH.
pub(crate) fn send_auth(
    conns: &mut Connections,
    key: ConnectionKey,
    reason: ReasonCode,
    mechanism: Option<Mechanism>,
    message: &[u8],
) {
    let auth_method = mechanism.map(Mechanism::name);
    let packet = Auth { reason, auth_method, auth_data: Some(message), ..Auth::default() };
    conns.write(key, |out| packet.encode(out));
}

impl Renewals {
    /// A connected client has sent AUTH.
    ///
    /// # Errors
    /// The reason to close the connection.
    pub(crate) fn receive(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        packet: &Auth<'_>,
    ) -> Result<(), Close> {
        let protocol_error = Close::ByBroker(ReasonCode::ProtocolError);
        let mechanism = conns.open_session(key).client.mechanism();
        // The method is that of the CONNECT, and without one there is no AUTH [MQTT-4.12.0-5, 4.12.0-7].
        let mechanism =
            mechanism.filter(|one| packet.auth_method == Some(one.name())).ok_or(protocol_error)?;
        let message = packet.auth_data.unwrap_or_default();
        match (packet.reason, self.attempts.remove(&key)) {
            (ReasonCode::ReAuthenticate, None) => self.begin(conns, key, mechanism, message),
            (ReasonCode::ContinueAuthentication, Some(mut attempt)) if attempt.awaits_client() => {
                let step = attempt.challenge_answered(message);
                self.follow(conns, key, attempt, step)
            }
            _ => Err(protocol_error),
        }
    }

    fn begin(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        mechanism: Mechanism,
        first: &[u8],
    ) -> Result<(), Close> {
        let refused = Close::ByBroker(ReasonCode::NotAuthorized);
        let policy = conns.policy(key).ok_or(refused)?;
        let scram = Some(ScramExchange::begin(mechanism, first).ok_or(refused)?);
        let session = conns.open_session(key);
        let client_id = Arc::clone(session.client.sent_client_id().unwrap_or(&session.client_id));
        let login = Login { client_id, user: None, password: None, certificate: None, scram };
        let (attempt, step) = Attempt::begin(&policy, login, conns.env.date());
        self.follow(conns, key, attempt, step)
    }

    /// The stored credentials of a client are known.
    ///
    /// # Errors
    /// The reason to close the connection.
    pub(crate) fn credentials_found(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        found: Option<Vec<FoundCredential>>,
    ) -> Result<(), Close> {
        let policy = conns.policy(key);
        let (Some(mut attempt), Some(policy)) = (self.attempts.remove(&key), policy) else { return Ok(()) };
        let step = attempt.credentials_found(&policy, found);
        self.follow(conns, key, attempt, step)
    }

    /// The connection has ended.
    pub(crate) fn remove(&mut self, key: ConnectionKey) {
        self.attempts.remove(&key);
    }

    fn follow(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        mut attempt: Attempt,
        step: AttemptStep,
    ) -> Result<(), Close> {
        let mechanism = attempt.scram().map(|scram| scram.mechanism());
        match step {
            AttemptStep::FindCredentials => {
                let (user, client_id) = attempt.names();
                let from = conns.env.reply_to(key, Awaited::Connect.tag());
                conns.env.out.requests.push(Request::FindCredentials { from, user, client_id });
            }
            AttemptStep::Challenge(message) => {
                send_auth(conns, key, ReasonCode::ContinueAuthentication, mechanism, &message);
            }
            AttemptStep::Accept(principal) if conns.open_session(key).client.is(&principal) => {
                let message = attempt.take_proof().unwrap_or_default();
                send_auth(conns, key, ReasonCode::Success, mechanism, &message);
                return Ok(());
            }
            _ => return Err(Close::ByBroker(ReasonCode::NotAuthorized)),
        }
        self.attempts.insert(key, attempt);
        Ok(())
    }
}
