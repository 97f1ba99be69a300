//! The scheduler of an integration: order, batches and retries. It is pure: messages, results and time go in, requests
//! come out. Times are those of the monotonic clock.
//!
//! Invariant: an ordering key is in one request, or delayed, or parked, or ready; its messages leave in the order of their arrival.
//! Only a poison check and the probe of a parked key send a message before an earlier one, which has failed.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::time::Duration;

use foldhash::fast::RandomState;
use holdfast_node_integration::failure::{Failure, FailureKind};
use holdfast_node_integration::settings::{DeadLetterAction, ScheduleSettings};

use crate::refusal_streak::fills_window;
use parking::Parking;
use poison::{PoisonChecks, Suspicion};

mod parking;
mod poison;
#[cfg(test)]
mod tests;

/// Longest delay that a target can ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(600);
/// Time between two dead letters while the target takes no message at all.
const BLOCKED_MAX: Duration = Duration::from_secs(3_600);
/// Dead letters that need not wait so long if the window is full. They show whether the messages behind them pass.
const TRIALS_MAX: u32 = 8;

/// A message in the scheduler.
#[derive(Debug)]
pub(crate) struct Item<T> {
    pub(crate) message: T,
    /// Hash of its ordering key. Keys with the same hash share their order, which does no harm.
    pub(crate) key: u64,
    bytes: usize,
    arrived: Duration,
    pub(crate) expires_at: Option<Duration>,
    /// Size of the largest batch that it may join. A failure halves it.
    batch_max: usize,
    /// Requests that had succeeded or were under way when this message first failed alone, or as possible poison.
    successes_before: Option<u64>,
    attempts: Option<Box<Attempts>>,
    suspicion: Suspicion,
    /// The publisher for which its refusal counts; `None`: a refusal is final.
    pub(crate) publisher: Option<u64>,
    /// Whether it waits although the target has refused it.
    is_refused: bool,
}

/// Failed requests that had only one message.
#[derive(Debug)]
struct Attempts {
    all: u32,
    /// Those before which the target had taken another message.
    counted: u32,
    first_at: Duration,
    /// Successful requests of the integration at the last attempt.
    successes: Option<u64>,
}

impl<T> Item<T> {
    pub(crate) fn new(message: T, key: u64, bytes: usize, arrived: Duration) -> Self {
        Self {
            message,
            key,
            bytes,
            arrived,
            expires_at: None,
            batch_max: usize::MAX,
            successes_before: None,
            attempts: None,
            suspicion: Suspicion::default(),
            publisher: None,
            is_refused: false,
        }
    }

    /// Failed requests that had only this message.
    pub(crate) fn attempts(&self) -> u32 {
        self.attempts.as_ref().map_or(0, |attempts| attempts.all).max(self.suspicion.failures)
    }
}

/// A batch for the target. The caller gives it back with its result.
#[derive(Debug)]
pub(crate) struct Request<T> {
    /// At least one message. Those of one key follow each other.
    pub(crate) items: Vec<Item<T>>,
    /// Whether it tries a target that has failed.
    is_probe: bool,
    /// The messages that have failed in this poison check, the suspect first. `None`: it is no check.
    pub(crate) overtaken: Option<Vec<(Item<T>, Failure)>>,
    /// For the probe of a parked key: the place of its message in the queue.
    parked_place: Option<usize>,
    /// Whether it began while a key was parked.
    follows_parking: bool,
}

/// A failure of the target as a whole.
#[derive(Debug, Default)]
struct Outage {
    failures: u32,
    probe_at: Duration,
    is_probing: bool,
}

/// The scheduler of one run.
#[derive(Debug)]
pub(crate) struct Scheduler<T> {
    settings: ScheduleSettings,
    /// Waiting messages of each key. A key in a request has a queue too, which may be empty.
    queues: HashMap<u64, VecDeque<Item<T>>, RandomState>,
    ready: VecDeque<u64>,
    delayed: BTreeSet<(Duration, u64)>,
    under_way: usize,
    successes: u64,
    /// Messages of a full window.
    window: usize,
    /// Messages that were given up since the last success, and the time of the last one.
    given_up: u32,
    given_up_at: Duration,
    outage: Option<Outage>,
    parking: Parking,
    checks: PoisonChecks,
    /// The next request of the running poison check. It counts as under way.
    check_request: Option<Request<T>>,
    /// A dead letter holds the integration.
    is_stopped: bool,
    /// State of the jitter.
    random: u64,
    /// Messages that have expired. The caller takes them.
    pub(crate) expired: Vec<T>,
}

