//! The removed users and providers whose sessions this node has still to end.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use holdfast_node_state::access::{AccessChange, AccessKind};
use tokio::sync::{Notify, oneshot};

/// Time for which a request waits until the sessions have ended. A search of many sessions goes on after its response.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// The removals of one request.
pub(crate) struct Removal {
    /// Kind and name of each row.
    pub(crate) rows: Vec<(AccessKind, String)>,
    /// The request waits until this is dropped.
    pub(crate) waiting: Option<oneshot::Sender<()>>,
}

/// A queue of removals. Those that arrive during a search of the sessions share the next one.
#[derive(Default)]
pub struct Removals {
    queue: Mutex<Vec<Removal>>,
    added: Notify,
}

impl Removals {
    /// The rows that these changes remove, of the kinds that own sessions.
    pub(crate) fn owners<'a>(
        changes: impl IntoIterator<Item = &'a AccessChange>,
    ) -> Vec<(AccessKind, String)> {
        let removed = changes.into_iter().filter(|change| change.document.is_none());
        let owners =
            removed.filter(|change| [AccessKind::Credential, AccessKind::Provider].contains(&change.kind()));
        owners.map(|change| (change.kind(), change.name.clone())).collect()
    }

    /// Ends the sessions of those rows that are gone, so it is also called after a change whose result is not known.
    pub(crate) async fn end_sessions(&self, rows: Vec<(AccessKind, String)>) {
        if rows.is_empty() {
            return;
        }
        let (waiting, ended) = oneshot::channel();
        self.queue
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(Removal { rows, waiting: Some(waiting) });
        self.added.notify_one();
        // The change is made either way.
        let _ = tokio::time::timeout(WAIT_MAX, ended).await;
    }

    /// Waits until there may be removals.
    pub(crate) async fn added(&self) {
        self.added.notified().await;
    }

    pub(crate) fn take(&self) -> Vec<Removal> {
        std::mem::take(&mut self.queue.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
