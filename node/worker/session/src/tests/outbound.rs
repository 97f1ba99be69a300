//! Packet Identifiers, windows, and their restoration from the session record.

use std::collections::HashSet;

use holdfast_node_base::message::Record;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::{RetainedHit, RetainedPosition};
use holdfast_node_state::session::record::{self, PendingRetained, Stage, Window};

use super::*;

fn flight(packet_id: u16, offset: u64) -> Flight {
    Flight {
        packet_id,
        partition: 0,
        exactly_once: false,
        offset,
        bytes: 0,
        step: Step::Published,
        source: None,
        subscription_id: None,
        retained: None,
        share: None,
        options: 0,
        replayed: false,
        is_unsent: false,
        takes_letter: false,
    }
}

fn send(outbound: &mut Outbound, offset: u64) -> u16 {
    assert!(outbound.has_room());
    let id = outbound.take_id().get();
    outbound.push(flight(id, offset));
    id
}

fn recorded(packet_id: u32, offset: u64, stage: Stage) -> record::Flight {
    record::Flight {
        replayed: false,
        is_unsent: false,
        packet_id,
        partition: 1,
        offset,
        qos: 2,
        stage: stage.into(),
        ..record::Flight::default()
    }
}

fn window(reserved: u64) -> Window {
    Window { reserved, ..Window::default() }
}

#[test]
fn mqtt_2_2_1_4_a_packet_identifier_in_use_is_not_given_again_also_after_the_last_one() {
    let mut outbound = Outbound::clean(3);
    let stuck = [send(&mut outbound, 0), send(&mut outbound, 1)];
    assert_eq!(stuck, [1, 2]);
    let mut seen = HashSet::new();
    for offset in 0..65_533 {
        let id = send(&mut outbound, offset);
        assert!(id > 2 && seen.insert(id), "{id}");
        assert!(!outbound.has_room());
        outbound.finish(id, 0).unwrap();
    }
    assert_eq!(send(&mut outbound, 0), 3, "1 and 2 are in use");
}

#[test]
fn the_next_owner_neither_sends_nor_releases_a_shared_message_that_was_refused_or_given_back() {
    let steps = [
        (Step::Returning(1), None),
        (Step::RecordingRefusal(0x80), None),
        (Step::RecordingDenial, Some(Stage::Published)),
        (Step::RecordingDone, Some(Stage::Released)),
    ];
    for (step, stage) in steps {
        let mut outbound = Outbound::resume(10, &window(4_096));
        outbound.push(Flight { step, exactly_once: true, share: Some("$share/g/a".into()), ..flight(1, 7) });
        let record = outbound.record(std::iter::empty(), |_| 0, true);
        assert_eq!(record.flights.first().map(record::Flight::stage), stage, "{step:?}");
    }
}

proptest! {
    #[test]
    fn no_identifier_is_in_use_twice(
        steps in prop::collection::vec((any::<bool>(), any::<prop::sample::Index>()), 1..300),
        from in prop_oneof![Just(4_096_u64), 65_400..65_700_u64],
    ) {
        let mut outbound = Outbound::resume(40, &window(from));
        let mut used: Vec<u16> = Vec::new();
        for (offset, (finish, pick)) in (0..).zip(steps) {
            if outbound.has_room() && (!finish || used.is_empty()) {
                let id = send(&mut outbound, offset);
                prop_assert!(!used.contains(&id));
                used.push(id);
            } else {
                let id = used.remove(pick.index(used.len()));
                prop_assert_eq!(outbound.finish(id, 0).map(|flight| flight.packet_id), Some(id));
                prop_assert!(outbound.finish(id, 0).is_none());
            }
            prop_assert_eq!(outbound.in_flight(), used.len());
            let flights: Vec<u16> = outbound.flights().map(|flight| flight.packet_id).collect();
            prop_assert_eq!(&flights, &used, "in the order they were sent");
            for id in &used {
                prop_assert!(outbound.by_id(*id).is_some_and(|flight| flight.packet_id == *id));
            }
        }
    }
}

