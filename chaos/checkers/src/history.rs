//! Events of a storm as its clients saw them, and the only input of the checkers.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::OnceLock;
use std::time::Duration;

/// An Application Message of the workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Message {
    /// Index into [`History::publishers`].
    pub publisher: u16,
    /// Index into [`History::topics`].
    pub topic: u16,
    /// Number of the message, from 1. It rises for each publisher and topic.
    pub seq: u64,
}

/// A client that publishes.
#[derive(Clone, Debug)]
pub struct PublisherFacts {
    /// Client identifier.
    pub name: String,
    /// QoS of all its messages; those of QoS 0 are not acknowledged.
    pub qos: u8,
    /// Whether its messages have the RETAIN flag.
    pub retain: bool,
    /// Whether its messages are wills, one for each connection.
    pub will: bool,
}

/// A client that subscribes.
#[derive(Clone, Debug)]
pub struct SubscriberFacts {
    /// Client identifier.
    pub name: String,
    /// Topic Filters, without any `$share` prefix. No two of them match the same topic.
    pub filters: Vec<String>,
    /// Maximum QoS of its subscriptions.
    pub qos: u8,
    /// Share Name of the group, for members of a shared subscription.
    pub group: Option<String>,
    /// Whether its session ends with the connection, so that it may miss messages.
    pub clean: bool,
}

/// Kind of an event: observed by a client, reported by a node, or caused by the test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// A client received a successful CONNACK.
    Connected {
        /// Client identifier.
        client: String,
        /// Session Present flag.
        session_present: bool,
    },
    /// A CONNECT had no answer. The broker may have processed it.
    Unanswered {
        /// Client identifier.
        client: String,
    },
    /// An operator has asked to end the session of a client that is away.
    Forgotten {
        /// Client identifier.
        client: String,
    },
    /// A subscriber received a successful SUBACK for all its filters.
    Subscribed {
        /// Index into [`History::subscribers`].
        subscriber: u16,
    },
    /// A publisher sent a PUBLISH for the first time.
    Sent(Message),
    /// A publisher received a successful PUBACK or PUBREC.
    Acked(Message),
    /// A subscriber received a message that is new to it (at QoS 2: whose packet identifier was not in use).
    Delivered {
        /// Index into [`History::subscribers`].
        subscriber: u16,
        /// The message.
        message: Message,
        /// RETAIN flag: the message was sent because of a subscription.
        retained: bool,
    },
    /// A subscriber received a payload that no publisher sent to that topic.
    Broken {
        /// Index into [`History::subscribers`].
        subscriber: u16,
        /// Description of the fault.
        fault: String,
    },
    /// A subscriber received another message with a packet identifier that was not released.
    Reused {
        /// Index into [`History::subscribers`].
        subscriber: u16,
        /// Packet Identifier.
        packet_id: u16,
        /// Unreleased message with this identifier.
        held: Message,
        /// Message that was received.
        came: Message,
    },
    /// A broker was killed. Number of the kill, from 1.
    Killed(u32),
    /// A new subscriber read this retained message after the storm.
    RetainedRead(Message),
    /// A new subscriber read this retained message during the storm.
    RetainedSeen {
        /// The message.
        message: Message,
        /// Time of its SUBSCRIBE.
        asked: Duration,
    },
    /// A reader of retained messages got a live one.
    LiveSeen {
        /// The message.
        message: Message,
        /// Time of its SUBSCRIBE.
        asked: Duration,
    },
    /// This will must be published: its connection ended without DISCONNECT, and no delay applies.
    WillDue(Message),
    /// A connection received an answer that only the owner of a session may give: CONNACK, SUBACK, or the first
    /// acknowledgement of a PUBLISH.
    Served {
        /// Index into [`History::clients`].
        client: u16,
        /// Number of the connection.
        connection: u64,
        /// Node of the connection, counted from 0.
        node: u16,
        /// Time at which the answered packet was sent.
        began: Duration,
        /// Set if that packet was a QoS 2 message that a resumed session has sent again.
        repeat: Option<Repeat>,
    },
    /// A reshape has sealed the partitions, not later than this event.
    Sealed {
        /// Time before which it had not.
        since: Duration,
    },
    /// A node began to serve a connection of this client id. Reported by the node.
    Opened {
        /// Client identifier.
        client: String,
        /// Number of the connection.
        connection: u64,
    },
    /// A node no longer serves a connection. Reported by the node.
    Closed {
        /// Client identifier.
        client: String,
        /// Number of the connection.
        connection: u64,
    },
    /// An entry of the log, as it was read at this time. Reported by the node.
    Entry {
        /// Number of the partition.
        partition: u16,
        /// Offset of the first record.
        offset: u64,
        /// Checksum of the entry.
        sum: u32,
    },
    /// A fault that was injected into a single simulated node, or another step of its simulation.
    Weather(&'static str),
    /// A fault that was injected into a cluster.
    Struck(String),
    /// No datagram passes in both directions between these nodes (one bit each, from the lowest) and the others.
    Isolated(u64),
    /// The isolation of these nodes has ended.
    Rejoined(u64),
    /// Whether all disks have free space from now on.
    Room(bool),
    /// State of one partition as a node reports it.
    View(View),
    /// An entry of a Raft log, read from the disk.
    Logged {
        /// Index of the node, counted from 0.
        node: u16,
        /// Number of the group.
        group: u32,
        /// Index of the entry.
        index: u64,
        /// Term of the entry.
        term: u64,
        /// Checksum of the entry.
        sum: u32,
        /// Whether the node knew that the entry is committed.
        committed: bool,
    },
    /// A node began to send as leader of a group. Seen in the simulated network.
    Led {
        /// Index of the node, counted from 0.
        node: u16,
        /// Number of the group.
        group: u32,
        /// Term of the leader.
        term: u64,
        /// Entries of the leader at the indexes that are known to be committed: index, and term of its entry or `None`. Indexes
        /// that it has compacted are left out.
        holds: Vec<(u64, Option<u64>)>,
    },
    /// A node knows that an entry is committed. Read from its disk.
    Known {
        /// Index of the node, counted from 0.
        node: u16,
        /// Number of the group.
        group: u32,
        /// Current term of the node.
        term: u64,
        /// Index of the entry.
        index: u64,
        /// Term of the entry.
        of: u64,
    },
    /// State that a node has derived from the log of a group. Read from its disk.
    Derived {
        /// Index of the node, counted from 0.
        node: u16,
        /// Number of the group.
        group: u32,
        /// Applied index.
        index: u64,
        /// Checksum of the derived state.
        sum: u32,
    },
    /// A node still serves a connection that has lost its session to another node. Reported by the node.
    Overdue {
        /// Number of the connection.
        connection: u64,
        /// Index of the node, counted from 0.
        node: u16,
        /// Time at which the connection lost its session.
        since: Duration,
    },
    /// An event that only simulations record.
    Order(OrderEvent),
    /// An event of a time in which links are only thin or lossy.
    Progress(ProgressEvent),
}

