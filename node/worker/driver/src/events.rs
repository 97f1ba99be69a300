//! Passes the events of the mailbox to the worker.
//!
//! Invariant: a mailbox that never runs empty does not keep the thread from its sockets and timers, and sockets that never
//! run empty do not keep it from the mailbox.

use std::rc::Rc;
use std::time::Duration;

use holdfast_node_channel::Event;

use crate::Driver;
use crate::task::{self, Name};

/// Time for which events are handled before the other tasks run. Tokio does not interrupt a task whose `Notify` is always ready.
const TIME_SLICE: Duration = Duration::from_millis(50);

/// Returns when the worker has ended.
pub(crate) async fn run(driver: Rc<Driver>) {
    let channels = &driver.channels;
    let mut batch = Vec::new();
    let mut slice_end = Duration::ZERO;
    loop {
        let has_caught_up = channels.inbox.is_empty();
        channels.wakeup.notified().await;
        if has_caught_up {
            slice_end = channels.clock.monotonic() + TIME_SLICE;
        }
        yield_if_due(&driver, &mut slice_end).await;
        handle_mailbox(&driver, &mut batch);
        if driver.worker.borrow().has_ended() {
            return;
        }
    }
}

/// Handles the entries that the hub has not woken the worker for. They do not count as work, so an idle worker stays idle.
pub(crate) fn handle_quiet(driver: &Driver) {
    let batch = driver.channels.inbox.take_quiet();
    if batch.is_empty() {
        return;
    }
    driver.set_now();
    let mut worker = driver.worker.borrow_mut();
    batch.into_iter().for_each(|event| worker.event(event));
    driver.progress.step();
    driver.request_end_of_turn();
}

/// Handles the mailbox if reading has gone on for a time slice. Tokio polls [`run`] only after 61 other tasks, and each of them may
/// read 256 KiB of a flood.
pub(crate) fn handle_if_overdue(driver: &Rc<Driver>) {
    if !driver.turn_ending.get() {
        // So a client finds the worker as if it had been woken for each entry.
        handle_quiet(driver);
    }
    let now = Duration::from_millis(driver.worker.borrow().now.monotonic);
    if now < driver.mailbox_due_at.get() {
        return;
    }
    if driver.channels.inbox.is_empty() {
        driver.mailbox_due_at.set(now + TIME_SLICE);
    } else {
        handle_mailbox(driver, &mut Vec::new());
    }
}

fn handle_mailbox(driver: &Rc<Driver>, batch: &mut Vec<Event>) {
    driver.channels.inbox.take(batch);
    begin_turn(driver);
    for event in batch.drain(..) {
        match event {
            Event::Accepted(accepted) => driver.accept(accepted),
            Event::DrainInput { connection, by } => driver.drain_input(connection, by),
            event => driver.worker.borrow_mut().event(event),
        }
    }
    driver.progress.step();
    driver.end_turn_soon();
    driver.mailbox_due_at.set(driver.channels.clock.monotonic() + TIME_SLICE);
}

/// After the end of a time slice, lets all tasks run that are ready, and begins the next slice.
async fn yield_if_due(driver: &Driver, slice_end: &mut Duration) {
    let clock = &driver.channels.clock;
    if clock.monotonic() < *slice_end {
        return;
    }
    driver.end_turn_soon();
    // The main future is polled after every few tasks, so its own yield would let only some connections run.
    task::spawn_local(Name::Yield, tokio::task::yield_now()).await.expect("it cannot panic");
    *slice_end = clock.monotonic() + TIME_SLICE;
    begin_turn(driver);
}

fn begin_turn(driver: &Driver) {
    driver.set_now();
    driver.turn_began.set(driver.turn_began.get().or_else(|| Some(driver.channels.clock.monotonic())));
}