impl<T> Scheduler<T> {
    pub(crate) fn new(settings: ScheduleSettings, window: u16, seed: u64) -> Self {
        Self {
            settings,
            queues: HashMap::default(),
            ready: VecDeque::new(),
            delayed: BTreeSet::new(),
            under_way: 0,
            successes: 0,
            window: window.into(),
            given_up: 0,
            given_up_at: Duration::ZERO,
            outage: None,
            parking: Parking::default(),
            checks: PoisonChecks::default(),
            check_request: None,
            is_stopped: false,
            random: seed,
            expired: Vec::new(),
        }
    }

    /// Adds a message behind the others of its key.
    pub(crate) fn push(&mut self, item: Item<T>) {
        let queue = self.queues.entry(item.key).or_insert_with(|| {
            self.ready.push_back(item.key);
            VecDeque::with_capacity(1)
        });
        queue.push_back(item);
    }

    /// The next request that may start now.
    pub(crate) fn next_request(&mut self, now: Duration) -> Option<Request<T>> {
        if self.check_request.is_some() {
            return self.check_request.take();
        }
        if let Some(probe) = self.next_parked_probe(now) {
            return Some(probe);
        }
        while self.delayed.first().is_some_and(|(due, _)| *due <= now) {
            self.ready.push_front(self.delayed.pop_first()?.1);
        }
        self.ready_at().filter(|at| *at <= now)?;
        let items = Some(self.take_batch(now)).filter(|items| !items.is_empty())?;
        self.under_way += 1;
        if let Some(outage) = &mut self.outage {
            outage.is_probing = true;
        }
        let Item { key, suspicion, .. } = items[0];
        let is_check = suspicion.failures > 0
            && !self.queues[&key].is_empty()
            && self.checks.try_begin(suspicion, &self.settings, now);
        Some(Request {
            items,
            is_probe: self.outage.is_some(),
            overtaken: is_check.then(Vec::new),
            parked_place: None,
            follows_parking: self.parking.round_at().is_some(),
        })
    }

    /// Time at which [`Scheduler::next_request`] is due, unless a message or a result comes before.
    pub(crate) fn wake_at(&self) -> Option<Duration> {
        if self.check_request.is_some() {
            return Some(Duration::ZERO);
        }
        self.delayed
            .first()
            .map(|(due, _)| *due)
            .into_iter()
            .chain(self.ready_at())
            .chain(self.parked_probe_at())
            .min()
    }

    /// Time of the next attempt after a failure; `None`: no message waits for one.
    pub(crate) fn retry_at(&self) -> Option<Duration> {
        let probe_at = self.outage.as_ref().map(|outage| outage.probe_at);
        probe_at.or(self.delayed.first().map(|(due, _)| *due)).or(self.parking.round_at())
    }

    /// Time from which the ready keys may be sent; `None`: there are none, or no request may start.
    fn ready_at(&self) -> Option<Duration> {
        let ScheduleSettings { concurrency, messages_max, bytes_max, wait, .. } = self.settings;
        if self.is_stopped || self.ready.is_empty() || self.under_way >= concurrency {
            return None;
        }
        if let Some(outage) = &self.outage {
            return (!outage.is_probing).then_some(outage.probe_at);
        }
        let (mut bytes, mut oldest) = (0, Duration::MAX);
        for (count, item) in (1..).zip(self.ready.iter().flat_map(|key| &self.queues[key])) {
            bytes += item.bytes;
            oldest = oldest.min(item.arrived);
            if wait.is_zero() || count >= messages_max || bytes >= bytes_max || item.batch_max < messages_max
            {
                return Some(Duration::ZERO);
            }
        }
        Some(oldest + wait)
    }