#[test]
fn mqtt_3_3_4_9_no_more_are_in_flight_than_the_window_lets() {
    let mut outbound = Outbound::clean(2);
    let first = send(&mut outbound, 0);
    send(&mut outbound, 1);
    assert!(!outbound.has_room());
    outbound.finish(first, 0);
    assert!(outbound.has_room());
}

#[test]
fn a_durable_session_stops_where_its_reserved_identifiers_end() {
    let mut outbound = Outbound::resume(10, &window(4_096));
    for number in 1..=4_096 {
        assert_eq!(outbound.needs_reservation(), number > 2_049, "{number}");
        let id = send(&mut outbound, 0);
        assert_eq!(id, number);
        outbound.finish(id, 0);
    }
    assert!(!outbound.has_room(), "all are used, though none is in flight");
    let asked = outbound.record(std::iter::empty(), |_| 0, false).reserved;
    assert_eq!(asked, 8_192);
    outbound.commit.reserving = std::num::NonZeroU64::new(asked);
    assert!(!outbound.needs_reservation() && !outbound.has_room(), "asked once, and not committed yet");
    outbound.reserved = asked;
    assert!(outbound.has_room());
}

#[test]
fn a_larger_window_reserves_more_identifiers_but_never_more_than_half() {
    let reserved = [100, 400, 4_096].map(|size| {
        let mut outbound = Outbound::resume(size, &window(4_096));
        outbound.window = DeliveryWindow::grown(size);
        outbound.record(std::iter::empty(), |_| 0, false).reserved
    });
    assert_eq!(reserved, [4_096, 12_800, 32_768]);
}

#[test]
fn identifiers_in_flight_do_not_lead_beyond_what_is_reserved() {
    let flights = (1..=4_096).map(|id| recorded(id, 0, Stage::Released)).collect();
    let window = Window { flights, ..window(65_535 + 4_096) };
    let mut outbound = Outbound::resume(u16::MAX, &window);
    outbound.window = DeliveryWindow::grown(u16::MAX);
    assert!(!outbound.has_room(), "every reserved identifier is in flight");
    outbound.finish(4_000, 0);
    assert_eq!(send(&mut outbound, 0), 4_000);
    assert!(!outbound.has_room());
}

#[test]
fn a_resumed_session_starts_beyond_what_its_last_owner_may_have_used() {
    let mut last = Outbound::resume(u16::MAX, &window(4_096));
    last.window = DeliveryWindow::grown(u16::MAX);
    let used: HashSet<u16> = (0..4_096).map(|offset| send(&mut last, offset)).collect();
    // Its last commit was long ago; the attach reserves another block.
    let mut next = Outbound::resume(u16::MAX, &window(4_096 + 4_096));
    next.window = DeliveryWindow::grown(u16::MAX);
    for offset in 0..4_096 {
        assert!(!used.contains(&send(&mut next, offset)));
    }
}

#[test]
fn mqtt_4_4_0_1_a_resumed_session_sends_again_in_order_what_was_not_received_before_anything_new() {
    let flights = vec![
        recorded(9, 1, Stage::Published),
        recorded(3, 2, Stage::Released),
        record::Flight { qos: 1, ..recorded(5, 3, Stage::Published) },
    ];
    let mut outbound = Outbound::resume(10, &Window { flights, ..window(8_192) });
    assert!(!outbound.has_room(), "what is new waits");
    let again: Vec<u64> = outbound.waiting().resend.iter().copied().collect();
    let ids: Vec<u16> = again.iter().map(|number| outbound.get(*number).unwrap().packet_id).collect();
    assert_eq!(ids, [9, 5]);
    assert_eq!(outbound.by_id(3).unwrap().step, Step::Released, "only its PUBREL is sent again");
    assert!(outbound.by_id(9).unwrap().exactly_once && !outbound.by_id(5).unwrap().exactly_once);
    // Acknowledged before its turn came: gone, and what comes after keeps its number and its place.
    outbound.finish(9, 0);
    assert!(outbound.get(again[0]).is_none());
    assert_eq!(outbound.get(again[1]).unwrap().packet_id, 5);
    assert_eq!(outbound.waiting().resend, [again[1]]);
    outbound.finish(5, 0);
    assert!(outbound.has_room(), "nobody waits any more");
}

