//! Each checker accepts a valid history and detects its violation in a changed one.

use std::time::Duration;

use super::*;
use crate::history::{Event, EventKind, Message, PublisherFacts, SubscriberFacts, View};

const fn message(publisher: u16, topic: u16, seq: u64) -> Message {
    Message { publisher, topic, seq }
}

fn subscriber(name: &str, filter: &str, qos: u8, group: Option<&str>) -> SubscriberFacts {
    let group = group.map(str::to_owned);
    SubscriberFacts { name: name.into(), filters: vec![filter.into()], qos, group, clean: false }
}

fn delivered(subscriber: u16, message: Message) -> EventKind {
    EventKind::Delivered { subscriber, message, retained: false }
}

/// A history of two publishers (QoS 1, and QoS 2 with RETAIN), a wildcard subscriber of QoS 2 and a group of two.
fn valid_history() -> History {
    let publisher = |name: &str, qos| PublisherFacts {
        name: name.into(),
        qos,
        retain: name == "keeper",
        will: name == "mortal",
    };
    let mut history = History::new(
        vec!["t/a".into(), "keep/a".into(), "will/a".into()],
        vec![publisher("plain", 1), publisher("keeper", 2), publisher("mortal", 2)],
        vec![
            subscriber("all", "#", 2, None),
            subscriber("member-1", "t/+", 1, Some("g")),
            subscriber("member-2", "t/+", 1, Some("g")),
        ],
    );
    let connected =
        |client: &str, session_present| EventKind::Connected { client: client.into(), session_present };
    let mut kinds = vec![connected("all", false), connected("plain", false)];
    kinds.extend((0..3).map(|subscriber| EventKind::Subscribed { subscriber }));
    for seq in 1..=2 {
        kinds.push(EventKind::Sent(message(0, 0, seq)));
        kinds.push(EventKind::Acked(message(0, 0, seq)));
        kinds.push(EventKind::Sent(message(1, 1, seq)));
        kinds.push(EventKind::Acked(message(1, 1, seq)));
        kinds.push(delivered(0, message(0, 0, seq)));
        kinds.push(delivered(0, message(1, 1, seq)));
        kinds.push(delivered(seq as u16, message(0, 0, seq)));
    }
    kinds.push(EventKind::Killed(1));
    kinds.push(connected("all", true));
    kinds.push(delivered(0, message(0, 0, 2)));
    kinds.push(EventKind::RetainedRead(message(1, 1, 2)));
    for (at, kind) in (1..).zip(kinds) {
        history.events.push(Event { at: Duration::from_millis(at), kind });
    }
    history
}

/// Violations in the valid history after `change`.
fn violations_after(change: impl FnOnce(&mut Vec<Event>)) -> Vec<Violation> {
    let mut history = valid_history();
    change(&mut history.events);
    all(&history)
}

fn push(events: &mut Vec<Event>, kind: EventKind) {
    let at = events.last().map_or(Duration::ZERO, |event| event.at) + Duration::from_millis(1);
    events.push(Event { at, kind });
}

#[track_caller]
fn assert_only(violations: &[Violation], promise: &str) {
    assert!(!violations.is_empty(), "the violation of {promise} was not detected");
    assert!(violations.iter().all(|violation| violation.promise == promise), "{violations:?}");
}

#[test]
fn a_valid_history_breaks_no_promise() {
    assert_eq!(violations_after(|_| {}), []);
}

#[test]
fn a_lost_acknowledged_message_is_detected() {
    let violations = violations_after(|events| events.retain(|e| e.kind != delivered(0, message(0, 0, 2))));
    assert_only(&violations, "acked_is_delivered");
    assert!(violations[0].witness.contains("t/a #2 of plain"), "{}", violations[0]);
}

#[test]
fn missing_deliveries_are_no_violation_in_an_incomplete_history() {
    let mut history = valid_history();
    history.incomplete = true;
    history.events.retain(|e| !matches!(e.kind, EventKind::Delivered { .. } | EventKind::RetainedRead(_)));
    assert_eq!(all(&history), []);
    let judged = |name| PROMISES.iter().any(|promise| promise.name == name && promise.is_judged_by(&history));
    assert!(!judged("acked_is_delivered") && judged("qos2_once"));
}

#[test]
fn an_unacknowledged_message_may_be_delivered_or_not() {
    let lost = message(0, 0, 3);
    assert_eq!(violations_after(|events| push(events, EventKind::Sent(lost))), []);
    let came = violations_after(|events| {
        push(events, EventKind::Sent(lost));
        push(events, delivered(0, lost));
    });
    assert_eq!(came, []);
}