/// A QoS 2 message that is sent again after a CONNACK with Session Present.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Repeat {
    /// Time at which it was sent first.
    pub first_sent: Duration,
    /// Time of the CONNECT.
    pub connect_sent: Duration,
}

/// An event for the checker of progress.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the comment of each variant names its fields")]
pub enum ProgressEvent {
    /// Whether the following events are of a time in which links are only thin or lossy.
    Judged(bool),
    /// The group with this name has a new term.
    Elected { group: String },
    /// The node with this index stopped serving.
    LeaseEnded { node: u16 },
    /// The connection of a client that never leaves has ended, and why.
    Disconnected { client: String, why: String },
    /// Payload of a publisher that was acknowledged in this time, and the least that counts as progress.
    Acknowledged { client: String, bytes: u64, bytes_min: u64 },
}

/// An event for the checkers of order across topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OrderEvent {
    /// A client sent a PUBLISH, for the first time or again, or a CONNECT with this will.
    Published {
        /// Number of the connection.
        connection: u64,
        /// The message.
        message: Message,
    },
    /// A message is committed. These events have the order of each log.
    Stored {
        /// The message.
        message: Message,
        /// Its RETAIN flag.
        retain: bool,
    },
    /// The client of a connection sent another CONNECT, or its node ended, stood still or lost its lease.
    Interrupted {
        /// Number of the connection.
        connection: u64,
    },
    /// A connection has ended, and an earlier CONNECT without an answer may have taken it over at any time.
    Superseded {
        /// Number of the connection.
        connection: u64,
    },
    /// A subscriber sent SUBSCRIBE.
    Subscribing {
        /// Index into [`History::subscribers`].
        subscriber: u16,
    },
    /// A worker that may serve this subscriber gave up waiting for an earlier message.
    TimedOut {
        /// Index into [`History::subscribers`].
        subscriber: u16,
    },
    /// A member of a group received a message that it acknowledges later. One with DUP does not count.
    Held {
        /// Index into [`History::subscribers`].
        subscriber: u16,
        /// Number of its connection.
        connection: u64,
        /// The message.
        message: Message,
    },
    /// A member of a group sent PUBACK or PUBREC.
    Released {
        /// Number of its connection.
        connection: u64,
        /// The message.
        message: Message,
    },
    /// The node with this index started, or serves under a new lease.
    Started(u16),
    /// A node lost its connection to another one.
    LinkBroken,
    /// A cluster whose shared subscriptions have several dispatchers has sealed its partitions.
    DispatchersReshaped,
}

