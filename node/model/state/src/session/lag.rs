//! Backlog: messages between the committed cursors and the ends of the partitions.

use holdfast_codec::Qos;
use holdfast_node_base::offsets::messages_between;
use holdfast_node_base::routing::{Cover, Routing};
use holdfast_node_base::topic::bridge_state::reads_statistics;
use smallvec::SmallVec;

use super::group::Sessions;
use super::record::{Position, SessionRecord};
use super::share::Share;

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

/// Where the log of a partition begins, and what is left of the messages before.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogStart {
    /// The first offset.
    pub offset: u64,
    /// Messages in bundles.
    pub kept_messages: u64,
}

/// The stored messages of a partition from the offset `next` on, at most.
fn stored_from(partition: u32, next: u64, starts: &[LogStart], ends: &[u64]) -> Option<u64> {
    let start = starts.get(partition as usize).copied().unwrap_or_default();
    let kept = start.offset.saturating_sub(next).min(start.kept_messages);
    Some(kept + messages_between(partition, next.max(start.offset), *ends.get(partition as usize)?))
}

impl SessionRecord {
    /// Number of messages after the cursor for each partition that the session reads, in order. `ends` are the next
    /// offsets. Empty for a session that follows the tail or ends with its connection.
    pub fn lag(&self, route: Routing, ends: &[u64]) -> Vec<(u32, u64)> {
        self.stored_lag(route, &[], ends, true)
    }

    /// As [`SessionRecord::lag`], without the messages that retention has deleted. `queues_qos0` is
    /// `mqtt.queue_qos0_subscriptions`.
    pub fn stored_lag(
        &self,
        route: Routing,
        starts: &[LogStart],
        ends: &[u64],
        queues_qos0: bool,
    ) -> Vec<(u32, u64)> {
        if !self.has_claim() || self.window.follows_tail {
            return Vec::new();
        }
        let mut firsts: SmallVec<(u32, u64), 32> = SmallVec::new();
        let misses_qos0 = self.core.misses_qos0(queues_qos0);
        // A shared subscription has a cursor of its own.
        for subscription in self.subscriptions.iter().filter(|one| !one.filter.starts_with("$share/")) {
            let covered = match route.covers(&subscription.filter) {
                Cover::None => 0..0,
                _ if misses_qos0 && subscription.qos() == Qos::AtMostOnce => 0..0,
                _ if reads_statistics(&subscription.filter) => 0..0,
                // Up to feature level 6 such a filter read no partition. It gets its starts when its client returns.
                _ if subscription.starts.is_empty() && subscription.filter.starts_with('$') => 0..0,
                Cover::One(one) => one.get()..one.get() + 1,
                Cover::All => route.first_open()..route.partitions(),
            };
            let sealed = subscription.starts.iter().map(|start| start.partition);
            let sealed = sealed.take_while(|partition| route.is_sealed(*partition) && !covered.is_empty());
            for partition in sealed.chain(covered.clone().map(u32::from)) {
                let start = subscription.starts.get(partition).unwrap_or(0);
                // After a filter that reads all partitions, each is at the index of its number.
                let at = match firsts.get(partition as usize) {
                    Some((there, _)) if *there == partition => partition as usize,
                    _ => firsts.partition_point(|(lower, _)| *lower < partition),
                };
                match firsts.get_mut(at).filter(|(there, _)| *there == partition) {
                    Some((_, first)) => *first = start.min(*first),
                    None => firsts.insert(at, (partition, start)),
                }
            }
        }
        let mut lag = Vec::with_capacity(firsts.len());
        lag.extend(firsts.into_iter().filter_map(|(partition, first)| {
            let next = self.window.next.get(partition).unwrap_or(first).max(first);
            Some((partition, stored_from(partition, next, starts, ends)?))
        }));
        lag
    }
}

