//! Reads the topics of a range of offsets from the cheapest place that has them: the topic index, the log, or the bundles.

use std::ops::Range;
use std::sync::Arc;

use holdfast_log::{Entry, Offset, ReadError, Reader};
use holdfast_node_base::message::records;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::cleaning::CleanedLog;

use crate::bundles::{Bundles, KeptRecords};
use crate::index::{Index, is_complete};

/// The replicas of this node.
pub(crate) struct TopicSource<'a> {
    pub(crate) reader: &'a Reader,
    pub(crate) index: &'a mut Index,
    pub(crate) cleaned: &'a [CleanedLog],
}

/// The result of one read.
#[derive(Default)]
pub(crate) struct TopicsRead {
    /// Each record below this offset was reported, or is lost.
    pub(crate) end: u64,
    /// In ascending order.
    pub(crate) lost: Vec<Range<u64>>,
    /// The start of the log, if the offsets lie below it. Then only owed records were reported.
    pub(crate) cleaned_below: u64,
}

impl TopicSource<'_> {
    /// Reports the topics of the first of some offsets, each with its ascending offsets in one segment.
    /// The log itself is read only below `log_below`.
    /// `None`: nothing can be read now, and what was reported does not count.
    ///
    /// # Errors
    /// [`ReadError`] if the store has failed. The caller ends the process.
    pub(crate) fn read(
        &mut self,
        partition: Partition,
        offsets: Range<u64>,
        log_below: u64,
        report: &mut impl FnMut(&[u8], &[u64]),
    ) -> Result<Option<TopicsRead>, ReadError> {
        // A replica that still copies its history reports it as truncated.
        if !is_complete(self.reader, partition) {
            return Ok(None);
        }
        match self.read_complete(partition, offsets.clone(), log_below, report) {
            Ok(read) if read.end > offsets.start => {
                Ok(Some(TopicsRead { end: read.end.min(offsets.end), ..read }))
            }
            Err(error @ ReadError::Store(_)) => Err(error),
            // A session that needs a damaged entry waits for its repair.
            _ => Ok(None),
        }
    }

    fn read_complete(
        &mut self,
        partition: Partition,
        offsets: Range<u64>,
        log_below: u64,
        report: &mut impl FnMut(&[u8], &[u64]),
    ) -> Result<TopicsRead, ReadError> {
        let group = partition.group();
        let from = Offset::new(offsets.start);
        let gap =
            |end| TopicsRead { end, lost: std::iter::once(from.get()..end).collect(), cleaned_below: 0 };
        let (first, _) = self.reader.bounds(group).ok_or(ReadError::Unknown(group))?;
        if from < first {
            let bundles = Bundles::below(first.get(), self.reader, self.cleaned, partition)?;
            let KeptRecords { entries, through: end, is_gap, .. } = bundles.next_bundle(from.get())?;
            let offsets = offsets.start..offsets.end.min(end);
            let read = if is_gap { gap(end) } else { report_entries(&entries, offsets, report) };
            return Ok(TopicsRead { end, cleaned_below: bundles.log_start(), ..read });
        }
        if let Some(lost) = self.index.report_topics(partition, offsets.clone(), report)? {
            let thresholds = self.index.thresholds;
            let end = thresholds.segment_start(thresholds.segment_of(from.get()) + 1);
            return Ok(TopicsRead { end, lost, cleaned_below: 0 });
        }
        if from.get() >= log_below && self.reader.skipped_around(group, from).is_none() {
            return Ok(TopicsRead::default());
        }
        match self.reader.read(group, from, self.index.thresholds.indexing_bytes) {
            Err(ReadError::Lost { next }) => Ok(gap(next.get())),
            entries => Ok(report_entries(&entries?, offsets, report)),
        }
    }
}

fn report_entries(
    entries: &[Arc<Entry>],
    offsets: Range<u64>,
    report: &mut impl FnMut(&[u8], &[u64]),
) -> TopicsRead {
    let all = entries.iter().flat_map(|entry| (entry.base.get()..).zip(records(&entry.payload)));
    for (offset, record) in all.filter(|(offset, _)| offsets.contains(offset)) {
        report(record.topic.as_bytes(), &[offset]);
    }
    TopicsRead { end: entries.last().map_or(0, |last| last.end().get()), ..TopicsRead::default() }
}
