//! The facts of the scenario `crossings` that a history lacks: what the operator has changed, and what the clients have done
//! beside publishing and receiving.
//!
//! It has none of the product's own counts.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::time::Duration;

use holdfast_chaos_checkers::history::Message;

/// Something that the operator or a client makes true for a while.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Condition {
    /// This client or integration is shut out from its messages, and the operator has said yes to that harm.
    Withdrawn(String),
    /// The same by a slip in its role or its settings, and nothing was asked.
    Slipped(String),
    /// The operator has asked for the harm that a change does to this receiver. The answer cannot count later messages.
    Asked(String),
    /// This share name has no policy.
    NoPolicy(String),
    /// A topic rule gives messages an expiry.
    Expiring,
    /// A topic rule refuses messages, and is told to store no dead letters.
    Dropping,
    /// The session of this client is forgotten, or the shared subscription with this name is reset.
    GivenUp(String),
    /// The dead letters of this share name were retried.
    Retried(String),
    /// The dead letters of this share name were discarded.
    Discarded(String),
    /// The session of this client has ended with its connection, and it has not subscribed again.
    SessionEnded(String),
}

/// One message in one shared subscription.
#[derive(Clone, Debug, Default)]
pub(super) struct Job {
    /// PUBLISH packets that members have got.
    pub(super) attempts: u32,
    pub(super) is_refused: bool,
    /// Dead letters that have reached their collector.
    pub(super) dead_letters: u64,
    pub(super) retry: Retry,
    /// The QoS with which a member has first taken it.
    pub(super) processed_qos: Option<u8>,
    /// Whether it came at QoS 2 twice, which only the retry of a dead letter explains.
    pub(super) is_repeated: bool,
}

impl Job {
    /// The time of a stored retry that has neither arrived nor become a dead letter again. The first letter is no end then.
    pub(super) fn awaits_retry_since(&self) -> Option<Duration> {
        match self.retry {
            Retry::Stored(since) if self.dead_letters < 2 => Some(since),
            _ => None,
        }
    }
}

/// The retry of a dead letter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Retry {
    #[default]
    None,
    /// It may have been stored.
    Requested,
    /// It was stored after this time.
    Stored(Duration),
    Delivered,
}

/// A bridge that was disconnected again and again without a fault, and got no further.
#[derive(Clone, Copy, Debug)]
pub(super) struct StuckBridge {
    /// The oldest message of its queue.
    pub(super) forbidden: Message,
    /// Allowed messages that waited behind it.
    pub(super) behind: usize,
}

/// A PUBLISH with QoS 1 or 2 to a consumer, or a request that the target of the integration has accepted.
#[derive(Clone, Debug)]
pub(super) struct Arrival {
    pub(super) at: Duration,
    /// The client id, the share name, or the name of the integration.
    pub(super) receiver: String,
    /// `None`: it is the deletion of a retained message, or a dead letter.
    pub(super) message: Option<Message>,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    pub(super) arrivals: Vec<Arrival>,
    /// The statements of the API that did not come true.
    pub(super) untruths: Vec<String>,
    /// The time at which all consumers had subscribed.
    pub(super) began: Duration,
    /// Times in which a condition may have held on some node. One that has not ended ends at `Duration::MAX`.
    periods: BTreeMap<Condition, Vec<Range<Duration>>>,
    /// By share name.
    jobs: BTreeMap<String, HashMap<Message, Job>>,
    /// The messages that a rule or a role has refused, and whose dead letters have reached their collector, or are listed at the end.
    pub(super) refusal_letters: BTreeSet<Message>,
    /// Whether the faults have ended, so that members fail no more.
    pub(super) is_calm: bool,
    /// The publishers that each try one node after the faults, by their indexes in the history.
    pub(super) probes: Vec<u16>,
    pub(super) stuck_bridge: Option<StuckBridge>,
    /// The retained wills whose connections ended without a takeover or a fault. They are not late.
    pub(super) timely_wills: BTreeSet<Message>,
    /// The time without faults in which a node has handed its leaders over. Empty if there was none.
    pub(super) planned_move: Range<Duration>,
    /// Whether retention deletes history during the simulation.
    pub(super) has_short_history: bool,
    /// Whether a disk is so small that the dead letters of refused messages may exceed their room.
    pub(super) has_small_disk: bool,
    /// Whether a wall clock was set, so that a message may have expired at any time.
    pub(super) has_clock_jumped: bool,
}

impl Ledger {
    /// A change that brings a condition about is requested.
    pub(super) fn begin(&mut self, condition: Condition, at: Duration) {
        let periods = self.periods.entry(condition).or_default();
        if periods.last().is_none_or(|last| last.end != Duration::MAX) {
            periods.push(at..Duration::MAX);
        }
    }

    /// All nodes have confirmed a change that ends a condition.
    pub(super) fn end(&mut self, condition: &Condition, at: Duration) {
        if let Some(last) = self.periods.get_mut(condition).and_then(|periods| periods.last_mut()) {
            last.end = last.end.min(at);
        }
    }

    /// The time at which a condition was first requested.
    pub(super) fn first_begin(&self, condition: &Condition) -> Option<Duration> {
        Some(self.periods.get(condition)?.first()?.start)
    }

    /// Whether a condition may have held at some of these times.
    pub(super) fn may_hold(&self, condition: &Condition, times: Range<Duration>) -> bool {
        let mut periods = self.periods.get(condition).into_iter().flatten();
        periods.any(|period| period.start <= times.end && times.start <= period.end)
    }

    pub(super) fn job(&self, share: &str, message: Message) -> Option<&Job> {
        self.jobs.get(share)?.get(&message)
    }

    pub(super) fn job_mut(&mut self, share: &str, message: Message) -> &mut Job {
        self.jobs.entry(share.to_owned()).or_default().entry(message).or_default()
    }
}
