//! Reads a view from the replicas of this node. It may wait for the disk.

use std::collections::VecDeque;

use holdfast_log::{Entry, Offset, ReadError, Stamp};
use holdfast_node_base::cluster_time::date_of;
use holdfast_node_base::message::records;
use holdfast_node_base::offsets::messages_between;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::LogAccess;
use holdfast_node_integration::kafka::record_batch::RecordBatchBuilder;
use holdfast_node_reader::{Index, is_complete};

use super::page::{EXAMINED_BYTES_MAX, Extent, Page, Selection};
use super::records::{RecordFormat, finish};

/// Bytes of entries that are read at once, and that a look into the topic index counts for.
const READ_BYTES: u64 = 128 << 10;
/// The topic index is asked when fewer than one in so many records were selected.
const SPARSE: u64 = 64;
/// Bytes of a record beside its content, at most.
const RECORD_HEAD_BYTES: usize = 21;

pub(crate) struct ReplicaReader {
    log: LogAccess,
    index: Index,
    /// Whether it lets other threads run between its reads. A low priority alone would let it finish its time slice.
    pub(crate) yields: bool,
}

/// A read in progress.
struct Scan<'a> {
    format: RecordFormat<'a>,
    extent: Extent,
    batch: RecordBatchBuilder,
    page: Page,
}

impl Scan<'_> {
    /// Returns false if the page is full.
    fn take(&mut self, entry: &Entry) -> bool {
        let (page, stamp, mut walk) = (&mut self.page, entry.stamp.get(), records(&entry.payload));
        let date = date_of(stamp);

        walk.skip_records(page.next - entry.base.get());
        for (offset, record) in (page.next..).zip(walk) {
            if !self.format.selects(&record, stamp) {
                continue;
            }
            let has_room = page.records < self.extent.records_max
                && record.payload.len() as u64 <= self.extent.payload_bytes_max
                && self.batch.reaches(offset);
            let content = has_room.then(|| self.format.content(&record, offset));
            let fits = |content: &&[u8]| {
                page.records == 0
                    || (self.batch.bytes() + RECORD_HEAD_BYTES + content.len()) as u64
                        <= self.extent.bytes_max
            };
            let Some(content) = content.filter(fits) else {
                (page.next, page.unread_stamp) = (offset, Some(stamp));
                return false;
            };
            self.batch.push_at(offset, date.cast_signed(), content);
            (page.records, page.last_offset) = (page.records + 1, Some(offset));
        }
        page.next = entry.end().get();
        page.examined_bytes += entry.bytes();
        true
    }
}

impl ReplicaReader {
    pub(crate) fn new(log: LogAccess, partitions: u16) -> Self {
        let index = Index::new(log.reader.clone(), partitions, log.shared.read_thresholds());
        Self { index, log, yields: false }
    }

    /// `None`: this node lacks the first record, or its entry is under repair.
    pub(crate) fn read(
        &mut self,
        partition: Partition,
        selection: &Selection,
        extent: Extent,
    ) -> Option<Page> {
        let group = partition.group();
        let from = match selection.since {
            0 => extent.from,
            since if is_complete(&self.log.reader, partition) => {
                extent.from.max(self.log.reader.marks_around(group, Stamp::new(since))?[0].0.get())
            }
            _ => return None,
        };
        let cluster = self.log.shared.demand().cluster_id.get()?;
        let mut scan = Scan {
            format: RecordFormat::new(selection, cluster, partition),
            extent,
            batch: RecordBatchBuilder::with_capacity(0),
            page: Page { next: from, ..Page::default() },
        };
        if let Err(error) = self.examine(partition, &selection.filters, &mut scan)
            && scan.page.next == from
        {
            tracing::debug!(%partition, from, %error, "another replica has to answer a Kafka consumer");
            return None;
        }
        let (start, end) = self.log.reader.bounds(group)?;
        let batch = if scan.page.records > 0 { finish(scan.batch) } else { Default::default() };
        Some(Page { batch, start: start.get(), end: end.get(), ..scan.page })
    }

    fn examine(
        &mut self,
        partition: Partition,
        filters: &[String],
        scan: &mut Scan<'_>,
    ) -> Result<(), ReadError> {
        let (reader, group) = (&self.log.reader, partition.group());
        let end = reader.bounds(group).ok_or(ReadError::Unknown(group))?.1.get();
        let end = end.min(scan.extent.below.unwrap_or(end));
        // The offsets that may match in an indexed segment, and then its end.
        let mut candidates = VecDeque::new();
        while scan.page.next < end && scan.page.examined_bytes < EXAMINED_BYTES_MAX {
            if self.yields {
                std::thread::yield_now();
            }
            let Page { next, records, .. } = scan.page;
            match reader.read(group, Offset::new(next), if candidates.is_empty() { READ_BYTES } else { 1 }) {
                Ok(entries) if !entries.is_empty() && entries.iter().all(|entry| scan.take(entry)) => {}
                Ok(_) => break,
                // Another replica may have what an incomplete one lacks.
                Err(ReadError::Truncated { first: after } | ReadError::Lost { next: after })
                    if is_complete(reader, partition) =>
                {
                    scan.page.skipped += messages_between(partition.get(), next, after.get());
                    scan.page.next = after.get();
                    continue;
                }
                Err(error) => return Err(error),
            }
            let page = &mut scan.page;
            while candidates.pop_front_if(|offset| *offset < page.next).is_some() {}
            if candidates.is_empty()
                && (page.records - records) * SPARSE < page.next - next
                && let Some((offsets, segment_end)) = self.index.lookup(partition, page.next, filters)?
            {
                candidates.extend(offsets.into_iter().chain([segment_end]));
                page.examined_bytes += READ_BYTES;
            }
            page.next = candidates.front().map_or(page.next, |offset| *offset);
        }
        Ok(())
    }
}
