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
    /// Whether the reader waits, so that a wake-up is worth its system call. It changes under the lock, as do the next two.
    is_waiting: AtomicBool,
    /// Whether that wait ends soon by itself.
    is_polling: AtomicBool,
    /// Whether all items were sent without a wake-up, because of that.
    is_unannounced: AtomicBool,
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
            is_waiting: AtomicBool::new(false),
            is_polling: AtomicBool::new(false),
            is_unannounced: AtomicBool::new(false),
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
        self.add(batch, false)
    }

    /// As [`Mailbox::send`], but a reader in [`Mailbox::poll`] gets the items only at its timeout.
    pub fn send_lazily(&self, batch: &mut Vec<T>) {
        if self.add(batch, true) {
            self.notify();
        }
    }

    /// Whether the reader has to be woken for items that are added now.
    fn announces(&self, queue: &[T], is_lazy: bool) -> bool {
        let is_first = queue.is_empty() || self.is_unannounced.load(Ordering::Relaxed);
        let is_left = is_first && is_lazy && self.is_polling.load(Ordering::Relaxed);
        self.is_unannounced.store(is_left, Ordering::Relaxed);
        is_first && !is_left
    }

    fn add(&self, batch: &mut Vec<T>, is_lazy: bool) -> bool {
        if batch.is_empty() {
            return false;
        }
        let mut queue = self.lock();
        let wakes = self.announces(&queue, is_lazy);
        if queue.is_empty() {
            std::mem::swap(&mut *queue, batch);
        } else {
            queue.append(batch);
        }
        drop(queue);
        if batch.capacity() > KEPT {
            // The memory of a burst is released.
            *batch = Vec::new();
        }
        wakes
    }

    /// Adds one item.
    pub fn send_one(&self, one: T) {
        let mut queue = self.lock();
        let wakes = self.announces(&queue, false);
        queue.push(one);
        drop(queue);
        if wakes {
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
        self.block(timeout, false, into);
    }

    /// As [`Mailbox::wait`], for a short time; see [`Mailbox::send_lazily`]. Returns whether an item or a wake-up has come.
    pub fn poll(&self, timeout: Duration, into: &mut Vec<T>) -> bool {
        self.block(timeout, true, into) || !into.is_empty()
    }

    /// Returns whether [`Mailbox::wake_reader`] was called.
    fn block(&self, timeout: Duration, is_polling: bool, into: &mut Vec<T>) -> bool {
        if into.capacity() > KEPT {
            *into = Vec::new();
        }
        let queue = self.lock();
        self.is_waiting.store(true, Ordering::Relaxed);
        self.is_polling.store(is_polling, Ordering::Relaxed);
        let (mut queue, _) = self
            .filled
            .wait_timeout_while(queue, timeout, |queue| {
                queue.is_empty() && !self.woken.load(Ordering::Acquire)
            })
            .unwrap_or_else(PoisonError::into_inner);
        self.is_waiting.store(false, Ordering::Relaxed);
        self.is_polling.store(false, Ordering::Relaxed);
        std::mem::swap(&mut *queue, into);
        self.woken.swap(false, Ordering::AcqRel)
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
            None if self.is_waiting.load(Ordering::Relaxed) => self.filled.notify_one(),
            None => {}
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<T>> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs `send` while the reader waits for an hour, and returns what the reader gets.
    fn received(is_polling: bool, send: impl FnOnce(&Mailbox<u8>)) -> Vec<u8> {
        let (mailbox, mut items) = (Mailbox::blocking(), Vec::new());
        std::thread::scope(|scope| {
            scope.spawn(|| mailbox.block(Duration::from_secs(3_600), is_polling, &mut items));
            while !mailbox.is_waiting.load(Ordering::Relaxed) {
                std::thread::yield_now();
            }
            send(&mailbox);
        });
        items
    }

    #[test]
    fn lazy_items_wake_a_reader_that_does_not_poll() {
        assert_eq!(received(false, |mailbox| mailbox.send_lazily(&mut vec![1])), [1]);
    }

    #[test]
    fn a_reader_that_polls_is_woken_by_the_first_item_that_is_not_lazy() {
        let send = |mailbox: &Mailbox<u8>| {
            assert!(!mailbox.add(&mut vec![1], true));
            mailbox.send_one(2);
        };
        assert_eq!(received(true, send), [1, 2]);
    }
}
