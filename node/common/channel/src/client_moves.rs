//! Sends connected clients to other nodes, for a rebalance or a drain.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::tally::Tally;

/// The clients that are disconnected.
#[derive(Clone, Copy, Debug)]
pub struct ClientSelection {
    /// Their number, at most.
    pub count: u64,
    /// Time for which they have been connected at least, ms.
    pub age_min: u64,
    /// Whether clients with a will stay.
    pub spares_wills: bool,
}

/// Asks each worker to disconnect its part of some clients.
#[derive(Debug)]
pub struct MoveClients {
    /// The clients. Their count is that for one worker, so that the workers stay even.
    pub selection: ClientSelection,
    /// The number that all workers together may still disconnect.
    pub left: AtomicU64,
    /// Gets the number of each worker.
    pub tally: Tally,
}

impl MoveClients {
    /// Counts one client. `false`: there are enough.
    pub fn take_one(&self) -> bool {
        self.left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok()
    }
}