#[test]
fn a_session_that_keeps_up_follows_the_watermark_from_the_offsets_that_it_has_reached() {
    let mut outbound = Outbound::resume(10, &window(4_096));
    let live = outbound.record([0, 1].into_iter(), |_| 7, false);
    assert_eq!(
        live,
        Window {
            follows_tail: true,
            next: record::Positions::from_dense(&[7, 7]),
            replays_from: 1,
            ..window(4_096)
        }
    );
    let own = outbound.record([0, 1].into_iter(), |partition| 7 + u64::from(partition), true);
    let next = record::Positions::from_dense(&[7, 8]);
    assert_eq!(own, Window { next, replays_from: 1, ..window(4_096) });
    send(&mut outbound, 3);
    assert!(!outbound.record([0].into_iter(), |_| 7, false).follows_tail, "something is in flight");
    outbound.finish(1, 0);
    outbound.waiting_mut().lags.push(Lag { reading: true, ..Lag::new(1, 4) });
    let lagging = outbound.record([0, 1].into_iter(), |_| 7, false);
    assert!(
        outbound.is_lagging(1)
            && !outbound.is_lagging(0)
            && !outbound.is_caught_up()
            && !lagging.follows_tail
    );
    assert_eq!(lagging.next.get(1), Some(4), "where it lags it stands behind the tail");
    assert_eq!(lagging.next.get(0), Some(7));
    outbound.lag(1).unwrap().next = 5;
    assert_eq!(outbound.record([1].into_iter(), |_| 7, false).next.get(1), Some(5));
}

#[test]
fn resuming_from_what_was_recorded_comes_to_the_same_flights() {
    let mut outbound = Outbound::resume(10, &window(4_096));
    let steps = [
        Step::Published,
        Step::Committing(1),
        Step::Releasing { commit: 2, order: 0 },
        Step::Released,
        Step::RecordingDone,
    ]
    .into_iter();
    for (offset, step) in (0..).zip(steps) {
        let id = outbound.take_id().get();
        let share = (offset == 4).then(|| "$share/g/a".into());
        let retained = (offset == 1).then(|| "t".into());
        outbound.push(Flight { step, exactly_once: offset > 0, share, retained, ..flight(id, offset) });
    }
    outbound.finish(1, 0);
    let window = outbound.record(std::iter::empty(), |_| 0, false);
    let stages: Vec<Stage> = window.flights.iter().map(record::Flight::stage).collect();
    assert_eq!(stages, [Stage::Published, Stage::Released, Stage::Released, Stage::Released]);
    let resumed = Outbound::resume(10, &window);
    let again = resumed.record(std::iter::empty(), |_| 0, false);
    assert_eq!(again.flights, window.flights);
    assert_eq!(resumed.waiting().resend.len(), 1);
}

fn hit(topic: &str) -> RetainedHit {
    let record = Record { retain: true, publisher: 0, epoch: 0, ..Record::sample(topic, b"x") };
    let mut bytes = Vec::new();
    record.encode(&mut bytes);
    RetainedHit { partition: Partition::new(2), offset: 0, stamp: 0, record: bytes.into() }
}

#[test]
fn a_retained_message_that_overtakes_a_page_removes_the_older_one() {
    let new = PendingRetained { filter: "a/#".into(), ..PendingRetained::default() };
    let mut outbound = Outbound::resume(10, &Window { retained_replays: vec![new], ..window(4_096) });
    outbound.waiting_mut().retained_replays[0].requested = Some(1);
    outbound.replace_retained("a/1", 7);
    let mut newer = std::mem::take(&mut outbound.waiting_mut().retained_replays[0].newer);
    let left = newer.remove_older(vec![hit("a/1"), hit("a/2")]).unwrap();
    assert!(matches!(&left[..], [only] if only.record == hit("a/2").record));
}

