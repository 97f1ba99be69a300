//! The states of group time on one node. It is pure: events and the monotonic clock go in, and a base comes out.
//!
//! ```text
//!            boot granted                      the clocks show the downtime
//! Starting ---------------> CountingDowntime --------------------------------.
//!    |                             |                                         |
//!    | a node reports its time     | a node reports its time                 |
//!    v       boot granted          v        the others agree, or it yields   v     earlier boots closed
//! Detached ---------------->  Confirming -------------------------------> Settled ---------------------> Serving
//!    ^                                                                                                      |
//!    '------------------------------------------ Behind <---------------------------------------------------'
//!                    the boot ends                            the others are far ahead
//! ```
//!
//! The end of a boot also leads from `CountingDowntime` to `Starting`, and from each later state to `Detached`.
//!
//! Group time does not jump under a node that serves, for three reasons:
//!
//! 1. Only a settled time (`Settled`, `Serving`, `Behind`) stamps an entry or moves another settled time.
//! 2. A node settles on the time of the settled nodes, also if it has to step back for that. It decides by the clocks only if
//!    no node reports a time, and it guesses only when no other node can have a lease.
//! 3. If two settled times differ nevertheless, as after the sleep of a machine, the node that is behind ends its boot first.

use std::collections::BTreeSet;

use holdfast_cluster::time::{DAY_MS, JUMP_MS_MIN};
use holdfast_log::NodeId;
use holdfast_node_base::clock::apart;
use holdfast_node_base::housekeeping;

use crate::downtime::Estimate;

/// Largest step ahead in one turn of a node that serves. A backlog keeps its order only while group times agree as closely.
pub(crate) const STEP_MS_MAX: u64 = 3_000;
/// Time in which each node that can be reached reports. It sends a status each second.
const REPORTS_MS: u64 = 1_500;
/// A longer downtime is more likely a wrong clock. Once it counts, no correction brings the expired sessions back.
const DOWNTIME_MS_MAX: u64 = 90 * DAY_MS;
/// Time that NTP or an operator then has to set the clock.
const CLOCK_WAIT_MS: u64 = 180_000;

/// A node waits for its clock, because that shows a very long downtime.
#[derive(Clone, Copy, Debug)]
pub struct ClockDoubt {
    downtime_ms: u64,
    /// Monotonic time from which it believes the clock, ms.
    until: u64,
}

impl ClockDoubt {
    /// The wait in words, at a monotonic time in ms.
    pub fn sentence(self, now: u64) -> String {
        format!(
            "its clock says that it was stopped for {} days, so it waits {} s more before it serves and deletes what has expired; \
             if the clock is wrong, set it now or stop the node",
            self.downtime_ms / DAY_MS,
            self.until.saturating_sub(now).div_ceil(1_000)
        )
    }
}

/// What another node says about its group time.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Report {
    /// It has just started, or is about to settle.
    Unknown,
    /// The time of a node without a boot epoch.
    Detached(u64),
    /// The time with which that node stamps entries.
    Settled(u64),
}

/// Deadlines are monotonic times in ms.
#[derive(Debug)]
enum State {
    /// The process has started, and the time lacks the downtime.
    Starting {
        /// The base that the stamps of the log show. `None`: there are none, and the time is that of the own clock.
        logged: Option<u64>,
    },
    /// As `Starting`, with a boot epoch. The node waits for the clocks of the others.
    CountingDowntime {
        logged: Option<u64>,
        /// From then on no node has a lease from before the downtime.
        deadline: u64,
    },
    /// The time lacks no downtime, but the node has no boot epoch. The others may restart without it and count less.
    Detached,
    /// As `Detached`, with a boot epoch. The node waits for a sign that it is not ahead.
    Confirming {
        /// The nodes that have reported since the grant.
        heard: BTreeSet<NodeId>,
        /// The highest base of those that are settled. It is too low to confirm the own one.
        settled_base: Option<u64>,
        deadline: u64,
    },
    /// The time is that of the cluster, and never falls. The node has no clients yet, so it may still leap ahead.
    Settled,
    /// The node has clients.
    Serving {
        /// The highest base of this turn.
        base_max: u64,
    },
    /// The node has clients, and must end its boot before it takes this base.
    Behind { base: u64 },
}

