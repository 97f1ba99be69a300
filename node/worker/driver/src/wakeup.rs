//! Lets other threads end the wait of a worker. That costs a system call only while the worker sleeps.

use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};
use std::time::Duration;

use holdfast_node_channel::Wake;

const AWAKE: u8 = 0;
/// Its next wait ends at once.
const WOKEN: u8 = 1;
const PARKED: u8 = 2;
const POLLING: u8 = 3;

/// Wakes the thread of one worker. Only that thread may wait.
#[derive(Clone, Default)]
pub struct Wakeup(Arc<Sleeper>);

#[derive(Default)]
struct Sleeper {
    state: AtomicU8,
    /// Each is set before the state that needs it.
    thread: OnceLock<Thread>,
    poller: OnceLock<mio::Waker>,
}

impl Wake for Wakeup {
    fn wake(&self) {
        match self.0.state.swap(WOKEN, Ordering::SeqCst) {
            PARKED => self.0.thread.wait().unpark(),
            POLLING => self.0.poller.wait().wake().expect("an eventfd accepts each write"),
            _ => {}
        }
    }
}

impl Wakeup {
    /// Sleeps for at most `time`. Returns whether the thread was woken since its last wait.
    pub fn park(&self, time: Duration) -> bool {
        self.0.thread.get_or_init(thread::current);
        let ((), is_woken) = self.sleep(PARKED, time, thread::park_timeout);
        is_woken
    }

    pub(crate) fn set_poller(&self, waker: mio::Waker) {
        self.0.poller.set(waker).expect("a worker has one poller");
    }

    /// The same for a thread that sleeps in its poller. `poll` gets the time, which is zero if the thread is woken already.
    pub(crate) fn poll<T>(&self, time: Duration, poll: impl FnOnce(Duration) -> T) -> (T, bool) {
        self.sleep(POLLING, time, poll)
    }

    fn sleep<T>(&self, state: u8, time: Duration, sleep: impl FnOnce(Duration) -> T) -> (T, bool) {
        let fall_asleep = || self.0.state.compare_exchange(AWAKE, state, Ordering::SeqCst, Ordering::SeqCst);
        let may_sleep = !time.is_zero() && fall_asleep().is_ok();
        let result = sleep(if may_sleep { time } else { Duration::ZERO });
        (result, self.0.state.swap(AWAKE, Ordering::SeqCst) == WOKEN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::poller::Poller;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[test]
    fn a_wake_up_before_the_wait_ends_it_once() {
        let wakeup = Wakeup::default();
        wakeup.wake();
        assert_eq!([HOUR, Duration::ZERO].map(|time| wakeup.park(time)), [true, false]);
    }

    #[test]
    fn another_thread_ends_a_pause_and_a_wait_for_sockets() {
        let wakeup = Wakeup::default();
        let mut poller = Poller::new(wakeup.clone()).unwrap();
        for (pause, state) in [(HOUR, PARKED), (Duration::ZERO, POLLING)] {
            thread::scope(|scope| {
                scope.spawn(|| {
                    while wakeup.0.state.load(Ordering::SeqCst) != state {
                        thread::yield_now();
                    }
                    wakeup.wake();
                });
                // The end of the scope before may have left an unpark behind.
                while !poller.wait(pause, HOUR).unwrap() {}
            });
        }
        assert!(!wakeup.park(Duration::ZERO));
    }
}
