//! What the checkers of order across topics share: the connection of each message, inverted pairs, and the exceptions.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Duration;

use super::excuses::{Excuse, Excuses};
use crate::history::{EventKind, History, Message, OrderEvent};

/// Position of a will among the messages of its connection.
const WILL_POSITION: usize = usize::MAX;
/// Longest wait for an earlier message. QoS 0 overtakes a backlog that is older.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// Age of a stored message from which on later QoS 0 of its connection does not wait for it.
const DEPENDENCY_AGE_MAX: Duration = Duration::from_secs(10);

/// The first sending of a message.
#[derive(Clone, Copy)]
struct Origin {
    connection: u64,
    /// It rises within the connection.
    position: usize,
    at: Duration,
}

/// The first delivery of a message to a subscriber or to a group.
#[derive(Clone, Copy)]
pub(super) struct Delivery {
    pub(super) subscriber: u16,
    pub(super) message: Message,
    pub(super) sent_at: Duration,
    pub(super) at: Duration,
}

/// Two messages of one connection, or a will and a message of the next connection, of which the later one was delivered first.
#[derive(Clone, Copy)]
pub(super) struct Inversion {
    pub(super) earlier: Delivery,
    pub(super) later: Delivery,
}

impl Inversion {
    /// Whether one of these sorted times lies between the sending and the delivery of the earlier message.
    pub(super) fn spans_any(&self, times: &[Duration]) -> bool {
        let first = times.partition_point(|at| *at < self.earlier.sent_at);
        times.get(first).is_some_and(|at| *at <= self.earlier.at)
    }

    pub(super) fn describe(&self, history: &History) -> String {
        let [earlier, later] = [self.earlier, self.later].map(|delivery| {
            let name = &history.subscribers[usize::from(delivery.subscriber)].name;
            let when = delivery.at.as_secs_f64();
            format!("{}, reached {name} at {when:.4} s", history.describe(delivery.message))
        });
        format!("{earlier}, but the later {later}")
    }
}

#[derive(Default)]
pub(super) struct OrderFacts {
    origins: HashMap<Message, Origin>,
    /// Time of the second sending.
    repeated_at: HashMap<Message, Duration>,
    /// Time at which a message was first seen in a log, acknowledged or delivered.
    accepted_at: HashMap<Message, Duration>,
    /// The retained messages that a log has. They are stored also at QoS 0.
    retained: HashSet<Message>,
    /// Time at which the client of a will lost a connection that had been accepted.
    due_at: HashMap<Message, Duration>,
    /// By connection.
    interrupted_at: HashMap<u64, Duration>,
    /// Times of the waits that were given up, by subscriber.
    timeouts: HashMap<u16, Vec<Duration>>,
    /// Times from a SUBSCRIBE to its SUBACK, by subscriber.
    subscribing: HashMap<u16, Vec<(Duration, Duration)>>,
    /// The next message of the same connection, and the next retained message of the same topic.
    successors: HashMap<Message, Vec<Message>>,
}

impl OrderFacts {
    pub(super) fn of(history: &History) -> Self {
        let mut facts = Self::default();
        let mut last_of_connection = HashMap::new();
        let mut last_of_topic = HashMap::new();
        for (position, event) in history.events.iter().enumerate() {
            let at = event.at;
            match event.kind {
                EventKind::Order(OrderEvent::Published { connection, message }) => {
                    if facts.origins.contains_key(&message) {
                        facts.repeated_at.entry(message).or_insert(at);
                    }
                    let is_will = history.publishers[usize::from(message.publisher)].will;
                    let position = if is_will { WILL_POSITION } else { position };
                    facts.origins.entry(message).or_insert(Origin { connection, position, at });
                    if !is_will {
                        facts.add_successor(last_of_connection.insert(connection, message), message);
                    }
                }
                EventKind::Order(OrderEvent::Stored { message, retain }) => {
                    facts.accepted_at.entry(message).or_insert(at);
                    if retain {
                        facts.retained.insert(message);
                        facts.add_successor(last_of_topic.insert(message.topic, message), message);
                    }
                }
                EventKind::Acked(message) | EventKind::Delivered { message, .. } => {
                    facts.accepted_at.entry(message).or_insert(at);
                }
                EventKind::WillDue(will) => {
                    facts.due_at.insert(will, at);
                }
                EventKind::Order(OrderEvent::Interrupted { connection }) => {
                    facts.interrupted_at.entry(connection).or_insert(at);
                }
                EventKind::Order(OrderEvent::Superseded { connection }) => {
                    facts.interrupted_at.insert(connection, Duration::ZERO);
                }
                EventKind::Order(OrderEvent::TimedOut { subscriber }) => {
                    facts.timeouts.entry(subscriber).or_default().push(at);
                }
                EventKind::Order(OrderEvent::Subscribing { subscriber }) => {
                    facts.subscribing.entry(subscriber).or_default().push((at, Duration::MAX));
                }
                EventKind::Subscribed { subscriber } => {
                    for (_, until) in facts.subscribing.entry(subscriber).or_default() {
                        *until = at.min(*until);
                    }
                }
                _ => {}
            }
        }
        facts
    }

