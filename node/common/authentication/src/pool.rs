//! The password-hashing pool: threads that verify passwords and signatures, so that slow checks do not block the workers.
//!
//! Fast hashes are verified first. If a client would have to wait too long for a slow one, it is refused at once, so
//! that the clients before it succeed.

use std::collections::BTreeMap;
use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use holdfast_node_access::CredentialId;
use holdfast_node_access::logins::RecentSet;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::thread_progress::{Progress, ThreadKind, WAIT_MAX};
use holdfast_node_channel::{Event, Mailbox, Secret, SecretCheck, SecretResult};

/// Priority of the threads, as a value of `nice`: lower than that of all other threads.
const NICE: i32 = 10;
/// Maximum number of passwords that wait. Each can have up to 64 KiB.
const WAITING_MAX: usize = 16_384;

/// The pool. Workers and the threads of the pool share it.
pub struct PasswordPool {
    queue: Mutex<Queue>,
    filled: Condvar,
    /// Passwords that were wrong, each with its hashes. A repeat does not count as a guess, so it must cost no hash.
    wrong: Mutex<RecentSet>,
    shared: Arc<SharedState>,
    workers: Vec<Arc<Mailbox<Event>>>,
}

/// Passwords that wait to be verified.
#[derive(Debug)]
struct Queue {
    fast: VecDeque<SecretCheck>,
    slow: VecDeque<SecretCheck>,
    /// Weak hashes, which are replaced when no client waits. Beyond [`WAITING_MAX`] that is left to a later login.
    weak: BTreeMap<CredentialId, SecretCheck>,
    /// Number of threads.
    threads: u32,
    /// Maximum time that a client may wait.
    wait_max: Duration,
    /// Moving average of the time that one slow hash takes; zero until the first one was verified.
    slow_time: Duration,
    stopping: bool,
}

impl Queue {
    fn new(threads: u32, wait_max: Duration) -> Self {
        let (fast, slow, weak) = Default::default();
        Self { fast, slow, weak, threads, wait_max, slow_time: Duration::ZERO, stopping: false }
    }

    /// Adds a password, or returns it if too many wait.
    fn push(&mut self, check: SecretCheck) -> Result<(), SecretCheck> {
        if let Secret::Rehash(found, _) = &check.secret {
            if self.weak.len() < WAITING_MAX {
                self.weak.insert(found.id.clone(), check);
            }
            return Ok(());
        }
        let is_slow = check.is_slow();
        let waiting = u32::try_from(self.slow.len()).unwrap_or(u32::MAX);
        let is_late = is_slow && self.slow_time * waiting > self.wait_max * self.threads;
        if is_late || self.fast.len() + self.slow.len() >= WAITING_MAX {
            return Err(check);
        }
        if is_slow {
            self.slow.push_back(check)
        } else {
            self.fast.push_back(check)
        }
        Ok(())
    }

    fn pop(&mut self) -> Option<SecretCheck> {
        self.fast.pop_front().or_else(|| self.slow.pop_front()).or_else(|| Some(self.weak.pop_first()?.1))
    }

    /// Updates the average time for a slow hash.
    fn measured(&mut self, time: Duration) {
        self.slow_time = if self.slow_time.is_zero() { time } else { (self.slow_time * 7 + time) / 8 };
    }
}

impl PasswordPool {
    /// Creates a pool for this number of threads, which call [`PasswordPool::run`]. No client waits much longer than
    /// `wait_max`.
    pub fn new(
        threads: u32,
        wait_max: Duration,
        workers: Vec<Arc<Mailbox<Event>>>,
        shared: Arc<SharedState>,
    ) -> Self {
        Self {
            queue: Mutex::new(Queue::new(threads, wait_max)),
            filled: Condvar::new(),
            wrong: Mutex::default(),
            shared,
            workers,
        }
    }

    /// Adds the passwords of a worker's turn to the queue.
    pub fn send(&self, batch: &mut Vec<SecretCheck>) {
        if batch.is_empty() {
            return;
        }
        let mut refused = Vec::new();
        let mut queue = self.lock();
        refused.extend(batch.drain(..).filter_map(|check| queue.push(check).err()));
        drop(queue);
        self.filled.notify_all();
        for check in refused {
            self.answer(&check, SecretResult::Busy);
        }
    }

    /// Verifies passwords until [`PasswordPool::stop`].
    pub fn run(&self) {
        // If this fails, hashing competes with delivery at equal priority.
        let _ = rustix::process::nice(NICE);
        let progress = self.shared.threads.watch(ThreadKind::Password);
        while let Some(check) = self.next(&progress) {
            // Many secrets can come at once, before the first one is known to be wrong.
            if check.stranger.is_some_and(|stranger| self.shared.logins.must_wait(stranger)) {
                self.answer(&check, SecretResult::AddressMustWait);
                continue;
            }
            let result = self.verify(&check);
            // An unknown user waits with the slow hashes. One with a fast hash must not be told from it under load.
            if result == SecretResult::Wrong && !check.is_slow() {
                self.send(&mut vec![check.without_hashes()]);
            } else {
                self.answer(&check, result);
            }
        }
    }

    fn verify(&self, check: &SecretCheck) -> SecretResult {
        let attempt = match &check.secret {
            Secret::Password { hashes, password } if check.hashes() && check.is_slow() => {
                (hashes.iter().map(|hash| hash.to_text()).collect::<Vec<_>>(), password)
            }
            _ => return check.run(),
        };
        let wrong = || self.wrong.lock().unwrap_or_else(PoisonError::into_inner);
        if wrong().contains(&attempt) {
            return SecretResult::Wrong;
        }
        let start = Instant::now();
        let result = check.run();
        self.lock().measured(start.elapsed());
        if result == SecretResult::Wrong {
            wrong().insert(&attempt);
        }
        result
    }

