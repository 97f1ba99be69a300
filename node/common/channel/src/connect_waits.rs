//! How long clients wait before their CONNECT is read, or try in vain. A worker adds it to the waits that it measures itself.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Time within which a device that has given up tries again, ms.
const RETRY_MAX_MS: u64 = 5_000;

/// Times are monotonic, in ms.
#[derive(Debug, Default)]
pub struct ConnectWaits(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The longest wait since the last [`ConnectWaits::take_earliest`], by its start.
    earliest: Option<u64>,
    attempts: Option<FailedAttempts>,
}

/// Attempts that were given up one after the other. A device that tries again waits for all of them together.
#[derive(Clone, Copy, Debug)]
struct FailedAttempts {
    since: u64,
    last_left_at: u64,
}

impl ConnectWaits {
    /// Notes that a client waits since this time.
    pub fn note_waiting(&self, since: u64) {
        let mut state = self.lock();
        state.earliest = Some(state.earliest.map_or(since, |earliest| earliest.min(since)));
    }

    /// Notes that a client has given up which had waited since this time.
    pub fn note_left(&self, since: u64, now: u64) {
        let mut state = self.lock();
        let earlier = state.attempts.filter(|attempts| since <= attempts.last_left_at + RETRY_MAX_MS);
        let since = earlier.map_or(since, |attempts| attempts.since.min(since));
        state.attempts = Some(FailedAttempts { since, last_left_at: now });
        drop(state);
        self.note_waiting(since);
    }

    /// The start of the longest wait that was noted since the last call.
    pub fn take_earliest(&self) -> Option<u64> {
        self.lock().earliest.take()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempts_that_follow_each_other_are_one_wait_and_a_later_one_is_another() {
        let waits = ConnectWaits::default();
        waits.note_left(1_000, 6_000);
        assert_eq!([waits.take_earliest(), waits.take_earliest()], [Some(1_000), None]);
        waits.note_left(7_000, 12_000);
        waits.note_waiting(11_000);
        assert_eq!(waits.take_earliest(), Some(1_000));
        waits.note_left(17_001, 19_000);
        assert_eq!(waits.take_earliest(), Some(17_001));
    }
}
