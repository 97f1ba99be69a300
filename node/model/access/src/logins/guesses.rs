//! Wrong secrets by source address. Names are never locked, because an attacker could lock out others by that.

use std::collections::HashMap;
use std::hash::Hash;
use std::net::IpAddr;

use holdfast_node_base::limits::client_address;

/// Wrong secrets that an address may send at once.
const BURST: u64 = 10;
/// Time after which it may send one more. Unit: ms.
const INTERVAL: u64 = 10_000;
/// Wrong secrets of an address that count, if they all came at once.
const COUNTED_MAX: u64 = 60;
/// Time for which a failure is remembered after its bucket has become empty. Unit: ms.
const MEMORY: u64 = 3_600_000;
/// Buckets of one table. When it is full, the emptiest ones are forgotten.
const BUCKETS_MAX: usize = 65_536;

/// A client whose secret was never verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stranger {
    /// Its address.
    pub address: IpAddr,
    /// Monotonic time at which its secret came, ms.
    pub since: u64,
    /// Whether it is checked as the first attempt of a known user, although its address has guessed too often.
    pub is_first_attempt: bool,
}

impl Stranger {
    /// A client to which the limit of its address applies.
    pub fn new(address: IpAddr, since: u64) -> Self {
        Self { address, since, is_first_attempt: false }
    }
}

/// How many failures may come.
#[derive(Clone, Copy, Debug)]
pub(super) struct Allowance {
    /// At once.
    pub(super) burst: u64,
    /// Time after which one more may come. Unit: ms.
    pub(super) interval: u64,
}

impl Allowance {
    pub(super) const GUESSES: Self = Self { burst: BURST, interval: INTERVAL };
}

/// Leaky buckets of failures, each with the time at which it will be empty, ms.
#[derive(Debug)]
pub(super) struct Buckets<K> {
    until: HashMap<K, u64>,
}

impl<K> Default for Buckets<K> {
    fn default() -> Self {
        Self { until: HashMap::new() }
    }
}

impl<K: Copy + Eq + Hash> Buckets<K> {
    fn empty_at(&self, key: K) -> Option<u64> {
        self.until.get(&key).copied()
    }

    pub(super) fn is_recent(&self, key: K, now: u64) -> bool {
        self.empty_at(key).is_some_and(|time| time + MEMORY > now)
    }

    pub(super) fn is_used_up(&self, key: K, allowance: Allowance, now: u64) -> bool {
        self.empty_at(key).is_some_and(|until| until > now + (allowance.burst - 1) * allowance.interval)
    }

    pub(super) fn remove(&mut self, key: K) {
        self.until.remove(&key);
    }

    pub(super) fn add(&mut self, key: K, allowance: Allowance, now: u64) {
        if self.until.len() >= BUCKETS_MAX && !self.until.contains_key(&key) {
            self.until.retain(|_, until| *until > now);
            let oldest = self.until.iter().min_by_key(|(_, until)| **until).map(|(key, _)| *key);
            if let Some(oldest) = oldest.filter(|_| self.until.len() >= BUCKETS_MAX) {
                self.until.remove(&oldest);
            }
        }
        let until = self.until.entry(key).or_default();
        let counted_max = COUNTED_MAX.max(allowance.burst);
        *until = ((*until).max(now) + allowance.interval).min(now + counted_max * allowance.interval);
    }
}

/// The addresses that have guessed, as [`client_address`] groups them.
#[derive(Debug, Default)]
pub(super) struct Guesses(Buckets<IpAddr>);

impl Guesses {
    pub(super) fn must_wait(&self, address: IpAddr, now: u64) -> bool {
        self.0.is_used_up(client_address(address), Allowance::GUESSES, now)
    }

    pub(super) fn add(&mut self, address: IpAddr, now: u64) {
        self.0.add(client_address(address), Allowance::GUESSES, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> IpAddr {
        text.parse().expect("an address")
    }

    #[test]
    fn ten_wrong_secrets_are_free_and_then_one_in_ten_seconds() {
        let (mut guesses, own) = (Guesses::default(), address("192.0.2.7"));
        for _ in 0..BURST {
            assert!(!guesses.must_wait(own, 500));
            guesses.add(own, 500);
        }
        assert!(guesses.must_wait(own, 500) && guesses.must_wait(address("::ffff:192.0.2.7"), 10_499));
        assert!(!guesses.must_wait(address("192.0.2.8"), 500) && !guesses.must_wait(own, 10_500));
        guesses.add(own, 10_500);
        assert!(guesses.must_wait(own, 10_500) && !guesses.must_wait(own, 20_500));
    }

    #[test]
    fn a_network_of_ipv6_counts_as_one_and_the_table_is_bounded() {
        let mut guesses = Guesses::default();
        (0..BURST).for_each(|_| guesses.add(address("2001:db8::1"), 0));
        assert!(
            guesses.must_wait(address("2001:db8::2:3"), 0)
                && !guesses.must_wait(address("2001:db8:0:1::1"), 0)
        );
        for number in 0..70_000 {
            guesses.add(IpAddr::V4(number.into()), 1_000);
        }
        assert_eq!(guesses.0.until.len(), BUCKETS_MAX);
    }
}
