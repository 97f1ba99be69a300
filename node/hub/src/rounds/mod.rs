//! Holds the requests of the workers for a moment, like a slow mailbox, so that many share an entry and a sync.
//!
//! What is released together is a *round*. It leaves when its time is over, when it is full, or when those who wait for it are as many
//! as the fleet's records in a round. Without a fleet that is at once, or after the write in flight. A node with a fleet is *paced*.
//!
//! A node is *congested* while its commits queue for several intervals. More rounds would only lengthen that queue, so the next one
//! waits here instead, where it still grows.

pub(crate) mod request_order;
pub(crate) mod lockstep;
pub(crate) mod queueing_delay;
mod fleet_rate;
#[cfg(test)]
mod tests;

use std::time::Duration;

use holdfast_log::{GroupId, NodeId};
use holdfast_node_base::routing::META;
use holdfast_node_channel::Request;

use fleet_rate::FleetRate;
use lockstep::Lockstep;
use request_order::Treatment;

/// Bytes of records that fill a write well enough.
const HELD_BYTES_MAX: usize = 256 * 1024;
/// Weight of the held requests other than publishes. One turn handles them all.
const HELD_WEIGHT_MAX: usize = 1_024;
/// Records a second from which on the cluster has a fleet. Below that, a sync for each costs a few percent of a core.
const FLEET_RATE_MIN: u64 = 250;
/// Records a second of each worker, from which on steps save it a tenth of its time. Below that they would only add latency.
const STEP_RATE_MIN: u64 = 2_500;
/// Queueing delay from which on a node is congested, in intervals.
const CONGESTED_INTERVALS: u32 = 3;
/// The longest time between two rounds of a congested node. It is half of what the publish budget lets a message wait.
const SPACING_MAX: Duration = Duration::from_millis(200);

/// The requests that wait. Times are monotonic.
#[derive(Debug, Default)]
pub(crate) struct Rounds {
    /// The commit interval: the time from one round to the next.
    interval: Duration,
    /// Whether `storage.commit_interval` is unset. Otherwise publishes wait for it also without a fleet, and never for longer.
    pub(crate) follows_load: bool,
    pub(crate) fleet: FleetRate,
    /// Records of the fleet in a round; 0: the node is not paced.
    fleet_records: u64,
    /// The least value of that. A simulation has too few clients to be paced by itself.
    pub(crate) fleet_records_min: u64,
    pub(crate) lockstep: Lockstep,
    /// `None`: there has been no round.
    released_at: Option<Duration>,
    /// The time between two rounds of a congested node. Otherwise it is zero.
    spacing: Duration,
    held: HeldRound,
    /// Whether entries of another node have come in this turn.
    has_peer_entries: bool,
    /// Whether a round was released in this turn.
    is_released: bool,
}

/// The next round.
#[derive(Debug, Default)]
struct HeldRound {
    requests: Vec<Request>,
    /// Bytes of their records.
    bytes: usize,
    /// Weight of those that are no publishes.
    weight: usize,
    /// Records whose writer may be waiting before it sends more.
    quick_records: u64,
    has_urgent: bool,
    has_qos0: bool,
    /// Whether proposals wait to be sent with it.
    has_proposals: bool,
}

impl Rounds {
    pub(crate) fn new(interval: Duration) -> Self {
        Self { interval, lockstep: Lockstep::new(interval), ..Self::default() }
    }

    /// Sets the pace of the next rounds. `queueing_delay` is that of this node's commits.
    ///
    /// It is `None` while the node does not serve, or stops. The steps of a start or a stop should follow each other at once.
    pub(crate) fn end_turn(&mut self, queueing_delay: Option<Duration>) {
        let rate = Some(self.fleet.of_cluster()).filter(|rate| *rate >= FLEET_RATE_MIN).unwrap_or(0);
        let records = (rate as f64 * self.interval.as_secs_f64()).round() as u64;
        // A round with one record would share nothing.
        let records = Some(records.max(self.fleet_records_min)).filter(|records| *records > 1);
        self.fleet_records = queueing_delay.and(records).unwrap_or(0);
        let is_congested =
            |delay: &Duration| self.follows_load && *delay >= CONGESTED_INTERVALS * self.interval;
        self.spacing = queueing_delay.filter(is_congested).unwrap_or_default().min(SPACING_MAX);
        self.lockstep.set_pace(self.usual_wait(), self.is_paced());
        self.is_released = false;
    }

    fn is_paced(&self) -> bool {
        self.fleet_records > 0
    }

    pub(crate) fn is_congested(&self) -> bool {
        !self.spacing.is_zero()
    }

    /// The time for which a publish of a client that is not quick may be held on purpose.
    fn usual_wait(&self) -> Duration {
        if self.follows_load && !self.is_paced() { Duration::ZERO } else { self.interval }
    }

    /// The same, also on a congested node.
    pub(crate) fn wait_max(&self) -> Duration {
        self.usual_wait().max(self.spacing)
    }

    pub(crate) fn treatment(&self, request: &Request) -> Treatment {
        // What was held while the node was paced must not be passed either.
        if self.is_paced() || self.held.weight > 0 {
            request_order::when_paced(request, self.held.has_qos0)
        } else {
            request_order::when_unpaced(request)
        }
    }

