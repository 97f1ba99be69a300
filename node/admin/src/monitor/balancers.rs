//! The load balancers that check `/readyz`. Before a node stops, it waits until they have seen that check fail.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// Failed checks after which HAProxy takes a server out by default.
const FAILURES_NEEDED: u32 = 3;
/// Senders of checks that are remembered. Anybody may ask, so their number is bounded.
const SENDERS_MAX: usize = 64;
const AGENT_BYTES_MAX: usize = 64;
/// Longer intervals are those of monitoring.
const INTERVAL_MAX: Duration = Duration::from_secs(30);
/// Delay of a check beyond half of its interval after which its sender counts as gone.
const DELAY_MAX: Duration = Duration::from_millis(200);
/// User agents that send no clients. Kubernetes takes a pod out of its services before it stops it.
const OTHER_AGENTS: [&str; 2] = ["holdfast/", "kube-probe/"];

/// The senders of checks, by address and user agent.
#[derive(Debug, Default)]
pub(crate) struct Balancers(Mutex<BTreeMap<(IpAddr, String), Checks>>);

#[derive(Debug)]
struct Checks {
    last: Instant,
    interval: Duration,
    /// Whether it has checked a ready node at a steady interval. A script that waits for the node does not.
    is_regular: bool,
    /// Failed checks since the last good one.
    failures: u32,
}

impl Checks {
    fn is_overdue(&self, now: Instant) -> bool {
        now > self.last + self.interval.min(INTERVAL_MAX) * 3 / 2 + DELAY_MAX
    }
}

impl Balancers {
    /// Notes a check, and whether it has passed.
    pub(crate) fn record(&self, address: IpAddr, agent: &str, is_ready: bool, now: Instant) {
        let key = (address, agent[..agent.floor_char_boundary(AGENT_BYTES_MAX)].to_owned());
        let mut senders = self.senders();
        if let Some(checks) = senders.get_mut(&key) {
            let interval = now - std::mem::replace(&mut checks.last, now);
            if is_ready {
                let is_steady =
                    interval.abs_diff(checks.interval) <= interval / 3 && interval <= INTERVAL_MAX;
                checks.is_regular = is_steady || checks.is_regular && interval <= 3 * checks.interval;
                checks.interval = interval;
            }
            checks.failures = if is_ready { 0 } else { checks.failures.saturating_add(1) };
            return;
        }
        if senders.len() == SENDERS_MAX {
            senders.retain(|_, checks| checks.is_regular && !checks.is_overdue(now));
        }
        if is_ready
            && senders.len() < SENDERS_MAX
            && !OTHER_AGENTS.iter().any(|other| agent.starts_with(other))
        {
            senders
                .insert(key, Checks { last: now, interval: Duration::ZERO, is_regular: false, failures: 0 });
        }
    }

    /// Number of the balancers that may still send clients to this node.
    pub(crate) fn sending(&self, now: Instant) -> usize {
        let is_sending = |checks: &&Checks| {
            checks.is_regular && checks.failures < FAILURES_NEEDED && !checks.is_overdue(now)
        };
        self.senders().values().filter(is_sending).count()
    }

    fn senders(&self) -> MutexGuard<'_, BTreeMap<(IpAddr, String), Checks>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Balancers that send clients at a time, after checks with their times and results. Times are seconds.
    fn sending(agent: &str, checks: &[(u64, bool)], at: u64) -> usize {
        let (balancers, start) = (Balancers::default(), Instant::now());
        for (second, is_ready) in checks {
            balancers.record([10, 0, 0, 1].into(), agent, *is_ready, start + Duration::from_secs(*second));
        }
        balancers.sending(start + Duration::from_secs(at))
    }

    #[test]
    fn a_balancer_sends_clients_until_three_checks_have_failed_or_it_has_stopped_checking() {
        let checks = [(0, true), (2, true), (4, true), (6, false), (8, false), (10, false)];
        assert_eq!(
            [3, 4, 5, 6].map(|count| sending("", &checks[..count], 2 * count as u64 - 1)),
            [1, 1, 1, 0]
        );
        assert_eq!(sending("", &checks[..3], 8), 0);
    }

    #[test]
    fn scripts_and_kubernetes_are_no_balancers() {
        assert_eq!(sending("curl/8", &[(0, false), (1, false), (2, true)], 2), 0);
        assert_eq!(sending("curl/8", &[(0, true), (1, true), (9, true)], 9), 0);
        assert_eq!(sending("kube-probe/1.33", &[(0, true), (2, true), (4, true)], 4), 0);
    }
}
