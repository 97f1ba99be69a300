//! In a shared subscription with a key, no key is unacknowledged at two connected members, and the first deliveries of a key
//! keep the order of their connection.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use holdfast_log::GroupId;
use holdfast_node_base::routing::{META, Partition};

use super::excuses::{Excuse, Excuses};
use super::order_facts::{Inversion, OrderFacts};
use crate::history::{EventKind, History, Message, OrderEvent, ShareKey};

pub(super) fn check(history: &History) -> Vec<String> {
    judge(history, &mut Excuses::default())
}

pub(super) fn judge(history: &History, excuses: &mut Excuses) -> Vec<String> {
    let mut broken = Vec::new();
    for (name, key) in &history.share_keys {
        let members =
            (0u16..).zip(&history.subscribers).filter(|(_, facts)| facts.group.as_ref() == Some(name));
        let group = Group { history, key: *key, members: members.map(|(index, _)| index).collect() };
        let changes = group.changes();
        let has_one_key = |pair: &Inversion| group.key == ShareKey::Publisher || group.is_same_path(pair);
        let excuse = |pair: &Inversion| group.excuse(pair, &changes);
        let inversions =
            OrderFacts::of(history).inversions(history, &group.members, has_one_key, excuse, excuses);
        broken.extend(inversions.iter().map(|pair| pair.describe(history)));
        broken.extend(group.keys_at_two_members(&changes));
    }
    broken
}

/// A shared subscription with a key.
struct Group<'a> {
    history: &'a History,
    key: ShareKey,
    members: Vec<u16>,
}

/// Times at which something changed for a group.
#[derive(Default)]
struct Changes {
    /// A member came or went, or its dispatcher may have lost its node. By member.
    members: HashMap<u16, Vec<Duration>>,
    /// A session group got a new leader, or its leader began to serve anew.
    dispatchers: Vec<Duration>,
    /// Those at which a node was isolated. The new dispatcher takes the members there for absent, although no link has broken yet.
    dispatchers_in_isolation: Vec<Duration>,
    /// For each stored message, the number of reshapes before it that may have given its topic to another dispatcher.
    generations: HashMap<Message, usize>,
}

impl Changes {
    /// Whether two dispatchers may have read these messages of one key (docs/guides/reshape.md).
    fn may_have_two_dispatchers(&self, one: Message, other: Message) -> bool {
        self.generations.get(&one).zip(self.generations.get(&other)).is_some_and(|(one, other)| one != other)
    }
}

/// An unacknowledged message.
struct Held {
    subscriber: u16,
    connection: u64,
    message: Message,
}

