//! The stored records for which a worker has to be woken. It gets the others too, but at its next turn.
//!
//! Invariant: the hub looks here after it has filled the mailbox, and the worker looks into its mailbox after it has changed
//! this. So one of them sees what the other has done.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use holdfast_node_sieve::Sieve;

/// The interest of one worker. Only that worker changes it.
#[derive(Debug, Default)]
pub struct WorkerInterest {
    sieve: Mutex<Sieve>,
    awaits_entries: AtomicBool,
}

impl WorkerInterest {
    /// The keys of the worker's filters.
    pub fn sieve(&self) -> MutexGuard<'_, Sieve> {
        self.sieve.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets whether something in the worker waits for entries, whatever their topics are.
    pub fn set_awaits_entries(&self, awaits_entries: bool) {
        self.awaits_entries.store(awaits_entries, Ordering::Release);
    }

    /// Whether the worker may need records with these topics at once. The hub does not wait for a worker that uses its sieve.
    pub fn includes(&self, topics: &[&str]) -> bool {
        self.awaits_entries.load(Ordering::Acquire)
            || self.sieve.try_lock().ok().is_none_or(|sieve| sieve.may_match(topics))
    }
}
