//! The tokens of a republish integration last as long as their generation.

use holdfast_node_base::message::{Generation, PackedRecords, Record};

use super::*;
use crate::partition::{self, CommandKind, PartitionState};

/// Lets a runner record the generations of two partitions, and end.
fn run(world: &mut World, generations: [Generation; 2]) {
    let epoch = world.attach(1, attach(NEVER)).record.core.epoch;
    let range = |(partition, generation)| WrittenRange { partition, generation, first: None, next: 0 };
    let written = (0..).zip(generations.map(Generation::get)).map(range).collect();
    let target = TargetSession { epoch, written, ..TargetSession::default() };
    world.apply(1, Kind::RecordTarget(RecordTarget { client_id: ID.into(), target }));
    world.apply(1, Detach { client_id: ID.into(), epoch, ..Detach::default() });
    world.apply(1, OwnerReleased { client_id: ID.into(), epoch });
}

fn seek(world: &mut World, partition: u32) {
    let replaces = world.record().core.configured;
    let change = CursorChange { after: replaces, seek: vec![Position { partition, next: 0 }], skip: None };
    let op = Configure {
        client_id: ID.into(),
        version: replaces + 1,
        replaces,
        cursor_changes: vec![change],
        ..Configure::default()
    };
    assert_eq!(world.apply(1, Kind::Configure(op)), Outcome::Done);
}

fn forgetting_partitions(world: &World, generation: Generation) -> Vec<u32> {
    let entries = world.machine.outbox().entries_after(0);
    let partitions = entries.filter_map(|(_, entry)| match entry.task {
        Some(Task::ForgetTokens(task)) if task.incarnation == generation.get() => Some(task.partition),
        _ => None,
    });
    partitions.collect()
}

#[test]
fn a_generation_ends_with_the_seek_of_its_last_partition_or_with_its_session() {
    let [first, second] = [1 << 20, 2 << 20].map(Generation::from_hash);
    let mut world = World::new();
    world.apply(1, Kind::Configure(Configure { client_id: ID.into(), version: 1, ..Configure::default() }));
    run(&mut world, [first, first]);
    seek(&mut world, 0);
    run(&mut world, [second, first]);
    assert!(forgetting_partitions(&world, first).is_empty());
    seek(&mut world, 1);
    assert_eq!(forgetting_partitions(&world, first), [0, 1]);
    assert!(forgetting_partitions(&world, second).is_empty());
    world.apply(1, Forget { client_id: ID.into(), subject: None });
    assert_eq!(forgetting_partitions(&world, second), [0, 1]);
}

#[test]
fn a_partition_knows_earlier_outputs_of_each_source_until_their_generation_is_forgotten() {
    let [first, second] = [1 << 20, 2 << 20].map(Generation::from_hash);
    let stored = [first.token(3, 10, 1), second.token(3, 5, 0)];
    let records = PackedRecords::from_iter(
        stored.map(|token| Record { token: Some(token), ..Record::sample("t", b"") }),
    );
    let mut state = PartitionState::default();
    state.apply(0, 1, &records.into_payload(), &mut Changes::default());
    let asked = [
        first.token(3, 9, 999),
        stored[0],
        first.token(3, 10, 2),
        first.token(2, 0, 0),
        second.token(3, 6, 0),
    ];
    assert_eq!(asked.map(|token| state.is_repeated(token)), [true, true, false, false, false]);
    let forget = CommandKind::Forget(partition::Forget { incarnations: vec![first.get()] });
    state.command(1, forget, &mut Changes::default());
    assert_eq!(stored.map(|token| state.is_repeated(token)), [false, true]);
}
