//! The thread that notices a stalled hub, shows it, and at last ends the node. It also measures the memory of the process,
//! and watches the other threads.
//!
//! Invariant: it touches neither the disk nor the log, which may be stalled too. It counts its own ticks, so a pause of the whole
//! machine is no stall.

use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;

use holdfast_node_admin::{HttpServer, Stall};
use holdfast_node_base::clock::Clock;
use holdfast_node_base::metrics::{set_lease_ended, set_stall};
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::thread_progress::ThreadKind;
use holdfast_node_channel::{Event, Mailbox};
use holdfast_node_config::Config;
use holdfast_node_hub::OpenedHub;

use super::NodeError;
use super::memory_watch::MemoryWatch;
use super::progress_watch::ProgressWatch;
use super::start_watchdog::StartWatchdog;
use super::threads::{Failed, NodeChannels, named};
use crate::service_manager::KeepAlive;

const TICK: Duration = Duration::from_millis(100);
/// The pause while the hub sleeps. A stall that begins in it counts from its last tick.
const IDLE_PAUSE: Duration = Duration::from_millis(500);

/// What the thread watches, and whom it tells.
pub(super) struct Watchdog {
    node: u64,
    shared: Arc<SharedState>,
    clock: Arc<dyn Clock>,
    workers: Vec<Arc<Mailbox<Event>>>,
    stall: Stall,
    /// `storage.stall_timeout`.
    timeout: Duration,
    memory: MemoryWatch,
    failed: Failed,
}

impl Watchdog {
    /// Ends the watchdog of the start, and takes its place.
    pub(super) fn new(
        config: &Config,
        channels: &NodeChannels,
        opened: &OpenedHub,
        starting: StartWatchdog,
        failed: &Failed,
    ) -> Self {
        Self {
            node: opened.hub.node(),
            shared: Arc::clone(&opened.shared),
            clock: Arc::clone(&channels.clock),
            workers: channels.workers.clone(),
            stall: starting.stall,
            timeout: config.storage.stall_timeout,
            memory: MemoryWatch::new(config, channels),
            failed: Arc::clone(failed),
        }
    }

    /// Starts the thread. It ends when the result is dropped.
    pub(super) fn start(mut self, admin: &HttpServer) -> Result<Sender<()>, NodeError> {
        // The other threads begin after the hub, and report by themselves.
        self.shared.threads.watch_existing(ThreadKind::Admin, admin.progress());
        let (running, stopped) = mpsc::channel();
        named("watchdog", move || {
            let (mut commits, mut stalled, mut keep_alive) = (0, Duration::ZERO, KeepAlive::new());
            let mut progress = ProgressWatch::new(self.node, self.clock.monotonic());
            progress.look(&self.shared, self.clock.monotonic());
            self.show(stalled);
            while stopped.recv_timeout(self.pause()) == Err(RecvTimeoutError::Timeout) {
                let stands_still = std::mem::replace(&mut commits, self.shared.liveness.commits()) == commits;
                if stands_still && !self.shared.liveness.is_hub_asleep() {
                    stalled += TICK;
                } else if let Some(time) = progress.stuck_for(ThreadKind::Hub).filter(|_| stands_still) {
                    // It has not returned from its sleep.
                    stalled = time;
                } else {
                    stalled = Duration::ZERO;
                    keep_alive.send_if_due();
                }
                self.memory.look(&self.shared, self.clock.monotonic());
                progress.look(&self.shared, self.clock.monotonic());
                self.show(stalled);
                if stalled >= self.timeout {
                    // A process that waits for the disk cannot finish its exit, and would keep its sockets open.
                    self.workers.iter().for_each(|worker| worker.send_one(Event::Stop));
                    return (self.failed)(NodeError::Stalled(self.timeout));
                }
            }
        })?;
        Ok(running)
    }

    fn pause(&self) -> Duration {
        if self.shared.liveness.is_hub_asleep() { IDLE_PAUSE } else { TICK }
    }

    fn show(&self, stalled: Duration) {
        self.stall.set(stalled);
        set_stall(stalled);
        if !stalled.is_zero()
            && self.shared.liveness.has_last_lease_ended(self.clock.monotonic().as_millis() as u64)
        {
            set_lease_ended();
        }
    }
}
