//! A record is written as publisher, number and topic: `A2x`. A topic in upper case is retained.

use holdfast_node_base::message::Awaits;

use super::*;

fn key(name: &str) -> Key {
    let &[publisher, number, topic] = name.as_bytes() else { panic!("{name}") };
    let rank = Rank { epoch: 1, order: Order::new(number.into(), Awaits::Proposed) };
    Key {
        publisher: publisher.into(),
        rank,
        topic: topic.into(),
        is_stored: true,
        is_retained: topic.is_ascii_uppercase(),
    }
}

fn holding(names: &str) -> Reorder<&str> {
    let mut reorder = Reorder::default();
    for name in names.split(' ') {
        reorder.push(key(name), name);
    }
    reorder
}

fn leaving(reorder: &mut Reorder<&str>, incomplete: &str) -> String {
    reorder.begin_pass();
    let next = || reorder.next(|_, name| !incomplete.contains(name)).map(|ticket| reorder.remove(ticket));
    std::iter::from_fn(next).collect::<Vec<_>>().join(" ")
}

#[test]
fn an_incomplete_record_holds_up_only_its_publisher_and_its_topic() {
    let mut reorder = holding("A3z A2y B1y C1w A1x");
    assert_eq!(leaving(&mut reorder, "A2y"), "A1x C1w");
    assert_eq!(["A9w", "C2y", "C2x"].map(|name| reorder.concerns(&key(name))), [true, true, false]);
    assert_eq!(leaving(&mut reorder, ""), "A2y A3z B1y");
    assert!(reorder.is_empty() && reorder.publishers() == 0);
}

#[test]
fn in_a_cycle_the_order_of_a_topic_gives_way_unless_it_is_retained() {
    assert_eq!(leaving(&mut holding("A2x B1x B2y A1y"), ""), "B1x B2y A1y A2x");
    assert_eq!(leaving(&mut holding("A2X B1X B2y A1y"), ""), "A1y A2X B1X B2y");
    assert_eq!(leaving(&mut holding("A2X B1X B2Y A1Y"), ""), "A2X B1X B2Y A1Y");
}

#[test]
fn in_a_cycle_a_later_connection_passes_an_earlier_one_so_that_each_keeps_its_order() {
    // The cycle may be found from either publisher.
    for arrival in ["A2X B1X B3Y B2z A1Y", "B3Y A1Y A2X B1X B2z"] {
        let mut reorder = Reorder::default();
        for name in arrival.split(' ') {
            let epoch = if ["B2z", "B3Y"].contains(&name) { 2 } else { 1 };
            reorder.push(Key { rank: Rank { epoch, ..key(name).rank }, ..key(name) }, name);
        }
        assert_eq!(leaving(&mut reorder, ""), "B2z B3Y A1Y A2X B1X");
    }
}

#[test]
fn a_cycle_of_two_publishers_does_not_invert_a_third_one() {
    let mut reorder = holding("C2X A2X B1X B2Y A1Y C1z");
    let early = leaving(&mut reorder, "C1z");
    assert!(!early.contains('C'), "{early}");
    assert!(leaving(&mut reorder, "").starts_with("C1z C2X"));
    assert!(reorder.is_empty());
}

#[test]
fn the_log_decides_between_records_of_one_publisher_and_topic() {
    assert_eq!(leaving(&mut holding("A2x A1x"), ""), "A2x A1x");
}

#[test]
fn a_later_connection_follows_and_a_record_without_one_keeps_its_place() {
    let mut reorder = holding("A5x");
    for (name, epoch) in [("A1w", 0), ("A2y", 2), ("A4z", 1)] {
        reorder.push(Key { rank: Rank { epoch, ..key(name).rank }, ..key(name) }, name);
    }
    assert_eq!(leaving(&mut reorder, ""), "A4z A5x A1w A2y");
}

#[test]
fn every_arrival_of_three_publishers_on_two_topics_leaves_whole_and_in_order() {
    for mut choice in 0..720_usize {
        let mut names = vec!["A1x", "A2Y", "B1Y", "B2x", "C1x", "C2Y"];
        let mut take = |left: usize| {
            names.remove({
                let at = choice % left;
                choice /= left;
                at
            })
        };
        let arrival = [6, 5, 4, 3, 2, 1].map(&mut take).join(" ");
        let mut reorder = holding(&arrival);
        let left = leaving(&mut reorder, &arrival[8..11]) + " " + &leaving(&mut reorder, "");
        let only =
            |all: &str, part: char| all.split(' ').filter(|name| name.contains(part)).collect::<String>();
        assert_eq!(['A', 'B', 'C'].map(|one| only(&left, one)), ["A1xA2Y", "B1YB2x", "C1xC2Y"], "{arrival}");
        assert_eq!(only(&left, 'Y'), only(&arrival, 'Y'));
    }
}

#[test]
fn a_queue_sorts_dense_sparse_and_repeated_numbers_alike() {
    for (step, modulus) in [(1, 101), (3, 101), (1_000, 101), (1, 50)] {
        let rank = |ticket: u64| Rank {
            epoch: 1,
            order: Order::new(1 + ticket * 37 % modulus * step, Awaits::Nothing),
        };
        let (mut queue, mut expected) =
            (Queue::default(), Vec::from_iter((1..100).map(|ticket| (rank(ticket), ticket))));
        expected.iter().for_each(|(rank, ticket)| queue.push(*rank, *ticket));
        expected.sort_unstable();
        for (_, ticket) in expected {
            assert_eq!(queue.first(), Some(ticket));
            queue.remove(ticket);
        }
    }
}
