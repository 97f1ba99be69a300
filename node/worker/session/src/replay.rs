//! Retained messages, or messages of the log, that a new subscription has still to get.

use std::collections::VecDeque;
use std::sync::Arc;

use holdfast_codec::Qos;
use holdfast_node_base::logged_message::HistoryPosition;
use holdfast_node_base::routing::{Partition, Routing};
use holdfast_node_channel::history::HistoryCursor;
use holdfast_node_channel::sys_topics::reads_sys_topics;
use holdfast_node_channel::{RetainedHit, RetainedPosition};
use holdfast_node_state::session::record::{PendingRetained, Positions};

/// Retained messages that one subscription has still to get.
#[derive(Debug)]
pub struct RetainedReplay {
    /// The subscription's filter.
    pub filter: Arc<str>,
    /// Offsets of the covered partitions: only messages below them are sent.
    pub below: Positions,
    /// Messages that wait for room.
    pub hits: VecDeque<RetainedHit>,
    /// Start of the next page; `None`: the last page is here.
    pub next: Option<RetainedPosition>,
    /// Number of the request for the next page, if the hub was asked.
    pub requested: Option<u64>,
    /// See [`PendingRetained::number`].
    pub number: u64,
    /// Progress, if the log is replayed and not the retained messages.
    pub log: Option<LogReplay>,
    /// Messages that have overtaken it.
    pub newer: super::NewerRetained,
    /// Offsets of all partitions when the subscription started. `None`: on an earlier connection, which may have got newer messages.
    pub barrier: Option<Positions>,
    /// Whether a live message to one of its topics has passed it.
    pub is_passed: bool,
    /// `Some`: the next page is not read until the client has room for a message of this QoS.
    pub paused_for: Option<Qos>,
}

/// Progress of a replay of the log.
#[derive(Debug)]
pub struct LogReplay {
    /// Position of the last message that was sent; before the first one, the start.
    pub sent: HistoryPosition,
    /// Start of the next page.
    pub next: HistoryCursor,
}

impl From<HistoryPosition> for LogReplay {
    fn from(start: HistoryPosition) -> Self {
        Self { sent: start, next: start.into() }
    }
}

impl RetainedReplay {
    /// From the start, for a new subscription.
    pub fn new(filter: Arc<str>, below: Positions, number: u64) -> Self {
        Self {
            filter,
            below,
            hits: VecDeque::new(),
            next: Some(RetainedPosition::default()),
            requested: None,
            number,
            log: None,
            newer: Default::default(),
            barrier: None,
            is_passed: false,
            paused_for: None,
        }
    }

    /// Replays the log after `start`.
    pub fn of_log(filter: Arc<str>, below: Positions, number: u64, start: HistoryPosition) -> Self {
        Self { log: Some(start.into()), ..Self::new(filter, below, number) }
    }

    pub(super) fn from_record(owed: &PendingRetained) -> Self {
        let below = owed.below.clone();
        let next = Some(RetainedPosition::from_text(&owed.position));
        let (filter, number) = (owed.filter.as_str().into(), owed.number);
        let log = owed.log.parse::<HistoryPosition>().ok().map(LogReplay::from);
        Self {
            filter,
            below,
            hits: VecDeque::new(),
            next,
            requested: None,
            number,
            log,
            newer: Default::default(),
            barrier: None,
            is_passed: false,
            paused_for: None,
        }
    }

    /// The offset from which on the messages of a partition come behind this replay.
    pub fn held_from(&self, partition: u16) -> u64 {
        let partition = partition.into();
        self.below.get(partition).or_else(|| self.barrier.as_ref()?.get(partition)).unwrap_or(0)
    }

    /// The same, but a partition that was sealed before the subscription is not held: all its messages are older.
    pub fn held_from_in(&self, route: Routing, partition: u16) -> u64 {
        let is_older = || {
            let first = self.below.iter().chain(self.barrier.iter().flat_map(Positions::iter)).next();
            let next_generation = route.generation_of(Partition::new(partition)).partitions();
            first.is_some_and(|first| first.partition >= next_generation.into())
        };
        if route.is_sealed(partition) && is_older() { u64::MAX } else { self.held_from(partition) }
    }

    /// Whether a message that a reshape has moved was published after the subscription, so that it comes from the log.
    pub fn is_newer(&self, route: Routing, hit: &RetainedHit) -> bool {
        let (partition, offset) = route.origin(hit.partition, hit.offset);
        partition != hit.partition
            && self.below.get(partition.get().into()).is_some_and(|below| offset >= below)
    }

    /// Whether its first page is missing and may be read before its turn: the result is that of the barrier at any time.
    /// `$SYS` has no log, and so no barrier.
    pub fn may_prefetch(&self) -> bool {
        self.log.is_none()
            && self.barrier.is_some()
            && self.next == Some(RetainedPosition::default())
            && !reads_sys_topics(&self.filter)
    }

    /// Drops the last message of the page, which is read again with the next one.
    pub fn unload_last(&mut self) {
        if let Some(hit) = self.hits.pop_back() {
            self.next =
                Some(RetainedPosition { partition: hit.partition.get(), topic: topic_of(&hit).to_owned() });
        }
    }

    /// Whether all messages are sent.
    pub fn is_done(&self) -> bool {
        self.next.is_none() && self.hits.is_empty()
    }

    /// The form in the record of the session. Messages that wait for room are read again by the next owner.
    pub fn record(&self) -> PendingRetained {
        let after = match (self.hits.front(), &self.next) {
            (Some(hit), _) => {
                RetainedPosition { partition: hit.partition.get(), topic: topic_of(hit).to_owned() }
            }
            (None, Some(next)) => next.clone(),
            (None, None) => RetainedPosition { partition: u16::MAX, topic: String::new() },
        };
        PendingRetained {
            filter: self.filter.to_string(),
            below: self.below.clone(),
            position: after.to_text(),
            number: self.number,
            log: self.log.as_ref().map_or_else(String::new, |log| log.sent.to_string()),
        }
    }
}

pub(super) fn topic_of(hit: &RetainedHit) -> &str {
    holdfast_node_base::message::Record::decode(&hit.record).map_or("", |(record, _)| record.topic)
}
