//! First attempts of known users from an address that has guessed too often. Behind a NAT, good devices share that address.
//!
//! A first attempt is checked in spite of the limit of its address. If it fails, its user has no further one, so no password is
//! guessed faster. The failures of an address have a budget, which bounds a guess at each name.

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;

use holdfast_node_base::limits::client_address;

use super::guesses::{Allowance, Buckets, Stranger};
use crate::credential::CredentialId;

/// First attempts of one address that may fail. The burst is for a site with that many outdated passwords.
const BUDGET: Allowance = Allowance { burst: 1_000, ..Allowance::GUESSES };
/// One first attempt of a user is under way at a time. One that is never decided, because its client has left, may be repeated.
const ONE_AT_A_TIME: Allowance = Allowance { burst: 1, ..Allowance::GUESSES };

/// The users of each address, by hashes under a random key.
#[derive(Debug, Default)]
pub(super) struct FirstAttempts {
    hasher: RandomState,
    failed: Buckets<u64>,
    begun: Buckets<u64>,
    budgets: Buckets<IpAddr>,
}

impl FirstAttempts {
    /// Whether the budget has room, and none of the credentials that a secret is compared with has failed from this address lately.
    pub(super) fn is_first(&self, client: Stranger, credentials: &[CredentialId]) -> bool {
        let has_failed = |id| self.failed.is_recent(self.key(client, id), client.since);
        !credentials.is_empty() && !credentials.iter().any(has_failed) && !self.is_used_up(client)
    }

    /// Begins a first attempt whose check takes time. Returns false if there is none to be had.
    pub(super) fn begin(&mut self, client: Stranger, credentials: &[CredentialId]) -> bool {
        let is_under_way = |id| self.begun.is_used_up(self.key(client, id), ONE_AT_A_TIME, client.since);
        if !self.is_first(client, credentials) || credentials.iter().any(is_under_way) {
            return false;
        }
        for id in credentials {
            self.begun.add(self.key(client, id), ONE_AT_A_TIME, client.since);
        }
        true
    }

    pub(super) fn end(&mut self, client: Stranger, credentials: &[CredentialId]) {
        for id in credentials {
            self.begun.remove(self.key(client, id));
        }
    }

    pub(super) fn is_used_up(&self, client: Stranger) -> bool {
        self.budgets.is_used_up(client_address(client.address), BUDGET, client.since)
    }

    /// Notes that a secret fits none of these credentials.
    pub(super) fn add_failure(&mut self, client: Stranger, credentials: &[CredentialId]) {
        for id in credentials {
            self.failed.add(self.key(client, id), Allowance::GUESSES, client.since);
        }
        if client.is_first_attempt {
            self.budgets.add(client_address(client.address), BUDGET, client.since);
        }
    }

    fn key(&self, client: Stranger, credential: &CredentialId) -> u64 {
        self.hasher.hash_one((client_address(client.address), credential))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;

    fn at(since: u64) -> Stranger {
        Stranger { is_first_attempt: true, ..Stranger::new([192, 0, 2, 7].into(), since) }
    }

    fn user(name: &str) -> CredentialId {
        CredentialId { user: Some(name.into()), client_id: None }
    }

    #[test]
    fn a_user_that_has_failed_gets_no_first_attempt_from_that_address_for_an_hour() {
        let mut attempts = FirstAttempts::default();
        attempts.add_failure(at(0), &[user("ann")]);
        assert!(!attempts.begin(at(HOUR), &[user("ann")]));
        assert!(!attempts.begin(at(HOUR), &[user("bob"), user("ann")]));
        assert!(attempts.begin(at(HOUR), &[user("bob")]));
        assert!(attempts.begin(Stranger::new([192, 0, 2, 8].into(), 0), &[user("ann")]));
        assert!(attempts.begin(at(HOUR + 10_000), &[user("ann")]));
    }

    #[test]
    fn a_user_has_one_first_attempt_at_a_time_and_an_unknown_one_has_none() {
        let mut attempts = FirstAttempts::default();
        assert!(attempts.begin(at(0), &[user("ann")]));
        assert!(!attempts.begin(at(9_999), &[user("ann")]));
        assert!(attempts.begin(at(10_000), &[user("ann")]));
        attempts.end(at(10_000), &[user("ann")]);
        assert!(attempts.begin(at(10_000), &[user("ann")]), "the last one was not checked");
        assert!(!attempts.begin(at(0), &[]));
    }

    #[test]
    fn only_failures_use_up_the_budget() {
        let mut attempts = FirstAttempts::default();
        assert!((0..5_000).all(|number| attempts.begin(at(0), &[user(&format!("good-{number}"))])));
        let mut failures = 0;
        for number in 0..5_000 {
            let stale = [user(&format!("stale-{number}"))];
            if attempts.begin(at(0), &stale) {
                attempts.add_failure(at(0), &stale);
                failures += 1;
            }
        }
        assert_eq!(failures, 1_000);
        assert!(attempts.is_used_up(at(9_999)));
        assert!(attempts.begin(at(10_000), &[user("ann")]));
    }
}
