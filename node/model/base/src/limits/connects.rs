//! Connects by client id and by address.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};
use std::net::IpAddr;

use foldhash::fast::FixedState;

use super::rate::{Rate, Rates};

/// Names that are kept for one kind of limit, at most. The oldest are forgotten first.
const NAMES_MAX: usize = 100_000;

/// By hash of a name and one rate: time at which all tokens are there again, us.
type FullAt = HashMap<u64, u64, FixedState>;

/// Connects by client id or by address. Names are kept as a hash with a random key, so that nobody can choose a name that uses up
/// the tokens of another. A name costs some 20 bytes: each idle client has one.
#[derive(Debug, Default)]
pub(crate) struct ConnectLimiter {
    hasher: RandomState,
    rates: Rates,
    recent: FullAt,
    /// Those that were not used since `turned_at`.
    older: FullAt,
    turned_at: u64,
    /// The furthest that a token was taken ahead of its time, ms.
    longest_wait: u64,
}

/// Time in which a rate gives one token, us.
fn interval(rate: &Rate) -> u64 {
    (rate.period * 1_000 / rate.amount).max(1)
}

impl ConnectLimiter {
    /// Whether another connect under this name is within the limit. `now` is the monotonic time, ms.
    pub(crate) fn admits(&mut self, name: impl Hash, rates: &Rates, now: u64) -> bool {
        self.reserve(name, rates, now, 0).is_some()
    }

    /// Takes the next token of this name, if it comes within `wait_max`. Returns the time until then. All times are in ms.
    pub(super) fn reserve(&mut self, name: impl Hash, rates: &Rates, now: u64, wait_max: u64) -> Option<u64> {
        if self.rates != *rates {
            *self = Self { rates: rates.clone(), turned_at: now, ..Self::default() };
        }
        // Names that were not used for so long have all tokens, and need not be kept.
        let full_after = rates.0.iter().map(|rate| rate.period).max().unwrap_or(0) + self.longest_wait;
        if now >= self.turned_at + full_after || self.recent.len() >= NAMES_MAX / 2 {
            self.turned_at = now;
            self.older = std::mem::take(&mut self.recent);
        }
        let name = self.hasher.hash_one(name);
        let now = now * 1_000;
        let mut due = now;
        let mut taken = Vec::new();
        for (number, rate) in (0..).zip(rates.0.iter()) {
            let key = name.wrapping_add(number);
            let full_at = self.recent.get(&key).or_else(|| self.older.get(&key)).copied().unwrap_or(0);
            let next = full_at.max(now) + interval(rate);
            due = due.max(next.saturating_sub(rate.period * 1_000));
            taken.push((key, next));
        }
        let wait = (due - now).div_ceil(1_000);
        if wait > wait_max {
            return None;
        }
        self.longest_wait = self.longest_wait.max(wait);
        self.recent.extend(taken);
        Some(wait)
    }
}

/// Connects after a DISCONNECT that count as orderly. More than one, because a worker may read the next CONNECT of a client
/// before another worker has read its DISCONNECT.
const ORDERLY_CONNECTS: u8 = 8;

/// The clients that have lately sent a DISCONNECT. Two clients that take a session from each other send none.
#[derive(Debug, Default)]
pub(super) struct OrderlyClients {
    hasher: RandomState,
    /// By hash of a name: the connects that still count as orderly.
    recent: HashMap<u64, u8, FixedState>,
    /// The names that are forgotten when `recent` is full again.
    older: HashMap<u64, u8, FixedState>,
}

impl OrderlyClients {
    pub(super) fn disconnected(&mut self, name: impl Hash) {
        if self.recent.len() >= NAMES_MAX / 2 {
            self.older = std::mem::take(&mut self.recent);
        }
        self.recent.insert(self.hasher.hash_one(name), ORDERLY_CONNECTS);
    }

    /// Counts a connect, and returns whether it is orderly.
    pub(super) fn take_connect(&mut self, name: impl Hash) -> bool {
        let key = self.hasher.hash_one(name);
        let left = self.recent.get_mut(&key).or_else(|| self.older.get_mut(&key));
        let Some(left) = left.filter(|left| **left > 0) else { return false };
        *left -= 1;
        true
    }
}

/// The part of an address that belongs to one client: a site has 2^64 addresses of IPv6.
pub fn client_address(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6((u128::from(address) >> 64 << 64).into()),
        address => address,
    }
}