#[test]
fn a_second_delivery_is_a_violation_at_qos_2_and_not_at_qos_1() {
    assert_only(&violations_after(|events| push(events, delivered(0, message(1, 1, 1)))), "qos2_once");
    assert_eq!(violations_after(|events| push(events, delivered(0, message(0, 0, 1)))), []);
}

#[test]
fn a_reused_packet_identifier_is_detected() {
    let reused =
        EventKind::Reused { subscriber: 0, packet_id: 9, held: message(1, 1, 1), came: message(1, 1, 2) };
    assert_only(&violations_after(|events| push(events, reused)), "qos2_once");
}

#[test]
fn first_deliveries_in_the_wrong_order_are_detected() {
    let violations = violations_after(|events| {
        let (three, four) = (message(0, 0, 3), message(0, 0, 4));
        push(events, EventKind::Sent(three));
        push(events, EventKind::Sent(four));
        push(events, delivered(0, four));
        push(events, delivered(0, three));
    });
    assert_only(&violations, "order_per_publisher");
}

#[test]
fn an_older_or_missing_retained_message_is_a_violation_and_a_later_unacknowledged_one_is_not() {
    let read = |seq| EventKind::RetainedRead(message(1, 1, seq));
    assert_only(&violations_after(|events| push(events, read(1))), "retained_converges");
    assert_only(&violations_after(|events| events.retain(|e| e.kind != read(2))), "retained_converges");
    assert_only(&violations_after(|events| push(events, read(7))), "retained_converges");
    let later = violations_after(|events| {
        events.retain(|e| e.kind != read(2));
        push(events, EventKind::Sent(message(1, 1, 3)));
        push(events, read(3));
    });
    assert_eq!(later, []);
}

#[test]
fn a_wrong_session_present_flag_is_detected() {
    let come =
        |client: &str, session_present| EventKind::Connected { client: client.into(), session_present };
    assert_only(&violations_after(|events| push(events, come("all", false))), "session_present_is_honest");
    assert_only(
        &violations_after(|events| push(events, come("stranger", true))),
        "session_present_is_honest",
    );
    let unknown = |present| {
        violations_after(|events| {
            push(events, EventKind::Unanswered { client: "stranger".into() });
            push(events, come("stranger", present));
        })
    };
    assert_eq!((unknown(true), unknown(false)), (Vec::new(), Vec::new()));
}

#[test]
fn a_message_that_no_member_of_a_group_received_is_detected() {
    let violations = violations_after(|events| events.retain(|e| e.kind != delivered(2, message(0, 0, 2))));
    assert_only(&violations, "shared_loses_none");
}

#[test]
fn damaged_payloads_and_messages_that_nobody_sent_are_detected() {
    let broken = EventKind::Broken { subscriber: 0, fault: "checksum".into() };
    assert_only(&violations_after(|events| push(events, broken)), "intact");
    assert_only(&violations_after(|events| push(events, delivered(0, message(0, 0, 99)))), "intact");
}

#[test]
fn a_lost_will_and_a_repeated_one_are_detected() {
    let will = message(2, 2, 3);
    let due = |events: &mut Vec<Event>| {
        push(events, EventKind::Sent(will));
        push(events, EventKind::WillDue(will));
    };
    assert_only(&violations_after(due), "will_once");
    let came = violations_after(|events| {
        due(events);
        push(events, delivered(0, will));
    });
    assert_eq!(came, []);
    let twice = violations_after(|events| {
        due(events);
        push(events, delivered(0, will));
        push(events, delivered(0, will));
    });
    assert!(twice.iter().any(|violation| violation.promise == "will_once"), "{twice:?}");
}

#[test]
fn two_owners_of_one_client_id_are_detected() {
    let opened = |connection| EventKind::Opened { client: "all".into(), connection };
    let closed = EventKind::Closed { client: "all".into(), connection: 1 };
    let two = violations_after(|events| {
        push(events, opened(1));
        push(events, opened(2));
    });
    assert_only(&two, "one_owner");
    let after = violations_after(|events| {
        push(events, opened(1));
        push(events, closed);
        push(events, opened(2));
    });
    assert_eq!(after, []);
}

#[test]
fn an_offset_whose_bytes_change_is_detected() {
    let entry = |sum| EventKind::Entry { partition: 0, offset: 7, sum };
    let same = violations_after(|events| {
        push(events, entry(1));
        push(events, entry(1));
    });
    assert_eq!(same, []);
    let other = violations_after(|events| {
        push(events, entry(1));
        push(events, entry(2));
    });
    assert_only(&other, "offsets_never_change");
}

