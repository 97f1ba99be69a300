//! The checkers of order across topics detect each inversion, and each exception covers only its own case.

use std::time::Duration;

use super::{order_per_connection, shared_key_order};
use crate::history::{
    Event, EventKind, History, Message, OrderEvent, PublisherFacts, ShareKey, SubscriberFacts,
};

/// Messages of the client `a`: three of QoS 1, one each of QoS 0 and 2, and its will.
const A1: Message = Message { publisher: 1, topic: 0, seq: 1 };
const A2: Message = Message { publisher: 1, topic: 1, seq: 2 };
const A3: Message = Message { publisher: 1, topic: 0, seq: 3 };
const QOS0: Message = Message { publisher: 0, topic: 0, seq: 4 };
const QOS2: Message = Message { publisher: 2, topic: 0, seq: 5 };
const WILL: Message = Message { publisher: 3, topic: 1, seq: 1 };
/// Messages of the client `b`.
const B1: Message = Message { publisher: 4, topic: 1, seq: 1 };
const B2: Message = Message { publisher: 4, topic: 0, seq: 2 };

type Events = Vec<EventKind>;

/// Subscriber 0 is alone, and 1 and 2 are a group.
fn history(parts: &[Events]) -> History {
    let publishers = [("a", 0, false), ("a", 1, false), ("a", 2, false), ("a", 2, true), ("b", 1, false)]
        .map(|(name, qos, will)| PublisherFacts { name: name.into(), qos, retain: false, will });
    let subscribers = (0..3).map(|index| SubscriberFacts {
        name: format!("s{index}"),
        filters: vec!["#".into()],
        qos: 2,
        group: (index > 0).then(|| "g".into()),
        clean: false,
    });
    let mut history = History::new(vec!["x".into(), "y".into()], publishers.into(), subscribers.collect());
    history.events =
        (1..).zip(parts.concat()).map(|(at, kind)| Event { at: Duration::from_millis(at), kind }).collect();
    history
}

fn violations(parts: &[Events]) -> usize {
    order_per_connection::check(&history(parts)).len()
}

fn shared_violations(key: ShareKey, parts: &[Events]) -> usize {
    let mut history = history(parts);
    history.share_keys.insert("g".into(), key);
    shared_key_order::check(&history).len()
}

fn event(event: OrderEvent) -> Events {
    vec![EventKind::Order(event)]
}

fn sent(connection: u64, messages: &[Message]) -> Events {
    messages.iter().flat_map(|&message| event(OrderEvent::Published { connection, message })).collect()
}

fn stored(retain: bool, messages: &[Message]) -> Events {
    messages.iter().flat_map(|&message| event(OrderEvent::Stored { message, retain })).collect()
}

fn got(subscriber: u16, messages: &[Message]) -> Events {
    messages.iter().map(|&message| EventKind::Delivered { subscriber, message, retained: false }).collect()
}

fn interrupted(connection: u64) -> Events {
    event(OrderEvent::Interrupted { connection })
}

/// The connection of a member has the number of the member.
fn held(subscriber: u16, message: Message) -> Events {
    event(OrderEvent::Held { subscriber, connection: subscriber.into(), message })
}

fn closed(member: u64) -> Events {
    vec![EventKind::Closed { client: format!("s{member}"), connection: member }]
}

#[test]
fn an_inversion_across_topics_or_qos_is_detected_within_one_connection() {
    assert_eq!(violations(&[sent(7, &[A1, A2]), got(0, &[A2, A1])]), 1);
    assert_eq!(violations(&[sent(7, &[A1, A2, QOS0]), got(0, &[QOS0, A1, A2])]), 2);
    assert_eq!(violations(&[sent(7, &[A1, QOS0, A2]), got(0, &[A1, A2, A1])]), 0);
    assert_eq!(violations(&[sent(7, &[A1]), sent(8, &[A2]), got(0, &[A2, A1])]), 0);
}