    pub(crate) fn hold(&mut self, request: Request) {
        let held = &mut self.held;
        match &request {
            Request::Publish(batch) => {
                self.fleet.count(batch.records.count().saturating_sub(batch.quick_records).into());
                held.quick_records += u64::from(batch.quick_records);
                held.bytes += batch.records.bytes();
                held.has_urgent |= batch.is_urgent;
            }
            Request::Qos0(batch) | Request::RouteQos0(_, batch) => {
                held.bytes += batch.bytes.len();
                held.weight += 1;
                held.has_qos0 = true;
            }
            other => held.weight += request_order::weight(other).max(1),
        }
        held.requests.push(request);
    }

    /// Counts records that the hub has queued itself, for a writer that waits for their commit.
    pub(crate) fn count_quick_records(&mut self, records: u32) {
        if self.is_paced() {
            self.held.quick_records += u64::from(records);
        }
    }

    /// Whether all proposals may be sent in this turn.
    pub(crate) fn is_open(&self) -> bool {
        self.is_released || !self.is_paced()
    }

    /// Whether a proposal for this group may be sent now. Otherwise it is sent with the next round.
    pub(crate) fn admit_proposal(&mut self, group: GroupId) -> bool {
        // Leases depend on the meta group.
        let may_leave = self.is_open() || group == META;
        self.held.has_proposals |= !may_leave;
        may_leave
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.held.requests.is_empty() && !self.held.has_proposals
    }

    /// The time at which the next round has to be released. `None`: it is empty.
    pub(crate) fn due_at(&self) -> Option<Duration> {
        (!self.is_empty()).then_some(self.time_over_at())
    }

    /// A message after a pause finds that time in the past, and does not wait.
    fn time_over_at(&self) -> Duration {
        self.released_at.map_or(Duration::ZERO, |at| at + self.interval.max(self.spacing))
    }

    /// The time until which publishes that are not urgent need not wake the hub. `None`: they are not held.
    pub(crate) fn gathers_until(&self) -> Option<Duration> {
        (!self.wait_max().is_zero()).then_some(self.time_over_at())
    }

    /// The same time, if the fleet of this node is large enough for so many workers to read in steps.
    pub(crate) fn time_for_steps(&self, workers: usize) -> Option<Duration> {
        self.gathers_until()
            .filter(|_| self.is_paced() && self.fleet.local() >= STEP_RATE_MIN * workers as u64)
    }

    fn is_in_second_half(&self, now: Duration) -> bool {
        self.released_at.is_none_or(|at| now >= at + self.interval / 2)
    }

    /// Another node has proposed an entry. Entries late in an interval end it, so nodes come to share their syncs.
    pub(crate) fn proposal_arrived(&mut self, from: NodeId, group: GroupId, now: Duration) {
        if self.note_peer_entry(group) {
            self.lockstep.proposal_arrived(from, now);
        }
    }

    /// The same for the entries of a leader.
    pub(crate) fn append_arrived(&mut self, from: NodeId, group: GroupId, now: Duration) {
        if self.note_peer_entry(group) {
            self.lockstep.append_arrived(from, now);
        }
    }

    /// Returns whether the entry belongs to a round. Any other ends the lockstep.
    fn note_peer_entry(&mut self, group: GroupId) -> bool {
        let is_of_round = self.lockstep.includes(group);
        if is_of_round {
            self.has_peer_entries = true;
        } else {
            self.lockstep.end();
        }
        is_of_round
    }

    /// The round that is due after the input of a turn. `is_writing`: a write of the log is in flight.
    pub(crate) fn release_due(&mut self, now: Duration, is_writing: bool) -> Vec<Request> {
        let follows_peer = std::mem::take(&mut self.has_peer_entries) && self.is_in_second_half(now);
        let is_over = self.due_at().is_some_and(|at| now >= at);
        let is_full = self.held.bytes >= HELD_BYTES_MAX || self.held.weight >= HELD_WEIGHT_MAX;
        let is_early = follows_peer || self.is_awaited() && !is_writing;
        let is_spaced = self.released_at.is_none_or(|at| now >= at + self.spacing);
        if is_over || is_full || is_early && is_spaced { self.release(now) } else { Vec::new() }
    }

    /// Whether those who wait for the round are as many as the fleet's records.
    fn is_awaited(&self) -> bool {
        let held = &self.held;
        if self.is_paced() {
            held.quick_records >= self.fleet_records
        } else {
            // Without a fleet one is enough, and unless the interval is set, everybody waits.
            held.has_urgent || held.weight > 0 || self.follows_load && !self.is_empty()
        }
    }

    /// Ends the interval, and returns its requests in their order.
    pub(crate) fn release(&mut self, now: Duration) -> Vec<Request> {
        if self.is_awaited() || !self.is_in_second_half(now) {
            self.lockstep.suspend(now);
        } else {
            self.lockstep.begin(now);
        }
        self.released_at = Some(now);
        self.is_released = true;
        std::mem::take(&mut self.held).requests
    }
}
