//! The progress of the threads that serve queues. Each marks its steps, and the watchdog finds those that have work and finish none.
//!
//! Invariant: only the time that the watchdog passes in counts, so a pause of the whole machine makes no thread stuck.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

/// Time without a step after which a thread with work is stuck.
pub const STUCK_AFTER: Duration = Duration::from_secs(30);
/// Time after which a thread without work looks again. So one that misses its wake-up, or never gets a core, is found too.
pub const WAIT_MAX: Duration = Duration::from_secs(5);
/// The lowest two bits of a counter say whether the thread waits, and whether that may last. The others count its steps.
const IS_WAITING: u64 = 1;
const IS_EXCUSED: u64 = 2;
const STEP: u64 = 4;

macro_rules! thread_kinds {
    ($($variant:ident = $name:literal,)*) => {
        /// A kind of thread that is watched.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum ThreadKind {
            $(#[doc = concat!("`", $name, "`")] $variant,)*
        }

        impl ThreadKind {
            /// All kinds.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The name of such a thread, in the system and in the API.
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }
        }
    };
}

thread_kinds! {
    Hub = "hub",
    LogWriter = "log-writer",
    Link = "link",
    Worker = "worker",
    Accept = "accept",
    Catchup = "catchup",
    History = "history",
    Password = "password",
    AuthHttp = "auth-http",
    Access = "access",
    Certificates = "certificates",
    Files = "files",
    Integration = "integration",
    Kafka = "kafka",
    KafkaRead = "kafka-read",
    KafkaOld = "kafka-old",
    Admin = "admin",
}

impl ThreadKind {
    /// Reverses [`ThreadKind::name`].
    pub fn of_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.name() == name)
    }
}

/// It has a cache line of its own, because its thread writes it in each turn.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Counter(AtomicU64);

/// The steps of one thread. Only that thread marks them. It is watched until the last clone is dropped.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<Counter>);

impl Progress {
    /// The thread has finished a step. It counts as working on the next one.
    #[inline]
    pub fn step(&self) {
        let counter = &self.0.0;
        counter.store((counter.load(Ordering::Relaxed) / STEP + 1) * STEP, Ordering::Relaxed);
    }

    /// Ends a step, and runs `wait`, which waits for work and has a timeout of some seconds.
    pub fn idle<T>(&self, wait: impl FnOnce() -> T) -> T {
        self.wait(IS_WAITING, wait)
    }

    /// Ends a step, and runs `wait`, which waits for its turn and may take any time.
    pub fn excused<T>(&self, wait: impl FnOnce() -> T) -> T {
        self.wait(IS_WAITING | IS_EXCUSED, wait)
    }

    fn wait<T>(&self, flags: u64, wait: impl FnOnce() -> T) -> T {
        self.0.0.fetch_or(flags, Ordering::Relaxed);
        let result = wait();
        self.step();
        result
    }

    /// For a thread whose work is in tasks: this task steps while none of them blocks it. A task that awaits something blocks nothing.
    pub async fn keep_stepping(self) {
        loop {
            self.step();
            tokio::time::sleep(WAIT_MAX).await;
        }
    }
}

/// A thread as the watchdog finds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ThreadState {
    /// Its kind.
    pub kind: ThreadKind,
    /// Whether it is in a step.
    pub is_working: bool,
    /// Steps since the last look.
    pub steps: u64,
    /// Time for which it has been in the same step or wait.
    step_time: Duration,
}

impl ThreadState {
    /// The time since its last step, if it is stuck.
    pub fn stuck_for(&self) -> Option<Duration> {
        (self.step_time >= STUCK_AFTER).then_some(self.step_time)
    }
}

#[derive(Debug)]
struct WatchedThread {
    counter: Weak<Counter>,
    /// The counter at the last look.
    seen: u64,
    state: ThreadState,
}

/// The threads of a node.
#[derive(Debug, Default)]
pub struct WatchedThreads(Mutex<Vec<WatchedThread>>);