#[test]
fn a_will_comes_last_unless_its_connection_was_interrupted_before_it() {
    let after =
        |between: &[Events]| violations(&[sent(7, &[WILL, A1]), between.concat(), got(0, &[WILL, A1])]);
    assert_eq!(violations(&[sent(7, &[WILL, A1]), got(0, &[A1, WILL])]), 0);
    assert_eq!(after(&[interrupted(8)]), 1);
    assert_eq!(after(&[stored(false, &[WILL]), interrupted(7)]), 1);
    assert_eq!(after(&[interrupted(7)]), 0);
    assert_eq!(after(&[stored(false, &[WILL]), event(OrderEvent::Superseded { connection: 7 })]), 0);
}

#[test]
fn a_will_comes_before_the_messages_of_the_next_connection_of_its_client() {
    let due = vec![EventKind::WillDue(WILL)];
    let of = |next, order: &[Message]| {
        violations(&[sent(7, &[WILL]), due.clone(), sent(8, &[next]), got(0, order)])
    };
    assert_eq!([of(A1, &[WILL, A1]), of(A1, &[A1, WILL]), of(QOS0, &[QOS0, WILL])], [0, 1, 1]);
    assert_eq!(of(B1, &[B1, WILL]), 0);
    // The CONNECT of a connection without CONNACK may have been the later one for the broker.
    assert_eq!(violations(&[sent(7, &[WILL]), sent(8, &[A1]), got(0, &[A1, WILL])]), 0);
}

#[test]
fn a_timeout_excuses_only_its_subscriber_and_its_time() {
    let timeout = |subscriber| event(OrderEvent::TimedOut { subscriber });
    assert_eq!(violations(&[sent(7, &[A1, A2]), timeout(0), got(0, &[A2, A1])]), 0);
    assert_eq!(violations(&[sent(7, &[A1, A2]), timeout(1), got(0, &[A2, A1])]), 1);
    assert_eq!(violations(&[timeout(0), sent(7, &[A1, A2]), got(0, &[A2, A1]), timeout(0)]), 1);
}

#[test]
fn only_qos_0_overtakes_a_backlog_and_only_after_three_seconds() {
    let of = |later, ms| {
        violations(&[
            sent(7, &[A1, later]),
            stored(false, &[A1]),
            vec![EventKind::Weather("a millisecond"); ms],
            got(0, &[later, A1]),
        ])
    };
    assert_eq!([of(QOS0, 2_900), of(QOS0, 3_100), of(A2, 3_100)], [1, 0, 1]);
}

#[test]
fn a_message_may_come_late_if_it_was_stored_three_seconds_late() {
    let of = |ms| {
        violations(&[
            sent(7, &[A1, A2]),
            vec![EventKind::Weather("a millisecond"); ms],
            stored(false, &[A1]),
            got(0, &[A2, A1]),
        ])
    };
    assert_eq!([of(2_900), of(3_100)], [1, 0]);
}

#[test]
fn qos_0_may_come_late_for_a_late_commit_only_if_it_is_retained() {
    let of = |retain, ms| {
        let pause = vec![EventKind::Weather("a millisecond"); ms];
        violations(&[sent(7, &[QOS0, A2]), pause, stored(retain, &[QOS0]), got(0, &[A2, QOS0])])
    };
    assert_eq!([of(true, 2_900), of(true, 3_100), of(false, 3_100)], [1, 0, 1]);
}

#[test]
fn only_plain_qos_0_passes_retained_qos_0_and_only_after_ten_seconds() {
    let next = Message { seq: 6, ..QOS0 };
    let of = |retained: &[Message], later, ms| {
        let pause = vec![EventKind::Weather("a millisecond"); ms];
        let (first, second) = retained.split_at(retained.len().min(1));
        let sending = [sent(7, &[QOS0]), stored(true, first), pause, sent(7, &[later]), stored(true, second)];
        violations(&[sending.concat(), got(0, &[later, QOS0])])
    };
    assert_eq!([of(&[QOS0], next, 9_900), of(&[QOS0], next, 10_100)], [1, 0]);
    assert_eq!([of(&[], next, 10_100), of(&[QOS0], A2, 10_100)], [1, 1]);
    // The retained messages of one topic have a check of their own, which also fails.
    assert_eq!(of(&[QOS0, next], next, 10_100), 2);
}

