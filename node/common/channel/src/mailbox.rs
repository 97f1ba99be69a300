//! A queue between threads whose reader takes all items at once: one lock and at most one wake-up per batch.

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
    queue: Mutex<Queue<T>>,
    filled: Condvar,
    wake: Option<Box<dyn Wake>>,
}

struct Queue<T> {
    items: Vec<T>,
    /// Whether [`Mailbox::wake_reader`] was called since the last wait.
    is_woken: bool,
    /// Whether [`Mailbox::append_quietly`] has found the queue empty, and no wake-up has followed.
    is_quiet: bool,
    reader: Reader,
}

/// What the reader of a blocking mailbox does. A wake-up is a system call, so it gets one only if it needs one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reader {
    /// It works, or its wake-up is on the way.
    Awake,
    Waiting,
    /// Its wait ends soon by itself.
    Polling,
}

impl<T> std::fmt::Debug for Mailbox<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Mailbox").finish_non_exhaustive()
    }
}

impl<T> Mailbox<T> {
    /// A mailbox whose reader waits in [`Mailbox::wait`].
    pub fn blocking() -> Self {
        let queue = Queue { items: Vec::new(), is_woken: false, is_quiet: false, reader: Reader::Awake };
        Self { queue: Mutex::new(queue), filled: Condvar::new(), wake: None }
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

    /// Adds items that need no wake-up. The reader gets them when it next takes the mailbox.
    /// Returns whether the mailbox was empty.
    pub fn append_quietly(&self, batch: &mut Vec<T>) -> bool {
        let mut queue = self.lock();
        let was_empty = queue.items.is_empty();
        queue.is_quiet |= was_empty;
        queue.items.append(batch);
        was_empty
    }

    /// Gives the items of [`Mailbox::append_quietly`] their wake-up after all, also if the reader has just taken them.
    pub fn announce(&self) {
        let mut queue = self.lock();
        let wakes = queue.is_quiet && self.announces(&mut queue, false);
        drop(queue);
        if wakes {
            self.notify();
        }
    }

    /// Whether the reader has to be woken for items that are added now.
    fn announces(&self, queue: &mut Queue<T>, is_lazy: bool) -> bool {
        let was_quiet = std::mem::take(&mut queue.is_quiet);
        match queue.reader {
            Reader::Awake => self.wake.is_some() && (was_quiet || queue.items.is_empty()),
            Reader::Polling if is_lazy => false,
            Reader::Polling | Reader::Waiting => {
                queue.reader = Reader::Awake;
                true
            }
        }
    }

    fn add(&self, batch: &mut Vec<T>, is_lazy: bool) -> bool {
        if batch.is_empty() {
            return false;
        }
        let mut queue = self.lock();
        let wakes = self.announces(&mut queue, is_lazy);
        if queue.items.is_empty() {
            std::mem::swap(&mut queue.items, batch);
        } else {
            queue.items.append(batch);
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
        let wakes = self.announces(&mut queue, false);
        queue.items.push(one);
        drop(queue);
        if wakes {
            self.notify();
        }
    }

    /// Whether no item waits.
    pub fn is_empty(&self) -> bool {
        self.lock().items.is_empty()
    }

    /// Swaps the content into `into`, which must be empty.
    pub fn take(&self, into: &mut Vec<T>) {
        debug_assert!(into.is_empty(), "the last batch was handled whole");
        if into.capacity() > KEPT {
            *into = Vec::new();
        }
        std::mem::swap(&mut self.lock().items, into);
    }

    /// As [`Mailbox::take`], but waits up to `timeout` for an item.
    pub fn wait(&self, timeout: Duration, into: &mut Vec<T>) {
        self.block(timeout, Reader::Waiting, into);
    }

    /// As [`Mailbox::wait`], for a short time; see [`Mailbox::send_lazily`]. Returns whether an item or a wake-up has come.
    pub fn poll(&self, timeout: Duration, into: &mut Vec<T>) -> bool {
        self.block(timeout, Reader::Polling, into) || !into.is_empty()
    }

    /// Returns whether [`Mailbox::wake_reader`] was called.
    fn block(&self, timeout: Duration, reader: Reader, into: &mut Vec<T>) -> bool {
        if into.capacity() > KEPT {
            *into = Vec::new();
        }
        let mut queue = self.lock();
        queue.reader = reader;
        let (mut queue, _) = self
            .filled
            .wait_timeout_while(queue, timeout, |queue| queue.items.is_empty() && !queue.is_woken)
            .unwrap_or_else(PoisonError::into_inner);
        queue.reader = Reader::Awake;
        std::mem::swap(&mut queue.items, into);
        std::mem::take(&mut queue.is_woken)
    }

    /// Wakes the reader without an item. If it is not waiting, its next wait ends at once.
    pub fn wake_reader(&self) {
        let mut queue = self.lock();
        queue.is_woken = true;
        let wakes = self.announces(&mut queue, false) || self.wake.is_some();
        drop(queue);
        if wakes {
            self.notify();
        }
    }

    /// Wakes the reader for the items of [`Mailbox::append`].
    pub fn notify(&self) {
        match &self.wake {
            Some(wake) => wake.wake(),
            None => self.filled.notify_one(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Queue<T>> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    /// Runs `send` while the reader waits for an hour, and returns what the reader gets.
    fn received(reader: Reader, send: impl FnOnce(&Mailbox<u8>)) -> Vec<u8> {
        let (mailbox, mut items) = (Mailbox::blocking(), Vec::new());
        std::thread::scope(|scope| {
            scope.spawn(|| mailbox.block(Duration::from_secs(3_600), reader, &mut items));
            while mailbox.lock().reader == Reader::Awake {
                std::thread::yield_now();
            }
            send(&mailbox);
        });
        items
    }

    struct Wakeups(Arc<AtomicUsize>);

    impl Wake for Wakeups {
        fn wake(&self) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// A mailbox, and a function that takes the number of its wake-ups.
    fn counting() -> (Mailbox<u8>, impl Fn() -> usize) {
        let count = Arc::new(AtomicUsize::new(0));
        (Mailbox::waking(Box::new(Wakeups(Arc::clone(&count)))), move || count.swap(0, Ordering::Relaxed))
    }

    #[test]
    fn quiet_items_wake_nobody_and_come_before_the_next_item_that_does() {
        let (mailbox, wakeups) = counting();
        assert!(mailbox.append_quietly(&mut vec![1]));
        assert!(!mailbox.append_quietly(&mut vec![2]));
        assert_eq!(wakeups(), 0);
        mailbox.send_one(3);
        mailbox.append_quietly(&mut vec![4]);
        mailbox.announce();
        mailbox.send_one(5);
        assert_eq!(wakeups(), 1);
        let mut items = Vec::new();
        mailbox.take(&mut items);
        assert_eq!(items, [1, 2, 3, 4, 5]);
    }

    #[test]
    fn an_announcement_wakes_once_even_a_reader_that_has_taken_the_quiet_items() {
        let (mailbox, wakeups) = counting();
        mailbox.append_quietly(&mut vec![1]);
        mailbox.take(&mut Vec::new());
        mailbox.announce();
        mailbox.announce();
        assert_eq!(wakeups(), 1);
    }

    #[test]
    fn lazy_items_wake_a_reader_that_does_not_poll() {
        assert_eq!(received(Reader::Waiting, |mailbox| mailbox.send_lazily(&mut vec![1])), [1]);
    }

    #[test]
    fn a_reader_that_polls_is_woken_by_the_first_item_that_is_not_lazy() {
        let send = |mailbox: &Mailbox<u8>| {
            assert!(!mailbox.add(&mut vec![1], true));
            mailbox.send_one(2);
        };
        assert_eq!(received(Reader::Polling, send), [1, 2]);
    }
}
