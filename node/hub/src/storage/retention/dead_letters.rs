//! Owed dead letters as floors and claims. The leader of a partition has them in its own state, so it asks nobody.

use std::collections::BTreeMap;

use holdfast_node_base::fault::Fault;
use holdfast_node_base::routing::Partition;
use holdfast_node_retention::Floors;
use holdfast_node_state::session::claims::Claim;
use holdfast_node_state::session::record::Position;

use crate::groups::table::Groups;

/// Lowers the floor of the sessions to the oldest owed letter of a partition.
pub(super) fn with_dead_letters(floors: Floors, partition: Partition, groups: &Groups) -> Floors {
    if Fault::FloorIgnoresLetters.is_in(groups.fault) {
        return floors;
    }
    let oldest = groups.machines.partitions[partition.index()].dead_letters.iter().next();
    Floors { sessions: oldest.map_or(floors.sessions, |(offset, _)| offset.min(floors.sessions)), ..floors }
}

/// One claim for each source of owed letters. They are its flights, so neither an expiry nor a drop for room takes them.
pub(super) fn letter_claims(partitions: impl Iterator<Item = Partition>, groups: &Groups) -> Vec<Claim> {
    let mut by_source: BTreeMap<&str, Vec<Position>> = BTreeMap::new();
    for partition in partitions {
        for (offset, source) in groups.machines.partitions[partition.index()].dead_letters.iter() {
            by_source
                .entry(source)
                .or_default()
                .push(Position { partition: partition.get().into(), next: offset });
        }
    }
    let claim = |(source, flights): (&str, _)| Claim { name: source.to_owned(), flights, ..Claim::default() };
    by_source.into_iter().map(claim).collect()
}