#[test]
fn only_a_message_that_was_lost_and_sent_again_may_come_late() {
    let after = |between: &[Events]| violations(&[sent(7, &[A1, A2]), between.concat(), got(0, &[A2, A1])]);
    assert_eq!(after(&[interrupted(7), sent(8, &[A1])]), 0);
    assert_eq!(after(&[interrupted(7)]), 1);
    assert_eq!(after(&[stored(false, &[A1]), interrupted(7), sent(8, &[A1])]), 1);
}

#[test]
fn a_subscribe_excuses_only_messages_from_before_its_suback() {
    let subscribe = || event(OrderEvent::Subscribing { subscriber: 0 });
    let suback = || vec![EventKind::Subscribed { subscriber: 0 }];
    assert_eq!(violations(&[subscribe(), sent(7, &[A1, A2]), suback(), got(0, &[A2, A1])]), 0);
    assert_eq!(violations(&[subscribe(), suback(), sent(7, &[A1, A2]), got(0, &[A2, A1]), subscribe()]), 1);
}

#[test]
fn the_stored_order_wins_only_in_a_cycle_of_retained_messages() {
    let of = |retain, log: &[Message], delivered: &[Message]| {
        violations(&[sent(7, &[A1, A2]), sent(8, &[B1, B2]), stored(retain, log), got(0, delivered)])
    };
    let crossed = [A2, B1, B2, A1];
    assert_eq!(of(true, &crossed, &crossed), 0);
    assert_eq!(of(true, &crossed, &[A1, A2, B1, B2]), 1);
    assert_eq!(of(false, &crossed, &crossed), 1);
    assert_eq!(of(false, &crossed, &[A1, A2, B1, B2]), 0);
    assert_eq!(of(true, &[B1, A2, B2, A1], &[B1, A2, B2, A1]), 1);
}

#[test]
fn an_inversion_within_a_key_is_detected_across_members() {
    let of = |key, later| shared_violations(key, &[sent(7, &[A1, later]), got(1, &[later]), got(2, &[A1])]);
    assert_eq!(of(ShareKey::Topic, A3), 1);
    assert_eq!(of(ShareKey::Topic, A2), 0);
    assert_eq!(of(ShareKey::Publisher, A2), 1);
}

#[test]
fn a_key_is_unacknowledged_at_one_connected_member() {
    let of = |between, next| shared_violations(ShareKey::Publisher, &[held(1, A1), between, next]);
    assert_eq!(of(vec![], held(2, A2)), 1);
    assert_eq!(of(held(1, A2), held(2, B1)), 0);
    assert_eq!(of(event(OrderEvent::Released { connection: 1, message: A1 }), held(2, A2)), 0);
    assert_eq!(of(closed(1), held(2, A2)), 0);
    let (link, both) = (|| event(OrderEvent::LinkBroken), || vec![EventKind::Sent(A1), EventKind::Sent(A2)]);
    assert_eq!(of([both(), link()].concat(), held(2, A2)), 0);
    assert_eq!(of([link(), both()].concat(), held(2, A2)), 1);
}

#[test]
fn a_member_that_leaves_excuses_qos_0_and_its_own_qos_2_but_not_qos_1() {
    let of = |[earlier, later]: [Message; 2], between| {
        shared_violations(
            ShareKey::Publisher,
            &[sent(7, &[earlier, later]), between, got(1, &[later, earlier])],
        )
    };
    assert_eq!([of([A1, QOS0], closed(2)), of([A1, QOS0], vec![])], [0, 1]);
    assert_eq!([of([QOS2, A2], closed(1)), of([QOS2, A2], closed(2))], [0, 1]);
    assert_eq!(of([A1, A2], closed(1)), 1);
}

