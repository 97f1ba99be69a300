//! Lets the hub of an idle single node sleep through ticks. A request wakes it as always.

use std::time::Duration;

use holdfast_node_channel::Request;

use crate::{Hub, TICK};

/// Time without a request of a worker and without a write, after which the hub is idle.
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// Ticks of one sleep. A deadline, such as that of a will, is noticed so much later at most.
const SLEEP_TICKS: u32 = 5;
/// With more sessions, the walks over them need each tick for their steps.
const SESSIONS_MAX: usize = 1_024;

/// When the hub last had work. The time is monotonic.
#[derive(Debug, Default)]
pub(crate) struct IdleTimer {
    active_at: Duration,
}

impl IdleTimer {
    /// Waits for the requests of the next turn.
    pub(crate) fn wait(&mut self, hub: &mut Hub, requests: &mut Vec<Request>) {
        let now = hub.clock.monotonic();
        let timeout = hub.timeout();
        if now >= self.active_at + IDLE_AFTER && hub.agenda.has_only_tick() && may_sleep(hub) {
            sleep(hub, now, requests);
        } else {
            hub.workers.wait(now, timeout, requests);
        }
        // The monitor asks every second, also on an idle node.
        if requests.iter().any(|request| !matches!(request, Request::Query(_))) {
            self.active_at = now;
        }
    }
}

fn may_sleep(hub: &Hub) -> bool {
    let sessions = hub.groups.machines.sessions.iter().map(|group| group.len());
    hub.peers.is_single_node()
        && hub.serving()
        && !hub.groups.engine.is_writing()
        && sessions.sum::<usize>() <= SESSIONS_MAX
}

fn sleep(hub: &mut Hub, from: Duration, requests: &mut Vec<Request>) {
    hub.shared.liveness.set_hub_asleep(true);
    hub.workers.wait(from, SLEEP_TICKS * TICK, requests);
    hub.shared.liveness.set_hub_asleep(false);
    // The engine would take one long step for a pause of the process, and its caches would not age.
    let now = hub.clock.monotonic();
    for tick in 1..SLEEP_TICKS {
        hub.groups.engine.tick(now.min(from + tick * TICK));
    }
}
