//! The batches that wait for the lane to one node, packed into frames.

use std::collections::VecDeque;
use std::time::Duration;

use prost::Message;

use crate::message::FeedBatch;

/// Bytes of batches in one frame, about.
const FRAME_BYTES: usize = 256 * 1024;
/// Bytes that wait for the lane to a node. Beyond them its feeds stand still.
pub(crate) const QUEUE_BYTES_MAX: usize = 2 << 20;
/// Batches without records that a full queue takes until its next frame is sent. Subscriptions wait for them.
const EXTRA_REPORTS_MAX: usize = 2_048;
/// Time after which a full lane is tried again.
const RETRY_INTERVAL: Duration = Duration::from_millis(2);

/// The queue of one node.
#[derive(Debug, Default)]
pub(crate) struct BatchQueue {
    /// Batches of each frame, and their bytes.
    frames: VecDeque<(Vec<FeedBatch>, usize)>,
    bytes: usize,
    /// Bytes of the pieces that the feeds of the node have begun. They take room like batches.
    pub(crate) open_bytes: usize,
    /// Batches without records that were queued without room since the last frame was sent.
    extra_reports: usize,
    retry_at: Duration,
}

impl BatchQueue {
    pub(crate) fn has_room(&self) -> bool {
        self.bytes + self.open_bytes < QUEUE_BYTES_MAX
    }

    /// Whether a feed may report its offset.
    pub(crate) fn takes_report(&self) -> bool {
        self.has_room() || self.extra_reports < EXTRA_REPORTS_MAX
    }

    /// A report is queued next.
    pub(crate) fn count_report(&mut self) {
        self.extra_reports += usize::from(!self.has_room());
    }

    pub(crate) fn push(&mut self, batch: FeedBatch) {
        let size = batch.encoded_len();
        self.bytes += size;
        match self.frames.back_mut().filter(|(_, bytes)| *bytes + size <= FRAME_BYTES) {
            Some((batches, bytes)) => {
                batches.push(batch);
                *bytes += size;
            }
            None => self.frames.push_back((vec![batch], size)),
        }
    }

    /// Sends the frames. `send` returns `false` if the lane is full. Returns whether the queue has got room.
    pub(crate) fn send(&mut self, now: Duration, mut send: impl FnMut(Vec<FeedBatch>) -> bool) -> bool {
        if self.frames.is_empty() || now < self.retry_at {
            return false;
        }
        let had_room = self.has_room();
        while let Some((batches, bytes)) = self.frames.front() {
            if !send(batches.clone()) {
                self.retry_at = now + RETRY_INTERVAL;
                break;
            }
            self.bytes -= bytes;
            self.frames.pop_front();
            self.extra_reports = 0;
        }
        !had_room && self.has_room()
    }
}
