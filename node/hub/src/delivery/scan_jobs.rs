//! The work on retained messages that other nodes have asked for. A turn does only some, so that many slow filters cost no lease.

use std::collections::VecDeque;

use crate::Hub;

/// Topics that the jobs of one queue compare in one turn, about. Further jobs wait for the next one.
const TURN_LOOKED_MAX: usize = 4_096;
/// Jobs that wait at most. That is about two seconds of the slowest, so none waits until its node has given up.
const WAITING_MAX: usize = 2_048;

/// Does a scan or the searches of a survey, and returns the number of topics that it has compared.
pub(super) type ScanJob = Box<dyn FnOnce(&mut Hub) -> usize + Send>;

/// Selects a queue. Surveys have one of their own, so that they do not wait behind many scans.
pub(super) type QueueOf = fn(&mut Hub) -> &mut JobQueue<ScanJob>;

/// The jobs that wait for a turn.
pub(super) struct JobQueue<T> {
    waiting: VecDeque<T>,
    /// Topics that were compared in this turn.
    looked: usize,
}

impl<T> Default for JobQueue<T> {
    fn default() -> Self {
        Self { waiting: VecDeque::new(), looked: 0 }
    }
}

impl<T> JobQueue<T> {
    pub(super) fn is_full(&self) -> bool {
        self.waiting.len() >= WAITING_MAX
    }

    /// The oldest job, if this turn has room for it.
    fn pop_in_turn(&mut self) -> Option<T> {
        self.waiting.pop_front_if(|_| self.looked < TURN_LOOKED_MAX)
    }
}

/// Begins a turn with the jobs that the last one has left.
pub(super) fn begin_turn(hub: &mut Hub, queue: QueueOf) {
    queue(hub).looked = 0;
    run_waiting(hub, queue);
}

/// Runs a job now or in a later turn. There has to be room for it.
pub(super) fn run_in_turn(hub: &mut Hub, queue: QueueOf, job: ScanJob) {
    queue(hub).waiting.push_back(job);
    run_waiting(hub, queue);
}

fn run_waiting(hub: &mut Hub, queue: QueueOf) {
    while let Some(job) = queue(hub).pop_in_turn() {
        let looked = job(hub);
        queue(hub).looked += looked;
    }
    if !queue(hub).waiting.is_empty() {
        hub.workers.wake_hub();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_takes_all_cheap_jobs_but_only_two_slow_ones() {
        let mut queue = JobQueue::default();
        queue.waiting.extend([1; 500].into_iter().chain([2_048; 3]));
        let turns = [(); 3].map(|()| {
            queue.looked = 0;
            let mut answered = 0;
            while let Some(looked) = queue.pop_in_turn() {
                queue.looked += looked;
                answered += 1;
            }
            answered
        });
        assert_eq!(turns, [502, 1, 0]);
    }
}
