//! What a client shows to authenticate, and what the worker does next for it.

use std::sync::Arc;

use holdfast_node_access::{ClientCertificate, Principal, Provider, ScramExchange};
use holdfast_node_channel::{Secret, ServiceQuestion};

/// What a client shows with its CONNECT.
pub struct Login {
    /// Client Identifier.
    pub client_id: Arc<str>,
    /// User name.
    pub user: Option<Box<str>>,
    /// Password.
    pub password: Option<Arc<[u8]>>,
    /// Its verified certificate.
    pub certificate: Option<Arc<ClientCertificate>>,
    /// Its first message of SCRAM, if it authenticates by that. Then nothing else counts.
    pub scram: Option<ScramExchange>,
}

impl Login {
    /// Asks the service or database of a provider about this client.
    pub(crate) fn ask(&self, provider: &Arc<Provider>, body: Vec<u8>) -> AttemptStep {
        let (provider, client_id) = (Arc::clone(provider), Arc::clone(&self.client_id));
        AttemptStep::Ask(Box::new(ServiceQuestion { provider, client_id, user: self.user.clone(), body }))
    }
}

/// What the worker has to do next.
#[derive(Debug)]
pub enum AttemptStep {
    /// The client is this one.
    Accept(Box<Principal>),
    /// Refuse the client.
    Refuse,
    /// Refuse the client, because too many wait for the pool.
    RefuseBusy,
    /// Find the stored credentials of the client.
    FindCredentials,
    /// Let the pool verify a secret.
    Check(Secret),
    /// Ask an HTTP service or a database.
    Ask(Box<ServiceQuestion>),
    /// Send this to the client, and wait for its answer.
    Challenge(Vec<u8>),
}

/// What is known about a secret without a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recalled {
    /// Nothing.
    Nothing,
    /// This client has shown the same secret to the same provider before, and was accepted. It must be verified again.
    Client,
    /// The hash with this index has verified the same password before.
    Password(usize),
}