    /// Ends all threads. Passwords that wait are not verified.
    pub fn stop(&self) {
        self.lock().stopping = true;
        self.filled.notify_all();
    }

    fn next(&self, progress: &Progress) -> Option<SecretCheck> {
        progress.step();
        let mut queue = self.lock();
        while !queue.stopping {
            if let Some(check) = queue.pop() {
                return Some(check);
            }
            let waited = progress.idle(|| self.filled.wait_timeout(queue, WAIT_MAX));
            queue = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        None
    }

    fn answer(&self, check: &SecretCheck, result: SecretResult) {
        let connection = check.connection;
        if let Some(worker) = self.workers.get(check.worker as usize) {
            worker.send_one(Event::SecretChecked { connection, result });
        }
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_node_access::PasswordHash;
    use holdfast_node_access::logins::Stranger;
    use holdfast_node_base::routing::Routing;
    use holdfast_node_channel::{ConnectionKey, Secret};

    use super::*;

    fn check(generation: u32, hash: Option<&PasswordHash>) -> SecretCheck {
        let connection = ConnectionKey { slot: 0, generation };
        let hashes = hash.map(|hash| Arc::new(hash.clone())).into_iter().collect();
        SecretCheck {
            worker: 0,
            connection,
            secret: Secret::Password { hashes, password: Some(b"kelp"[..].into()) },
            stranger: None,
        }
    }

    fn shared() -> Arc<SharedState> {
        Arc::new(SharedState::new(Routing::new(1, 1), 1, true))
    }

    fn hashes() -> (PasswordHash, PasswordHash) {
        let fast = PasswordHash::of_generated("kelp").expect("random numbers");
        (fast, PasswordHash::of_chosen(b"kelp").expect("random numbers"))
    }

    #[test]
    fn fast_hashes_go_first_and_unknown_users_wait_with_the_slow_ones() {
        let (fast, slow) = hashes();
        let mut queue = Queue::new(1, Duration::from_secs(5));
        for one in [check(1, Some(&slow)), check(2, None), check(3, Some(&fast))] {
            queue.push(one).expect("there is room");
        }
        let order = std::iter::from_fn(|| queue.pop()).map(|check| check.connection.generation);
        assert_eq!(order.collect::<Vec<_>>(), [3, 1, 2]);
    }

    #[test]
    fn a_client_that_would_wait_too_long_is_refused() {
        let (fast, slow) = hashes();
        let mut queue = Queue::new(2, Duration::from_secs(1));
        queue.measured(Duration::from_millis(100));
        let taken = (0..100).take_while(|number| queue.push(check(*number, Some(&slow))).is_ok()).count();
        assert_eq!(taken, 21, "two threads verify 20 in a second");
        assert!(queue.push(check(0, Some(&fast))).is_ok());
    }

    #[test]
    fn passwords_are_verified_and_answered_until_the_pool_stops() {
        let (fast, slow) = hashes();
        let mailbox = Arc::new(Mailbox::blocking());
        let pool =
            Arc::new(PasswordPool::new(1, Duration::from_secs(60), vec![Arc::clone(&mailbox)], shared()));
        let thread = std::thread::spawn({
            let pool = Arc::clone(&pool);
            move || pool.run()
        });
        let with = |generation, password: Option<&[u8]>| {
            let hashes = [Arc::new(fast.clone())].into();
            let secret = Secret::Password { hashes, password: password.map(Into::into) };
            SecretCheck { secret, ..check(generation, None) }
        };
        let (wrong, missing) = (with(3, Some(b"Kelp")), with(4, None));
        pool.send(&mut vec![check(1, Some(&fast)), check(2, Some(&slow)), wrong, missing, check(5, None)]);
        let (mut events, mut answers) = (Vec::new(), Vec::new());
        while answers.len() < 5 {
            mailbox.wait(Duration::from_secs(60), &mut events);
            answers.extend(events.drain(..).map(|event| match event {
                Event::SecretChecked { connection, result } => (connection.generation, result),
                other => panic!("{other:?}"),
            }));
        }
        answers.sort_by_key(|(generation, _)| *generation);
        use SecretResult::{Correct, Wrong};
        assert_eq!(answers, [(1, Correct(0)), (2, Correct(0)), (3, Wrong), (4, Wrong), (5, Wrong)]);
        pool.stop();
        thread.join().expect("it ends");
    }

    #[test]
    fn strangers_are_not_verified_once_their_address_has_guessed_too_often() {
        let (mailbox, shared) = (Arc::new(Mailbox::blocking()), shared());
        let pool =
            PasswordPool::new(1, Duration::from_secs(60), vec![Arc::clone(&mailbox)], Arc::clone(&shared));
        let stranger = Stranger { address: [192, 0, 2, 7].into(), since: 5 };
        (0..20).for_each(|_| shared.logins.guessed(stranger));
        let (fast, _) = hashes();
        let of = |generation, stranger| SecretCheck { stranger, ..check(generation, Some(&fast)) };
        pool.send(&mut vec![of(1, Some(stranger)), of(2, None)]);
        let (mut events, mut answers) = (Vec::new(), Vec::new());
        std::thread::scope(|scope| {
            scope.spawn(|| pool.run());
            while answers.len() < 2 {
                mailbox.wait(Duration::from_secs(60), &mut events);
                answers.extend(events.drain(..).map(|event| match event {
                    Event::SecretChecked { connection, result } => (connection.generation, result),
                    other => panic!("{other:?}"),
                }));
            }
            pool.stop();
        });
        assert_eq!(answers, [(1, SecretResult::AddressMustWait), (2, SecretResult::Correct(0))]);
    }
}
