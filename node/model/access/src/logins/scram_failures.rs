//! Failed SCRAM logins. A proof does not show whether its password is a repeat, so names take the place of the password.
//!
//! Only the first failure of a user counts against its address. Further ones have limits that other users do not feel. All
//! limits are per address, so nobody can lock a name from elsewhere.

use std::hash::{BuildHasher, RandomState};

use holdfast_node_base::limits::client_address;

use super::guesses::{Allowance, Buckets, Stranger};

/// The limit of all repeats from one address. Without it each further name would add to the rate of guesses.
const ALL_REPEATS: Allowance = Allowance { burst: 30, interval: 2_000 };
/// The same limit for a device that has not failed itself. Failing devices of its user leave it the last places.
const NEW_DEVICES: Allowance = Allowance { burst: ALL_REPEATS.burst + 10, ..ALL_REPEATS };

/// The names with which a client logs in by SCRAM.
#[derive(Clone, Copy, Debug)]
pub struct ScramNames<'a> {
    /// The user name of its first message.
    pub user: &'a str,
    /// Its client id.
    pub client_id: &'a str,
}

/// The failures, by hashes under a random key.
#[derive(Debug, Default)]
pub(super) struct ScramFailures {
    hasher: RandomState,
    buckets: Buckets<u64>,
}

/// The buckets that concern one login.
struct Keys {
    address: u64,
    /// For clients that make up a new id for each attempt.
    user: u64,
    /// For a user with one client id, so that devices which share a user do not delay each other.
    device: u64,
}

impl ScramFailures {
    pub(super) fn must_wait(&self, client: Stranger, names: ScramNames<'_>) -> bool {
        let keys = self.keys(client, names);
        self.repeated(&keys, client.since).is_some_and(|key| {
            let shared = if key == keys.device { ALL_REPEATS } else { NEW_DEVICES };
            self.buckets.is_used_up(key, Allowance::GUESSES, client.since)
                || self.buckets.is_used_up(keys.address, shared, client.since)
        })
    }

    /// Notes a failure. Returns whether it is the first one of this user from this address.
    pub(super) fn add(&mut self, client: Stranger, names: ScramNames<'_>) -> bool {
        let keys = self.keys(client, names);
        let repeated = self.repeated(&keys, client.since);
        self.buckets.add(keys.device, Allowance::GUESSES, client.since);
        if repeated != Some(keys.device) {
            self.buckets.add(keys.user, Allowance::GUESSES, client.since);
        }
        if repeated.is_some() {
            self.buckets.add(keys.address, ALL_REPEATS, client.since);
        }
        repeated.is_none()
    }

    /// The narrowest bucket with a recent failure.
    fn repeated(&self, keys: &Keys, now: u64) -> Option<u64> {
        [keys.device, keys.user].into_iter().find(|key| self.buckets.is_recent(*key, now))
    }

    fn keys(&self, client: Stranger, names: ScramNames<'_>) -> Keys {
        let address = client_address(client.address);
        Keys {
            address: self.hasher.hash_one(address),
            user: self.hasher.hash_one((address, names.user)),
            device: self.hasher.hash_one((address, names.user, names.client_id)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PUMP: ScramNames<'_> = ScramNames { user: "ann", client_id: "pump" };

    fn at(since: u64) -> Stranger {
        Stranger::new([192, 0, 2, 7].into(), since)
    }

    #[test]
    fn a_device_that_fails_for_a_day_counts_once_and_delays_only_itself() {
        let mut failures = ScramFailures::default();
        assert!(failures.add(at(0), PUMP));
        let mut checked = 1;
        for now in (0..=86_400_000).step_by(2_500) {
            if !failures.must_wait(at(now), PUMP) {
                assert!(!failures.add(at(now), PUMP));
                checked += 1;
            }
            assert!(!failures.must_wait(at(now), ScramNames { client_id: "valve", ..PUMP }));
        }
        assert_eq!(checked, 10 + 8_640);
        assert!(!failures.must_wait(Stranger { address: [192, 0, 2, 8].into(), ..at(86_400_000) }, PUMP));
        assert!(failures.add(at(86_400_000 + 7_200_000), PUMP));
    }

    #[test]
    fn several_failing_devices_do_not_delay_another_one_of_their_user() {
        let mut failures = ScramFailures::default();
        for now in (0..=600_000).step_by(100) {
            let names = ScramNames { client_id: &(now % 7).to_string(), ..PUMP };
            if !failures.must_wait(at(now), names) {
                failures.add(at(now), names);
            }
            assert!(!failures.must_wait(at(now), PUMP));
        }
    }

    #[test]
    fn many_names_share_one_limit_for_their_repeats() {
        let mut failures = ScramFailures::default();
        let mut repeats = 0;
        for now in (0..=600_000).step_by(100) {
            let user = (now % 7).to_string();
            let client_id = (now % 11).to_string();
            let names = ScramNames { user: &user, client_id: &client_id };
            if !failures.must_wait(at(now), names) && !failures.add(at(now), names) {
                repeats += 1;
            }
            assert!(!failures.must_wait(at(now), PUMP));
        }
        assert!((300..=330).contains(&repeats), "{repeats}");
    }
}
