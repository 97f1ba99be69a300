//! Waits on the clock of the node, which may be a virtual one. Times are monotonic, ms.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_node_base::clock::Clock;
use tokio::sync::oneshot;

pub(crate) struct Timers {
    clock: Arc<dyn Clock>,
    /// By deadline and number. A wait ends when its sender is dropped.
    waiting: RefCell<BTreeMap<(u64, u64), oneshot::Sender<()>>>,
    last: Cell<u64>,
}

/// Runs a function when a future ends or is cancelled.
pub(crate) struct OnDrop<F: FnMut()>(pub(crate) F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        self.0();
    }
}

/// The output of `work`, or `None` if `end` comes first.
pub(crate) async fn unless<T>(end: impl Future, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        output = work => Some(output),
        _ = end => None,
    }
}

impl Timers {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, waiting: RefCell::default(), last: Cell::new(0) }
    }

    pub(crate) fn now(&self) -> u64 {
        self.clock.monotonic().as_millis() as u64
    }

    pub(crate) async fn sleep_until(&self, deadline: u64) {
        self.last.update(|last| last + 1);
        let (key, (sender, ended)) = ((deadline, self.last.get()), oneshot::channel());
        self.waiting.borrow_mut().insert(key, sender);
        let _cancel = OnDrop(|| drop(self.waiting.borrow_mut().remove(&key)));
        ended.await.unwrap_or_default();
    }

    pub(crate) fn sleep(&self, ms: u64) -> impl Future<Output = ()> {
        self.sleep_until(self.now() + ms)
    }

    pub(crate) fn next_deadline(&self) -> Option<u64> {
        self.waiting.borrow().first_key_value().map(|((deadline, _), _)| *deadline)
    }

    /// Ends the waits that are due.
    pub(crate) fn fire(&self) {
        let now = self.now();
        while self.next_deadline().is_some_and(|deadline| deadline <= now) {
            self.waiting.borrow_mut().pop_first();
        }
    }
}