/// Group time of one node. Each `now` is the monotonic clock in ms.
#[derive(Debug)]
pub(crate) struct GroupTime {
    state: State,
    base: u64,
    /// The highest stamp that this process has applied. The time never steps back below it.
    applied_stamp: u64,
    lease_ms: u64,
    /// It outlasts a boot epoch, so that the wait ends.
    doubt: Option<ClockDoubt>,
}

impl GroupTime {
    /// Continues from the last stamp in the log, or without one from `system_time`.
    pub(crate) fn new(last_stamp: Option<u64>, system_time: u64, lease_ms: u64, now: u64) -> Self {
        let logged = last_stamp.map(|stamp| stamp.saturating_sub(now));
        let base = logged.unwrap_or(system_time.saturating_sub(now));
        Self { state: State::Starting { logged }, base, applied_stamp: 0, lease_ms, doubt: None }
    }

    pub(crate) fn base(&self) -> u64 {
        self.base
    }

    pub(crate) fn is_settled(&self) -> bool {
        matches!(self.state, State::Settled | State::Serving { .. } | State::Behind { .. })
    }

    pub(crate) fn doubt(&self) -> Option<ClockDoubt> {
        self.doubt.filter(|_| matches!(self.state, State::CountingDowntime { .. }))
    }

    /// Whether the node waits for its clock, which shows this downtime.
    fn doubts(&mut self, downtime_ms: u64, now: u64) -> bool {
        if downtime_ms <= DOWNTIME_MS_MAX {
            return false;
        }
        let doubt = self.doubt.get_or_insert_with(|| {
            let doubt = ClockDoubt { downtime_ms, until: now + housekeeping::period_ms(CLOCK_WAIT_MS) };
            tracing::warn!("this node does not serve yet: {}", doubt.sentence(now));
            doubt
        });
        now < doubt.until
    }

    pub(crate) fn is_behind(&self) -> bool {
        matches!(self.state, State::Behind { .. })
    }

    /// The time for the other nodes. They take it for settled if this node has a boot epoch.
    pub(crate) fn reported(&self, now: u64) -> Option<u64> {
        (self.is_settled() || matches!(self.state, State::Detached)).then_some(self.base + now)
    }

    /// Begins a turn of the hub. The end of a boot counts only here, because the workers learn of it at the end of a turn.
    pub(crate) fn begin_turn(&mut self, has_boot: bool) {
        match (&self.state, has_boot) {
            (State::Serving { .. }, true) => self.start_serving(),
            (_, true) => {}
            (_, false) => self.end_boot(),
        }
    }

    fn end_boot(&mut self) {
        self.state = match self.state {
            State::Starting { logged } | State::CountingDowntime { logged, .. } => State::Starting { logged },
            State::Behind { base } => {
                self.base = base;
                State::Detached
            }
            State::Detached | State::Confirming { .. } | State::Settled | State::Serving { .. } => {
                State::Detached
            }
        };
    }

    /// The node has applied the grant of the boot epoch that it requested at `requested_at`.
    pub(crate) fn boot_granted(&mut self, requested_at: u64, now: u64) {
        self.end_boot();
        let deadline = now + self.lease_ms;
        // A settled leader has stamped the grant after the request was sent, however slow the answer was.
        let is_confirmed = self.applied_stamp + JUMP_MS_MIN > self.base + requested_at;
        self.state = match self.state {
            State::Starting { logged } => State::CountingDowntime { logged, deadline },
            _ if is_confirmed => State::Settled,
            _ => State::Confirming { heard: BTreeSet::new(), settled_base: None, deadline },
        };
    }

    /// The node accepts clients from now on.
    pub(crate) fn start_serving(&mut self) {
        debug_assert!(self.is_settled(), "it has closed its earlier boots with a settled time");
        self.state = State::Serving { base_max: self.base + STEP_MS_MAX };
    }

