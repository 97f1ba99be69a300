//! Intents in rows of their own: they mean the same as in the core, and their cost does not grow with their number.

use holdfast_node_base::routing::Routing;
use proptest::prelude::*;

use super::*;
use crate::session::moves::{MoveCursor, SessionMove};

fn new_intents(core: &Core, packet_ids: &[u32], core_intents_max: u32) -> Intents {
    let tokens = core.next_token..;
    let intents = packet_ids.iter().zip(tokens).map(|(id, token)| intent(*id, !token, token)).collect();
    Intents { client_id: ID.into(), epoch: core.epoch, intents, refused: Vec::new(), core_intents_max }
}

fn release(core: &Core, packet_ids: &[u32]) -> Release {
    Release { client_id: ID.into(), epoch: core.epoch, packet_ids: packet_ids.to_vec() }
}

/// The core that a worker gets, with its intents in the order of their tokens.
fn whole_core(world: &World) -> Core {
    let mut core = world.machine.attached(ID).unwrap().record.core;
    core.intents.sort_by_key(|intent| intent.token);
    core
}

/// A session with intents in three rows, and one in its core.
fn with_rows() -> World {
    let mut world = World::new();
    world.attach(0, attach(60));
    for packet_ids in [&[1, 2, 40, 65_535][..], &[3]] {
        world.apply(1, new_intents(&world.record().core, packet_ids, 2));
    }
    assert_eq!((row_count(&world), world.record().core.intents.len()), (3, 1));
    world
}

fn row_count(world: &World) -> usize {
    world.rows.keys().filter(|key| key[0] == b'I').count()
}

/// What the releases before feature level 17 do, one identifier after the other.
fn add_one_by_one(core: &mut Core, op: &Intents) {
    for &packet_id in &op.refused {
        let hash = core.intents.iter().find(|old| old.packet_id == packet_id).map(|old| old.hash);
        intents::release(core, &[packet_id]);
        core.refused.extend(hash.map(|hash| Refusal { packet_id, hash }));
    }
    for new in &op.intents {
        intents::release(core, &[new.packet_id]);
        core.intents.push(*new);
        (core.next_token, core.token_partitions) = (new.token + 1, vec![0]);
    }
}

fn packet_ids() -> impl Strategy<Value = Vec<u32>> {
    prop::collection::vec((0..12_u32).prop_map(|number| 1 + 9 * number), 0..6)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn rows_change_nothing_that_a_worker_sees(
        steps in prop::collection::vec((packet_ids(), packet_ids(), packet_ids(), 0..4_u32), 1..12),
    ) {
        let mut world = World::new();
        let mut model = world.attach(0, attach(60)).record.core;
        for (added, refused, released, core_intents_max) in steps {
            let op = Intents { refused, ..new_intents(&model, &added, core_intents_max) };
            add_one_by_one(&mut model, &op);
            world.apply(1, op);
            prop_assert_eq!(&whole_core(&world), &model);
            intents::release(&mut model, &released);
            world.apply(1, release(&model, &released));
            prop_assert_eq!(&whole_core(&world), &model);
        }
    }
}

#[test]
fn rows_stay_with_a_resumed_session_and_end_with_it_or_with_a_recovery() {
    let mut world = with_rows();
    assert_eq!(world.attach(2, Attach { owner: owner(1, 2), ..attach(60) }).record.core.intents.len(), 5);
    assert_eq!(world.attach(3, Attach { clean_start: true, ..attach(60) }).record.core.intents, []);
    assert_eq!(row_count(&world), 0);

    let (mut world, mut changes) = (with_rows(), Changes::default());
    world.machine.skip_lost_numbers(1_000, &mut changes);
    world.keep(changes);
    assert_eq!((row_count(&world), whole_core(&world).intents), (0, vec![]));
}

#[test]
fn a_reshape_moves_all_intents_once() {
    let mut world = with_rows();
    world.apply(2, detach(world.epoch()));
    let (before, route) = (whole_core(&world), Routing::new(1, 1));
    let moving = SessionMove {
        sessions: &world.machine,
        group: route.session_group(ID),
        route,
        has_new_partitions: true,
        page_items: 10,
        credential_group: |route, name| route.session_group(name),
        fault: None,
    };
    let (_, rows) = moving.page(&MoveCursor::default()).take_imports().remove(0);
    for mut target in [World::new(), world] {
        target.apply(3, Kind::Reshape(ReshapeOp { step: Some(ReshapeStep::Import(rows.clone())) }));
        assert_eq!(whole_core(&target), before);
    }
}

/// Bytes of rows for one of 1,000 messages. They come one by one behind `open` others, and the oldest is released if `releases`.
fn bytes_behind(open: u32, releases: bool) -> usize {
    let mut machine = Sessions::new(3);
    let mut bytes = 0;
    machine.apply(0, &attach(60).into(), &mut Changes::default());
    let first = new_intents(&machine.get(ID).unwrap().core, &Vec::from_iter(1..=open), 32);
    machine.apply(0, &first.into(), &mut Changes::default());
    for number in 1..=1_000 {
        let (core, mut changes) = (&machine.get(ID).unwrap().core, Changes::default());
        let (added, released) = (new_intents(core, &[open + number], 32), release(core, &[number]));
        machine.apply(0, &added.into(), &mut changes);
        if releases {
            machine.apply(0, &released.into(), &mut changes);
        }
        bytes += changes
            .rows
            .iter()
            .map(|(key, value)| key.len() + value.as_ref().map_or(0, Vec::len))
            .sum::<usize>();
    }
    bytes / 1_000
}

#[test]
fn a_message_writes_as_much_behind_50_000_open_ones_as_behind_20() {
    for releases in [false, true] {
        let [few, many] = [20, 50_000].map(|open| bytes_behind(open, releases));
        assert!(many < 1_000 && 10 * many <= 12 * few, "{few} and {many} bytes, releases: {releases}");
    }
}
