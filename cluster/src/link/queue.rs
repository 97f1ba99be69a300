//! Queue of frames for one stream to one peer. Its size is limited, and senders never wait for it.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use tokio::sync::Notify;

use super::net::SendError;

/// Size of a batch in bytes. Larger writes are not cheaper.
const WRITE_BYTES: usize = 64 << 10;

/// Queue with many senders and one receiver.
pub(super) struct Queue {
    bytes_max: usize,
    queued: Mutex<QueuedFrames>,
    filled: Notify,
    dropped: AtomicU64,
}

#[derive(Default)]
struct QueuedFrames {
    frames: VecDeque<Bytes>,
    bytes: usize,
}

impl Queue {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, queued: Mutex::default(), filled: Notify::new(), dropped: AtomicU64::new(0) }
    }

    /// Appends a frame if there is room. An empty queue accepts any size.
    pub(super) fn push(&self, frame: Bytes) -> Result<(), SendError> {
        self.append(frame).inspect(|()| self.filled.notify_one())
    }

    /// Wakes the receiver if frames wait.
    pub(super) fn notify(&self) {
        if self.bytes() > 0 {
            self.filled.notify_one();
        }
    }

    /// As [`Queue::push`]. [`Queue::notify`] has to follow.
    pub(super) fn append(&self, frame: Bytes) -> Result<(), SendError> {
        let mut queued = self.lock();
        if !queued.frames.is_empty() && queued.bytes + frame.len() > self.bytes_max {
            self.count_dropped(1);
            return Err(SendError::Full);
        }
        queued.bytes += frame.len();
        queued.frames.push_back(frame);
        Ok(())
    }

    /// Waits for frames and moves one batch to the end of `batch`. Cancelling the wait loses nothing.
    pub(super) async fn next_batch(&self, batch: &mut Vec<Bytes>) {
        loop {
            {
                let mut queued = self.lock();
                let mut taken = 0;
                while taken < WRITE_BYTES
                    && let Some(frame) = queued.frames.pop_front()
                {
                    taken += frame.len();
                    batch.push(frame);
                }
                queued.bytes -= taken;
                if taken > 0 {
                    return;
                }
            }
            self.filled.notified().await;
        }
    }

    /// Drops all frames, because their connection has ended.
    pub(super) fn clear(&self) {
        let dropped = {
            let mut queued = self.lock();
            queued.bytes = 0;
            queued.frames.drain(..).count()
        };
        self.count_dropped(dropped);
    }

    pub(super) fn count_dropped(&self, frames: usize) {
        self.dropped.fetch_add(frames as u64, Ordering::Relaxed);
    }

    /// Number of frames that were refused or dropped.
    pub(super) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Size of the waiting frames in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.lock().bytes as u64
    }

    fn lock(&self) -> MutexGuard<'_, QueuedFrames> {
        self.queued.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_refuses_and_counts_frames_but_an_empty_one_accepts_any_size() {
        let queue = Queue::new(10);
        queue.push(Bytes::from(vec![0; 50])).expect("empty");
        assert_eq!(queue.push(Bytes::from_static(b"x")), Err(SendError::Full));
        assert_eq!(queue.dropped(), 1);
        queue.clear();
        assert_eq!(queue.dropped(), 2);
        queue.push(Bytes::from(vec![0; 5])).expect("room");
        queue.push(Bytes::from(vec![0; 5])).expect("room");
        assert_eq!(queue.push(Bytes::from_static(b"x")), Err(SendError::Full));
    }
}
