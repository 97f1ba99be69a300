//! Order of the faults: each one alone, then all pairs, with pauses between them. The seed decides it.

use std::time::Duration;

use holdfast_chaos_net::seed::Seed;

use super::context::random_duration;
use super::nemesis::{Nemesis, UNPAIRED};

/// Faults that are injected together.
pub(super) struct Round {
    pub(super) nemeses: Vec<Nemesis>,
    pub(super) duration: Duration,
    /// Pause after the recovery.
    pub(super) pause: Duration,
    /// Seed of the targets and details of the faults.
    pub(super) seed: Seed,
}

/// An endless sequence of rounds.
pub(super) struct Schedule {
    nemeses: Vec<Nemesis>,
    /// Rounds that are left of the current pass, last first.
    remaining: Vec<Vec<Nemesis>>,
    pairs: bool,
    seed: Seed,
}

impl Schedule {
    pub(super) fn new(nemeses: Vec<Nemesis>, seed: Seed) -> Schedule {
        Schedule { nemeses, remaining: Vec::new(), pairs: false, seed }
    }

    /// The next round; `None` if no fault can be injected.
    pub(super) fn next(&mut self) -> Option<Round> {
        if self.remaining.is_empty() {
            self.refill();
        }
        let nemeses = self.remaining.pop()?;
        // From shorter than an election to longer than a lease.
        let duration = match self.seed.below(3) {
            0 => random_duration(&mut self.seed, 100, 1500),
            1 => random_duration(&mut self.seed, 1500, 5000),
            _ => random_duration(&mut self.seed, 5000, 12_000),
        };
        let pause = random_duration(&mut self.seed, 500, 3000);
        Some(Round { nemeses, duration, pause, seed: self.seed.branch() })
    }

    /// Begins the next pass: all faults alone, or all pairs, alternately.
    fn refill(&mut self) {
        let all: Vec<Nemesis> =
            self.nemeses.iter().copied().filter(|nemesis| !UNPAIRED.contains(&nemesis.name)).collect();
        if self.pairs && all.len() > 1 {
            let pairs = (0..all.len()).flat_map(|one| (one + 1..all.len()).map(move |other| (one, other)));
            self.remaining = pairs.map(|(one, other)| vec![all[one], all[other]]).collect();
        } else {
            self.remaining = self.nemeses.iter().map(|nemesis| vec![*nemesis]).collect();
        }
        self.pairs = !self.pairs;
        for last in (1..self.remaining.len()).rev() {
            let other = self.seed.below(last as u64 + 1) as usize;
            self.remaining.swap(last, other);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::nemesis;
    use super::*;

    fn names(seed: u64, rounds: usize) -> Vec<Vec<&'static str>> {
        let mut schedule = Schedule::new(nemesis::ALL[..4].to_vec(), Seed::new(seed));
        let next = || schedule.next().map(|round| round.nemeses.iter().map(|nemesis| nemesis.name).collect());
        std::iter::from_fn(next).take(rounds).collect()
    }

    #[test]
    fn each_fault_is_scheduled_alone_and_then_every_pair() {
        let rounds = names(1, 10);
        let alone: BTreeSet<_> = rounds[..4].iter().flatten().collect();
        let pairs: BTreeSet<BTreeSet<_>> = rounds[4..].iter().map(|pair| pair.iter().collect()).collect();
        assert_eq!(alone.len(), 4);
        assert!(pairs.len() == 6 && pairs.iter().all(|pair| pair.len() == 2), "{pairs:?}");
    }

    #[test]
    fn the_seed_decides_the_order_of_faults() {
        assert_eq!(names(7, 30), names(7, 30));
        assert_ne!(names(7, 30), names(8, 30));
    }
}
