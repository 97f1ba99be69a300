//! How often each client id has connected to this node, and was taken over here, in the last minute.
//!
//! All times are group time, ms since 1970.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use foldhash::fast::RandomState;
use serde::{Deserialize, Serialize};

/// Client ids that are counted. Further ones wait for [`Reconnects::prune`].
const CLIENTS_MAX: usize = 10_000;
/// Client ids in a report.
const REPORTED_MAX: usize = 200;
const STEP_MS: u64 = 10_000;
const WINDOW_MS: u64 = 60_000;

/// The last minute of one client id.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ConnectCount {
    /// Accepted connections.
    pub connects: u64,
    /// Connections that were closed for another one.
    pub takeovers: u64,
    /// Time and address of the last connection, and of an earlier one: from another host if there is such a one.
    pub addresses: Vec<(u64, SocketAddr)>,
}

impl ConnectCount {
    /// Adds the count of another node or step.
    pub fn merge(&mut self, other: &Self) {
        self.connects += other.connects;
        self.takeovers += other.takeovers;
        other.addresses.iter().for_each(|(time, address)| self.add_address(*time, *address));
    }

    fn add_address(&mut self, time: u64, address: SocketAddr) {
        // Most clients connect once, and a vector would begin with room for four.
        self.addresses.reserve_exact(1);
        self.addresses.push((time, address));
        self.addresses.sort_by_key(|(time, _)| Reverse(*time));
        let host = self.addresses[0].1.ip();
        self.addresses[1..].sort_by_key(|(_, address)| address.ip() == host);
        self.addresses.truncate(2);
    }
}

#[derive(Debug)]
struct Step {
    start: u64,
    count: ConnectCount,
}

type StepsByClient = HashMap<Arc<str>, Vec<Step>, RandomState>;

/// The counts of a node. All threads share them.
#[derive(Debug, Default)]
pub struct Reconnects(Mutex<StepsByClient>);

impl Reconnects {
    /// Counts an accepted CONNECT.
    pub fn count_connect(&self, client_id: &Arc<str>, address: SocketAddr, now: u64) {
        self.update(client_id, now, |count| {
            count.connects += 1;
            count.add_address(now, address);
        });
    }

    /// Counts a connection that was closed for another one.
    pub fn count_takeover(&self, client_id: &Arc<str>, now: u64) {
        self.update(client_id, now, |count| count.takeovers += 1);
    }

    fn update(&self, client_id: &Arc<str>, now: u64, change: impl FnOnce(&mut ConnectCount)) {
        let mut clients = self.lock();
        if clients.len() >= CLIENTS_MAX && !clients.contains_key(client_id) {
            return;
        }
        let steps = clients.entry(Arc::clone(client_id)).or_default();
        let start = now - now % STEP_MS;
        if steps.last().is_none_or(|step| step.start < start) {
            drop_old(steps, now);
            steps.reserve_exact(1);
            steps.push(Step { start, count: ConnectCount::default() });
        }
        if let Some(step) = steps.last_mut() {
            change(&mut step.count);
        }
    }

    /// Forgets what is older than a minute. A full table also forgets the clients that connected only once.
    pub fn prune(&self, now: u64) {
        let mut clients = self.lock();
        let is_full = clients.len() >= CLIENTS_MAX;
        clients.retain(|_, steps| {
            drop_old(steps, now);
            connects(steps) > u64::from(is_full)
        });
    }

    /// The count of one client id, or those of the ids that connected most often.
    pub fn report(&self, only: Option<&str>) -> Vec<(String, ConnectCount)> {
        let clients = self.lock();
        let mut found: Vec<_> = match only {
            Some(client_id) => clients.get_key_value(client_id).into_iter().collect(),
            None => clients.iter().filter(|(_, steps)| connects(steps) > 1).collect(),
        };
        if found.len() > REPORTED_MAX {
            // Ties are broken alike on all nodes, so that their counts add up.
            found.select_nth_unstable_by_key(REPORTED_MAX, |&(id, steps)| (Reverse(connects(steps)), id));
            found.truncate(REPORTED_MAX);
        }
        found.into_iter().map(|(id, steps)| (id.to_string(), sum(steps))).collect()
    }

    fn lock(&self) -> MutexGuard<'_, StepsByClient> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn drop_old(steps: &mut Vec<Step>, now: u64) {
    steps.retain(|step| now.saturating_sub(step.start) < WINDOW_MS + STEP_MS);
}

fn connects(steps: &[Step]) -> u64 {
    steps.iter().map(|step| step.count.connects).sum()
}

fn sum(steps: &[Step]) -> ConnectCount {
    let mut sum = ConnectCount::default();
    steps.iter().for_each(|step| sum.merge(&step.count));
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_names_two_hosts_and_lasts_a_minute() {
        let reconnects = Reconnects::default();
        let address = |host: u8| SocketAddr::from(([127, 0, 0, host], 9));
        for (time, host) in [(1, 2), (2, 1), (3, 1), (20_000, 1)] {
            reconnects.count_connect(&Arc::from("gate"), address(host), time);
        }
        let (_, count) = reconnects.report(None).remove(0);
        assert_eq!(count.connects, 4);
        assert_eq!(count.addresses, [(20_000, address(1)), (1, address(2))]);
        reconnects.prune(70_000);
        assert_eq!(reconnects.report(Some("gate"))[0].1.connects, 1);
    }
}
