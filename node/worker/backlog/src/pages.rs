//! What a reader that lags knows of the log before it: entries that were read for it, and offsets that it has got already.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use holdfast_log::Entry;
use holdfast_node_channel::ReadAnswer;
use holdfast_node_tail::origin::LogPosition;

/// By partition.
#[derive(Debug, Default)]
pub(crate) struct Pages {
    pages: BTreeMap<u16, Page>,
    ahead: BTreeMap<u16, VecDeque<Range<u64>>>,
    bytes: usize,
}

/// The rest of an answer of the log reader, and of the read-aheads that continue it.
#[derive(Debug, Default)]
struct Page {
    entries: VecDeque<Arc<Entry>>,
    /// No other entry below this offset is for the reader.
    through: u64,
    bytes: usize,
    /// Low watermark: below it the reader reads ahead. `None`: [`Pages::take_low`] has returned the page, or the last answer was empty.
    low_bytes: Option<usize>,
}

impl Page {
    /// Adds the first entries that an answer has within some offsets, until they have `bytes_max`. Returns their bytes.
    fn extend(&mut self, answer: &ReadAnswer, offsets: Range<u64>, bytes_max: usize) -> usize {
        let is_within =
            |entry: &&Arc<Entry>| entry.end().get() > offsets.start && entry.base.get() < offsets.end;
        let mut bytes = 0;
        self.through = answer.through.min(offsets.end);
        for entry in answer.entries.iter().filter(is_within) {
            if bytes >= bytes_max {
                self.through = entry.base.get();
                break;
            }
            bytes += bytes_of(entry);
            self.entries.push_back(Arc::clone(entry));
        }
        (self.bytes, self.low_bytes) = (self.bytes + bytes, (bytes > 0).then_some(bytes / 2));
        bytes
    }

    /// The offset at which the next page begins. The last entry may reach beyond what was searched.
    fn end(&self) -> u64 {
        self.entries.back().map_or(0, |last| last.end().get()).max(self.through)
    }
}

fn bytes_of(entry: &Arc<Entry>) -> usize {
    entry.payload.len() + size_of::<Entry>()
}

impl Pages {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Replaces the page of a partition by the first entries that an answer has within some offsets.
    pub(crate) fn insert(&mut self, answer: &ReadAnswer, offsets: Range<u64>, bytes_max: usize) {
        let mut page = Page::default();
        self.bytes += page.extend(answer, offsets, bytes_max);
        self.bytes -= self.pages.insert(answer.partition.get(), page).map_or(0, |old| old.bytes);
    }

    /// Continues the page that ends where the offsets begin. An answer with a gap is dropped: the reader has to get the page
    /// first, and then learns of the gap by its own read.
    pub(crate) fn append(&mut self, answer: &ReadAnswer, offsets: Range<u64>, bytes_max: usize) {
        if let Some(page) = self.pages.get_mut(&answer.partition.get())
            && page.end() == offsets.start
            && answer.truncated <= offsets.start
        {
            self.bytes += page.extend(answer, offsets, bytes_max);
        }
    }

    /// The ends of the pages in which the reader has passed the middle or come to the last entry, each once.
    pub(crate) fn take_low(&mut self) -> impl Iterator<Item = LogPosition> {
        self.pages.iter_mut().filter_map(|(partition, page)| {
            page.low_bytes.take_if(|low| page.bytes < *low || page.entries.len() == 1)?;
            Some(LogPosition::new(*partition, page.end()))
        })
    }

    pub(crate) fn forget_entries(&mut self) {
        (self.pages, self.bytes) = (BTreeMap::new(), 0);
    }

    /// The first entry that ends above `next`. At the end of a page, `next` moves behind it.
    pub(crate) fn entry(&mut self, partition: u16, next: &mut u64) -> Option<Arc<Entry>> {
        let page = self.pages.get_mut(&partition)?;
        while let Some(passed) = page.entries.pop_front_if(|entry| entry.end().get() <= *next) {
            self.bytes -= bytes_of(&passed);
            page.bytes -= bytes_of(&passed);
        }
        let entry = page.entries.front().cloned();
        if entry.is_none() {
            *next = page.through.max(*next);
            self.pages.remove(&partition);
        }
        entry
    }

    pub(crate) fn set_ahead(&mut self, partition: u16, ranges: Vec<Range<u64>>) {
        if ranges.is_empty() {
            self.ahead.remove(&partition);
        } else {
            self.ahead.insert(partition, ranges.into());
        }
    }

    /// The ranges from `next` on that the reader has got.
    pub(crate) fn ahead(&self, partition: u16, next: u64) -> impl Iterator<Item = Range<u64>> {
        let ranges = self.ahead.get(&partition).into_iter().flatten();
        ranges.map(move |range| range.start.max(next)..range.end).filter(|range| !range.is_empty())
    }

    /// Whether the reader has got this offset. It does not come back to lower ones.
    #[inline]
    pub(crate) fn is_ahead(&mut self, partition: u16, offset: u64) -> bool {
        let Some(ranges) = self.ahead.get_mut(&partition) else { return false };
        while ranges.pop_front_if(|range| range.end <= offset).is_some() {}
        let Some(first) = ranges.front() else {
            self.ahead.remove(&partition);
            return false;
        };
        first.start <= offset
    }
}