impl Share {
    /// Number of messages after the cursor, whether they match or not. `ends` are the next offsets of the partitions.
    pub fn lag(&self, ends: &[u64]) -> u64 {
        self.stored_lag(&[], ends)
    }

    /// As [`Share::lag`], without the messages that retention has deleted.
    pub fn stored_lag(&self, starts: &[LogStart], ends: &[u64]) -> u64 {
        let behind = |at: &Position| stored_from(at.partition, at.next, starts, ends);
        self.window.next.iter().filter_map(behind).sum()
    }
}

/// Counts the backlog of a session group in steps.
#[derive(Debug, Default)]
pub struct BacklogCount {
    /// The starts of the logs. The caller keeps them current.
    pub starts: Vec<LogStart>,
    /// `mqtt.queue_qos0_subscriptions`.
    pub queues_qos0: bool,
    /// The last complete count.
    complete: BacklogSummary,
    /// Client id of the last counted session; `None` at the start.
    after: Option<String>,
    /// The count up to that session.
    so_far: BacklogSummary,
}

#[derive(Debug, Default)]
struct BacklogSummary {
    total: Backlog,
    /// Sessions that are furthest behind: messages, and client id.
    furthest: Vec<(u64, String)>,
    /// Client ids of slow consumers. Absent sessions do not push them out, as they do in `furthest`.
    slow: Vec<String>,
}

/// Number of sessions that are furthest behind and kept, about.
pub const FURTHEST_MAX: usize = 1_000;
/// The same for one group, at least: their numbers differ a little.
const FURTHEST_MIN: usize = 16;
/// Messages behind which a connected client is a slow consumer.
pub const SLOW_BEHIND: u64 = 10_000;
/// Slow consumers of one group that are kept.
const SLOW_MAX: usize = 8;
/// Sessions without a backlog that are skipped in the time that counting one takes.
const LOOKS_PER_COUNT: usize = 16;

impl BacklogCount {
    /// Client ids of some slow consumers.
    pub fn slow(&self) -> impl Iterator<Item = &String> {
        self.complete.slow.iter()
    }

    /// Backlog of the group.
    pub fn total(&self) -> Backlog {
        self.complete.total
    }

    /// Backlog and client id of the sessions that are furthest behind, in this order.
    pub fn furthest(&self) -> &[(u64, String)] {
        &self.complete.furthest
    }

    /// Counts at most `max` more sessions. `ends` are the next offsets of the partitions. Returns whether the count is
    /// complete. Then the next call begins a new one.
    pub fn step(&mut self, group: &Sessions, route: Routing, ends: &[u64], max: usize) -> bool {
        let BacklogSummary { total, furthest, slow } = &mut self.so_far;
        let (mut last, mut looks) = (None, 0);
        for (id, slot) in group.sessions.slots_after(self.after.as_deref()) {
            if looks >= max.saturating_mul(LOOKS_PER_COUNT) {
                break;
            }
            last = Some(id);
            if slot.summary().follows_tail {
                looks += 1;
                continue;
            }
            looks += LOOKS_PER_COUNT;
            let record = slot.read(id);
            let behind = record
                .stored_lag(route, &self.starts, ends, self.queues_qos0)
                .iter()
                .map(|(_, messages)| messages)
                .sum::<u64>();
            total.sessions += behind;
            furthest.extend((behind > 0).then(|| (behind, record.core.client_id.clone())));
            if behind > SLOW_BEHIND && record.core.owner.is_some() && slow.len() < SLOW_MAX {
                slow.push(record.core.client_id.clone());
            }
        }
        furthest.sort_by(|one, other| other.cmp(one));
        furthest.truncate((2 * FURTHEST_MAX / usize::from(route.session_groups())).max(FURTHEST_MIN));
        self.after = last.map(|id| id.to_string());
        if last.is_none() {
            total.shares = group.shares().map(|(_, share)| share.stored_lag(&self.starts, ends)).sum();
            self.complete = std::mem::take(&mut self.so_far);
        }
        last.is_none()
    }
}
