//! The generation of each source partition. The session keeps them, so the next runner makes the same tokens.

use holdfast_node_base::message::Generation;
use holdfast_node_base::routing::hash;
use holdfast_node_channel::OpenedFeed;
use holdfast_node_integration::assignment::Assignment;
use holdfast_node_state::session::record::{TargetSession, WrittenRange};

/// The generations by partition. A partition that the session lacks, as after a seek, begins a new one.
pub(super) fn resume(opened: &OpenedFeed, assignment: &Assignment) -> Vec<Generation> {
    let unique = [assignment.publisher, opened.epoch].map(u64::to_le_bytes);
    let new = Generation::from_hash(hash(unique.as_flattened()));
    let of_partition = |partition| {
        let known = opened.target.written.iter().find(|range| range.partition == partition);
        known.and_then(|range| Generation::of(range.generation)).unwrap_or(new)
    };
    (0..u32::from(assignment.partitions)).map(of_partition).collect()
}

/// The generations as the session records them.
pub(super) fn to_record(generations: &[Generation], epoch: u64) -> TargetSession {
    let written = (0..).zip(generations).map(|(partition, generation)| WrittenRange {
        partition,
        generation: generation.get(),
        first: None,
        next: 0,
    });
    TargetSession { epoch, written: written.collect(), ..TargetSession::default() }
}
