//! Holds the publishes of the workers for a moment, like a slow mailbox, so that many share an entry and a sync.
//!
//! A message after a pause does not wait. Invariant: no request that may depend on a publish passes it.

use std::time::Duration;

use holdfast_log::{GroupId, NodeId};
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::{PublishBatch, Request};

use crate::adaptive_interval::{AdaptiveInterval, CommitWork};
use crate::lockstep::Lockstep;

/// Bytes of records that fill a write well enough.
const HELD_BYTES_MAX: usize = 256 * 1024;

/// The publishes that wait. Times are monotonic.
#[derive(Debug, Default)]
pub(crate) struct CommitInterval {
    length: Duration,
    /// `None`: `storage.commit_interval` is set, and is the length.
    adaptive: Option<AdaptiveInterval>,
    pub(crate) work: CommitWork,
    ends_at: Duration,
    held: Vec<PublishBatch>,
    held_bytes: usize,
    has_urgent: bool,
    /// Whether entries of another node have come in this turn.
    has_peer_entries: bool,
}

impl CommitInterval {
    pub(crate) fn new(length: Duration) -> Self {
        Self { length, ..Self::default() }
    }

    /// Lets the length follow the load, from zero up to the present one.
    pub(crate) fn make_adaptive(&mut self, lockstep: &mut Lockstep) {
        self.adaptive = Some(AdaptiveInterval::new(std::mem::take(&mut self.length)));
        lockstep.set_interval(self.length);
    }

    /// Sets the length of the next intervals. `link` returns the busy time of that thread.
    pub(crate) fn follow_load(
        &mut self,
        lockstep: &mut Lockstep,
        now: Duration,
        link: impl FnOnce() -> Duration,
    ) {
        if let Some(adaptive) = self.adaptive.as_mut().filter(|adaptive| adaptive.is_period_over(now)) {
            self.length = adaptive.end_period(now, &std::mem::take(&mut self.work), link());
            lockstep.set_interval(self.length);
        }
    }

    pub(crate) fn length(&self) -> Duration {
        self.length
    }

