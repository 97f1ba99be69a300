//! What a reader that lags knows of the log before it: entries that were read for it, and offsets that it has got already.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use holdfast_log::Entry;
use holdfast_node_channel::ReadAnswer;

/// By partition.
#[derive(Debug, Default)]
pub(super) struct Pages {
    pages: BTreeMap<u16, Page>,
    ahead: BTreeMap<u16, VecDeque<Range<u64>>>,
    bytes: usize,
}

/// The rest of an answer of the log reader.
#[derive(Debug, Default)]
struct Page {
    entries: VecDeque<Arc<Entry>>,
    /// No other entry below this offset is for the reader.
    through: u64,
    bytes: usize,
}

impl Page {
    /// The first entries that an answer has within some offsets, until they have `bytes_max`.
    fn new(answer: &ReadAnswer, offsets: Range<u64>, bytes_max: usize) -> Self {
        let is_within =
            |entry: &&Arc<Entry>| entry.end().get() > offsets.start && entry.base.get() < offsets.end;
        let mut page = Self { through: answer.through.min(offsets.end), ..Self::default() };
        for entry in answer.entries.iter().filter(is_within) {
            if page.bytes >= bytes_max {
                page.through = entry.base.get();
                break;
            }
            page.bytes += bytes_of(entry);
            page.entries.push_back(Arc::clone(entry));
        }
        page
    }
}

fn bytes_of(entry: &Arc<Entry>) -> usize {
    entry.payload.len() + size_of::<Entry>()
}

impl Pages {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Replaces the page of a partition by the first entries that an answer has within some offsets.
    pub(super) fn insert(&mut self, answer: &ReadAnswer, offsets: Range<u64>, bytes_max: usize) {
        let page = Page::new(answer, offsets, bytes_max);
        self.bytes += page.bytes;
        self.bytes -= self.pages.insert(answer.partition.get(), page).map_or(0, |old| old.bytes);
    }

    pub(super) fn forget_entries(&mut self) {
        (self.pages, self.bytes) = (BTreeMap::new(), 0);
    }

    /// The first entry that ends above `next`. At the end of a page, `next` moves behind it.
    pub(super) fn entry(&mut self, partition: u16, next: &mut u64) -> Option<Arc<Entry>> {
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

    pub(super) fn set_ahead(&mut self, partition: u16, ranges: Vec<Range<u64>>) {
        if ranges.is_empty() {
            self.ahead.remove(&partition);
        } else {
            self.ahead.insert(partition, ranges.into());
        }
    }

    /// The ranges from `next` on that the reader has got.
    pub(super) fn ahead(&self, partition: u16, next: u64) -> impl Iterator<Item = Range<u64>> {
        let ranges = self.ahead.get(&partition).into_iter().flatten();
        ranges.map(move |range| range.start.max(next)..range.end).filter(|range| !range.is_empty())
    }

    /// Whether the reader has got this offset. It does not come back to lower ones.
    #[inline]
    pub(super) fn is_ahead(&mut self, partition: u16, offset: u64) -> bool {
        let Some(ranges) = self.ahead.get_mut(&partition) else { return false };
        while ranges.pop_front_if(|range| range.end <= offset).is_some() {}
        let Some(first) = ranges.front() else {
            self.ahead.remove(&partition);
            return false;
        };
        first.start <= offset
    }
}