#[test]
fn a_retained_message_that_gets_older_is_detected() {
    let seen = |seq, asked| EventKind::RetainedSeen {
        message: message(1, 1, seq),
        asked: Duration::from_secs(asked),
    };
    assert_only(&violations_after(|events| push(events, seen(1, 9))), "retained_never_goes_back");
    assert_eq!(violations_after(|events| push(events, seen(2, 9))), []);
    assert_eq!(violations_after(|events| push(events, seen(1, 0))), []);
}

/// Violations in a history of three nodes that consists of these events.
fn violations_in_cluster(kinds: Vec<EventKind>) -> Vec<Violation> {
    let publisher = |name: &str, qos| PublisherFacts { name: name.into(), qos, retain: false, will: false };
    let mut history = History::new(
        vec!["t".into()],
        vec![publisher("live", 0), publisher("exact", 2), publisher("plain", 1)],
        vec![subscriber("guard-1", "t", 2, Some("guard")), subscriber("guard-2", "t", 2, Some("guard"))],
    );
    history.nodes = 3;
    history.clients = vec!["twin".into(), "live".into()];
    history.events = (1..).map(Duration::from_secs).zip(kinds).map(|(at, kind)| Event { at, kind }).collect();
    all(&history)
}

/// An answer on this connection, to a request sent at second `began`. The node has the number of the connection.
fn served(connection: u64, began: u64) -> EventKind {
    let (node, began) = (connection as u16, Duration::from_secs(began));
    EventKind::Served { client: 0, connection, node, began, repeat: None }
}

#[test]
fn an_old_owner_that_is_answered_after_the_new_one_is_detected() {
    let handed_over = violations_in_cluster(vec![served(0, 0), served(0, 1), served(1, 2), served(1, 3)]);
    assert_eq!(handed_over, []);
    // A request from before the CONNACK of the new owner may be answered after it.
    assert_eq!(violations_in_cluster(vec![served(0, 0), served(1, 1), served(0, 1)]), []);
    let both = violations_in_cluster(vec![served(0, 0), served(1, 1), served(1, 2), served(0, 3)]);
    let both: Vec<_> = both.into_iter().filter(|violation| violation.promise == "one_owner").collect();
    assert!(!both.is_empty() && both[0].witness.contains("connection 0 of twin to node 1"), "{both:?}");
}

#[test]
fn an_answer_from_an_isolated_node_is_detected() {
    let cut = EventKind::Isolated(0b010);
    let before = violations_in_cluster(vec![
        served(1, 0),
        cut.clone(),
        served(1, 1),
        EventKind::Rejoined(0b010),
        served(1, 4),
    ]);
    assert_eq!(before, []);
    assert_eq!(violations_in_cluster(vec![cut.clone(), served(0, 2)]), [], "the majority continues");
    assert_only(&violations_in_cluster(vec![cut, served(1, 2)]), "nothing_from_the_minority");
}

#[test]
fn only_a_reshape_between_a_qos_2_message_and_its_repeat_excuses_the_pubrec_of_an_isolated_node() {
    let second = Duration::from_secs;
    // The message is sent at second 10, the CONNECT at 20, and the repeat at 22. The node is isolated at 21.
    let violations = |sealed_at: Option<u64>| {
        let mut history = History::default();
        (history.nodes, history.clients) = (3, vec!["plain".into()]);
        let repeat = Some(crate::history::Repeat { first_sent: second(10), connect_sent: second(20) });
        let pubrec = EventKind::Served { client: 0, connection: 1, node: 1, began: second(22), repeat };
        let seal = sealed_at.map(|at| (at, EventKind::Sealed { since: second(at - 1) }));
        let events = [(21, EventKind::Isolated(0b010)), (23, pubrec)].into_iter().chain(seal);
        history.events = events.map(|(at, kind)| Event { at: second(at), kind }).collect();
        history.events.sort_by_key(|event| event.at);
        super::nothing_from_the_minority::check(&history).len()
    };
    assert_eq!([None, Some(5), Some(15), Some(30)].map(violations), [1, 1, 0, 1]);
}