#[test]
fn a_dispatcher_that_begins_while_a_node_is_isolated_excuses_qos_2_but_not_qos_1() {
    let of = |earlier, cut: &[EventKind]| {
        let led = vec![EventKind::Led { group: 1, node: 0, term: 2, holds: Vec::new() }];
        let parts =
            [closed(2), sent(7, &[earlier, A3]), cut.to_vec(), led, got(1, &[A3]), got(2, &[earlier])];
        shared_violations(ShareKey::Publisher, &parts)
    };
    let [isolated, rejoined] = [EventKind::Isolated(2), EventKind::Rejoined(2)];
    let cuts = [vec![isolated.clone()], vec![isolated, rejoined]];
    assert_eq!([of(QOS2, &cuts[0]), of(QOS2, &cuts[1]), of(A1, &cuts[0])], [0, 1, 1]);
}

#[test]
fn an_absent_member_excuses_its_qos_2_at_another_one_only_if_it_has_come_and_gone_again() {
    let of = |earlier, before, between| {
        let parts = [sent(7, &[earlier, A2]), before, got(1, &[A2]), between, got(1, &[earlier])];
        shared_violations(ShareKey::Publisher, &parts)
    };
    let twice = || [closed(2), closed(2)].concat();
    assert_eq!(of(QOS2, closed(2), twice()), 0);
    assert_eq!(
        [of(QOS2, closed(2), closed(2)), of(QOS2, vec![], twice()), of(A1, closed(2), twice())],
        [1; 3]
    );
}

#[test]
fn a_new_dispatcher_keeps_the_order_within_a_topic() {
    let of = |group, later| {
        let led = vec![EventKind::Led { node: 0, group, term: 2, holds: Vec::new() }];
        shared_violations(ShareKey::Publisher, &[sent(7, &[A1, later]), led, got(1, &[later, A1])])
    };
    assert_eq!([of(1, A2), of(1, A3), of(1_000, A2)], [0, 1, 1]);
}

#[test]
fn each_late_message_counts_once_for_the_excuse_that_it_needs() {
    let excuses = |parts: &[Events]| super::order_excuses(&history(parts)).to_string();
    let timeout = event(OrderEvent::TimedOut { subscriber: 0 });
    assert_eq!(excuses(&[sent(7, &[A1, A2, QOS2]), timeout.clone(), got(0, &[A1, A2, QOS2])]), "none");
    assert_eq!(excuses(&[sent(7, &[A1, A2, QOS2]), timeout, got(0, &[A2, QOS2, A1])]), "1 late by a timeout");
    assert_eq!(excuses(&[sent(7, &[A1, A2]), sent(8, &[A2]), got(0, &[A2, A1])]), "1 late behind a repeat");
    assert_eq!(excuses(&[sent(7, &[A1, A2]), got(0, &[A2, A1])]), "none", "a violation has no excuse");
}

#[test]
fn only_a_reshape_between_two_messages_lets_several_dispatchers_change_their_order() {
    let reshape = || event(OrderEvent::DispatchersReshaped);
    let of = |key, log: [Events; 3], deliveries: [Events; 2]| {
        shared_violations(key, &[sent(1, &[A1, A3]), log.concat(), deliveries.concat()])
    };
    let (first, second) = (|| stored(false, &[A1]), || stored(false, &[A3]));
    for deliveries in [[got(1, &[A3]), got(1, &[A1])], [held(1, A1), held(2, A3)]] {
        assert_eq!(of(ShareKey::Topic, [first(), reshape(), second()], deliveries.clone()), 0);
        assert_eq!(of(ShareKey::Topic, [first(), second(), reshape()], deliveries.clone()), 1);
        assert_eq!(of(ShareKey::Topic, [reshape(), first(), second()], deliveries.clone()), 1);
        assert_eq!(of(ShareKey::Publisher, [first(), reshape(), second()], deliveries), 1);
    }
}
