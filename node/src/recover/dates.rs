//! The dates in reports. After a jump of the clocks they differ from the stamps in the log.

use holdfast_cluster::time::DateOffsets;
use holdfast_log::{Kind, Recovery};
use holdfast_node_base::clock::format_rfc_3339;
use holdfast_node_base::routing::META;
use holdfast_node_state::meta::{Meta, MetaKind, MetaOp};
use prost::Message as _;

/// Turns stamps into dates, by the offsets in the meta group of one directory.
pub(super) struct Dates(DateOffsets);

impl Dates {
    /// Without a usable replica of the meta group, stamps are taken for dates.
    pub(super) fn read(recovery: &Recovery) -> Self {
        let mut flushed = Meta::default();
        let mut newest = None;
        // The report names a group that cannot be read.
        let _ = recovery.replay(
            META,
            &mut |key, value| {
                let _is_intact = flushed.load(key, value);
            },
            &mut |entry| {
                if entry.kind == Kind::Command
                    && let Ok(MetaOp { kind: Some(MetaKind::DateOffsets(offsets)) }) =
                        MetaOp::decode(&*entry.payload)
                {
                    newest = Some(offsets);
                }
            },
        );
        Self(newest.unwrap_or_else(|| flushed.date_offsets().clone()))
    }

    /// The date of the last entry of a log. Its stamp is 0 if there is none.
    pub(super) fn text(&self, stamp: u64) -> String {
        if stamp == 0 { "-".to_owned() } else { format_rfc_3339(self.0.date_of(stamp)) }
    }
}
