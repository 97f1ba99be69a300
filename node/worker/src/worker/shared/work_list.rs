//! A queue of the shared subscriptions that have something to do, so that a turn does not visit the others.

use std::collections::VecDeque;

/// Indices of shared subscriptions, each once. One that has ended meanwhile is still returned.
#[derive(Debug, Default)]
pub(super) struct WorkList {
    queue: VecDeque<usize>,
    is_listed: Vec<bool>,
}

impl WorkList {
    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    #[inline]
    pub(super) fn insert(&mut self, at: usize) {
        if self.is_listed.len() <= at {
            self.is_listed.resize(at + 1, false);
        }
        if !std::mem::replace(&mut self.is_listed[at], true) {
            self.queue.push_back(at);
        }
    }

    pub(super) fn pop(&mut self) -> Option<usize> {
        let at = self.queue.pop_front()?;
        self.is_listed[at] = false;
        Some(at)
    }
}
