//! A queue between threads whose reader takes all items at once: one lock and at most one wake-up per batch.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Capacity that an empty queue keeps, in items.
const KEPT: usize = 1_024;

/// Wakes the reader of a mailbox.
pub trait Wake: Send + Sync {
    /// Called after something was put into an empty mailbox.
    fn wake(&self);
}

/// The mailbox of one thread. It has no limit: senders limit the number of items that they have outstanding.
pub struct Mailbox<T> {
    queue: Mutex<Vec<T>>,
    filled: Condvar,
    wake: Option<Box<dyn Wake>>,
    woken: AtomicBool,
}

impl<T> std::fmt::Debug for Mailbox<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Mailbox").finish_non_exhaustive()
    }
}

impl<T> Mailbox<T> {
    /// A mailbox whose reader waits in [`Mailbox::wait`].
    pub fn blocking() -> Self {
        Self {
            queue: Mutex::new(Vec::new()),
            filled: Condvar::new(),
            wake: None,
            woken: AtomicBool::new(false),
        }
    }

    /// A mailbox whose reader is woken by `wake`.
    pub fn waking(wake: Box<dyn Wake>) -> Self {
        Self { wake: Some(wake), ..Self::blocking() }
    }

    /// Moves everything in `batch` into the mailbox, in order.
    pub fn send(&self, batch: &mut Vec<T>) {
        if self.append(batch) {
            self.notify();
        }
    }

    /// As [`Mailbox::send`], without a wake-up. Returns whether the caller has to call [`Mailbox::notify`].
    #[must_use]
    pub fn append(&self, batch: &mut Vec<T>) -> bool {
        if batch.is_empty() {
            return false;
        }
        let mut queue = self.lock();
        let was_empty = queue.is_empty();
        if was_empty {
            std::mem::swap(&mut *queue, batch);
        } else {
            queue.append(batch);
        }
        drop(queue);
        if batch.capacity() > KEPT {
            // The memory of a burst is released.
            *batch = Vec::new();
        }
        was_empty
    }

    /// Adds one item.
    pub fn send_one(&self, one: T) {
        let mut queue = self.lock();
        let was_empty = queue.is_empty();
        queue.push(one);
        drop(queue);
        if was_empty {
            self.notify();
        }
    }

    /// Whether no item waits.
    pub fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    /// Swaps the content into `into`, which must be empty.
    pub fn take(&self, into: &mut Vec<T>) {
        debug_assert!(into.is_empty(), "the last batch was handled whole");
        if into.capacity() > KEPT {
            *into = Vec::new();
        }
        std::mem::swap(&mut *self.lock(), into);
    }

    /// As [`Mailbox::take`], but waits up to `timeout` for an item.
    pub fn wait(&self, timeout: Duration, into: &mut Vec<T>) {
        if into.capacity() > KEPT {
            *into = Vec::new();
        }
        let queue = self.lock();
        let (mut queue, _) = self
            .filled
            .wait_timeout_while(queue, timeout, |queue| {
                queue.is_empty() && !self.woken.load(Ordering::Acquire)
            })
            .unwrap_or_else(PoisonError::into_inner);
        self.woken.store(false, Ordering::Release);
        std::mem::swap(&mut *queue, into);
    }

    /// Wakes the reader without an item. If it is not waiting, its next wait ends at once.
    pub fn wake_reader(&self) {
        self.woken.store(true, Ordering::Release);
        drop(self.lock());
        self.notify();
    }

    /// Wakes the reader for the items of [`Mailbox::append`].
    pub fn notify(&self) {
        match &self.wake {
            Some(wake) => wake.wake(),
            None => self.filled.notify_one(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<T>> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
