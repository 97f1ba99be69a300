//! How long the oldest work of each worker has waited. The hub reports the longest times, and the health names them.

use std::sync::atomic::{AtomicU64, Ordering};

/// One kind of wait, by worker. Unit: ms.
#[derive(Debug)]
pub struct Delays(Box<[AtomicU64]>);

impl Delays {
    pub(crate) fn new(workers: usize) -> Self {
        Self((0..workers).map(|_| AtomicU64::new(0)).collect())
    }

    /// Sets the wait at a worker. `since` is the time at which it began; `None`: nothing waits.
    pub fn set(&self, worker: u32, since: Option<u64>, now: u64) {
        self.set_length(worker, since.map_or(0, |since| now.saturating_sub(since)));
    }

    /// Sets the length of the wait at a worker.
    pub fn set_length(&self, worker: u32, length: u64) {
        self.0[worker as usize].store(length, Ordering::Relaxed);
    }

    /// The longest wait of the node.
    pub fn longest(&self) -> u64 {
        self.0.iter().map(|delay| delay.load(Ordering::Relaxed)).max().unwrap_or(0)
    }
}

/// The answer that a client waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitKind {
    /// A CONNACK.
    Connect,
    /// A SUBACK or an UNSUBACK.
    Subscribe,
    /// The acknowledgement of a PUBLISH or a PUBREL.
    Publish,
    /// Stored messages for its session.
    Read,
}

impl WaitKind {
    /// All kinds, in the order of their numbers.
    pub const ALL: [Self; 4] = [Self::Connect, Self::Subscribe, Self::Publish, Self::Read];

    /// Its label in the metrics.
    pub fn label(self) -> &'static str {
        match self {
            Self::Connect => "connect",
            Self::Subscribe => "subscribe",
            Self::Publish => "publish",
            Self::Read => "read",
        }
    }
}