    fn add_successor(&mut self, before: Option<Message>, message: Message) {
        if let Some(before) = before {
            self.successors.entry(before).or_default().push(message);
        }
    }

    /// One inversion for each message that these subscribers together got too late, unless `own_excuse` or an exception of the
    /// promise covers it. `is_ordered` selects the pairs of which the promise speaks.
    pub(super) fn inversions(
        &self,
        history: &History,
        subscribers: &[u16],
        is_ordered: impl Fn(&Inversion) -> bool,
        own_excuse: impl Fn(&Inversion) -> Option<Excuse>,
        excuses: &mut Excuses,
    ) -> Vec<Inversion> {
        let mut by_connection: HashMap<u64, BTreeMap<usize, Delivery>> = HashMap::new();
        let mut found = Vec::new();
        for event in &history.events {
            let EventKind::Delivered { subscriber, message, retained: false } = event.kind else { continue };
            if !subscribers.contains(&subscriber) {
                continue;
            }
            let Some(origin) = self.origins.get(&message) else { continue };
            let delivered = by_connection.entry(origin.connection).or_default();
            if delivered.contains_key(&origin.position) {
                continue;
            }
            let earlier = Delivery { subscriber, message, sent_at: origin.at, at: event.at };
            let pairs = delivered.range(origin.position..).map(|(_, &later)| Inversion { earlier, later });
            let excuse = |pair| own_excuse(&pair).or_else(|| self.excuse(history, &pair)).ok_or(pair);
            match pairs.filter(&is_ordered).map(excuse).collect::<Result<BTreeSet<_>, _>>() {
                Ok(needed) => needed.into_iter().for_each(|excuse| excuses.add(excuse)),
                Err(pair) => found.push(pair),
            }
            delivered.insert(origin.position, earlier);
        }
        found
    }

    /// One inversion for each will that a subscriber got after a message of a later connection of the same client, unless an
    /// exception covers it.
    pub(super) fn overtaken_wills(
        &self,
        history: &History,
        index: u16,
        excuses: &mut Excuses,
    ) -> Vec<Inversion> {
        let mut by_client: HashMap<&str, Vec<Delivery>> = HashMap::new();
        let mut seen = HashSet::new();
        let mut found = Vec::new();
        for event in &history.events {
            let EventKind::Delivered { subscriber, message, retained: false } = event.kind else { continue };
            let Some(origin) = self.origins.get(&message) else { continue };
            if subscriber != index || !seen.insert(message) {
                continue;
            }
            let delivery = Delivery { subscriber, message, sent_at: origin.at, at: event.at };
            let delivered =
                by_client.entry(&history.publishers[usize::from(message.publisher)].name).or_default();
            if let Some(due_at) = self.due_at.get(&message) {
                // The times of the exceptions count from the end of its connection, not from its CONNECT.
                let earlier = Delivery { sent_at: *due_at, ..delivery };
                let is_later = |other: &&Delivery| {
                    other.sent_at >= *due_at && self.origins[&other.message].connection != origin.connection
                };
                let pairs = delivered.iter().filter(is_later).map(|&later| Inversion { earlier, later });
                match pairs
                    .map(|pair| self.excuse(history, &pair).ok_or(pair))
                    .collect::<Result<BTreeSet<_>, _>>()
                {
                    Ok(needed) => needed.into_iter().for_each(|excuse| excuses.add(excuse)),
                    Err(pair) => found.push(pair),
                }
            } else if origin.position != WILL_POSITION {
                delivered.push(delivery);
            }
        }
        found
    }

