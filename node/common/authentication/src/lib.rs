//! Authentication of clients: the providers that are asked for one client, and the threads that verify secrets.

mod trial;
mod pool;
mod guessing;
mod service;
mod service_queue;
mod database_client;
mod http_client;
mod attempt;
mod candidate;
mod disabled;
mod mismatch;
mod step;

pub use attempt::Attempt;
pub use guessing::{GUESSER_INTERVAL, GuessLimit, REFUSAL_INTERVAL};
pub use pool::PasswordPool;
pub use service::{ServiceClient, ServiceThread};
pub use step::{AttemptStep, Login, Recalled};
pub use trial::try_provider;

use std::sync::Arc;

use holdfast_node_channel::{SecretCheck, ServiceCall};

/// The threads that verify what clients show, for the workers.
#[derive(Clone)]
pub struct Verifiers {
    /// Verifies passwords and signatures.
    pub pool: Arc<PasswordPool>,
    /// Asks HTTP services.
    pub services: ServiceClient,
}

impl Verifiers {
    /// Sends the checks and calls of a worker's turn.
    pub fn send(&self, checks: &mut Vec<SecretCheck>, calls: &mut Vec<ServiceCall>) {
        self.pool.send(checks);
        self.services.send(calls);
    }
}
