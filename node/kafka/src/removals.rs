//! Finds the last record that a cut of the log takes from each view whose group it passes. Retention waits for the answer.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use holdfast_node_base::routing::Partition;
use holdfast_node_channel::kafka::{KafkaRequest, PlannedCut};

use crate::context::Context;
use crate::reads::{Reads, Selection};

/// No replica can answer now.
struct Unreadable;

/// Always answers.
pub(crate) async fn find_removals(context: Rc<Context>, reads: Rc<Reads>, cut: PlannedCut) {
    let found = last_records(&context, &reads, &cut).await.ok();
    context.send(KafkaRequest::RemovalsFound(cut, found));
}

async fn last_records(
    context: &Context,
    reads: &Reads,
    cut: &PlannedCut,
) -> Result<BTreeMap<u64, u64>, Unreadable> {
    let views = Arc::clone(&context.views.borrow());
    let mut found = BTreeMap::new();
    for view in views.values() {
        let Some(position) = cut.positions.get(&view.created) else { continue };
        let selection = Arc::new(Selection::of(view, context.group_time()));
        let search = RecordSearch { reads, partition: cut.partition, selection };
        found.extend(search.last(*position..cut.start).await?.map(|offset| (view.created, offset)));
    }
    Ok(found)
}

/// Looks for records of one view in one partition.
struct RecordSearch<'a> {
    reads: &'a Reads,
    partition: Partition,
    selection: Arc<Selection>,
}

impl RecordSearch<'_> {
    /// A binary search, because the log is only read forwards, and a busy view has millions of records in a cut.
    async fn last(&self, offsets: Range<u64>) -> Result<Option<u64>, Unreadable> {
        let mut end = offsets.end;
        let Some(mut last) = self.first(offsets).await? else { return Ok(None) };
        while last + 1 < end {
            let middle = (last + 1).midpoint(end);
            match self.first(middle..end).await? {
                Some(offset) => last = offset,
                None => end = middle,
            }
        }
        Ok(Some(last))
    }

    async fn first(&self, mut offsets: Range<u64>) -> Result<Option<u64>, Unreadable> {
        while !offsets.is_empty() {
            let search =
                self.reads.search_below(self.partition, &self.selection, offsets.start, Some(offsets.end));
            let page = search.await.ok_or(Unreadable)?;
            if page.unread_stamp.is_some() {
                return Ok(Some(page.next).filter(|offset| *offset < offsets.end));
            }
            if page.next <= offsets.start {
                return Err(Unreadable);
            }
            offsets.start = page.next;
        }
        Ok(None)
    }
}
