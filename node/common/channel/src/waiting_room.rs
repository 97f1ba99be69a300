//! A queue of clients that may give up: in their order while it is short, and the newest first when it is behind.
//!
//! A device gives up after some seconds, and tries again. A long queue in the order of arrival would serve only those that are about
//! to leave, so that nobody gets in.

use std::collections::VecDeque;

/// Wait of the oldest client from which on the newest go first, ms. A client passes up to four queues, and many wait only five seconds.
const BEHIND_AFTER_MS: u64 = 500;

/// Whatever waits, and since when.
#[derive(Debug, PartialEq, Eq)]
pub struct Waiting<T> {
    /// Monotonic time of its arrival, ms.
    pub since: u64,
    /// The client, or its request.
    pub item: T,
}

/// Its owner bounds it. Times are monotonic, in ms.
#[derive(Debug)]
pub struct WaitingRoom<T>(VecDeque<Waiting<T>>);

impl<T> Default for WaitingRoom<T> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<T> WaitingRoom<T> {
    /// Adds an arrival.
    pub fn push(&mut self, item: T, now: u64) {
        self.0.push_back(Waiting { since: now, item });
    }

    /// Whether the oldest has waited so long that the newest go first.
    pub fn is_behind(&self, now: u64) -> bool {
        self.oldest_since().is_some_and(|since| now >= since + BEHIND_AFTER_MS)
    }

    /// The one that [`WaitingRoom::pop`] would take.
    pub fn peek(&self, now: u64) -> Option<&Waiting<T>> {
        if self.is_behind(now) { self.0.back() } else { self.0.front() }
    }

    /// Takes the one whose turn it is.
    pub fn pop(&mut self, now: u64) -> Option<Waiting<T>> {
        if self.is_behind(now) { self.0.pop_back() } else { self.0.pop_front() }
    }

    /// Takes the one that has waited longest, to turn it away.
    pub fn pop_oldest(&mut self) -> Option<Waiting<T>> {
        self.0.pop_front()
    }

    /// Removes those that `stays` declines, and frees the memory of a storm that is over.
    pub fn retain(&mut self, stays: impl FnMut(&Waiting<T>) -> bool) {
        self.0.retain(stays);
        self.0.shrink_to(2 * self.0.len());
    }

    /// All that wait, the oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &Waiting<T>> {
        self.0.iter()
    }

    /// The arrival of the one that has waited longest.
    pub fn oldest_since(&self) -> Option<u64> {
        self.0.front().map(|waiting| waiting.since)
    }

    /// Number of those that wait.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether nobody waits.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_goes_first_until_it_has_waited_half_a_second_and_then_last() {
        let mut room = WaitingRoom::default();
        (0..5).for_each(|number| room.push(number, 100 + number));
        let order = [101, 600, 602, 603, 604].map(|now| room.pop(now).unwrap().item);
        assert_eq!(order, [0, 1, 4, 3, 2]);
        assert!(room.is_empty() && !room.is_behind(1_000));
    }

    /// The time until 1,500 devices are in, if one is served each 20 ms and needs 300 ms more for its next step.
    fn time_until_all_are_in(patience: u64) -> u64 {
        let mut room = WaitingRoom::default();
        let mut tries_at: Vec<u64> = (0..1_500).map(|number| number % 50 * 20).collect();
        let mut missing = tries_at.len();
        for now in (0..600_000).step_by(20) {
            tries_at.extract_if(.., |at| *at <= now).for_each(|_| room.push((), now));
            room.retain(|waiting| {
                let stays = now < waiting.since + patience;
                tries_at.extend((!stays).then_some(now + 1_000));
                stays
            });
            match room.pop(now) {
                Some(served) if now + 300 < served.since + patience => missing -= 1,
                Some(served) => tries_at.push(served.since + patience + 1_000),
                None => {}
            }
            if missing == 0 {
                return now;
            }
        }
        u64::MAX
    }

    #[test]
    fn devices_that_give_up_after_five_seconds_are_in_nearly_as_soon_as_patient_ones() {
        let patient = time_until_all_are_in(600_000);
        let impatient = time_until_all_are_in(5_000);
        assert!(impatient <= patient * 12 / 10, "{impatient} ms against {patient}");
    }
}
