//! The part of this node in a total of the cluster.

use super::rate::Rates;

/// The whole of a total, in the unit of quotas.
pub(super) const WHOLE: u32 = 1_000_000;
/// Time whose messages may come at once, ms. It is longer than the interval in which workers look for more.
const BURST: f64 = 75.0;
/// Part of the total that is used. With the burst it is never more than the total in any second.
const FILL: f64 = 1_000.0 / (1_000.0 + BURST);
/// A node wants a quarter more than it uses, so that it notices when its clients need more.
const HEADROOM: f64 = 1.25;

/// Shortest time over which the use is measured, ms. Reports may follow each other at once, to confirm a grant.
const MEASURED_MIN: u64 = 500;

/// Tokens of this node in one direction.
#[derive(Debug, Default)]
pub(super) struct NodeTotal {
    rates: Rates,
    /// One level for each rate.
    levels: Vec<f64>,
    refilled_at: u64,
    /// Quota, millionths.
    quota: u32,
    /// Quota after `valid_until`, unless the leader answers.
    even: u32,
    valid_until: u64,
    /// Tokens that were used since `measured_at`.
    used: u64,
    /// Whether there were too few.
    missed: bool,
    measured_at: u64,
    /// Result of the last measurement, millionths.
    wanted: u32,
}

impl NodeTotal {
    pub(super) fn follow(&mut self, rates: &Rates) {
        if self.rates != *rates {
            self.levels = vec![0.0; rates.0.len()];
            self.rates = rates.clone();
        }
    }

    /// Sets the quota, and the one that counts after `valid_until`.
    pub(super) fn set_quota(&mut self, quota: u32, even: u32, valid_until: u64) {
        (self.quota, self.even, self.valid_until) = (quota, even, valid_until);
    }

    fn part(&self, now: u64) -> f64 {
        let quota = if now > self.valid_until { self.quota.min(self.even) } else { self.quota };
        f64::from(quota) / f64::from(WHOLE) * FILL
    }

    /// Takes one of so many parts of the tokens, rounded up. The caller gives back what it does not use in this turn.
    pub(super) fn take(&mut self, parts: u64, now: u64) -> u64 {
        if self.rates.is_empty() {
            return u64::MAX;
        }
        let tokens = self.refill(now).div_ceil(parts);
        self.spend(tokens);
        tokens
    }

    /// Takes `count` tokens if there are so many. Returns how many there were.
    pub(super) fn take_exactly(&mut self, count: u64, now: u64) -> u64 {
        if self.rates.is_empty() {
            return u64::MAX;
        }
        let tokens = self.refill(now);
        self.spend(if count <= tokens { count } else { 0 });
        tokens
    }

    /// Returns the tokens that there are now.
    fn refill(&mut self, now: u64) -> u64 {
        let (part, passed) = (self.part(now), now.saturating_sub(self.refilled_at) as f64);
        // Each thread has the time at which its turn began.
        self.refilled_at = now.max(self.refilled_at);
        for (rate, level) in self.rates.0.iter().zip(&mut self.levels) {
            let speed = rate.amount as f64 / rate.period as f64 * part;
            *level = (*level + speed * passed).min((speed * BURST).max(1.0));
        }
        let tokens = self.levels.iter().copied().fold(f64::INFINITY, f64::min) as u64;
        self.missed |= tokens == 0;
        tokens
    }

    fn spend(&mut self, tokens: u64) {
        self.levels.iter_mut().for_each(|level| *level -= tokens as f64);
        self.used += tokens;
    }

    pub(super) fn give_back(&mut self, tokens: u64) {
        self.levels.iter_mut().for_each(|level| *level += tokens as f64);
        self.used = self.used.saturating_sub(tokens);
    }

    /// The quota that the clients of this node would use, by what they have used since the last call.
    pub(super) fn wanted(&mut self, now: u64) -> u32 {
        let passed = now.saturating_sub(self.measured_at);
        if passed < MEASURED_MIN && !self.missed {
            return self.wanted;
        }
        let (used, missed) = (std::mem::take(&mut self.used) as f64, std::mem::take(&mut self.missed));
        self.measured_at = now;
        let passed = passed.max(1) as f64;
        let parts = self.rates.0.iter().map(|rate| used * rate.period as f64 / (rate.amount as f64 * passed));
        let part = if missed { 1.0 } else { parts.fold(0.0, f64::max) * HEADROOM / FILL };
        self.wanted = (part.min(1.0) * f64::from(WHOLE)) as u32;
        self.wanted
    }
}