    fn take_batch(&mut self, now: Duration) -> Vec<Item<T>> {
        let (mut items, mut bytes, mut limit) = (Vec::new(), 0, self.settings.messages_max);
        while let Some(key) = self.ready.pop_front() {
            let queue = self.queues.get_mut(&key).expect("a ready key has a queue");
            let before = items.len();
            while let Some(item) = queue.front() {
                let fits =
                    items.len() < limit.min(item.batch_max) && bytes + item.bytes <= self.settings.bytes_max;
                if item.expires_at.is_some_and(|at| at <= now) {
                    self.expired.extend(queue.pop_front().map(|item| item.message));
                } else if fits || items.is_empty() {
                    bytes += item.bytes;
                    limit = limit.min(item.batch_max);
                    items.extend(queue.pop_front());
                } else {
                    if items.len() == before {
                        self.ready.push_front(key);
                    }
                    return items;
                }
            }
            if items.len() == before {
                self.queues.remove(&key);
            }
        }
        items
    }

    /// The target has taken the messages of a request. Those that it has overtaken are dead letters now.
    pub(crate) fn succeeded(&mut self, request: &Request<T>) {
        self.under_way -= 1;
        self.successes += 1;
        self.given_up = 0;
        self.end_parking(request);
        self.checks.succeeded(request.items[0].suspicion, request.overtaken.is_some());
        self.outage.take_if(|_| request.is_probe);
        for same in request.items.chunk_by(|one, other| one.key == other.key) {
            self.release(same[0].key);
        }
    }

    /// A request has failed. Returns its message if that is a dead letter now.
    ///
    /// `same_destination` says whether two messages have the same topic and URL.
    pub(crate) fn failed(
        &mut self,
        mut request: Request<T>,
        failure: &Failure,
        now: Duration,
        same_destination: impl Fn(&T, &T) -> bool,
    ) -> Option<Item<T>> {
        if let Some(place) = request.parked_place {
            return self.parked_probe_failed(request.items.pop()?, place, failure, now);
        }
        if let [item] = &mut request.items[..] {
            item.suspicion.count(failure);
        }
        let Some(mut failed) = request.overtaken.take() else { return self.retry(request, failure, now) };
        failed.push((request.items.pop()?, failure.clone()));
        let (suspect, first) = &failed[0];
        let queue = self.queues.get_mut(&suspect.key).expect("a key in a request has a queue");
        let expired = queue.iter().take_while(|item| item.expires_at.is_some_and(|at| at <= now)).count();
        self.expired.extend(queue.drain(..expired).map(|item| item.message));
        if first.may_be_poison
            && (failure.may_be_poison || matches!(failure.kind, FailureKind::Refused | FailureKind::Unclear))
            && failed.len() <= suspect.suspicion.successors_max()
            && queue.front().is_some_and(|next| same_destination(&suspect.message, &next.message))
        {
            request.items.push(Item { batch_max: 1, ..queue.pop_front()? });
            self.check_request = Some(Request { overtaken: Some(failed), ..request });
            return None;
        }
        let (mut suspect, first) = failed.remove(0);
        self.put_back(failed.into_iter().map(|(item, _)| item).collect());
        self.checks.failed(&mut suspect.suspicion, &self.settings, now);
        request.items.push(suspect);
        self.retry(request, &Failure { retry_after: failure.retry_after, ..first }, now)
    }

    /// Schedules the messages of a failed request again. Returns its message if that is a dead letter instead.
    fn retry(&mut self, request: Request<T>, failure: &Failure, now: Duration) -> Option<Item<T>> {
        let Request { mut items, is_probe, .. } = request;
        self.under_way -= 1;
        let half = items.len().div_ceil(2);
        items.iter_mut().for_each(|item| item.batch_max = half);
        // Requests that were under way with its first failure say nothing about the time after it.
        let before = self.successes + self.under_way as u64;
        if items.len() == 1 || failure.may_be_poison {
            items.iter_mut().for_each(|item| item.successes_before = item.successes_before.or(Some(before)));
        }
        let others_pass = matches!(&items[..], [item] if item.successes_before < Some(self.successes));
        // Without another key, no probe could end the outage that a poisoned message has begun.
        let is_outage = is_probe && !(failure.may_be_poison && self.other_keys_wait());
        let is_of_target = matches!(failure.kind, FailureKind::Unavailable | FailureKind::Misconfigured);
        // A target that forbids a batch is not overloaded, so the halves go at once.
        let is_halved = items.len() > 1
            && failure.may_be_poison
            && failure.kind == FailureKind::Misconfigured
            && self.outage.is_none();
        if is_of_target && !is_halved && (is_outage || !others_pass || failure.retry_after.is_some()) {
            self.target_failed(is_probe, failure, now);
            // Other keys make the next probe, in case a message causes the failure.
            let keys = self.put_back(items);
            self.ready.extend(keys);
            return None;
        }
        self.outage.take_if(|_| is_probe);
        if items.len() == 1 {
            return self.message_failed(items.pop()?, failure, others_pass, now);
        }
        self.put_back(items).into_iter().rev().for_each(|key| self.ready.push_front(key));
        None
    }

