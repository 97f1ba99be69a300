//! Compares the memory of the process with its limit, and passes a new limit on to the threads. The watchdog calls it.

use std::sync::Arc;
use std::time::Duration;

use holdfast_node_base::metrics::{set_memory_limit, set_memory_low};
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::{Event, Mailbox, Request};
use holdfast_node_config::{Config, memory_limit};

use super::settings::memory_budgets;
use super::threads::NodeChannels;

/// Time between two readings of the limit.
const LIMIT_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct MemoryWatch {
    /// With the limit in force.
    config: Config,
    hub: Arc<Mailbox<Request>>,
    workers: Vec<Arc<Mailbox<Event>>>,
    /// Monotonic time of the next reading.
    limit_due_at: Duration,
}

impl MemoryWatch {
    pub(super) fn new(config: &Config, channels: &NodeChannels) -> Self {
        set_memory_limit(config.memory_max);
        Self {
            config: config.clone(),
            hub: Arc::clone(&channels.inbox),
            workers: channels.workers.clone(),
            limit_due_at: Duration::ZERO,
        }
    }

    /// `now` is monotonic.
    pub(super) fn look(&mut self, shared: &SharedState, now: Duration) {
        if self.config.memory_settings.memory_max.is_none() && now >= self.limit_due_at {
            self.limit_due_at = now + LIMIT_INTERVAL;
            self.follow_limit(shared);
        }
        self.measure(shared);
    }

    fn follow_limit(&mut self, shared: &SharedState) {
        let before = self.config.memory_max;
        let Some(limit) = memory_limit().filter(|limit| *limit != before) else { return };
        self.config.set_memory_max(limit);
        shared.set_memory_max(limit);
        let budgets = memory_budgets(&self.config);
        self.hub.send_one(Request::MemoryLimitChanged(Box::new(budgets)));
        for worker in &self.workers {
            worker.send_one(Event::MemoryLimitChanged(Box::new(budgets)));
        }
        set_memory_limit(limit);
        tracing::info!(before, limit, "the memory limit of this node has changed");
    }

    fn measure(&self, shared: &SharedState) {
        let used = anonymous_memory().unwrap_or(0);
        let limit = self.config.memory_max;
        let was_low = shared.memory.is_low_here();
        shared.memory.measured(used, limit);
        let is_low = shared.memory.is_low_here();
        set_memory_low(is_low);
        match (was_low, is_low) {
            (false, true) => tracing::warn!(
                used,
                limit,
                "this node is near its memory limit: the cluster refuses new state"
            ),
            (true, false) => tracing::info!(used, limit, "this node has memory for new state again"),
            _ => {}
        }
    }
}

/// Resident memory that the kernel cannot drop, as it can the pages of files. Unit: bytes.
fn anonymous_memory() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kibibytes = status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.strip_suffix("kB"))?;
    Some(kibibytes.trim().parse::<u64>().ok()? * 1024)
}