    /// The first exception of the promise that covers a pair.
    fn excuse(&self, history: &History, pair: &Inversion) -> Option<Excuse> {
        let Inversion { earlier, later } = pair;
        let has_timed_out = self.timeouts.get(&later.subscriber).is_some_and(|times| pair.spans_any(times));
        let is_repeated =
            |delivery: &Delivery| self.repeated_at.get(&delivery.message).is_some_and(|at| *at < delivery.at);
        let is_will = history.publishers[usize::from(later.message.publisher)].will;
        let overtakes_backlog = history.publishers[usize::from(later.message.publisher)].qos == 0
            && history.publishers[usize::from(earlier.message.publisher)].qos > 0
            && self.accepted_at[&earlier.message] + WAIT_MAX < later.at;
        let passes_old_message = self.is_stored(history, earlier.message)
            && !self.is_stored(history, later.message)
            && earlier.sent_at + DEPENDENCY_AGE_MAX < later.sent_at;
        // A subscription at QoS 0 may miss the first copy, and get that of the next connection.
        let may_miss = history.subscribers[usize::from(earlier.subscriber)].qos == 0;
        // A backlog measures the wait by the stamps of the log, and cannot tell whether anything comes later.
        let is_stored_late = self.is_stored(history, earlier.message)
            && self.accepted_at[&earlier.message] > later.sent_at.max(earlier.sent_at) + WAIT_MAX;
        let is_sent_again =
            is_repeated(earlier) && (may_miss || self.is_accepted_after_interruption(earlier.message));
        let exceptions = [
            (Excuse::Timeout, has_timed_out),
            (Excuse::StoredLate, is_stored_late),
            (Excuse::Backlog, overtakes_backlog),
            (Excuse::OldMessage, passes_old_message),
            (Excuse::EarlierSentAgain, is_sent_again),
            // The delivery may be that of the next connection, which has an order of its own.
            (Excuse::LaterSentAgain, is_repeated(later)),
            (Excuse::InterruptedWill, is_will && self.is_accepted_after_interruption(later.message)),
            (Excuse::Subscribe, self.meets_subscribe(earlier)),
        ];
        let first = exceptions.into_iter().find_map(|(excuse, applies)| applies.then_some(excuse));
        first.or_else(|| self.must_precede(later.message, earlier.message).then_some(Excuse::RetainedOrder))
    }

    fn is_stored(&self, history: &History, message: Message) -> bool {
        history.publishers[usize::from(message.publisher)].qos > 0 || self.retained.contains(&message)
    }

    /// Whether the message was sent more than once.
    pub(super) fn is_repeated(&self, message: Message) -> bool {
        self.repeated_at.contains_key(&message)
    }

    fn is_accepted_after_interruption(&self, message: Message) -> bool {
        let interrupted_at = self.interrupted_at.get(&self.origins[&message].connection);
        interrupted_at.is_some_and(|at| *at < self.accepted_at[&message])
    }

    /// Whether the message was under way while a SUBSCRIBE of its subscriber took effect.
    fn meets_subscribe(&self, delivery: &Delivery) -> bool {
        let mut times = self.subscribing.get(&delivery.subscriber).into_iter().flatten();
        times.any(|(from, until)| *from < delivery.at && delivery.sent_at < *until)
    }

    /// Whether the orders of connections and the stored orders of retained topics lead from `first` to `second`.
    fn must_precede(&self, first: Message, second: Message) -> bool {
        let (mut open, mut seen) = (vec![first], HashSet::new());
        while let Some(message) = open.pop() {
            if message == second {
                return true;
            }
            open.extend(
                self.successors.get(&message).into_iter().flatten().filter(|next| seen.insert(**next)),
            );
        }
        false
    }
}