#[test]
fn three_isolated_nodes_of_seven_may_answer_only_if_the_others_do_not() {
    let violations = |isolated: u64, answering: &[u16]| {
        let mut history = valid_history();
        (history.nodes, history.clients) = (7, vec!["plain".into()]);
        let began = Duration::from_secs(20);
        let answer =
            |node: &u16| EventKind::Served { client: 0, connection: 1, node: *node, began, repeat: None };
        push(&mut history.events, EventKind::Isolated(isolated));
        answering.iter().for_each(|node| push(&mut history.events, answer(node)));
        super::nothing_from_the_minority::check(&history).len()
    };
    let cases: [&[u16]; 4] = [&[0, 1], &[3, 4], &[0, 3], &[3, 0]];
    assert_eq!(cases.map(|answering| violations(0b111, answering)), [0, 0, 1, 1]);
    assert_eq!(violations(0b11, &[0]), 1);
}

#[test]
fn qos_0_out_of_order_is_a_violation_only_within_a_connection() {
    let check = |kinds: Vec<EventKind>| {
        let mut history = valid_history();
        history.publishers[0].qos = 0;
        history.clients = vec!["plain".into()];
        kinds.into_iter().for_each(|kind| push(&mut history.events, kind));
        all(&history)
    };
    let (three, four) = (message(0, 0, 3), message(0, 0, 4));
    let crossed = |between: Vec<EventKind>| {
        let mut kinds = vec![EventKind::Sent(three)];
        kinds.extend(between);
        kinds.extend([EventKind::Sent(four), delivered(0, four), delivered(0, three)]);
        check(kinds)
    };
    let connack =
        EventKind::Served { client: 0, connection: 9, node: 1, began: Duration::ZERO, repeat: None };
    let only_order = |violations: Vec<Violation>| {
        violations.into_iter().filter(|violation| violation.promise == "order_per_publisher").count()
    };
    assert_eq!(only_order(crossed(Vec::new())), 1);
    assert_eq!(only_order(crossed(vec![connack])), 0);
}

#[test]
fn a_repeated_qos_0_message_is_detected_also_after_a_session_has_moved() {
    let again = |clean: bool, between: EventKind| {
        let mut history = valid_history();
        history.publishers[0].qos = 0;
        history.subscribers[0].clean = clean;
        history.clients = vec![history.subscribers[0].name.clone()];
        let came = delivered(0, message(0, 0, 9));
        for kind in [connack(1, 0), came.clone(), between, came] {
            push(&mut history.events, kind);
        }
        let twice = |violation: &Violation| {
            violation.promise == "qos0_once" && violation.witness.contains("#9 of plain")
        };
        all(&history).into_iter().filter(twice).count()
    };
    assert_eq!([again(true, connack(1, 0)), again(true, connack(2, 0))], [1, 1]);
    assert_eq!([again(false, connack(2, 0)), again(false, connack(2, 1))], [1, 1]);
}

/// A CONNACK on this connection to this node.
fn connack(connection: u64, node: u16) -> EventKind {
    EventKind::Served { client: 0, connection, node, began: Duration::ZERO, repeat: None }
}

#[test]
fn a_message_that_two_members_of_a_qos_2_group_get_is_detected() {
    let to = |subscriber, publisher| delivered(subscriber, message(publisher, 0, 1));
    let sent = |publisher| EventKind::Sent(message(publisher, 0, 1));
    assert_only(&violations_in_cluster(vec![sent(1), to(0, 1), to(1, 1)]), "shared_once");
    assert_eq!(violations_in_cluster(vec![sent(2), to(0, 2), to(1, 2)]), [], "allowed at QoS 1");
}

fn view(node: u16, term: u64, leader: Option<u16>) -> View {
    let asked = Duration::from_secs(100);
    View {
        node,
        start: 1,
        partition: 4,
        asked,
        term,
        leader,
        first: 0,
        next: 9,
        committed: 9,
        committed_term: term,
        last: 9,
    }
}

#[test]
fn two_leaders_are_a_violation_in_one_term_and_not_in_two() {
    let seen = |one, other| violations_in_cluster(vec![EventKind::View(one), EventKind::View(other)]);
    assert_only(&seen(view(0, 5, Some(0)), view(1, 5, Some(1))), "election_safety");
    assert_eq!(seen(view(0, 5, Some(0)), view(1, 6, Some(1))), []);
}

#[test]
fn a_committed_index_binds_only_leaders_from_the_term_in_which_it_was_known() {
    let restarted = View { committed: 20, committed_term: 5, last: 20, ..view(0, 0, None) };
    let seen = |leader| violations_in_cluster(vec![EventKind::View(restarted), EventKind::View(leader)]);
    assert_eq!(seen(view(1, 4, Some(1))), []);
    assert_only(&seen(view(1, 5, Some(1))), "leader_completeness");
}

