//! Counts that are added up from several workers. The worker that adds the last part completes them.

use std::sync::{Arc, Mutex, PoisonError};

/// Receives the sums.
type Finish = Box<dyn FnOnce(Vec<u64>) + Send>;

/// Asks a worker how many of its sessions get the messages of each topic.
#[derive(Clone, Debug)]
pub struct CountSubscribers {
    /// Topic Names.
    pub topics: Arc<[String]>,
    /// Receives the answer.
    pub tally: Arc<Tally>,
}

/// Sums that are not complete.
pub struct Tally {
    state: Mutex<(usize, Vec<u64>, Option<Finish>)>,
}

impl std::fmt::Debug for Tally {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tally").finish_non_exhaustive()
    }
}

impl Tally {
    /// Adds up `parts` parts of `counts` numbers each, and then calls `finish`.
    pub fn new(parts: usize, counts: usize, finish: impl FnOnce(Vec<u64>) + Send + 'static) -> Self {
        Self { state: Mutex::new((parts, vec![0; counts], Some(Box::new(finish)))) }
    }

    /// Adds one part.
    pub fn add(&self, part: &[u64]) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let (left, sums, finish) = &mut *state;
        sums.iter_mut().zip(part).for_each(|(sum, one)| *sum += one);
        *left = left.saturating_sub(1);
        if *left == 0
            && let Some(finish) = finish.take()
        {
            let sums = std::mem::take(sums);
            drop(state);
            finish(sums);
        }
    }
}