/// What the messages have in common that go to one member of a shared subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShareKey {
    /// The Topic Name.
    Topic,
    /// The client identifier of the publisher.
    Publisher,
}

/// State of one partition as a node reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct View {
    /// Index of the node, counted from 0.
    pub node: u16,
    /// Number of the start of its process.
    pub start: u32,
    /// Number of the partition.
    pub partition: u16,
    /// Time of the request.
    pub asked: Duration,
    /// Term of the last leader that the node has heard from since its start.
    pub term: u64,
    /// Index of the leader of this term, counted from 0, if the node knows it.
    pub leader: Option<u16>,
    /// First offset that is kept.
    pub first: u64,
    /// Offset of the next message.
    pub next: u64,
    /// Committed index.
    pub committed: u64,
    /// Term in which `committed` was known. A node that has just started knows it before it knows a leader.
    pub committed_term: u64,
    /// Last index of its log.
    pub last: u64,
}

/// An event and its time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Time since the start of the storm.
    pub at: Duration,
    /// Kind and content of the event.
    pub kind: EventKind,
}

/// All events in order of time. Events of one client are in the order in which it saw them.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// Number of nodes in the cluster; 0 if unknown.
    pub nodes: u16,
    /// Whether the storm ended before all due messages could arrive. Missing deliveries are no violations then.
    pub incomplete: bool,
    /// Topic Names.
    pub topics: Vec<String>,
    /// Client identifiers that [`EventKind::Served`] refers to.
    pub clients: Vec<String>,
    /// Clients that publish.
    pub publishers: Vec<PublisherFacts>,
    /// Clients that subscribe.
    pub subscribers: Vec<SubscriberFacts>,
    /// Keys of the shared subscriptions that have one, by Share Name.
    pub share_keys: BTreeMap<String, ShareKey>,
    /// The events.
    pub events: Vec<Event>,
    times: OnceLock<Times>,
}

/// Times by message, computed once at the first use.
#[derive(Clone, Debug, Default)]
struct Times {
    sent: HashMap<Message, Duration>,
    acked: HashMap<Message, Duration>,
    killed: Vec<(u32, Duration)>,
    /// Times in which a disk was full, with a margin for messages that are sent again.
    disk_full: Vec<(Duration, Duration)>,
    /// For each reshape with new partitions, the time within which it has sealed the old ones.
    seals: Vec<Range<Duration>>,
}

/// Messages that were refused while a disk was full may arrive this much later.
const DISK_FULL_MARGIN: Duration = Duration::from_secs(15);

impl History {
    /// Creates a history without events.
    pub fn new(
        topics: Vec<String>,
        publishers: Vec<PublisherFacts>,
        subscribers: Vec<SubscriberFacts>,
    ) -> History {
        History { topics, publishers, subscribers, ..History::default() }
    }

    /// Whether a filter of this subscriber matches this topic.
    pub fn is_subscribed(&self, subscriber: u16, topic: u16) -> bool {
        let name = &self.topics[usize::from(topic)];
        self.subscribers[usize::from(subscriber)].filters.iter().any(|filter| matches(filter, name))
    }

