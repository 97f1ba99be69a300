//! The password-hashing pool: threads that verify passwords and signatures, so that slow checks do not block the workers.
//!
//! Fast hashes are verified first. If a client would have to wait too long for a slow one, it is refused at once, so
//! that the clients before it succeed. Nothing is verified for a client that has left.

use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use holdfast_node_access::CredentialId;
use holdfast_node_access::logins::RecentSet;
use holdfast_node_base::clock::thread_cpu_time;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::thread_progress::{Progress, ThreadKind, WAIT_MAX};
use holdfast_node_channel::waiting_room::{Waiting, WaitingRoom};
use holdfast_node_channel::{Event, Mailbox, Secret, SecretCheck, SecretResult};

use crate::guessing::GUESSER_INTERVAL;

/// The longest wait of a first attempt. If it is wrong, it must be refused when an unknown name would be, which is not checked.
const FIRST_ATTEMPT_WAIT_MAX: Duration = Duration::from_millis(GUESSER_INTERVAL / 4);
/// Priority of the threads, as a value of `nice`: lower than that of all other threads.
const NICE: i32 = 10;
/// Maximum number of passwords that wait. Each can have up to 64 KiB.
const WAITING_MAX: usize = 16_384;
/// Time between two searches for the passwords of clients that have left, ms.
const SWEEP_INTERVAL_MS: u64 = 250;
/// While the pool is behind, new TLS handshakes get this part of its CPU time. They would mostly be for clients that give up here,
/// but a client that needs no hash must still get in.
const HANDSHAKE_SHARE_DIVISOR: u32 = 4;
/// The most CPU time that handshakes can save up.
const HANDSHAKE_CREDIT_MAX: Duration = Duration::from_millis(250);

/// The pool. Workers and the threads of the pool share it.
pub struct PasswordPool {
    queue: Mutex<Queue>,
    filled: Condvar,
    /// Passwords that were wrong, each with its hashes. A repeat does not count as a guess, so it must cost no hash.
    wrong: Mutex<RecentSet>,
    shared: Arc<SharedState>,
    workers: Vec<Arc<Mailbox<Event>>>,
    started: Instant,
}

/// Passwords that wait to be verified. Times are ms since the start of the pool.
#[derive(Debug)]
struct Queue {
    fast: WaitingRoom<SecretCheck>,
    slow: WaitingRoom<SecretCheck>,
    swept_at: u64,
    /// Weak hashes, which are replaced when no client waits. Beyond [`WAITING_MAX`] that is left to a later login.
    weak: BTreeMap<CredentialId, SecretCheck>,
    /// Number of threads.
    threads: u32,
    /// Maximum time that a client may wait.
    wait_max: Duration,
    /// Moving average of the time that one slow hash takes; zero until the first one was verified.
    slow_time: Duration,
    /// CPU time that TLS handshakes have got and have used while the pool was behind.
    handshake_credit: Duration,
    handshake_debit: Duration,
    stopping: bool,
}

impl Queue {
    fn new(threads: u32, wait_max: Duration) -> Self {
        Self {
            fast: WaitingRoom::default(),
            slow: WaitingRoom::default(),
            swept_at: 0,
            weak: BTreeMap::new(),
            threads,
            wait_max,
            slow_time: Duration::ZERO,
            handshake_credit: Duration::ZERO,
            handshake_debit: Duration::ZERO,
            stopping: false,
        }
    }

    /// Adds a password, or returns it if too many wait.
    fn push(&mut self, check: SecretCheck, now: u64) -> Result<(), SecretCheck> {
        if let Secret::Rehash(found, _) = &check.secret {
            if self.weak.len() < WAITING_MAX {
                self.weak.insert(found.id.clone(), check);
            }
            return Ok(());
        }
        self.sweep(now);
        let is_slow = check.is_slow();
        let waiting = u32::try_from(self.slow.len()).unwrap_or(u32::MAX);
        let wait_max = if is_first_attempt(&check) { FIRST_ATTEMPT_WAIT_MAX } else { self.wait_max };
        let is_late = is_slow && self.slow_time * waiting > wait_max * self.threads;
        if is_late || self.fast.len() + self.slow.len() >= WAITING_MAX {
            return Err(check);
        }
        let room = if is_slow { &mut self.slow } else { &mut self.fast };
        room.push(check, now);
        Ok(())
    }

