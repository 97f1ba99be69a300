//! Sparse positions, offset vectors and delivery watermarks.

use proptest::prelude::*;
use prost::Message;

use super::*;

const PARTITIONS: usize = 1_024;
const FAR: u64 = 1 << 30;

fn following(reached: &[u64]) -> Window {
    Window { follows_tail: true, next: positions(reached), ..Window::default() }
}

/// A session that reads two partitions from their start.
fn reader() -> World {
    let mut world = World::new();
    world.attach(0, attach(60));
    world.apply(1, subscribe(world.epoch(), vec![subscription("#", &[0, 0])]));
    world
}

#[test]
fn a_completed_qos_2_message_does_not_come_again_when_the_watermark_is_delayed() {
    let completed = || {
        let mut world = reader();
        world.apply(1, window_op(world.epoch(), following(&[0, 0])));
        let flights = vec![Flight { qos: 2, ..flight(1, 0, 5) }];
        world.apply(
            2,
            window_op(world.epoch(), Window { next: positions(&[6, 2]), flights, ..Window::default() }),
        );
        world.apply(3, window_op(world.epoch(), following(&[6, 2])));
        world.apply(4, watermark(&[4, 3]));
        world
    };
    for (end, world) in every_end(completed) {
        let window = &world.record().window;
        assert_eq!((&window.next, window.flights.len()), (&positions(&[6, 3]), 0), "{end}");
    }
}

#[test]
fn a_watermark_behind_the_end_of_a_connection_does_not_move_its_session() {
    let live = || {
        let mut world = reader();
        world.apply(1, window_op(world.epoch(), following(&[1, 2])));
        world
    };
    for (end, mut world) in every_end(live) {
        world.apply(10, watermark(&[50, 50]));
        assert_eq!(world.machine.positions(world.record()), positions(&[1, 2]), "{end}");
    }
}

#[test]
fn only_the_home_group_keeps_a_watermark_that_no_session_follows() {
    let mut world = World::new();
    world.apply(1, watermark(&[5]));
    assert!(world.rows.is_empty());
    let own = Watermark { home_group: 3, ..watermark(&[5]) };
    world.apply(2, own.clone());
    world.close_boot(3, NODE, 1);
    assert_eq!(world.machine.watermark(NODE), Some(&own));
    assert!(!world.machine.needs_watermark(&own));
}

/// Sessions that subscribe one after the other while messages come, and whose node then dies.
fn sessions_of_a_dead_node(count: usize, cover: holdfast_node_base::routing::Cover) -> World {
    let (mut world, mut changes, mut ends) = (World::new(), Changes::default(), vec![FAR; PARTITIONS]);
    for number in 0..count {
        ends[number % 8] += 1;
        let (client_id, epoch) = (number.to_string(), number as u64 + 1);
        let starts = Positions::from_dense(&ends).covered(cover);
        let owed = vec![PendingRetained { below: starts.clone(), ..PendingRetained::default() }];
        let window = Window { next: starts.clone(), ..following(&[]) };
        let subscriptions = vec![Subscription { starts, ..subscription("f", &[]) }];
        let ops: [Kind; 3] = [
            Attach { client_id: client_id.clone(), ..attach(60) }.into(),
            Subscribe { client_id: client_id.clone(), epoch, subscriptions, owed }.into(),
            WindowOp { client_id, epoch, window }.into(),
        ];
        ops.iter().for_each(|op| drop(world.machine.apply(0, op, &mut changes)));
    }
    world.machine.apply(1, &watermark(&[2 * FAR; PARTITIONS]).into(), &mut changes);
    world.machine.close_boot(2, NODE, 1, &mut changes);
    world.keep(changes);
    world
}

#[test]
fn a_session_record_is_small_with_1024_partitions() {
    use holdfast_node_base::routing::{Cover, Partition};
    for (cover, vectors) in [(Cover::One(Partition::new(1_000)), 0), (Cover::All, 2)] {
        let mut world = sessions_of_a_dead_node(20, cover);
        let (shared, own): (Vec<_>, Vec<_>) = world.rows.iter().partition(|(key, _)| key[0] == b'V');
        let bytes: usize = own.iter().map(|(key, value)| key.len() + value.len()).sum();
        assert!(
            bytes / 20 < 150 && shared.len() == vectors,
            "{cover:?}: {bytes} bytes, {} vectors",
            shared.len()
        );
        let expected = Positions::from_dense(&[2 * FAR; PARTITIONS]).covered(cover);
        assert_eq!(world.machine.get("7").unwrap().window.next, expected);
        world.apply(90_000, Expire {});
        assert!(
            world.rows.keys().all(|key| b"cin".contains(&key[0])),
            "vectors go with their last reference"
        );
    }
}

#[test]
fn a_row_whose_offset_vector_is_missing_is_an_error() {
    let world = sessions_of_a_dead_node(1, holdfast_node_base::routing::Cover::All);
    for (key, value) in &world.rows {
        assert_eq!(Sessions::new(3).load(key, value).is_err(), b"frw".contains(&key[0]), "{key:?}");
    }
}

#[test]
fn a_new_version_of_an_integration_keeps_its_positions_and_counts_its_references() {
    let mut world = World::new();
    for (version, filter) in (1..).zip(["#", "#", "+"]) {
        let configure = Configure {
            client_id: ID.into(),
            version,
            replaces: version - 1,
            subscriptions: vec![ConfiguredFilter { filter: filter.into(), ..ConfiguredFilter::default() }],
            starts: positions(&[FAR; 20]),
            retained: true,
            ..Configure::default()
        };
        world.apply(1, Kind::Configure(configure));
        assert_eq!(world.record().window.next, positions(&[version * FAR; 20]));
        world.attach(1, attach(NEVER));
        world.apply(1, window_op(world.epoch(), following(&[version * FAR; 20])));
        world.apply(1, watermark(&[(version + 1) * FAR; 20]));
    }
}

#[test]
fn a_shared_subscription_keeps_the_positions_that_have_not_changed() {
    let (mut world, share) = (World::new(), || "$share/g/#".to_owned());
    world.apply(0, ShareJoin { share: share(), starts: positions(&[4, 5, 6]), ..ShareJoin::default() });
    let next = vec![Position { partition: 1, next: 9 }];
    world.apply(1, ShareWindow { share: share(), next, changes_only: true, ..ShareWindow::default() });
    assert_eq!(world.machine.share(&share()).unwrap().window.next, positions::<Vec<_>>(&[4, 9, 6]));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn positions_are_exact_whichever_vector_they_share(
        windows in prop::collection::vec((1..3_u32, prop::collection::vec(prop_oneof![Just(7), 0..36_000_u64], 16..19)), 1..12),
    ) {
        let mut world = reader();
        for (step, offsets) in windows {
            let all: Vec<_> = (0..).zip(offsets).map(|(at, next)| Position { partition: at * step, next }).collect();
            world.apply(2, window_op(world.epoch(), Window { next: all.iter().copied().collect(), ..Window::default() }));
            let stored = &world.record().window;
            prop_assert!((0..40).all(|partition| stored.next.get(partition) == position(&all, partition)));
            let sent = Window::decode(&*stored.encode_to_vec()).unwrap();
            prop_assert_eq!(sent.next.iter().collect::<Vec<_>>(), all);
        }
    }
}
