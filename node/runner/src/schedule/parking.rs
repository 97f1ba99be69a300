//! Keys that wait because the target refuses the messages of several publishers, and the probes that end the wait.
//!
//! A round sends the first message of a parked key again, and then its later ones in order, each alone and once. So a probe
//! passes only messages that the target has refused.

use std::collections::VecDeque;
use std::time::Duration;

use holdfast_node_integration::failure::{Failure, FailureKind};

use super::{Item, Request, Scheduler, requested_delay};
use crate::refusal_streak::RefusalStreak;

/// Later messages that one round sends. The first round sends four, and each further one four times as many.
const PROBES_MAX: usize = 1_024;

#[derive(Debug, Default)]
pub(super) struct Parking {
    pub(super) streak: RefusalStreak,
    /// In the order in which they are probed. The key of a probe under way is not among them.
    pub(super) keys: VecDeque<u64>,
    is_probing: bool,
    /// The place of the round's next probe in the queue of the first key; `None`: no round continues.
    next_place: Option<usize>,
    probes_left: usize,
}

impl Parking {
    /// Time of the next round; `None`: no key is parked.
    pub(super) fn round_at(&self) -> Option<Duration> {
        self.streak.probe_at.filter(|_| self.is_probing || !self.keys.is_empty())
    }
}

impl<T> Scheduler<T> {
    /// The reason for the status, if messages wait because of this refusal.
    pub(crate) fn refusal_finding(&self, failure: &Failure) -> Option<Failure> {
        self.parking.streak.finding(failure)
    }

    /// Parks the key of a refused message.
    pub(super) fn park(&mut self, item: Item<T>, now: Duration) {
        if self.parking.streak.probe_at.is_none() {
            self.parking.streak.schedule_round(&self.settings, now);
        }
        self.parking.keys.push_back(item.key);
        self.put_back(vec![Item { is_refused: true, ..item }]);
    }

    /// Time from which a probe may start.
    pub(super) fn parked_probe_at(&self) -> Option<Duration> {
        let has_room = !self.parking.is_probing && self.under_way < self.settings.concurrency;
        let round_at = self.parking.round_at().filter(|_| has_room)?;
        let due = if self.parking.next_place.is_some() { Duration::ZERO } else { round_at };
        Some(self.outage.as_ref().map_or(due, |outage| outage.probe_at.max(due)))
    }

    pub(super) fn next_parked_probe(&mut self, now: Duration) -> Option<Request<T>> {
        self.parked_probe_at().filter(|at| *at <= now)?;
        let key = self.parking.keys.pop_front()?;
        let continued = self.parking.next_place.take();
        let place = continued.unwrap_or(0);
        let queue = self.queues.get_mut(&key).expect("a parked key has a queue");
        let is_expired = |item: &Item<T>| item.expires_at.is_some_and(|at| at <= now);
        if is_expired(&queue[place]) {
            let (expired, kept): (VecDeque<_>, _) = queue.drain(..).partition(is_expired);
            *queue = kept;
            self.expired.extend(expired.into_iter().map(|item| item.message));
            self.release(key);
            return None;
        }
        if continued.is_none() {
            self.parking.probes_left = 4usize.saturating_pow(self.parking.streak.rounds).min(PROBES_MAX);
            self.parking.streak.schedule_round(&self.settings, now);
        }
        self.parking.is_probing = true;
        self.under_way += 1;
        let items = Vec::from_iter(queue.remove(place));
        Some(Request {
            items,
            is_probe: false,
            overtaken: None,
            parked_place: Some(place),
            follows_parking: true,
        })
    }

    /// A probe from this place of its queue has failed. Returns its message if that is a dead letter now.
    pub(super) fn parked_probe_failed(
        &mut self,
        mut item: Item<T>,
        place: usize,
        failure: &Failure,
        now: Duration,
    ) -> Option<Item<T>> {
        self.parking.is_probing = false;
        self.under_way -= 1;
        let key = item.key;
        let is_refused = failure.kind == FailureKind::Refused;
        if is_refused && place == 0 && self.parking.streak.makes_room(&self.settings) && self.is_full(&item) {
            self.release(key);
            return Some(item);
        }
        item.is_refused |= is_refused || failure.kind == FailureKind::Unclear;
        self.queues.entry(key).or_default().insert(place, item);
        let streak = &mut self.parking.streak;
        streak.probe_at = streak.probe_at.map(|at| at.max(now + requested_delay(failure)));
        if streak.probe_at.is_none() {
            // Another request has succeeded meanwhile.
            self.unpark(key, false);
        } else if place == 0 && failure.retry_after.is_none() && !streak.is_shared(failure) {
            // The usual rules apply to another error.
            self.release(key);
        } else if is_refused && self.parking.probes_left > 0 {
            self.continue_round(key);
        } else {
            self.parking.keys.push_back(key);
        }
        None
    }

    /// Chooses the next untried message of this key, or else the first message of a key that has an untried one.
    fn continue_round(&mut self, key: u64) {
        let untried = |key: &u64| self.queues[key].iter().position(|item| !item.is_refused);
        let parking = &mut self.parking;
        if let Some(place) = untried(&key) {
            parking.probes_left -= 1;
            parking.keys.push_front(key);
            parking.next_place = Some(place);
            return;
        }
        parking.keys.push_back(key);
        if let Some(turn) = parking.keys.iter().position(|key| untried(key).is_some()) {
            parking.keys.rotate_left(turn);
            parking.next_place = Some(0);
        }
    }

    /// The target has taken a request, so parked messages get their last attempt.
    pub(super) fn end_parking(&mut self, request: &Request<T>) {
        let parking = std::mem::take(&mut self.parking);
        self.parking.is_probing = parking.is_probing && request.parked_place.is_none();
        for key in parking.keys {
            self.unpark(key, request.follows_parking);
        }
        if let Some(place) = request.parked_place {
            let passed = self.queues.entry(request.items[0].key).or_default().iter_mut().take(place);
            passed.for_each(|item| item.publisher = None);
        }
    }

    /// `with_untried`: no message of the key may wait again. A request from before the refusals does not show that much.
    fn unpark(&mut self, key: u64, with_untried: bool) {
        let queue = self.queues.entry(key).or_default();
        for item in queue.iter_mut().filter(|item| with_untried || item.is_refused) {
            item.publisher = None;
        }
        self.release(key);
    }
}
