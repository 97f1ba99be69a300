//! Counts of one node since its start, which all its threads can read.
//!
//! `/metrics` serves the same numbers in more detail. But its recorder cannot be read back, and there is one per
//! process, while a simulation has several nodes in one process.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use super::activity::{Activity, TimeHistogram, read};
use super::counter::{Connect, Counters, Dropped};

/// Kinds of counts. Reports to other nodes use this order, so new ones are added at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Count {
    /// Bytes of packets from clients.
    BytesReceived,
    /// Bytes of packets to clients.
    BytesSent,
    /// Packets from clients.
    PacketsReceived,
    /// Packets to clients.
    PacketsSent,
    /// PUBLISH packets from clients.
    PublishReceived,
    /// PUBLISH packets to clients.
    PublishSent,
    /// Messages that were not delivered to a subscriber.
    PublishDropped,
    /// CONNECT packets from clients.
    ConnectReceived,
    /// Accepted sockets.
    Sockets,
    /// Sessions whose expiry interval has passed, in session groups that this node led.
    SessionsExpired,
    /// PUBLISH packets from clients that were refused, for any reason.
    PublishRefused,
}

/// Number of counts.
pub const COUNTS: usize = 11;

/// A value for each [`Count`], in their order.
pub type Counts = [u64; COUNTS];

/// Counts and gauges of one node. Any thread can change them.
#[derive(Debug, Default)]
pub struct NodeTotals {
    counts: [AtomicU64; COUNTS],
    clients: AtomicI64,
    unrecorded: AtomicI64,
    dropped: [AtomicU64; Dropped::LABELS.len()],
    connects: [AtomicU64; Connect::LABELS.len()],
    settled: TimeHistogram,
}

impl NodeTotals {
    /// Adds to a count.
    pub fn add(&self, count: Count, number: u64) {
        self.counts[count as usize].fetch_add(number, Ordering::Relaxed);
    }

    /// Counts messages that were dropped outside of workers.
    pub fn add_dropped(&self, reason: Dropped, messages: u64) {
        self.add(Count::PublishDropped, messages);
        self.dropped[reason as usize].fetch_add(messages, Ordering::Relaxed);
    }

    /// Counts a connection that was refused outside of workers, also in the metrics.
    pub fn add_refused(&self, result: Connect) {
        result.add();
        self.connects[result as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Counts publishes that were settled after `ms`.
    pub fn add_settled(&self, ms: u64, publishes: u64) {
        self.settled.add(ms, publishes);
    }

    /// All counts, with reasons and times.
    pub fn activity(&self) -> Activity {
        let mut refused = read(Connect::LABELS.map(str::to_owned), &self.connects);
        refused.remove(Connect::LABELS[Connect::Accepted as usize]);
        let dropped = read(Dropped::LABELS.map(str::to_owned), &self.dropped);
        Activity { counts: read(0.., &self.counts), dropped, refused, settled: self.settled.read() }
    }

    /// All counts.
    pub fn counts(&self) -> Counts {
        std::array::from_fn(|at| self.counts[at].load(Ordering::Relaxed))
    }

    /// Connected clients.
    pub fn clients(&self) -> u64 {
        level(&self.clients)
    }

    /// Subscriptions that no session group has recorded, because they end with their connection.
    pub fn unrecorded_subscriptions(&self) -> u64 {
        level(&self.unrecorded)
    }

    /// Changes the number of [`NodeTotals::unrecorded_subscriptions`].
    pub fn change_unrecorded_subscriptions(&self, change: i64) {
        self.unrecorded.fetch_add(change, Ordering::Relaxed);
    }
}

/// Value of a gauge. It may be below zero for a moment, because threads add and subtract in any order.
fn level(level: &AtomicI64) -> u64 {
    u64::try_from(level.load(Ordering::Relaxed)).unwrap_or(0)
}

impl Counters {
    /// Adds the counts since the last [`Counters::publish`]. Called before the next one.
    pub fn add_to(&self, totals: &NodeTotals) {
        const CONNECT: usize = 1;
        const PUBLISH: usize = 3;
        let sum = |numbers: &[u64]| numbers.iter().sum::<u64>();
        for (count, number) in [
            (Count::BytesReceived, sum(&self.bytes_in)),
            (Count::BytesSent, sum(&self.bytes_out)),
            (Count::PacketsReceived, sum(&self.packets_in)),
            (Count::PacketsSent, sum(&self.packets_out)),
            (Count::PublishReceived, self.packets_in[PUBLISH]),
            (Count::PublishSent, self.packets_out[PUBLISH]),
            (Count::PublishDropped, sum(&self.dropped)),
            (Count::ConnectReceived, self.packets_in[CONNECT]),
            (Count::PublishRefused, self.publishes_refused),
        ] {
            if number > 0 {
                totals.add(count, number);
            }
        }
        let by_reason =
            totals.dropped.iter().zip(self.dropped).chain(totals.connects.iter().zip(self.connects));
        for (total, number) in by_reason.filter(|(_, number)| *number > 0) {
            total.fetch_add(number, Ordering::Relaxed);
        }
        let change = self.opened.cast_signed() - sum(&self.closed).cast_signed();
        if change != 0 {
            totals.clients.fetch_add(change, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::{Closed, Dropped};

    #[test]
    fn the_counts_of_all_workers_add_up() {
        let totals = NodeTotals::default();
        for worker in 0..2 {
            let mut counters = Counters::new();
            (counters.packets_in[1], counters.bytes_in[1]) = (1, 20);
            (counters.packets_in[3], counters.bytes_in[3]) = (2, 50);
            (counters.packets_out[3], counters.bytes_out[3]) = (3, 70);
            counters.drop_message(Dropped::OutgoingFull);
            counters.opened = 1;
            counters.publishes_refused = 1;
            counters.add_to(&totals);
            counters.publish();
            if worker == 1 {
                counters.close(Closed::Client);
                counters.add_to(&totals);
            }
        }
        totals.add(Count::PublishDropped, 5);
        assert_eq!(totals.counts(), [140, 140, 6, 6, 4, 6, 7, 2, 0, 0, 2]);
        assert_eq!(totals.clients(), 1);
    }

    #[test]
    fn a_level_is_never_below_zero() {
        let totals = NodeTotals::default();
        totals.change_unrecorded_subscriptions(-1);
        assert_eq!(totals.unrecorded_subscriptions(), 0);
        totals.change_unrecorded_subscriptions(3);
        assert_eq!(totals.unrecorded_subscriptions(), 2);
    }
}
