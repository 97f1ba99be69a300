//! `resend_retained` for topics that cross in both directions. If both sides sent their values at once, they would swap them.
//!
//! ```text
//! Reading (which topics have changed here?) -> Fetching (the values of the target) -> Done (the other local values go out)
//! ```
//! A local change since the last connection wins. Otherwise the target's value does. A missing value deletes nothing.

use std::hash::BuildHasher;
use std::time::Duration;

use foldhash::quality::RandomState;
use foldhash::{HashMap, HashSet};
use holdfast_node_integration::bridge::settings::BridgeSettings;

/// Time without a message after which the backlog is taken to be larger than the window.
const READ_PAUSE: Duration = Duration::from_secs(2);
/// Time without a new topic after which the target is taken to have sent all. MQTT does not mark the last one.
const FETCH_PAUSE: Duration = Duration::from_millis(500);
/// Time for which outgoing messages wait for the values of the target, at most.
const FETCH_MAX: Duration = Duration::from_secs(10);
/// Topics of each set, at most. The values of further ones cross without a rule.
const TOPICS_MAX: usize = 1 << 20;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Phase {
    Reading,
    Subscribing,
    Fetching {
        since: Duration,
    },
    #[default]
    Done,
}

/// Decides whose retained value both sides keep. It outlives a connection, which may break before it is done.
#[derive(Debug, Default)]
pub(super) struct RetainedExchange {
    is_needed: bool,
    phase: Phase,
    progress_at: Duration,
    hasher: RandomState,
    /// Topics whose local value wins.
    changed: HashSet<TopicPair>,
    /// Topics whose local value the target has replaced during this connection.
    fetched: HashSet<TopicPair>,
    /// Topics whose value went out at QoS 0, with the number of the ping that proves its arrival. A dead link swallows messages
    /// until it is noticed, and these changes must win too.
    unconfirmed: HashMap<TopicPair, u64>,
    pings_sent: u64,
    pings_answered: u64,
}

/// Hash of the local and the remote name of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct TopicPair(u64);

impl RetainedExchange {
    /// A connection begins.
    pub(super) fn begin(&mut self, settings: &BridgeSettings, can_send_retain: bool, now: Duration) {
        self.is_needed = settings.options.resends_retained && can_send_retain && settings.is_two_way();
        self.phase = if self.is_needed { Phase::Reading } else { Phase::Done };
        self.progress_at = now;
        self.fetched = HashSet::default();
        self.changed.extend(std::mem::take(&mut self.unconfirmed).into_keys());
        self.pings_answered = self.pings_sent;
    }

    pub(super) fn pair(&self, local: &str, remote: &str) -> TopicPair {
        TopicPair(self.hasher.hash_one((local, remote)))
    }

    /// Whether the messages of the target have to wait.
    pub(super) fn is_reading(&self) -> bool {
        self.phase == Phase::Reading
    }

    /// The session has passed on a part of its backlog.
    pub(super) fn backlog_advanced(&mut self, now: Duration) {
        if self.is_reading() {
            self.progress_at = now;
        }
    }

    /// The session has passed on all of its backlog.
    pub(super) fn backlog_ended(&mut self) {
        if self.is_reading() {
            self.phase = Phase::Subscribing;
        }
    }

    /// The time until which the backlog is awaited. `None`: the bridge may subscribe.
    pub(super) fn await_backlog(&mut self, now: Duration) -> Option<Duration> {
        let until = self.progress_at + READ_PAUSE;
        if now >= until {
            self.backlog_ended();
        }
        self.is_reading().then_some(until)
    }

    /// After the subscriptions: the time until which the values of the target are awaited. `None`: the bridge may send.
    pub(super) fn await_target(&mut self, now: Duration) -> Option<Duration> {
        if self.phase == Phase::Subscribing {
            self.phase = Phase::Fetching { since: now };
            self.progress_at = now;
        }
        let Phase::Fetching { since } = self.phase else { return None };
        let until = (self.progress_at + FETCH_PAUSE).min(since + FETCH_MAX);
        if now < until {
            return Some(until);
        }
        self.phase = Phase::Done;
        self.changed = HashSet::default();
        None
    }

    /// Notes a retained message of the local log. `will_cross` is false for a deletion that the target never learns of.
    pub(super) fn local_change(&mut self, topic: TopicPair, will_cross: bool) {
        if !will_cross {
            self.changed.remove(&topic);
        } else if self.phase != Phase::Done && self.changed.len() < TOPICS_MAX {
            self.changed.insert(topic);
        }
    }

    /// Notes a retained message that went out at QoS 0.
    pub(super) fn sent_unacknowledged(&mut self, topic: TopicPair, is_deletion: bool) {
        if is_deletion {
            self.unconfirmed.remove(&topic);
        } else if self.is_needed && self.unconfirmed.len() < TOPICS_MAX {
            self.unconfirmed.insert(topic, self.pings_sent + 1);
        }
    }

    /// Whether such a message waits for a ping, and none is under way.
    pub(super) fn needs_ping(&self) -> bool {
        !self.unconfirmed.is_empty() && self.pings_answered == self.pings_sent
    }

    pub(super) fn ping_sent(&mut self) {
        self.pings_sent += 1;
    }

    pub(super) fn ping_answered(&mut self) {
        self.pings_answered = self.pings_sent.min(self.pings_answered + 1);
        self.unconfirmed.retain(|_, ping| *ping > self.pings_answered);
    }

    /// Notes a retained message of the target. Returns whether it replaces the local value.
    pub(super) fn accept(&mut self, topic: TopicPair, now: Duration) -> bool {
        if !self.is_needed {
            return true;
        }
        let is_accepted = !self.changed.contains(&topic);
        if !is_accepted || self.fetched.len() < TOPICS_MAX && self.fetched.insert(topic) {
            self.progress_at = now;
        }
        is_accepted
    }

    /// Whether the target has replaced the local value.
    pub(super) fn is_fetched(&self, topic: TopicPair) -> bool {
        self.fetched.contains(&topic)
    }
}