    pub(crate) fn hold(&mut self, batch: PublishBatch) {
        self.work.published += u64::from(batch.records.count());
        self.held_bytes += batch.records.bytes();
        self.has_urgent |= batch.is_urgent;
        self.held.push(batch);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// The time at which the held publishes have to be proposed. `None`: there are none.
    pub(crate) fn due_at(&self) -> Option<Duration> {
        (!self.is_empty()).then_some(self.ends_at)
    }

    /// The rest of the current interval.
    pub(crate) fn left(&self, now: Duration) -> Duration {
        self.ends_at.saturating_sub(now)
    }

    /// Another node has proposed an entry. Records late in an interval end it, so nodes come to share their syncs.
    pub(crate) fn proposal_arrived(
        &mut self,
        lockstep: &mut Lockstep,
        from: NodeId,
        group: GroupId,
        now: Duration,
    ) {
        if Partition::of_group(group).is_none() {
            return lockstep.end();
        }
        self.has_peer_entries = true;
        lockstep.proposal_arrived(from, now);
    }

    /// The same for the entries of a leader.
    pub(crate) fn append_arrived(
        &mut self,
        lockstep: &mut Lockstep,
        from: NodeId,
        group: GroupId,
        now: Duration,
    ) {
        if Partition::of_group(group).is_none() {
            return lockstep.end();
        }
        self.has_peer_entries = true;
        lockstep.append_arrived(from, now);
    }

    /// The publishes that have to be handled before this request.
    pub(crate) fn release_before(
        &mut self,
        lockstep: &mut Lockstep,
        request: &Request,
        now: impl FnOnce() -> Duration,
    ) -> Vec<PublishBatch> {
        let is_independent = match request {
            Request::Qos0(batch) | Request::RouteQos0(_, batch) => !batch.order.follows_unsettled,
            Request::Publish(_)
            | Request::AwaitPaths(..)
            | Request::ShareMessage { .. }
            | Request::Written(..)
            | Request::ShareWindow(_)
            | Request::Delivery(_) => true,
            _ => false,
        };
        if is_independent || self.is_empty() { Vec::new() } else { self.release(lockstep, now()) }
    }

    /// The publishes that are due after the input of a turn. `is_writing`: a write of the log is in flight.
    pub(crate) fn release_due(
        &mut self,
        lockstep: &mut Lockstep,
        now: Duration,
        is_writing: bool,
    ) -> Vec<PublishBatch> {
        let is_due = std::mem::take(&mut self.has_peer_entries) && self.left(now) <= self.length / 2
            || !self.is_empty() && now >= self.ends_at
            || self.has_urgent && !is_writing
            || self.held_bytes >= HELD_BYTES_MAX;
        if is_due { self.release(lockstep, now) } else { Vec::new() }
    }

    fn release(&mut self, lockstep: &mut Lockstep, now: Duration) -> Vec<PublishBatch> {
        if self.has_urgent || self.left(now) > self.length / 2 {
            lockstep.suspend(now);
        } else {
            lockstep.begin(now);
        }
        self.work.releases += u64::from(!self.is_empty());
        (self.ends_at, self.held_bytes, self.has_urgent) = (now + self.length, 0, false);
        std::mem::take(&mut self.held)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_node_base::message::{EntryFlags, PackedRecords};

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn batch(is_urgent: bool, bytes: usize) -> PublishBatch {
        let mut records = PackedRecords::with_capacity(bytes);
        assert!(records.push(EntryFlags::from_byte(0), |out| out.extend(vec![0; bytes])).is_none());
        PublishBatch {
            worker: 0,
            boot: 1,
            partition: Partition::new(0),
            refusals: 0,
            is_urgent,
            records,
            paths: Default::default(),
        }
    }

    /// An interval from 0 to 4 ms, which a message after a pause has begun.
    fn holding(held: PublishBatch) -> CommitInterval {
        let mut interval = CommitInterval::new(4 * MS);
        interval.hold(batch(false, 1));
        assert_eq!(interval.release_due(&mut Lockstep::default(), Duration::ZERO, false).len(), 1);
        interval.hold(held);
        interval
    }

    #[test]
    fn a_publish_waits_for_the_end_of_the_interval() {
        let mut interval = holding(batch(false, 1));
        assert_eq!(
            [3, 4].map(|at| interval.release_due(&mut Lockstep::default(), at * MS, false).len()),
            [0, 1]
        );
    }

    #[test]
    fn an_urgent_publish_waits_only_for_the_write_in_flight_and_a_large_one_for_nothing() {
        let mut interval = holding(batch(true, 1));
        assert_eq!(
            [true, false]
                .map(|is_writing| interval.release_due(&mut Lockstep::default(), MS, is_writing).len()),
            [0, 1]
        );
        assert_eq!(
            holding(batch(false, HELD_BYTES_MAX)).release_due(&mut Lockstep::default(), MS, true).len(),
            1
        );
    }

    #[test]
    fn entries_of_another_node_end_the_second_half_of_an_interval_even_if_nothing_is_held() {
        let mut interval = holding(batch(false, 1));
        let released = [1, 2, 5].map(|at| {
            interval.append_arrived(
                &mut Lockstep::default(),
                NodeId::new(2),
                Partition::new(0).group(),
                at * MS,
            );
            interval.release_due(&mut Lockstep::default(), at * MS, false).len()
        });
        assert_eq!((released, interval.left(5 * MS)), ([0, 1, 0], 4 * MS));
    }

    #[test]
    fn another_request_does_not_pass_a_publish() {
        let mut interval = holding(batch(false, 1));
        let requests = [Request::Publish(batch(false, 1)), Request::Stop];
        assert_eq!(
            requests.map(|request| interval.release_before(&mut Lockstep::default(), &request, || MS).len()),
            [0, 1]
        );
    }
}