impl WatchedThreads {
    /// Begins to watch a thread.
    pub fn watch(&self, kind: ThreadKind) -> Progress {
        let progress = Progress::default();
        self.watch_existing(kind, &progress);
        progress
    }

    /// The same for a thread that is older than this list.
    pub fn watch_existing(&self, kind: ThreadKind, progress: &Progress) {
        let state = ThreadState { kind, is_working: true, steps: 0, step_time: Duration::ZERO };
        self.lock().push(WatchedThread { counter: Arc::downgrade(&progress.0), seen: 0, state });
    }

    /// Compares all threads with the last look, which was `elapsed` ago.
    pub fn look(&self, elapsed: Duration) -> Vec<ThreadState> {
        let mut threads = self.lock();
        threads.retain_mut(|thread| {
            let Some(counter) = thread.counter.upgrade() else { return false };
            let value = counter.0.load(Ordering::Relaxed);
            let before = std::mem::replace(&mut thread.seen, value);
            let state = &mut thread.state;
            state.is_working = value & IS_WAITING == 0;
            state.steps = value / STEP - before / STEP;
            let is_same_step = value == before && value & IS_EXCUSED == 0;
            state.step_time = if is_same_step { state.step_time + elapsed } else { Duration::ZERO };
            true
        });
        threads.iter().map(|thread| thread.state).collect()
    }

    /// The kinds that had a stuck thread at the last look, each with its longest time.
    pub fn stuck(&self) -> Vec<(ThreadKind, Duration)> {
        let mut stuck: Vec<_> = self
            .lock()
            .iter()
            .filter_map(|thread| Some((thread.state.kind, thread.state.stuck_for()?)))
            .collect();
        stuck.sort_by_key(|(kind, time)| (*kind, std::cmp::Reverse(*time)));
        stuck.dedup_by_key(|(kind, _)| *kind);
        stuck
    }

    fn lock(&self) -> MutexGuard<'_, Vec<WatchedThread>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn stuck_after(threads: &WatchedThreads, seconds: u32, each_second: impl Fn()) -> Vec<(ThreadKind, u64)> {
        for _ in 0..seconds {
            each_second();
            threads.look(SECOND);
        }
        threads.stuck().into_iter().map(|(kind, time)| (kind, time.as_secs())).collect()
    }

    #[test]
    fn a_thread_is_stuck_after_thirty_seconds_in_one_step_until_it_finishes_that() {
        let threads = WatchedThreads::default();
        let history = threads.watch(ThreadKind::History);
        assert_eq!(stuck_after(&threads, 29, || ()), []);
        assert_eq!(stuck_after(&threads, 1, || ()), [(ThreadKind::History, 30)]);
        assert_eq!(stuck_after(&threads, 1, || history.step()), []);
    }

    #[test]
    fn a_thread_that_does_not_return_from_its_wait_for_work_is_stuck() {
        let threads = WatchedThreads::default();
        let writer = threads.watch(ThreadKind::LogWriter);
        assert_eq!(writer.idle(|| stuck_after(&threads, 31, || ())), [(ThreadKind::LogWriter, 30)]);
    }

    #[test]
    fn a_thread_that_waits_for_its_turn_or_has_ended_is_not_stuck() {
        let threads = WatchedThreads::default();
        let password = threads.watch(ThreadKind::Password);
        assert_eq!(password.excused(|| stuck_after(&threads, 100, || ())), []);
        assert_eq!(stuck_after(&threads, 31, || ()), [(ThreadKind::Password, 30)]);
        drop(password);
        assert_eq!(stuck_after(&threads, 1, || ()), []);
    }

    #[test]
    fn busy_threads_do_not_hide_a_stuck_one_of_their_kind() {
        let threads = WatchedThreads::default();
        let [busy, _first, _second] = [ThreadKind::Worker; 3].map(|kind| threads.watch(kind));
        assert_eq!(stuck_after(&threads, 100, || busy.step()), [(ThreadKind::Worker, 100)]);
    }
}
