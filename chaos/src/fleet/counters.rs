//! The counts of a node's process, which its threads share.

use std::cell::Cell;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

use super::command::Status;

/// A longer turn is logged with its time, to find it in a profile.
const LOGGED_TURN: Duration = Duration::from_millis(40);

/// The counts of one round.
#[derive(Default)]
pub(super) struct Counters {
    pub(super) round: u32,
    pub(super) status: Status,
    /// A bit for each number that was received.
    pub(super) numbers: Vec<u64>,
}

pub(super) fn counters() -> MutexGuard<'static, Counters> {
    static COUNTERS: LazyLock<Mutex<Counters>> = LazyLock::new(Mutex::default);
    COUNTERS.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Counters {
    pub(super) fn receive(&mut self, round: u32, number: u32) {
        let (at, bit) = (number as usize / 64, 1 << (number % 64));
        if round == self.round {
            self.numbers.resize(self.numbers.len().max(at + 1), 0);
            self.status.received += u64::from(self.numbers[at] & bit == 0);
            self.numbers[at] |= bit;
        }
    }
}

/// Ends a turn of this thread. `longest` selects its counter.
pub(super) fn turn_ended(longest: fn(&mut Status) -> &mut u64) {
    thread_local!(static LAST: Cell<Duration> = const { Cell::new(Duration::ZERO) });
    let read = |clock| Duration::from(clock_gettime(clock).expect("Linux has this clock"));
    let now = read(ClockId::CLOCK_THREAD_CPUTIME_ID);
    let turn = now - LAST.replace(now);
    if turn > LOGGED_TURN {
        tracing::info!(thread = std::thread::current().name(), ?turn, monotonic = ?read(ClockId::CLOCK_MONOTONIC), "a long turn has ended");
    }
    let status = &mut counters().status;
    *longest(status) = (turn.as_micros() as u64).max(*longest(status));
}
