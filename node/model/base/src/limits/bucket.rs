//! Token buckets.

use super::rate::{Rate, Rates};

/// The token bucket of one rate. A full one has as many tokens as the rate names.
#[derive(Clone, Copy, Debug)]
struct Bucket {
    rate: Rate,
    /// Tokens times the period of the rate, in ms. So a millisecond adds the number that the rate names, and nothing is
    /// rounded.
    level: i64,
    refilled_at: u64,
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

impl Bucket {
    fn new(rate: Rate, now: u64) -> Self {
        Self { rate, level: signed(rate.amount * rate.period), refilled_at: now }
    }

    fn refill(&mut self, now: u64) {
        let passed = now.saturating_sub(self.refilled_at);
        if passed > 0 {
            self.refilled_at = now;
            let full = signed(self.rate.amount * self.rate.period);
            let more = signed(passed).saturating_mul(signed(self.rate.amount));
            self.level = self.level.saturating_add(more).min(full);
        }
    }

    /// Whether there is no whole token.
    fn is_empty(&self) -> bool {
        self.level < signed(self.rate.period)
    }

    /// Time until there is a token, ms.
    fn wait(&self) -> u64 {
        let missing = signed(self.rate.period).saturating_sub(self.level);
        u64::try_from(missing).unwrap_or(0).div_ceil(self.rate.amount)
    }

    fn take(&mut self, tokens: u64) {
        self.level = self.level.saturating_sub(signed(tokens).saturating_mul(signed(self.rate.period)));
    }
}

/// The token buckets of all rates of a list. Without rates they are never exhausted.
#[derive(Clone, Debug, Default)]
pub struct Buckets {
    rates: Rates,
    buckets: Box<[Bucket]>,
}

impl Buckets {
    /// Full buckets.
    pub fn new(rates: &Rates, now: u64) -> Self {
        Self { rates: rates.clone(), buckets: rates.0.iter().map(|rate| Bucket::new(*rate, now)).collect() }
    }

    /// Follows changed rates. Equal ones keep their tokens.
    pub fn follow(&mut self, rates: &Rates, now: u64) {
        if self.rates != *rates {
            *self = Self::new(rates, now);
        }
    }

    /// Adds the tokens of the time that has passed.
    pub fn refill(&mut self, now: u64) {
        self.buckets.iter_mut().for_each(|bucket| bucket.refill(now));
    }

    /// Whether one of them has no token.
    #[inline]
    pub(crate) fn is_exhausted(&self) -> bool {
        self.buckets.iter().any(Bucket::is_empty)
    }

    /// The tokens that all buckets have.
    pub fn available(&self) -> u64 {
        self.buckets
            .iter()
            .map(|bucket| u64::try_from(bucket.level).unwrap_or(0) / bucket.rate.period)
            .min()
            .unwrap_or(u64::MAX)
    }

    /// Time until all of them have a token, ms.
    pub fn wait(&self) -> u64 {
        self.buckets.iter().map(Bucket::wait).max().unwrap_or(0)
    }

    /// Takes tokens, also more than there are: a packet is handled as a whole, and later ones wait for it.
    pub fn take(&mut self, tokens: u64) {
        self.buckets.iter_mut().for_each(|bucket| bucket.take(tokens));
    }

    /// Takes a token if there is one.
    pub(crate) fn try_take(&mut self, now: u64) -> bool {
        self.refill(now);
        let free = !self.is_exhausted();
        if free {
            self.take(1);
        }
        free
    }
}
