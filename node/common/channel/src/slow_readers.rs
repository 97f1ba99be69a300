//! The shrunk delivery windows of clients that have disconnected. A device that timed out behind a full window would
//! otherwise get a full window again at each return, on any worker.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

/// Clients that a node remembers. A further one displaces another, which then starts with a full window once.
const CLIENTS_MAX: usize = 100_000;

/// Sizes of windows in messages, by the hash of the client id.
#[derive(Debug, Default)]
pub struct SlowReaders(Mutex<BTreeMap<u64, u16>>);

impl SlowReaders {
    /// Keeps the size for the next connection of a client.
    pub fn insert(&self, client: u64, size: u16) {
        let mut sizes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if sizes.len() >= CLIENTS_MAX {
            // A neighbour by hash is a random choice, so clients that never return leave in time.
            let displaced = sizes.range(client..).chain(&*sizes).next().map(|(other, _)| *other);
            displaced.and_then(|other| sizes.remove(&other));
        }
        sizes.insert(client, size);
    }

    /// Removes and returns the size that was kept for a client.
    pub fn take(&self, client: u64) -> Option<u16> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&client)
    }
}
