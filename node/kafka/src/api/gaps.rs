//! Offsets outside a view, for consumers that get no markers.
//!
//! Such a consumer asks again for the offset behind its last record. Its connection remembers how far the log has no record
//! for it, so no part is examined twice, and a long gap is passed in several fetches.

use std::collections::BTreeMap;
use std::ops::Range;

use holdfast_node_base::routing::Partition;
use holdfast_node_channel::view::View;

/// The end of the default `client.id` of kafka-go, which hands control records to the application.
const KAFKA_GO: &str = "(github.com/segmentio/kafka-go)";

pub(super) fn gets_markers(view: &View, client_id: &str) -> bool {
    view.document.markers != Some(false) && !client_id.ends_with(KAFKA_GO)
}

struct Gap {
    /// [`View::created`]: a new view of the same name may have other filters.
    view_created: u64,
    offsets: Range<u64>,
}

/// The last gap in each view and partition.
#[derive(Default)]
pub(super) struct Gaps(BTreeMap<String, BTreeMap<u16, Gap>>);

impl Gaps {
    /// The first offset from `offset` on that may have a record of the view.
    pub(super) fn skip(&self, name: &str, view: &View, partition: Partition, offset: u64) -> u64 {
        let gap = self.0.get(name).and_then(|gaps| gaps.get(&partition.get()));
        gap.filter(|gap| gap.view_created == view.created && gap.offsets.contains(&offset))
            .map_or(offset, |gap| gap.offsets.end)
    }

    pub(super) fn remember(&mut self, name: &str, view: &View, partition: Partition, offsets: Range<u64>) {
        let gap = Gap { view_created: view.created, offsets };
        self.0.entry(name.to_owned()).or_default().insert(partition.get(), gap);
    }
}