    fn pop(&mut self, now: u64) -> Option<SecretCheck> {
        self.sweep(now);
        let mut waiting = std::iter::from_fn(|| self.fast.pop(now).or_else(|| self.slow.pop(now)));
        let awaited = waiting.find(is_awaited).map(|waiting| waiting.item);
        awaited.or_else(|| Some(self.weak.pop_first()?.1))
    }

    /// Removes the passwords of clients that have left, so that they keep no other out.
    fn sweep(&mut self, now: u64) {
        if now >= self.swept_at + SWEEP_INTERVAL_MS {
            self.swept_at = now;
            self.fast.retain(is_awaited);
            self.slow.retain(is_awaited);
        }
    }

    fn is_behind(&self, now: u64) -> bool {
        self.fast.is_behind(now) || self.slow.is_behind(now)
    }

    fn allows_handshake(&self, now: u64) -> bool {
        !self.is_behind(now) || self.handshake_debit <= self.handshake_credit
    }

    fn charge_handshake(&mut self, cpu: Duration, now: u64) {
        if self.is_behind(now) {
            self.handshake_debit += cpu;
        }
    }

    /// Gives handshakes their part of the CPU time of a check.
    fn credit_handshakes(&mut self, cpu: Duration) {
        let credit = self.handshake_credit + cpu / HANDSHAKE_SHARE_DIVISOR;
        self.handshake_credit = credit.min(self.handshake_debit + HANDSHAKE_CREDIT_MAX);
    }

    /// Updates the average time for a slow hash.
    fn measured(&mut self, time: Duration) {
        self.slow_time = if self.slow_time.is_zero() { time } else { (self.slow_time * 7 + time) / 8 };
    }
}

fn is_first_attempt(check: &SecretCheck) -> bool {
    check.stranger.is_some_and(|stranger| stranger.is_first_attempt)
}

