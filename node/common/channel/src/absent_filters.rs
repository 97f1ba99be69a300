//! A sample of the filters of durable sessions that have just disconnected. The log reader prepares for their return.

use std::sync::{Arc, Mutex, PoisonError};

/// Filters of one sample. Further ones are dropped: the reader also learns of a filter when its session returns.
const FILTERS_MAX: usize = 64;
/// Filters of one session in a sample.
const SESSION_FILTERS_MAX: usize = 16;

/// Workers add filters, and the log reader takes them.
#[derive(Debug, Default)]
pub struct AbsentFilters(Mutex<Vec<Arc<str>>>);

impl AbsentFilters {
    /// Adds the filters of one session.
    pub fn add<'a>(&self, filters: impl Iterator<Item = &'a Arc<str>>) {
        let mut sample = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let room = SESSION_FILTERS_MAX.min(FILTERS_MAX - sample.len());
        sample.extend(filters.take(room).cloned());
    }

    /// Takes the sample, and begins a new one.
    pub fn take(&self) -> Vec<Arc<str>> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
