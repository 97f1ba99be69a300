//! Rules for datagrams on one link.

use std::time::Duration;

/// Identifies a rule, to remove it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RuleId {
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) number: u64,
}

/// Treatment of datagrams. The default forwards them unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rule {
    /// Drops all datagrams, including delayed ones.
    pub cut: bool,
    /// Delay of each datagram.
    pub delay: Duration,
    /// Additional random delay, at most. Datagrams may overtake each other.
    pub jitter: Duration,
    /// Dropped datagrams, per thousand.
    pub loss: u32,
    /// Duplicated datagrams, per thousand.
    pub duplicate: u32,
    /// Datagrams that are delayed by ten milliseconds, so that others overtake them, per thousand.
    pub reorder: u32,
    /// Bytes per second; 0 for no limit. Datagrams that would wait for more than half a second are dropped.
    pub rate: u64,
}

impl Rule {
    /// Drops all datagrams.
    pub const CUT: Rule = Rule {
        cut: true,
        delay: Duration::ZERO,
        jitter: Duration::ZERO,
        loss: 0,
        duplicate: 0,
        reorder: 0,
        rate: 0,
    };

    /// Combination of two rules.
    pub(super) fn and(self, other: Rule) -> Rule {
        let rates = [self.rate, other.rate];
        Rule {
            cut: self.cut || other.cut,
            delay: self.delay + other.delay,
            jitter: self.jitter + other.jitter,
            loss: self.loss.max(other.loss),
            duplicate: self.duplicate.max(other.duplicate),
            reorder: self.reorder.max(other.reorder),
            rate: rates.into_iter().filter(|rate| *rate > 0).min().unwrap_or(0),
        }
    }
}
