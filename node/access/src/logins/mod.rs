//! What a node remembers about clients that authenticate: whom it refused and why, which secrets it has verified, and which
//! addresses guess.
//!
//! All of it is in memory, bounded, and shared by the threads of the node. Nothing is written to a log group, so that an
//! attacker can fill neither.

mod guesses;
mod refusals;
mod verified;

use std::sync::{Mutex, MutexGuard, PoisonError};

use guesses::Guesses;
use refusals::Refusals;
use verified::VerifiedSecrets;

pub use guesses::Stranger;
pub use refusals::{ProviderReason, Refusal, RefusedClient};
pub use verified::{DIGEST_BYTES, Digest};

/// The memory of one node.
#[derive(Debug, Default)]
pub struct Logins {
    refusals: Mutex<Refusals>,
    verified: Mutex<VerifiedSecrets>,
    guesses: Mutex<Guesses>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Logins {
    /// Notes that a client was refused. `now` is the wall time, ms since 1970.
    pub fn refused(&self, client: RefusedClient, reasons: Vec<ProviderReason>, now: u64) {
        lock(&self.refusals).add(client, reasons, now);
    }

    /// The refused clients, the last one first.
    pub fn refusals(&self) -> Vec<Refusal> {
        lock(&self.refusals).list()
    }

    /// Forgets all refused clients.
    pub fn forget_refusals(&self) {
        lock(&self.refusals).clear();
    }

    /// Whether a secret with this digest was verified lately, here or on another node.
    pub fn was_verified(&self, digest: &Digest, now: u64) -> bool {
        lock(&self.verified).contains(digest, now)
    }

    /// Notes a verified secret. Other nodes get it with the next [`Logins::take_new_digests`].
    pub fn verified(&self, digest: Digest, now: u64) {
        lock(&self.verified).add(digest, now);
    }

    /// Number of verified secrets that are remembered, of this node and of others.
    pub fn verified_count(&self) -> usize {
        lock(&self.verified).len()
    }

    /// Digests that were added since the last call, one after the other.
    pub fn take_new_digests(&self) -> Vec<u8> {
        lock(&self.verified).take_new()
    }

    /// Adds digests of another node, as it has taken them.
    pub fn receive_digests(&self, digests: &[u8], now: u64) {
        lock(&self.verified).receive(digests, now);
    }

    /// Whether others from the address of a client have guessed so often that it is refused without a check.
    pub fn must_wait(&self, client: Stranger) -> bool {
        lock(&self.guesses).must_wait(client.address, client.since)
    }

    /// Notes a wrong secret of a client.
    pub fn guessed(&self, client: Stranger) {
        lock(&self.guesses).add(client.address, client.since);
    }
}