    /// Notes the stamp of an applied entry. A leader behind the last stamp would let no deadline pass until it has caught up.
    pub(crate) fn stamp_applied(&mut self, stamp: u64, now: u64) {
        self.applied_stamp = self.applied_stamp.max(stamp);
        let base = stamp.saturating_sub(now);
        // The first entries of a cluster have no stamp: they are older than any settled time.
        if let State::Starting { logged } | State::CountingDowntime { logged, .. } = &mut self.state
            && stamp > 0
        {
            *logged = Some(base).max(*logged);
        }
        self.raise_to(base);
    }

    /// Notes the report of another node.
    pub(crate) fn receive(&mut self, node: NodeId, report: Report, now: u64) {
        let (base, is_settled) = match report {
            Report::Unknown => (None, false),
            // That node may have been cut off while this one counted a shorter downtime.
            Report::Detached(_) if self.is_settled() => return,
            Report::Detached(time) => (Some(time.saturating_sub(now)), false),
            Report::Settled(time) => (Some(time.saturating_sub(now)), true),
        };
        if let Some(base) = base {
            self.skip_downtime(base, now);
            self.raise_to(base);
        }
        if let State::Confirming { heard, settled_base, deadline } = &mut self.state {
            heard.insert(node);
            *settled_base = base.filter(|_| is_settled).max(*settled_base);
            *deadline = (now + REPORTS_MS).min(*deadline);
            if settled_base.is_some_and(|base| base + JUMP_MS_MIN > self.base) {
                self.state = State::Settled;
            }
        }
    }

    /// Takes the base of a node that has counted the downtime or kept running. The clocks may have jumped since.
    fn skip_downtime(&mut self, base: u64, now: u64) {
        let (logged, next) = match self.state {
            State::Starting { logged } => (logged, State::Detached),
            State::CountingDowntime { logged, .. } => {
                let deadline = now + self.lease_ms;
                (logged, State::Confirming { heard: BTreeSet::new(), settled_base: None, deadline })
            }
            _ => return,
        };
        self.base = base.max(logged.unwrap_or(0));
        self.state = next;
    }

    /// Ends a wait if it can, in a cluster of `nodes` nodes. `estimate` gets the base that the log shows.
    /// `is_restored`: the log is that of a backup, which may have any age.
    pub(crate) fn settle(
        &mut self,
        nodes: usize,
        is_restored: bool,
        estimate: impl FnOnce(Option<u64>) -> Estimate,
        now: u64,
    ) {
        match self.state {
            State::CountingDowntime { logged, deadline } => {
                let Estimate { base, is_final } = estimate(logged);
                let downtime_ms = base.zip(logged).map_or(0, |(base, logged)| base.saturating_sub(logged));
                if !is_final && now < deadline || !is_restored && self.doubts(downtime_ms, now) {
                    return;
                }
                if !is_final {
                    tracing::warn!(
                        "too few clocks agree on how long the cluster was stopped; this node counts the shortest downtime"
                    );
                }
                self.base = base.or(logged).unwrap_or(self.base);
            }
            State::Confirming { ref heard, settled_base, deadline } => {
                // A lower time gets the whole wait, because its report may only have been long on its way.
                let is_unopposed = settled_base.is_none() && heard.len() + 1 >= nodes;
                if !is_unopposed && now < deadline {
                    return;
                }
                if let Some(base) = settled_base {
                    self.step_back_to(base.max(self.applied_stamp.saturating_sub(now)));
                }
            }
            _ => return,
        }
        self.state = State::Settled;
    }

    fn step_back_to(&mut self, base: u64) {
        if base + JUMP_MS_MIN <= self.base {
            tracing::warn!(
                "the other nodes have restarted without this one, and counted {} less downtime; this node takes their time",
                apart(self.base - base)
            );
            self.base = base;
        }
    }

    /// Follows the median of the clocks if it is ahead by less than a jump.
    pub(crate) fn follow_drift(&mut self, base: u64) {
        if base < self.base + JUMP_MS_MIN {
            self.raise_to(base);
        }
    }

    fn raise_to(&mut self, base: u64) {
        match &mut self.state {
            State::Serving { base_max } if base > *base_max => self.state = State::Behind { base },
            State::Behind { base: highest } => *highest = base.max(*highest),
            // One ms may come from rounding, by which two nodes would drive each other ahead for ever.
            _ if base > self.base + 1 => self.base = base,
            _ => {}
        }
    }
}
