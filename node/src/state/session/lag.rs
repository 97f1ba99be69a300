//! Backlog: messages between the committed cursors and the ends of the partitions.

use std::collections::BTreeMap;

use super::apply::Sessions;
use super::record::{Position, SessionRecord};
use super::share::Share;
use crate::routing::{Cover, Routing};

/// Messages after the cursors of a session group, whether they match a subscription or not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Messages for durable sessions.
    pub sessions: u64,
    /// Messages for shared subscriptions.
    pub shares: u64,
}

impl Backlog {
    /// The sum of both.
    pub fn plus(self, other: Self) -> Self {
        Self { sessions: self.sessions + other.sessions, shares: self.shares + other.shares }
    }
}

impl SessionRecord {
    /// Number of messages after the cursor for each partition that the session reads, in order. `ends` are the next
    /// offsets. Empty for a session that follows the tail or ends with its connection.
    pub fn lag(&self, route: Routing, ends: &[u64]) -> Vec<(u32, u64)> {
        if !self.core.durable() || self.window.follows_tail {
            return Vec::new();
        }
        let mut firsts: BTreeMap<u32, u64> = BTreeMap::new();
        // A shared subscription has a cursor of its own.
        for subscription in self.subscriptions.iter().filter(|one| !one.filter.starts_with("$share/")) {
            let covered = match route.covers(&subscription.filter) {
                Cover::None => 0..0,
                Cover::One(one) => one.get()..one.get() + 1,
                Cover::All => 0..route.partitions(),
            };
            for partition in covered.map(u32::from) {
                let start = subscription.starts.get(partition).unwrap_or(0);
                firsts.entry(partition).and_modify(|first| *first = start.min(*first)).or_insert(start);
            }
        }
        let read = firsts.into_iter().filter_map(|(partition, first)| {
            let next = self.window.next.get(partition).unwrap_or(first).max(first);
            Some((partition, ends.get(partition as usize)?.saturating_sub(next)))
        });
        read.collect()
    }
}

impl Share {
    /// Number of messages after the cursor, whether they match or not. `ends` are the next offsets of the partitions.
    pub fn lag(&self, ends: &[u64]) -> u64 {
        let behind = |at: &Position| Some(ends.get(at.partition as usize)?.saturating_sub(at.next));
        self.window.next.iter().filter_map(behind).sum()
    }
}

/// Counts the backlogs of all session groups in steps, one group after the other.
#[derive(Debug, Default)]
pub struct BacklogCount {
    /// Backlog of each group at its last complete count.
    counted: Vec<Backlog>,
    /// Index of the current group.
    group: usize,
    /// Client id of the last counted session of the group; `None` at the start of a group.
    after: Option<String>,
    /// Backlog of the group's sessions up to that one.
    so_far: Backlog,
    /// Sessions of each group that were furthest behind at its last complete count.
    furthest: Vec<Furthest>,
    furthest_so_far: Furthest,
    /// Client ids of slow consumers in each group. Absent sessions do not push them out, as they do in `furthest`.
    slow: Vec<Vec<String>>,
    slow_so_far: Vec<String>,
}

/// Sessions that are behind: messages, and client id.
type Furthest = Vec<(u64, String)>;

/// Number of sessions that are furthest behind and kept, about.
const FURTHEST_MAX: usize = 1_000;
/// The same for one group, at least: their numbers differ a little.
const FURTHEST_MIN: usize = 16;
/// Messages behind which a connected client is a slow consumer.
pub const SLOW_BEHIND: u64 = 10_000;
/// Slow consumers of one group that are kept.
const SLOW_MAX: usize = 8;

impl BacklogCount {
    /// Client ids of some slow consumers.
    pub fn slow(&self) -> impl Iterator<Item = &String> {
        self.slow.iter().flatten()
    }

    /// Backlog of all groups.
    pub fn total(&self) -> Backlog {
        self.counted.iter().copied().fold(Backlog::default(), Backlog::plus)
    }

    /// Client ids of the sessions that are furthest behind, in this order.
    pub fn furthest(&self) -> Vec<&str> {
        let mut all: Vec<&(u64, String)> = self.furthest.iter().flatten().collect();
        all.sort_unstable_by(|one, other| other.cmp(one));
        all.into_iter().take(FURTHEST_MAX).map(|(_, client_id)| client_id.as_str()).collect()
    }

    fn add_furthest(&mut self, behind: u64, client_id: &str, max: usize) {
        if behind == 0 {
            return;
        }
        self.furthest_so_far.push((behind, client_id.to_owned()));
        if self.furthest_so_far.len() >= 2 * max {
            self.furthest_so_far.sort_unstable_by(|one, other| other.cmp(one));
            self.furthest_so_far.truncate(max);
        }
    }

    /// Counts at most `max` more sessions. `ends` are the next offsets of the partitions. Returns whether a group is
    /// complete. Then the next call begins with the next group.
    pub fn step(&mut self, groups: &[Sessions], (route, ends): (Routing, &[u64]), max: usize) -> bool {
        self.counted.resize(groups.len(), Backlog::default());
        self.furthest.resize(groups.len(), Furthest::new());
        self.slow.resize(groups.len(), Vec::new());
        let furthest_max = (2 * FURTHEST_MAX / groups.len()).max(FURTHEST_MIN);
        let group = &groups[self.group];
        let mut last = None;
        for record in group.sessions_after(self.after.as_deref()).take(max) {
            let behind = record.lag(route, ends).iter().map(|(_, messages)| messages).sum::<u64>();
            self.so_far.sessions += behind;
            self.add_furthest(behind, &record.core.client_id, furthest_max);
            if behind > SLOW_BEHIND && record.core.owner.is_some() && self.slow_so_far.len() < SLOW_MAX {
                self.slow_so_far.push(record.core.client_id.clone());
            }
            last = Some(record.core.client_id.clone());
        }
        if last.is_some() {
            self.after = last;
            return false;
        }
        self.so_far.shares = group.shares().map(|(_, share)| share.lag(ends)).sum();
        self.counted[self.group] = std::mem::take(&mut self.so_far);
        self.furthest[self.group] = std::mem::take(&mut self.furthest_so_far);
        self.slow[self.group] = std::mem::take(&mut self.slow_so_far);
        self.group = (self.group + 1) % groups.len();
        self.after = None;
        true
    }
}