fn is_awaited(check: &Waiting<SecretCheck>) -> bool {
    check.item.attempt.strong_count() > 0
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
            started: Instant::now(),
        }
    }

    /// Adds the passwords of a worker's turn to the queue.
    pub fn send(&self, batch: &mut Vec<SecretCheck>) {
        if batch.is_empty() {
            return;
        }
        let mut refused = Vec::new();
        let mut queue = self.lock();
        let now = self.now();
        refused.extend(batch.drain(..).filter_map(|check| queue.push(check, now).err()));
        drop(queue);
        self.filled.notify_all();
        for check in refused {
            self.answer(&check, SecretResult::Busy);
        }
    }

    /// Whether a worker may begin a TLS handshake, or has to leave the CPU to the clients that wait here.
    pub fn allows_handshake(&self) -> bool {
        self.lock().allows_handshake(self.now())
    }

    /// Number of fast checks that wait. Their clients will be at the hub in a moment.
    pub fn fast_checks(&self) -> usize {
        self.lock().fast.len()
    }

    /// Notes the CPU time of the first step of a TLS handshake.
    pub fn charge_handshake(&self, cpu: Duration) {
        self.lock().charge_handshake(cpu, self.now());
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
            let cpu_before = thread_cpu_time();
            let result = self.verify(&check);
            self.lock().credit_handshakes(thread_cpu_time().saturating_sub(cpu_before));
            // An unknown user waits with the slow hashes. One with a fast hash must not be told from it under load.
            // Beside a first attempt, an unknown user does not wait at all.
            if result == SecretResult::Wrong && !check.is_slow() && !is_first_attempt(&check) {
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
            if let Some(check) = queue.pop(self.now()) {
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

    fn now(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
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

    static PATIENT: std::sync::LazyLock<Arc<()>> = std::sync::LazyLock::new(Arc::default);

    fn check(generation: u32, hash: Option<&PasswordHash>) -> SecretCheck {
        let connection = ConnectionKey { slot: 0, generation };
        let hashes = hash.map(|hash| Arc::new(hash.clone())).into_iter().collect();
        SecretCheck {
            worker: 0,
            connection,
            secret: Secret::Password { hashes, password: Some(b"kelp"[..].into()) },
            stranger: None,
            attempt: Arc::downgrade(&PATIENT),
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
            queue.push(one, 0).expect("there is room");
        }
        let order = std::iter::from_fn(|| queue.pop(0)).map(|check| check.connection.generation);
        assert_eq!(order.collect::<Vec<_>>(), [3, 1, 2]);
    }

    #[test]
    fn a_client_that_would_wait_too_long_is_refused() {
        let (fast, slow) = hashes();
        let mut queue = Queue::new(2, Duration::from_secs(1));
        queue.measured(Duration::from_millis(100));
        let taken = (0..100).take_while(|number| queue.push(check(*number, Some(&slow)), 0).is_ok()).count();
        assert_eq!(taken, 21, "two threads verify 20 in a second");
        assert!(queue.push(check(0, Some(&fast)), 0).is_ok());
    }

    #[test]
    fn clients_that_have_left_cost_no_hash_and_keep_nobody_out() {
        let (_, slow) = hashes();
        let mut queue = Queue::new(1, Duration::from_secs(1));
        queue.measured(Duration::from_millis(100));
        let impatient = Arc::default();
        let of_impatient = || SecretCheck { attempt: Arc::downgrade(&impatient), ..check(1, Some(&slow)) };
        while queue.push(of_impatient(), 0).is_ok() {}
        drop(impatient);
        queue.push(check(2, Some(&slow)), 300).expect("there is room again");
        let left = SecretCheck { attempt: std::sync::Weak::new(), ..check(3, Some(&slow)) };
        queue.push(left, 300).expect("there is room");
        let verified = std::iter::from_fn(|| queue.pop(301)).map(|check| check.connection.generation);
        assert_eq!(verified.collect::<Vec<_>>(), [2]);
    }

    #[test]
    fn while_the_pool_is_behind_handshakes_get_a_quarter_of_its_cpu_time() {
        let (_, slow) = hashes();
        let mut queue = Queue::new(1, Duration::from_secs(60));
        queue.push(check(1, Some(&slow)), 0).expect("there is room");
        let handshakes = |queue: &mut Queue, now| {
            let mut count = 0;
            while count < 1_000 && queue.allows_handshake(now) {
                queue.charge_handshake(Duration::from_millis(2), now);
                count += 1;
            }
            count
        };
        assert_eq!(handshakes(&mut queue, 499), 1_000);
        assert_eq!(handshakes(&mut queue, 500), 1);
        queue.credit_handshakes(Duration::from_millis(80));
        assert_eq!(handshakes(&mut queue, 600), 10);
        queue.pop(700).expect("it has waited");
        assert_eq!(handshakes(&mut queue, 700), 1_000);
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
    fn a_first_attempt_does_not_wait_as_long_as_other_passwords() {
        let (_, slow) = hashes();
        let mut queue = Queue::new(1, Duration::from_secs(60));
        queue.measured(Duration::from_millis(100));
        let stranger = Stranger { is_first_attempt: true, ..Stranger::new([192, 0, 2, 7].into(), 0) };
        let first = |generation| SecretCheck { stranger: Some(stranger), ..check(generation, Some(&slow)) };
        assert_eq!((0..10).filter(|generation| queue.push(first(*generation), 0).is_ok()).count(), 3);
        assert!(queue.push(check(10, Some(&slow)), 0).is_ok());
    }

    #[test]
    fn strangers_are_not_verified_once_their_address_has_guessed_too_often() {
        let (mailbox, shared) = (Arc::new(Mailbox::blocking()), shared());
        let pool =
            PasswordPool::new(1, Duration::from_secs(60), vec![Arc::clone(&mailbox)], Arc::clone(&shared));
        let stranger = Stranger::new([192, 0, 2, 7].into(), 5);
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
