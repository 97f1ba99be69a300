//! Bounds the new connections of a listener that wait inside one worker. The excess stays with the accept thread, where turning it
//! away costs a quarter as much.
//!
//! A worker may have as many as it has recently read in a quarter of a second, and a few more. Times are monotonic, in ms.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Connections that may wait whatever was read.
const WAITING_MIN: usize = 8;
const PERIOD_MS: u64 = 250;

#[derive(Debug, Default)]
struct Counts {
    waiting: AtomicUsize,
    /// Reads before a CONNECT. The number wraps.
    steps: AtomicUsize,
}

/// What the accept thread knows of one worker.
#[derive(Debug, Default)]
pub struct Intake {
    counts: Arc<Counts>,
    /// The start of this period, and the number of steps until then.
    period_began_at: u64,
    steps_before: usize,
    steps_of_last_period: usize,
}

impl Intake {
    /// Whether the worker can take another connection.
    pub fn has_room(&mut self, now: u64) -> bool {
        let steps = self.counts.steps.load(Ordering::Relaxed).wrapping_sub(self.steps_before);
        let elapsed = now - self.period_began_at;
        let mut recent = steps.max(self.steps_of_last_period);
        if elapsed >= PERIOD_MS {
            self.period_began_at = now;
            self.steps_before = self.steps_before.wrapping_add(steps);
            self.steps_of_last_period = (steps as u64 * PERIOD_MS / elapsed) as usize;
            recent = self.steps_of_last_period;
        }
        self.counts.waiting.load(Ordering::Relaxed) < WAITING_MIN + recent
    }

    /// The place of a connection that the worker gets now.
    pub fn place(&self) -> Place {
        let mut place = Place { counts: Arc::clone(&self.counts), is_waiting: false };
        place.set_waiting(true);
        place
    }
}

/// Counts one connection while it waits for its worker. One that waits for its client does not count.
#[derive(Debug)]
pub struct Place {
    counts: Arc<Counts>,
    is_waiting: bool,
}

impl Place {
    /// Notes whether it waits for the worker.
    pub fn set_waiting(&mut self, is_waiting: bool) {
        match (std::mem::replace(&mut self.is_waiting, is_waiting), is_waiting) {
            (false, true) => self.counts.waiting.fetch_add(1, Ordering::Relaxed),
            (true, false) => self.counts.waiting.fetch_sub(1, Ordering::Relaxed),
            _ => return,
        };
    }

    /// Notes that the worker has read from it.
    pub fn stepped(&self) {
        self.counts.steps.fetch_add(1, Ordering::Relaxed);
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.set_waiting(false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(intake: &mut Intake, now: u64) -> Vec<Place> {
        std::iter::from_fn(|| intake.has_room(now).then(|| intake.place())).collect()
    }

    #[test]
    fn a_worker_gets_more_as_it_reads_them_and_a_silent_client_takes_no_place() {
        let mut intake = Intake::default();
        let mut read_all = |now| fill(&mut intake, now).into_iter().inspect(Place::stepped).count();
        assert_eq!([0, 1, 2, 250, 100_000].map(&mut read_all), [8, 16, 32, 64, 8]);
        let mut waiting = fill(&mut intake, 200_000);
        assert!(!intake.has_room(200_000));
        waiting[0].set_waiting(false);
        assert_eq!(fill(&mut intake, 200_000).len(), 1);
    }
}
