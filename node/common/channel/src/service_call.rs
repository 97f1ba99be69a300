//! Questions to HTTP services about clients.

use std::fmt;
use std::sync::{Arc, Weak};

use holdfast_node_access::Provider;
use holdfast_node_access::logins::Stranger;

use crate::ConnectionKey;

/// A question to the service of a provider about a client.
pub struct ServiceQuestion {
    /// The provider.
    pub provider: Arc<Provider>,
    /// Client Identifier.
    pub client_id: Arc<str>,
    /// User name.
    pub user: Option<Box<str>>,
    /// Body of the request. It may contain the password.
    pub body: Vec<u8>,
}

impl fmt::Debug for ServiceQuestion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceQuestion").field("client_id", &self.client_id).finish_non_exhaustive()
    }
}

/// A question of a worker. Answered by `ServiceAnswered`.
#[derive(Debug)]
pub struct ServiceCall {
    /// Worker of the connection.
    pub worker: u32,
    /// The connection.
    pub connection: ConnectionKey,
    /// The question.
    pub question: Box<ServiceQuestion>,
    /// Where it comes from, if the service has never accepted the client.
    pub stranger: Option<Stranger>,
    /// Lives as long as the client waits for the answer.
    pub attempt: Weak<()>,
}
