//! The summary of one span of a partition for one shape of filters: where the messages of each key are.
//!
//! Invariant: below `next`, each record that is left has a posting, or its offset counts as lost. Records never change, so a summary
//! stays true whatever is cut or lost later.

use std::ops::Range;

use crate::postings::{Postings, posting};
use crate::topic_source::TopicsRead;

/// All offsets are those of the partition.
#[derive(Debug)]
pub(crate) struct Summary {
    span: Range<u64>,
    /// The offsets below it are summarised.
    next: u64,
    /// Below it only the records of bundles were seen.
    cleaned_below: u64,
    /// In ascending order.
    lost: Vec<Range<u64>>,
    /// `None`: they were evicted.
    postings: Option<Postings>,
}

impl Summary {
    pub(crate) fn new(span: Range<u64>, segment_bits: u8) -> Self {
        let postings = Some(Postings::new(segment_bits));
        Self { next: span.start, span, cleaned_below: 0, lost: Vec::new(), postings }
    }

    /// The first offset that is still to be summarised. `None`: there is none, or the summary was evicted.
    pub(crate) fn next(&self) -> Option<u64> {
        (self.next < self.span.end && !self.is_evicted()).then_some(self.next)
    }

    /// The memory of its postings.
    pub(crate) fn bytes(&self) -> usize {
        self.postings.as_ref().map_or(0, Postings::bytes)
    }

    pub(crate) fn evict(&mut self) {
        self.postings = None;
    }

    pub(crate) fn is_evicted(&self) -> bool {
        self.postings.is_none()
    }

    /// Whether it has seen no records but those of bundles.
    pub(crate) fn has_only_bundles(&self) -> bool {
        self.next <= self.cleaned_below.max(self.span.start)
    }

    pub(crate) fn posting(&self, key: u32, offset: u64) -> u64 {
        posting(key, offset - self.span.start)
    }

    /// Adds the postings of a read that began at [`Summary::next`].
    pub(crate) fn extend(&mut self, added: Vec<u64>, read: &TopicsRead) {
        self.next = read.end;
        self.cleaned_below = self.cleaned_below.max(read.cleaned_below);
        for lost in &read.lost {
            match self.lost.last_mut() {
                Some(last) if last.end >= lost.start => last.end = last.end.max(lost.end),
                _ => self.lost.push(lost.clone()),
            }
        }
        if let Some(postings) = &mut self.postings {
            postings.append(added, self.next == self.span.end);
        }
    }

    /// Appends the offsets from `from` on that may have a key, and the first lost one. Returns the offset below which there are no
    /// others. `None`: the summary does not know them, and has appended nothing.
    pub(crate) fn find(&self, key: u32, from: u64, offsets: &mut Vec<u64>) -> Option<u64> {
        if from < self.cleaned_below {
            return None;
        }
        self.find_owed(key, from, offsets)
    }

    /// As [`Summary::find`], but only the records that bundles keep are certain to be found.
    pub(crate) fn find_owed(&self, key: u32, from: u64, offsets: &mut Vec<u64>) -> Option<u64> {
        let start = self.span.start;
        if !(start..self.next).contains(&from) {
            return None;
        }
        let before = offsets.len();
        let unlisted = self.postings.as_ref()?.find(key, from - start, |offset| offsets.push(start + offset));
        let end = unlisted.map_or(self.next, |unlisted| start + unlisted);
        if end == from {
            offsets.truncate(before);
            return None;
        }
        let lost = self.lost.get(self.lost.partition_point(|lost| lost.end <= from));
        let lost = lost.map(|lost| lost.start.max(from));
        offsets.extend(lost);
        Some(lost.map_or(end, |lost| end.min(lost + 1)))
    }
}