#[test]
fn retained_messages_that_are_owed_go_on_from_the_first_that_waits() {
    let after = |partition, topic: &str| RetainedPosition { partition, topic: topic.into() };
    let mut job = RetainedReplay::new("a/#".into(), record::Positions::from_dense(&[5, 6]), 1);
    assert!(!job.is_done());
    let resumed = |job: &RetainedReplay| {
        let record = Window { retained_replays: vec![job.record()], ..window(4_096) };
        let mut outbound = Outbound::resume(10, &record);
        assert!(!outbound.is_caught_up());
        let again = outbound.waiting_mut().retained_replays.pop_front().unwrap();
        assert_eq!((&*again.filter, &again.below), ("a/#", &record::Positions::from_dense(&[5, 6])));
        again.next
    };
    assert_eq!(resumed(&job), Some(after(0, "")));
    job.hits = [hit("a/1"), hit("a/2")].into();
    job.next = Some(after(2, "a/2\0"));
    assert_eq!(resumed(&job), Some(after(2, "a/1")), "none of the hits is sent yet");
    job.hits.pop_front();
    assert_eq!(resumed(&job), Some(after(2, "a/2")));
    job.hits.clear();
    assert_eq!(resumed(&job), Some(after(2, "a/2\0")));
    job.next = None;
    assert!(job.is_done());
    assert_eq!(resumed(&job).map(|after| after.partition), Some(u16::MAX), "nothing is walked again");
    let new = PendingRetained { filter: "a".into(), ..PendingRetained::default() };
    let record = Window { retained_replays: vec![new], ..window(4_096) };
    assert_eq!(
        Outbound::resume(10, &record).waiting().retained_replays[0].next,
        Some(RetainedPosition::default())
    );
}

#[test]
fn what_is_finished_is_not_sent_again() {
    let flights = (1..=3).map(|id| recorded(id, 0, Stage::Published)).collect();
    let mut outbound = Outbound::resume(10, &Window { flights, ..window(4_096) });
    outbound.finish(2, 0).expect("it is in flight");
    outbound.finish(3, 0).expect("it is in flight");
    assert_eq!((outbound.in_flight(), outbound.waiting().resend.len()), (1, 1));
    outbound.finish(1, 0).expect("it is in flight");
    assert!(outbound.waiting().resend.is_empty());
}

#[test]
fn a_slow_client_that_begins_to_wait_for_a_batch_gets_its_window_back() {
    let mut outbound = Outbound::clean(u16::MAX);
    for id in 1..=10 {
        outbound.push(flight(id, 0));
    }
    for id in 1..=5 {
        outbound.acknowledged(id, 5, u64::from(id) * 1_000);
    }
    assert!(!outbound.has_room() && !outbound.unshrink_if_silent(5, 10_000));
    assert!(outbound.unshrink_if_silent(5, 10_001) && outbound.has_room());
}

#[test]
fn finished_messages_behind_an_unfinished_one_leave_no_memory() {
    let mut outbound = Outbound::clean(10);
    let forgotten = send(&mut outbound, 0);
    for offset in 1..=200_000 {
        let packet_id = send(&mut outbound, offset);
        assert_eq!(outbound.finish(packet_id, 0).map(|flight| flight.offset), Some(offset));
    }
    assert!(outbound.places() <= 1_024, "{} places", outbound.places());
    assert_eq!(outbound.finish(forgotten, 0).map(|flight| flight.offset), Some(0));
    assert_eq!(outbound.in_flight(), 0);
}

#[test]
fn a_new_round_of_retained_messages_replaces_those_of_earlier_connections() {
    let owed = |filter: &str, number| PendingRetained { filter: filter.into(), number, ..Default::default() };
    let retained_replays = vec![owed("a/#", 1), owed("b/#", 2), owed("c/#", 3), owed("b/#", 4)];
    let mut outbound = Outbound::resume(10, &Window { retained_replays, ..Window::default() });
    let numbers = |outbound: &Outbound| {
        Vec::from_iter(outbound.waiting().retained_replays.iter().map(|round| round.number))
    };
    assert_eq!(numbers(&outbound), [1, 3, 4]);

    let round = |number| RetainedReplay {
        barrier: Some(Default::default()),
        ..RetainedReplay::new("a/#".into(), Default::default(), number)
    };
    for number in [5, 6] {
        outbound.drop_resumed_rounds(&[round(number)]);
        outbound.waiting_mut().retained_replays.push_back(round(number));
    }
    assert_eq!(
        numbers(&outbound),
        [3, 4, 5, 6],
        "each SUBSCRIBE of one connection gets its round [MQTT-3.8.4-4]"
    );
}
