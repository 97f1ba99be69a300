//! The part of the watchdog that finds stuck threads and bottlenecks, and shows them and the waits of clients in the metrics.

use std::time::Duration;

use holdfast_node_base::metrics::{set_client_wait, set_thread_stuck};
use holdfast_node_channel::delays::WaitKind;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::thread_progress::{STUCK_AFTER, ThreadKind};

use super::bottlenecks::BottleneckMeter;
use super::cpu_times::CpuTimes;

/// The most that one look counts. If the watchdog itself comes later, the whole machine was paused.
const ELAPSED_MAX: Duration = Duration::from_secs(1);
/// Time between two updates of the gauges.
const GAUGE_INTERVAL: Duration = Duration::from_secs(1);

/// Times are monotonic.
pub(super) struct ProgressWatch {
    looked_at: Duration,
    gauges_due_at: Duration,
    stuck: Vec<(ThreadKind, Duration)>,
    meter: BottleneckMeter,
}

impl ProgressWatch {
    pub(super) fn new(node: u64, now: Duration) -> Self {
        Self { looked_at: now, gauges_due_at: now, stuck: Vec::new(), meter: BottleneckMeter::new(node) }
    }

    pub(super) fn look(&mut self, shared: &SharedState, now: Duration) {
        let elapsed = (now - std::mem::replace(&mut self.looked_at, now)).min(ELAPSED_MAX);
        self.meter.note_threads(&shared.threads.look(elapsed), elapsed);
        // A node at rest asks the kernel nothing.
        if self.meter.is_sample_due(now) && !shared.liveness.is_hub_asleep() {
            self.meter.sample(now, CpuTimes::read());
        }
        if now < self.gauges_due_at {
            return;
        }
        self.gauges_due_at = now + GAUGE_INTERVAL;
        shared.set_bottlenecks(self.meter.bottlenecks(now));
        self.show_stuck(shared.threads.stuck());
        for kind in WaitKind::ALL {
            set_client_wait(kind.label(), Duration::from_millis(shared.client_waits(kind).longest()));
        }
    }

    /// The time for which a kind of thread had been stuck at the last update of the gauges.
    pub(super) fn stuck_for(&self, kind: ThreadKind) -> Option<Duration> {
        time_of(&self.stuck, kind)
    }

    fn show_stuck(&mut self, stuck: Vec<(ThreadKind, Duration)>) {
        for &kind in ThreadKind::ALL {
            let time = time_of(&stuck, kind);
            set_thread_stuck(kind.name(), time.unwrap_or_default());
            if time.is_some() != self.stuck_for(kind).is_some() {
                log_change(kind.name(), time.is_some());
            }
        }
        self.stuck = stuck;
    }
}

fn time_of(stuck: &[(ThreadKind, Duration)], kind: ThreadKind) -> Option<Duration> {
    stuck.iter().find(|(other, _)| *other == kind).map(|(_, time)| *time)
}

/// Logs on a thread of its own. The log may be on a stalled disk, and the watchdog still has to end the node.
fn log_change(thread: &'static str, is_stuck: bool) {
    let log = move || {
        if is_stuck {
            tracing::error!(
                "the thread {thread} is stuck: it has finished no step for {} s",
                STUCK_AFTER.as_secs()
            );
        } else {
            tracing::info!("the thread {thread} is no longer stuck");
        }
    };
    // The health and the metrics show it in any case.
    drop(std::thread::Builder::new().name("watchdog-log".to_owned()).spawn(log));
}
