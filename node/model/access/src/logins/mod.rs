//! What a node remembers about clients that authenticate: whom it refused and why, which secrets it has verified, and which
//! addresses guess.
//!
//! All of it is in memory, bounded, and shared by the threads of the node. Nothing is written to a log group, so that an
//! attacker can fill neither.

mod first_attempts;
mod scram_failures;
mod guesses;
mod log_limit;
mod recent;
mod refusals;
mod verified;

use std::hash::Hash;
use std::sync::{Mutex, MutexGuard, PoisonError};

use holdfast_node_base::limits::client_address;

use crate::credential::CredentialId;
use first_attempts::FirstAttempts;
use guesses::Guesses;
use log_limit::LogLimit;
use refusals::Refusals;
use scram_failures::ScramFailures;
use verified::VerifiedSecrets;

pub use guesses::Stranger;
pub use recent::RecentSet;
pub use refusals::{DROPPED, ProviderReason, Refusal, RefusedClient};
pub use scram_failures::ScramNames;
pub use verified::{DIGEST_BYTES, Digest};

/// The cause under which a refused filter is noted among the drops.
pub const REFUSED_SUBSCRIPTION: &str = "subscription_refused";

/// The cause under which an MQTT 3.x client is noted there when it is disconnected for a refused PUBLISH.
pub const REFUSED_PUBLISH: &str = "publish_refused";

/// Bytes of a reason or client id in the log.
const LOGGED_BYTES_MAX: usize = 512;

/// The memory of one node.
#[derive(Debug, Default)]
pub struct Logins {
    refusals: Mutex<Refusals>,
    /// Clients whose messages were dropped.
    drops: Mutex<Refusals>,
    verified: Mutex<VerifiedSecrets>,
    guesses: Mutex<Guesses>,
    /// Wrong secrets that have counted, each with its address.
    counted: Mutex<RecentSet>,
    first_attempts: Mutex<FirstAttempts>,
    scram_failures: Mutex<ScramFailures>,
    log_limit: Mutex<LogLimit>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Logins {
    /// Notes that a client was refused. `now` is the wall time, ms since 1970.
    pub fn refused(&self, client: RefusedClient, reasons: Vec<ProviderReason>, now: u64) {
        lock(&self.refusals).add(client, reasons, now);
    }

    /// The same, with a line in the log as far as its rate limit allows. The user name is not logged: it may be a password.
    pub fn report(&self, listener: &str, client: RefusedClient, reasons: Vec<ProviderReason>, now: u64) {
        let reason = reasons
            .iter()
            .map(|said| format!("{}: {}", said.provider, said.reason))
            .collect::<Vec<_>>()
            .join("; ");
        let reason = &reason[..reason.floor_char_boundary(LOGGED_BYTES_MAX)];
        let admitted = lock(&self.log_limit).admit(client.address, reason, now);
        if let Some(skipped) = admitted {
            let client_id = Some(&client.client_id[..client.client_id.floor_char_boundary(LOGGED_BYTES_MAX)])
                .filter(|id| !id.is_empty());
            tracing::info!(peer = %client.address, listener, client_id, reason, skipped = (skipped > 0).then_some(skipped), "refused a client");
        }
        self.refused(client, reasons, now);
    }

    /// The refused clients, the last one first.
    pub fn refusals(&self) -> Vec<Refusal> {
        lock(&self.refusals).list()
    }

    /// The last `count` refusals that have changed after a time, the last one first.
    pub fn refusals_since(&self, time: u64, count: usize) -> Vec<Refusal> {
        lock(&self.refusals).since(time).take(count).cloned().collect()
    }

    /// Adds the refusals of an earlier process, the oldest first.
    pub fn restore_refusals(&self, earlier: Vec<Refusal>) {
        lock(&self.refusals).restore(earlier);
    }

    /// Notes a dropped message of or for a client. `cause` is the label of the metric.
    pub fn dropped(&self, client: RefusedClient, cause: &str, topic: &str, now: u64) {
        lock(&self.drops).add(
            client,
            vec![ProviderReason {
                provider: cause.to_owned(),
                result: DROPPED,
                reason: topic.to_owned(),
                cause: None,
            }],
            now,
        );
    }

    /// The last `count` clients with drops for this cause, the last one first.
    pub fn drops(&self, cause: &str, count: usize) -> Vec<Refusal> {
        lock(&self.drops)
            .since(0)
            .filter(|row| row.reasons[0].provider == cause)
            .take(count)
            .cloned()
            .collect()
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

    /// Limits the memory of the verified secrets.
    pub fn set_verified_bytes_max(&self, bytes_max: usize) {
        lock(&self.verified).set_bytes_max(bytes_max);
    }

    /// Memory of the verified secrets.
    pub fn verified_bytes(&self) -> usize {
        lock(&self.verified).bytes()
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
        if client.is_first_attempt {
            return lock(&self.first_attempts).is_used_up(client);
        }
        lock(&self.guesses).must_wait(client.address, client.since)
    }

    /// Whether a secret for these credentials may be checked at once, as a first attempt from its address.
    pub fn is_first_attempt(&self, client: Stranger, credentials: &[CredentialId]) -> bool {
        lock(&self.first_attempts).is_first(client, credentials)
    }

    /// The same for a check that takes time. Other secrets for these credentials are no first attempts meanwhile.
    pub fn begin_first_attempt(&self, client: Stranger, credentials: &[CredentialId]) -> bool {
        lock(&self.first_attempts).begin(client, credentials)
    }

    /// Notes that a first attempt was refused. If its secret was not checked, it may be repeated.
    pub fn end_first_attempt(&self, client: Stranger, credentials: &[CredentialId]) {
        lock(&self.first_attempts).end(client, credentials);
    }

    /// Notes that the secret of a client fits none of these credentials.
    pub fn credentials_failed(&self, client: Stranger, credentials: &[CredentialId]) {
        lock(&self.first_attempts).add_failure(client, credentials);
    }

    /// Whether a wrong secret has not come from this address lately. A device that repeats an old one does not guess.
    pub fn is_new_guess(&self, client: Stranger, secret: impl Hash) -> bool {
        lock(&self.counted).insert((client_address(client.address), secret))
    }

    /// Whether these names have failed so often from this address that their SCRAM proof is not checked.
    pub fn scram_must_wait(&self, client: Stranger, names: ScramNames<'_>) -> bool {
        lock(&self.scram_failures).must_wait(client, names)
    }

    /// Notes a wrong SCRAM proof.
    pub fn scram_failed(&self, client: Stranger, names: ScramNames<'_>) {
        let is_first = lock(&self.scram_failures).add(client, names);
        if is_first {
            self.guessed(client);
        }
    }

    /// Notes a wrong secret of a client.
    pub fn guessed(&self, client: Stranger) {
        lock(&self.guesses).add(client.address, client.since);
    }
}
