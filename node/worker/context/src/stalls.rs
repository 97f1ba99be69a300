//! Notices that a worker has stood still, as in a frozen process. What it reads next may have waited in its socket for all that time.

use super::environment::Now;

/// A gap between two calls of a worker from which on it has stood still, ms. An idle worker has a tick every 500 ms.
const GAP_MS: u64 = 1_500;
/// Time after a stall in which the worker reads what has waited, ms.
const READING_MS: u64 = 1_000;

/// The last stall of a worker.
#[derive(Debug, Default)]
pub struct Stalls {
    /// Group time of its start, ms.
    began_at: u64,
    /// Monotonic time until which input may stem from it, ms.
    read_until: u64,
}

impl Stalls {
    /// The worker is called at `now`, and was called last at `before`.
    #[inline]
    pub fn follow_clock(&mut self, before: Now, now: Now) {
        let has_run = before.monotonic > 0;
        if has_run && now.monotonic >= before.monotonic + GAP_MS {
            self.began_at = self.sent_at(before);
            self.read_until = now.monotonic + READING_MS;
        }
    }

    /// The earliest group time at which a client may have sent the bytes that are read at `now`, ms.
    #[inline]
    pub fn sent_at(&self, now: Now) -> u64 {
        if now.monotonic < self.read_until { self.began_at } else { now.group }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn input_after_a_stall_dates_from_its_start_for_a_second() {
        let at = |monotonic| Now { monotonic, group: 100_000 + monotonic };
        let mut stalls = Stalls::default();
        let mut before = Now::default();
        let calls = [5_000, 5_500, 9_000, 9_900, 12_000, 12_999, 13_000].map(|now| {
            stalls.follow_clock(std::mem::replace(&mut before, at(now)), at(now));
            stalls.sent_at(at(now)) - 100_000
        });
        assert_eq!(calls, [5_000, 5_500, 5_500, 5_500, 5_500, 5_500, 13_000]);
    }
}