    fn target_failed(&mut self, is_probe: bool, failure: &Failure, now: Duration) {
        let mut outage = self.outage.take().unwrap_or_default();
        // Requests that were under way together count as one failure.
        if is_probe || outage.failures == 0 {
            let failures = outage.failures.saturating_add(1);
            outage = Outage { failures, probe_at: now + self.delay(failures), is_probing: false };
        }
        outage.probe_at = outage.probe_at.max(now + requested_delay(failure));
        self.outage = Some(outage);
    }

    /// Delays the key of a message, or gives the message up. `others_pass`: the target took others after its first failure.
    fn message_failed(
        &mut self,
        mut item: Item<T>,
        failure: &Failure,
        others_pass: bool,
        now: Duration,
    ) -> Option<Item<T>> {
        let is_unclear = failure.kind == FailureKind::Unclear;
        let all_wait = (is_unclear || item.suspicion.has_new_check()) && self.other_keys_wait();
        // No other message can come in, so none can show that the target works.
        let blocks_window =
            all_wait && (others_pass || !self.queues[&item.key].is_empty()) && self.is_full(&item);
        let first = || Box::new(Attempts { all: 0, counted: 0, first_at: now, successes: None });
        let attempts = item.attempts.get_or_insert_with(first);
        attempts.all = attempts.all.saturating_add(1);
        let has_taken_another = attempts.successes.replace(self.successes) != Some(self.successes);
        attempts.counted += u32::from(is_unclear && has_taken_another);
        let is_trial = blocks_window && self.given_up < TRIALS_MAX;
        let is_overdue = all_wait && now >= attempts.first_at.max(self.given_up_at) + BLOCKED_MAX;
        let counted = if is_trial || is_overdue { attempts.all } else { attempts.counted };
        // The first attempt alone does not show that the target takes other messages.
        let is_used_up = is_unclear && counted >= self.settings.attempts_max.max(2);
        if is_used_up {
            (self.given_up, self.given_up_at) = (self.given_up.saturating_add(1), now);
        }
        if failure.kind == FailureKind::Refused && item.publisher.is_some() {
            self.parking.streak.count(failure, item.publisher);
            if self.parking.streak.is_shared(failure) {
                self.park(item, now);
                return None;
            }
        }
        if is_used_up || failure.kind == FailureKind::Refused {
            self.is_stopped = self.settings.dead_letter == DeadLetterAction::Stop;
            self.release(item.key);
            return Some(item);
        }
        let delay = self.delay(if is_trial && others_pass { 1 } else { attempts.all });
        self.delayed.insert((now + delay.max(requested_delay(failure)), item.key));
        self.put_back(vec![item]);
        None
    }

    /// Whether all keys but that of the failed request are delayed or parked.
    fn other_keys_wait(&self) -> bool {
        self.delayed.len() + self.parking.keys.len() + 1 == self.queues.len()
    }

    /// Whether this message and the waiting ones fill the window.
    fn is_full(&self, item: &Item<T>) -> bool {
        fills_window(self.queues.values().flatten().chain([item]).map(|item| item.bytes), self.window)
    }

    /// Puts messages back at the front of their queues. Returns their keys in order.
    fn put_back(&mut self, items: Vec<Item<T>>) -> Vec<u64> {
        let keys = items.chunk_by(|one, other| one.key == other.key).map(|same| same[0].key).collect();
        for item in items.into_iter().rev() {
            self.queues.entry(item.key).or_default().push_front(item);
        }
        keys
    }

    /// The request of a key has ended, so its next messages may leave.
    fn release(&mut self, key: u64) {
        if self.queues[&key].is_empty() {
            self.queues.remove(&key);
        } else {
            self.ready.push_back(key);
        }
    }

    fn delay(&mut self, failures: u32) -> Duration {
        self.random = self.random.wrapping_add(1);
        self.settings.retry_delay(failures, self.random)
    }
}

fn requested_delay(failure: &Failure) -> Duration {
    failure.retry_after.unwrap_or_default().min(RETRY_AFTER_MAX)
}
