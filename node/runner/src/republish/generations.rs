//! The generation of each source partition. The session keeps them, so the next runner makes the same tokens.

use holdfast_node_base::message::Generation;
use holdfast_node_base::offsets::RECOVERY_GAP;
use holdfast_node_base::routing::hash;
use holdfast_node_channel::OpenedFeed;
use holdfast_node_integration::assignment::Assignment;
use holdfast_node_state::session::record::{TargetSession, WrittenRange};

/// The generations by partition. A partition that the session lacks, as after a seek, begins a new one.
pub(super) fn resume(opened: &OpenedFeed, assignment: &Assignment) -> Vec<Generation> {
    let unique = [assignment.publisher, opened.epoch].map(u64::to_le_bytes);
    let new = Generation::from_hash(hash(unique.as_flattened()));
    let is_changed = has_changed_during_backup(opened, assignment);
    let recorded = if is_changed { &[][..] } else { &opened.target.written };
    let of_partition = |partition| {
        let known = recorded.iter().find(|range| range.partition == partition);
        known.and_then(|range| Generation::of(range.generation)).unwrap_or(new)
    };
    (0..u32::from(assignment.partitions)).map(of_partition).collect()
}

/// Whether the session comes from a former cluster, and the integration has changed since its last run there.
///
/// A backup copies the partitions at different times. It may lack the output of a message under the old settings, and yet have
/// later tokens in the partition to which the new settings send it.
fn has_changed_during_backup(opened: &OpenedFeed, assignment: &Assignment) -> bool {
    match opened.target.name.split_once(' ') {
        Some((cluster, version)) => {
            let unchanged = assignment.unchanged_since..=assignment.version;
            cluster != assignment.cluster
                && !version.parse().is_ok_and(|version: u64| unchanged.contains(&version))
        }
        // Earlier releases have recorded no name. The epochs show their restore too, but nothing shows a change of the role.
        None => opened.epoch >= opened.target.epoch + RECOVERY_GAP && assignment.was_reconfigured,
    }
}

/// The generations as the session records them.
pub(super) fn to_record(generations: &[Generation], epoch: u64, assignment: &Assignment) -> TargetSession {
    let written = (0..).zip(generations).map(|(partition, generation)| WrittenRange {
        partition,
        generation: generation.get(),
        first: None,
        next: 0,
    });
    let name = format!("{} {}", assignment.cluster, assignment.version);
    TargetSession { name, epoch, written: written.collect(), ..TargetSession::default() }
}