    /// Name of a message, with the times at which it was sent and acknowledged, and the next kill.
    pub fn describe(&self, message: Message) -> String {
        let times = self.times.get_or_init(|| self.times());
        let sent = times.sent.get(&message).copied();
        let acked = times.acked.get(&message).copied();
        let killed = sent.and_then(|sent| times.killed.iter().find(|(_, at)| *at >= sent));
        let mut text = format!(
            "{} #{} of {}",
            self.topics[usize::from(message.topic)],
            message.seq,
            self.publishers[usize::from(message.publisher)].name
        );
        let when = |at: Duration| format!("{:.4} s", at.as_secs_f64());
        text += &sent.map(|at| format!(", sent {}", when(at))).unwrap_or_default();
        text +=
            &acked.map(|at| format!(", acknowledged {}", when(at))).unwrap_or(", not acknowledged".into());
        text += &killed.map(|(k, at)| format!(", next kill {k} at {}", when(*at))).unwrap_or_default();
        text
    }

    /// Time at which a message was sent first.
    pub fn sent(&self, message: Message) -> Option<Duration> {
        self.times.get_or_init(|| self.times()).sent.get(&message).copied()
    }

    /// The time after which a node must have reached a majority to answer a packet that was sent at `began`.
    ///
    /// A reshape marks the stored QoS 2 messages in their sessions. The repeat of such a message needs no commit but that of its
    /// CONNECT.
    pub(crate) fn majority_needed_after(&self, began: Duration, repeat: Option<Repeat>) -> Duration {
        let Some(Repeat { first_sent, connect_sent }) = repeat else { return began };
        let seals = &self.times.get_or_init(|| self.times()).seals;
        let has_crossed_seal = seals.iter().any(|seal| first_sent < seal.end && seal.start < began);
        if has_crossed_seal { connect_sent } else { began }
    }

    /// Whether a disk was full at this time or shortly before or after. Order is not promised then: a message that is
    /// refused, and sent again because the refusal was lost, arrives after later ones.
    pub(crate) fn disk_was_full(&self, at: Duration) -> bool {
        let times = self.times.get_or_init(|| self.times());
        times.disk_full.iter().any(|(from, to)| (*from..*to).contains(&at))
    }

    /// Whether a disk was full when one of these messages was sent.
    pub(crate) fn disk_was_full_for(&self, messages: &[Message]) -> bool {
        messages.iter().any(|message| self.sent(*message).is_some_and(|at| self.disk_was_full(at)))
    }

    /// Has to follow new events if the history was checked before: the times of messages are cached.
    pub fn forget_times(&mut self) {
        self.times.take();
    }

    fn times(&self) -> Times {
        let mut times = Times::default();
        for event in &self.events {
            match &event.kind {
                EventKind::Sent(message) => {
                    times.sent.entry(*message).or_insert(event.at);
                }
                EventKind::Acked(message) => {
                    times.acked.entry(*message).or_insert(event.at);
                }
                EventKind::Killed(round) => times.killed.push((*round, event.at)),
                EventKind::Sealed { since } => times.seals.push(*since..event.at),
                // Messages in flight at that time are refused too.
                EventKind::Room(false) => {
                    times.disk_full.push((event.at.saturating_sub(DISK_FULL_MARGIN), Duration::MAX))
                }
                EventKind::Room(true) => {
                    times
                        .disk_full
                        .iter_mut()
                        .for_each(|(_, to)| *to = (*to).min(event.at + DISK_FULL_MARGIN));
                }
                _ => {}
            }
        }
        times
    }
}

/// Whether a Topic Filter matches a Topic Name that does not begin with `$`.
pub fn matches(filter: &str, topic: &str) -> bool {
    let mut levels = topic.split('/');
    for part in filter.split('/') {
        match (part, levels.next()) {
            ("#", _) => return true,
            ("+", Some(_)) => {}
            (part, Some(level)) if part == level => {}
            _ => return false,
        }
    }
    levels.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_match_as_the_specification_says() {
        for filter in ["a/b", "a/+", "+/b", "a/#", "#", "a/b/#"] {
            assert!(matches(filter, "a/b"), "{filter}");
        }
        for filter in ["a", "a/b/c", "a/+/+", "b/#", "+"] {
            assert!(!matches(filter, "a/b"), "{filter}");
        }
    }
}
