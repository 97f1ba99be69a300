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
pub struct ConnectLimiter {
    hasher: RandomState,
    rates: Rates,
    recent: FullAt,
    /// Those that were not used since `turned_at`.
    older: FullAt,
    turned_at: u64,
}

/// Time in which a rate gives one token, us.
fn interval(rate: &Rate) -> u64 {
    (rate.period * 1_000 / rate.amount).max(1)
}

impl ConnectLimiter {
    /// Whether another connect under this name is within the limit. `now` is the monotonic time, ms.
    pub fn admits(&mut self, name: impl Hash, rates: &Rates, now: u64) -> bool {
        if self.rates != *rates {
            *self = Self { rates: rates.clone(), turned_at: now, ..Self::default() };
        }
        // Names that were not used for so long have all tokens, and need not be kept.
        let full_after = rates.0.iter().map(|rate| rate.period).max().unwrap_or(0);
        if now >= self.turned_at + full_after || self.recent.len() >= NAMES_MAX / 2 {
            self.turned_at = now;
            self.older = std::mem::take(&mut self.recent);
        }
        let (name, now) = (self.hasher.hash_one(name), now * 1_000);
        let next = |(number, rate): (u64, &Rate)| {
            let key = name.wrapping_add(number);
            let full_at = self.recent.get(&key).or_else(|| self.older.get(&key)).copied().unwrap_or(0);
            let next = full_at.max(now) + interval(rate);
            (next <= now + rate.period * 1_000).then_some((key, next))
        };
        let taken: Option<Vec<(u64, u64)>> = (0..).zip(rates.0.iter()).map(next).collect();
        let is_admitted = taken.is_some();
        self.recent.extend(taken.into_iter().flatten());
        is_admitted
    }
}

/// The part of an address that belongs to one client: a site has 2^64 addresses of IPv6.
pub fn client_address(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6((u128::from(address) >> 64 << 64).into()),
        address => address,
    }
}
