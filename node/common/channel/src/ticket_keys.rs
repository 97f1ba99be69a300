//! The keys of TLS session tickets. The nodes tell each other of them, so that a client can resume its session at any node.
//!
//! Invariants: a key is random, exists only in memory, and is deleted [`KEY_LIFE_MS`] after it was made. Times are group time, in ms.

use std::fmt;
use std::sync::{PoisonError, RwLock, RwLockWriteGuard};

use bytes::Bytes;

const HOUR_MS: u64 = 3_600_000;
/// Time for which a key encrypts new tickets at most.
const KEY_USE_MS: u64 = 6 * HOUR_MS;
/// Time for which a ticket is valid at least.
pub const TICKET_LIFE_MS: u64 = 12 * HOUR_MS;
const KEY_LIFE_MS: u64 = KEY_USE_MS + TICKET_LIFE_MS;
/// Bytes of a secret.
pub const SECRET_BYTES: usize = 32;
/// Keys that are kept. A cluster has three, and more only if nodes make one at the same moment. Beyond it the oldest are deleted.
const KEYS_MAX: usize = 128;

/// One key. The order is that of their times.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
#[prost(skip_debug)]
pub struct TicketKey {
    /// The time at which it was made.
    #[prost(uint64, tag = "1")]
    pub made_at: u64,
    /// The secret.
    #[prost(bytes = "bytes", tag = "2")]
    pub secret: Bytes,
}

impl fmt::Debug for TicketKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TicketKey").field("made_at", &self.made_at).finish_non_exhaustive()
    }
}

impl TicketKey {
    /// A key of a time that was set back counts as old too, so that it cannot stay until then.
    fn is_younger(&self, age: u64, now: u64) -> bool {
        now < self.made_at.saturating_add(age) && self.made_at < now + HOUR_MS
    }
}

/// The keys that this node knows, the oldest first.
#[derive(Debug, Default)]
pub struct TicketKeys(RwLock<Vec<TicketKey>>);

impl TicketKeys {
    /// The key for a new ticket. If it is time for another, `new_secret` makes it. `None`: that has failed.
    ///
    /// `stagger` is a random number that the caller keeps. It brings that time forward, so that not all nodes make a key at once.
    pub fn current(
        &self,
        now: u64,
        stagger: u64,
        new_secret: impl FnOnce() -> Option<[u8; SECRET_BYTES]>,
    ) -> Option<TicketKey> {
        let mut keys = self.valid(now);
        if keys.last().is_none_or(|newest| !newest.is_younger(KEY_USE_MS - stagger % HOUR_MS, now)) {
            keys.push(TicketKey { made_at: now, secret: Bytes::copy_from_slice(&new_secret()?) });
        }
        keys.last().cloned()
    }

    /// The keys that were made at this time, and are still valid.
    pub fn made_at(&self, made_at: u64, now: u64) -> Vec<TicketKey> {
        let keys = self.0.read().unwrap_or_else(PoisonError::into_inner);
        keys.iter()
            .filter(|key| key.made_at == made_at && key.is_younger(KEY_LIFE_MS, now))
            .cloned()
            .collect()
    }

    /// Deletes the keys whose life is over, and returns the others.
    pub fn all(&self, now: u64) -> Vec<TicketKey> {
        self.valid(now).clone()
    }

    /// Adds the keys of another node.
    pub fn receive(&self, received: &[TicketKey], now: u64) {
        let mut keys = self.valid(now);
        let usable = |key: &&TicketKey| key.secret.len() == SECRET_BYTES && key.is_younger(KEY_LIFE_MS, now);
        for key in received.iter().filter(usable) {
            if let Err(at) = keys.binary_search(key) {
                // A copy, so that the key does not keep the frame that it came in.
                keys.insert(
                    at,
                    TicketKey { made_at: key.made_at, secret: Bytes::copy_from_slice(&key.secret) },
                );
            }
        }
        let excess = keys.len().saturating_sub(KEYS_MAX);
        keys.drain(..excess);
    }

    fn valid(&self, now: u64) -> RwLockWriteGuard<'_, Vec<TicketKey>> {
        let mut keys = self.0.write().unwrap_or_else(PoisonError::into_inner);
        keys.retain(|key| key.is_younger(KEY_LIFE_MS, now));
        keys
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u64 = 1_000 * HOUR_MS;

    fn current(keys: &TicketKeys, hours: u64, byte: u8) -> TicketKey {
        keys.current(START + hours * HOUR_MS, 0, || Some([byte; SECRET_BYTES])).unwrap()
    }

    #[test]
    fn a_key_encrypts_for_six_hours_and_is_deleted_within_a_day() {
        let keys = TicketKeys::default();
        let first = current(&keys, 0, 1);
        assert_eq!(current(&keys, 5, 2), first);
        let second = current(&keys, 6, 3);
        assert_ne!(second.secret, first.secret);
        assert_eq!(keys.made_at(START, START + 18 * HOUR_MS - 1), std::slice::from_ref(&first));
        assert!(keys.made_at(START, START + 18 * HOUR_MS).is_empty());
        keys.receive(&[first], START + 18 * HOUR_MS);
        assert_eq!(keys.all(START + 18 * HOUR_MS), [second]);
        assert!(keys.all(START).is_empty(), "the time was set back");
    }

    #[test]
    fn nodes_that_have_made_keys_at_the_same_moment_know_both_and_go_on_with_one() {
        let (one, other) = (TicketKeys::default(), TicketKeys::default());
        let made = [current(&one, 0, 1), current(&other, 0, 2)];
        one.receive(&other.all(START), START);
        other.receive(&one.all(START), START);
        assert!(one.made_at(START, START) == made && other.made_at(START, START) == made);
        assert_eq!(current(&one, 1, 3), current(&other, 1, 4));
        assert!(!format!("{one:?}").contains("secret"));
    }
}