impl Group<'_> {
    fn key_of(&self, message: Message) -> &str {
        match self.key {
            ShareKey::Topic => &self.history.topics[usize::from(message.topic)],
            ShareKey::Publisher => &self.history.publishers[usize::from(message.publisher)].name,
        }
    }

    fn name_of(&self, member: u16) -> &str {
        &self.history.subscribers[usize::from(member)].name
    }

    fn changes(&self) -> Changes {
        let (mut changes, mut leaders) = (Changes::default(), HashMap::new());
        let is_session_group = |group| group != META && Partition::of_group(group).is_none();
        let mut generation = 0;
        let mut isolations = HashSet::new();
        for event in &self.history.events {
            match &event.kind {
                // The order of a publisher always has one dispatcher.
                EventKind::Order(OrderEvent::DispatchersReshaped) if self.key == ShareKey::Topic => {
                    generation += 1
                }
                EventKind::Order(OrderEvent::Stored { message, .. }) => {
                    changes.generations.entry(*message).or_insert(generation);
                }
                EventKind::Opened { client, .. } | EventKind::Closed { client, .. } => {
                    for member in self.members.iter().filter(|member| self.name_of(**member) == client) {
                        changes.members.entry(*member).or_default().push(event.at);
                    }
                }
                EventKind::Led { group, node, .. } if is_session_group(GroupId::new(*group)) => {
                    leaders.insert(*group, *node);
                    changes.dispatchers.push(event.at);
                    if !isolations.is_empty() {
                        changes.dispatchers_in_isolation.push(event.at);
                    }
                }
                EventKind::Isolated(nodes) => _ = isolations.insert(*nodes),
                EventKind::Rejoined(nodes) => _ = isolations.remove(nodes),
                EventKind::Order(OrderEvent::LinkBroken) => {
                    for member in &self.members {
                        changes.members.entry(*member).or_default().push(event.at);
                    }
                }
                EventKind::Order(OrderEvent::Started(node))
                    if self.history.nodes == 1 || leaders.values().any(|leader| leader == node) =>
                {
                    changes.dispatchers.push(event.at);
                }
                _ => {}
            }
        }
        changes
    }

    fn qos(&self, message: Message) -> u8 {
        self.history.publishers[usize::from(message.publisher)].qos
    }

    /// Whether both messages have one topic, and both or neither QoS 0.
    fn is_same_path(&self, pair: &Inversion) -> bool {
        let [earlier, later] = [pair.earlier.message, pair.later.message];
        earlier.topic == later.topic && (self.qos(earlier) == 0) == (self.qos(later) == 0)
    }

    fn excuse(&self, pair: &Inversion, changes: &Changes) -> Option<Excuse> {
        let (earlier, later) = (pair.earlier, pair.later);
        let is_same_path = self.is_same_path(pair);
        if !is_same_path && pair.spans_any(&changes.dispatchers) {
            return Some(Excuse::NewDispatcher);
        }
        if changes.may_have_two_dispatchers(earlier.message, later.message) {
            return Some(Excuse::OtherDispatcher);
        }
        // QoS 0 does not wait for a move, and a move does not wait for QoS 0.
        if self.qos(earlier.message) == 0 || self.qos(later.message) == 0 {
            let has_moved = earlier.subscriber != later.subscriber
                || !is_same_path && changes.members.values().any(|times| pair.spans_any(times));
            return has_moved.then_some(Excuse::Qos0OfMovedKey);
        }
        // Nothing waits for QoS 2 of an absent member.
        let is_of_absent_member = self.qos(earlier.message) == 2
            && changes.members.iter().any(|(&subscriber, times)| {
                let got = EventKind::Delivered { subscriber, message: earlier.message, retained: false };
                // It may also return, and give the message back by leaving again before that is sent.
                let while_passed = times.iter().filter(|at| (later.at..=earlier.at).contains(*at));
                let has_come_and_gone = while_passed.count() >= 2;
                let was_absent = times.iter().any(|at| (earlier.sent_at..later.at).contains(at));
                self.history.subscribers[usize::from(subscriber)].qos == 2
                    && (pair.spans_any(times) || pair.spans_any(&changes.dispatchers_in_isolation))
                    && (was_absent && has_come_and_gone
                        || self.history.events.iter().any(|event| event.kind == got))
            });
        is_of_absent_member.then_some(Excuse::AbsentMember)
    }

    fn keys_at_two_members(&self, changes: &Changes) -> Vec<String> {
        let mut held: Vec<Held> = Vec::new();
        let mut gone = HashSet::new();
        let mut link_broken_at = None;
        let mut broken = Vec::new();
        for event in &self.history.events {
            match event.kind {
                EventKind::Closed { connection, .. }
                | EventKind::Order(OrderEvent::Interrupted { connection }) => {
                    gone.insert(connection);
                    held.retain(|held| held.connection != connection);
                }
                EventKind::Order(OrderEvent::LinkBroken) => link_broken_at = Some(event.at),
                EventKind::Order(OrderEvent::Released { connection, message }) => {
                    held.retain(|held| (held.connection, held.message) != (connection, message));
                }
                EventKind::Order(OrderEvent::Held { subscriber, connection, message })
                    if self.members.contains(&subscriber) && !gone.contains(&connection) =>
                {
                    // For a dispatcher, the members of a node that it cannot reach are gone.
                    let meets_break = |message| link_broken_at > self.history.sent(message);
                    let mut others = held.iter().filter(|held| {
                        held.subscriber != subscriber && !meets_break(held.message) && !meets_break(message)
                    });
                    let has_same_key = |held: &&Held| {
                        self.key_of(held.message) == self.key_of(message)
                            && !changes.may_have_two_dispatchers(held.message, message)
                    };
                    if let Some(other) = others.find(has_same_key) {
                        broken.push(format!(
                            "{}, reached {} at {:.4} s, while {} had not acknowledged {}",
                            self.history.describe(message),
                            self.name_of(subscriber),
                            event.at.as_secs_f64(),
                            self.name_of(other.subscriber),
                            self.history.describe(other.message)
                        ));
                    }
                    held.push(Held { subscriber, connection, message });
                }
                _ => {}
            }
        }
        broken
    }
}
