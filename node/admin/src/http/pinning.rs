//! A full server closes its oldest connection for a new one. A connection with a stream or an open request is pinned, and stays.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The pins of one connection.
#[derive(Clone, Debug)]
pub(crate) struct Pins {
    of_server: Arc<Semaphore>,
    /// Has one permit, because HTTP/1 serves one request at a time.
    of_connection: Arc<Semaphore>,
}

/// Pins a connection until it is dropped.
#[derive(Debug)]
pub(crate) struct Pinned {
    _permits: [OwnedSemaphorePermit; 2],
}

impl Pins {
    /// The pins of a server. A quarter of its connections stay evictable, so a new one always finds room.
    pub(crate) fn of_server(connections_max: usize) -> Arc<Semaphore> {
        Arc::new(Semaphore::new(connections_max * 3 / 4))
    }

    pub(crate) fn new(of_server: &Arc<Semaphore>) -> Self {
        Self { of_server: Arc::clone(of_server), of_connection: Arc::new(Semaphore::new(1)) }
    }

    /// `None`: too many are pinned, so this connection stays evictable.
    pub(crate) fn pin(&self) -> Option<Pinned> {
        let take = |permits: &Arc<Semaphore>| Arc::clone(permits).try_acquire_owned().ok();
        Some(Pinned { _permits: [take(&self.of_server)?, take(&self.of_connection)?] })
    }

    pub(crate) fn is_pinned(&self) -> bool {
        self.of_connection.available_permits() == 0
    }
}
