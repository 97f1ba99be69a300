//! Inbox of a link: items that have arrived and were not taken yet. When it is full, the link stops reading.

use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

use super::net::Incoming;

/// Callback for the arrival of an item in an empty inbox. It runs on the thread of the link, so it may only send a signal.
pub type Wake = Arc<dyn Fn() + Send + Sync>;

/// Inbox of a link.
pub(super) struct Inbox {
    unread: Mutex<Unread>,
    room: Notify,
    filled: Notify,
    wake: Wake,
}

#[derive(Default)]
struct Unread {
    items: Vec<Incoming>,
    bytes: usize,
}

impl Inbox {
    pub(super) fn new(wake: Wake) -> Self {
        Self { unread: Mutex::default(), room: Notify::new(), filled: Notify::new(), wake }
    }

    /// Appends an item. `bytes` is its size for the limit.
    pub(super) fn push(&self, item: Incoming, bytes: usize) {
        let first = {
            let mut unread = self.lock();
            unread.items.push(item);
            unread.bytes += bytes;
            unread.items.len() == 1
        };
        if first {
            self.filled.notify_one();
        }
    }

    /// Wakes the reader for new items. As a task it runs after those of the streams, so the reader gets all frames of a packet at once.
    pub(super) async fn announce(&self) {
        loop {
            self.filled.notified().await;
            (self.wake)();
        }
    }

    /// Waits until the inbox has less than `bytes_max` bytes.
    pub(super) async fn wait_for_room(&self, bytes_max: usize) {
        loop {
            let room = self.room.notified();
            if self.lock().bytes < bytes_max {
                return;
            }
            room.await;
        }
    }

    /// Moves all items to the end of `out`.
    pub(super) fn take(&self, out: &mut Vec<Incoming>) {
        let had = {
            let mut unread = self.lock();
            out.append(&mut unread.items);
            mem::take(&mut unread.bytes) > 0
        };
        if had {
            self.room.notify_waiters();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Unread> {
        self.unread.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