#[test]
fn a_leader_that_lacks_a_committed_entry_is_detected() {
    let known = View { committed: 20, last: 20, ..view(0, 5, Some(0)) };
    let seen = |leader: View| violations_in_cluster(vec![EventKind::View(known), EventKind::View(leader)]);
    assert_only(&seen(view(1, 6, Some(1))), "leader_completeness");
    assert_eq!(seen(view(1, 4, Some(1))), [], "an old leader that has not heard of the new term");
    assert_eq!(
        seen(View { asked: Duration::ZERO, ..view(1, 6, Some(1)) }),
        [],
        "the request was sent before the commit"
    );
    assert_eq!(seen(view(1, 6, Some(0))), [], "not the leader");
}

#[test]
fn offsets_and_terms_may_decrease_only_after_a_restart() {
    let before = View { first: 3, ..view(0, 5, None) };
    let seen = |after: View| violations_in_cluster(vec![EventKind::View(before), EventKind::View(after)]);
    assert_only(&seen(View { first: 2, ..before }), "offsets_never_change");
    assert_only(&seen(View { committed: 8, ..before }), "offsets_never_change");
    assert_only(&seen(View { first: 10, ..before }), "offsets_never_change");
    assert_eq!(seen(View { start: 2, committed: 8, first: 2, ..before }), []);
}

#[test]
fn logs_that_differ_are_detected() {
    let entry =
        |node, term, sum, committed| EventKind::Logged { node, group: 7, index: 3, term, sum, committed };
    let logs = |one, other| violations_in_cluster(vec![one, other]);
    assert_only(&logs(entry(0, 2, 1, true), entry(1, 2, 9, true)), "log_matching");
    assert_only(&logs(entry(0, 2, 1, true), entry(1, 3, 9, true)), "log_matching");
    assert_eq!(logs(entry(0, 2, 1, true), entry(1, 3, 9, false)), [], "uncommitted entries may differ");
}

#[test]
fn leader_faults_are_detected_in_what_nodes_send_and_store() {
    let led = |node, term, has| EventKind::Led { node, group: 7, term, holds: vec![(3, has)] };
    let known = EventKind::Known { node: 0, group: 7, term: 2, index: 3, of: 1 };
    assert_only(&violations_in_cluster(vec![led(0, 2, None), led(1, 2, None)]), "election_safety");
    assert_eq!(violations_in_cluster(vec![led(0, 2, None), led(1, 3, None)]), []);
    assert_only(&violations_in_cluster(vec![known.clone(), led(1, 3, None)]), "leader_completeness");
    assert_only(&violations_in_cluster(vec![known.clone(), led(1, 3, Some(2))]), "leader_completeness");
    assert_eq!(violations_in_cluster(vec![known.clone(), led(1, 3, Some(1))]), []);
    assert_eq!(violations_in_cluster(vec![known, led(1, 1, None)]), [], "elected before the commit");
}

#[test]
fn replicas_with_different_derived_state_are_detected() {
    let derived = |node, index, sum| EventKind::Derived { node, group: 7, index, sum };
    assert_only(&violations_in_cluster(vec![derived(0, 3, 1), derived(1, 3, 2)]), "state_machine_safety");
    assert_eq!(violations_in_cluster(vec![derived(0, 3, 1), derived(1, 4, 2), derived(2, 3, 1)]), []);
}

#[test]
fn a_connection_that_outlives_its_lease_is_detected() {
    let overdue = EventKind::Overdue { connection: 4, node: 1, since: Duration::ZERO };
    assert_only(&violations_in_cluster(vec![overdue]), "one_owner");
}

#[test]
fn messages_may_be_reordered_only_while_a_disk_is_full() {
    let crossed = |room: bool| {
        violations_after(|events| {
            let (three, four) = (message(0, 0, 3), message(0, 0, 4));
            if room {
                push(events, EventKind::Room(false));
            }
            push(events, EventKind::Sent(three));
            push(events, EventKind::Sent(four));
            push(events, delivered(0, four));
            push(events, delivered(0, three));
        })
    };
    assert_eq!(crossed(true), []);
    assert_only(&crossed(false), "order_per_publisher");
}

#[test]
fn retained_messages_that_differ_between_readers_are_detected() {
    let read = |seq| EventKind::RetainedRead(message(1, 1, seq));
    let disagree = violations_after(|events| {
        push(events, EventKind::Sent(message(1, 1, 3)));
        push(events, read(3));
    });
    assert!(disagree.iter().all(|violation| violation.promise == "retained_converges"), "{disagree:?}");
    assert_eq!(disagree.len(), 1);
    assert!(violations_after(|events| push(events, read(2))).is_empty());
}
