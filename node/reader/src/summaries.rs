//! Summaries of the log by the shapes of filters, with which a session that returns finds its own messages without a look at
//! the segments that it has missed.
//!
//! They are in memory, exist only for shapes that sessions use, and are built in steps. A summary answers only for its shape and
//! for the offsets that it has seen. Every other filter and offset is searched in the topic index.

use std::collections::BTreeMap;
use std::ops::Range;

use holdfast_log::ReadError;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::read_thresholds::ReadThresholds;

use crate::filter_shape::FilterShape;
use crate::index::DENSE;
use crate::postings::{LISTED_MAX, SEGMENTS_MAX};
use crate::summary::Summary;
use crate::topic_source::TopicSource;

/// Shapes that have summaries. Each costs a hash for each topic.
const SHAPES_MAX: usize = 16;
/// Uses of other shapes after which an unused one makes room for a further shape.
const REPLACE_AFTER_USES: u64 = 4_096;
/// Spans of all partitions that are summarised for an unused shape, before it is forgotten.
const FORGET_AFTER_SPANS: u64 = 128;
/// Visits of partitions after which evicted summaries may be built again, if there is room. An idle reader makes five a second.
const REBUILD_AFTER_VISITS: u64 = 16_384;
/// Spans that are summarised for one bundle. With the gap of a recovery it has thousands.
const BUNDLE_SPANS_MAX: usize = 32;
/// A partition that gets more than this part of a segment between two visits is summarised from the topic index, and not from the log.
const BUSY_DIVISOR: u64 = 8;

/// Consecutive segments of a partition: [`SEGMENTS_MAX`] with the default thresholds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Span {
    partition: Partition,
    start: u64,
}

/// The last use of a shape.
#[derive(Debug)]
struct LastUse {
    /// [`Summaries::uses`] at that time.
    at: u64,
    /// Offsets that were summarised for the shape since.
    offsets_since: u64,
}

/// The result of a lookup.
pub(crate) struct Narrowed {
    /// Offsets that may match one of the other filters, in no order. Some may lie behind `end`.
    pub(crate) offsets: Vec<u64>,
    /// Below it no other offset matches them.
    pub(crate) end: u64,
    /// The filters that have to be searched in the segment.
    pub(crate) unresolved: Vec<String>,
}

/// The summaries of one log reader.
pub(crate) struct Summaries {
    thresholds: ReadThresholds,
    shapes: BTreeMap<FilterShape, LastUse>,
    /// Number of uses of all shapes.
    uses: u64,
    spans: BTreeMap<Span, BTreeMap<FilterShape, Summary>>,
    /// Spans that may get on, each with the offset below which its steps read the log itself.
    due: BTreeMap<Span, u64>,
    /// The end of each partition at its last visit.
    ends: BTreeMap<Partition, u64>,
    visits: u64,
    bytes: usize,
    bytes_max: usize,
}

impl Summaries {
    pub(crate) fn new(thresholds: ReadThresholds) -> Self {
        Self {
            thresholds,
            shapes: BTreeMap::new(),
            uses: 0,
            spans: BTreeMap::new(),
            due: BTreeMap::new(),
            ends: BTreeMap::new(),
            visits: 0,
            bytes: 0,
            bytes_max: usize::MAX,
        }
    }

    /// The memory of all postings.
    #[cfg(test)]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Sets the limit of that memory. Above it the oldest spans are evicted.
    pub(crate) fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        self.evict();
    }

    fn span_offsets(&self) -> u64 {
        // Tiny segments make tiny spans, so that a short log crosses them too.
        SEGMENTS_MAX.min(1 << (self.thresholds.segment_bits / 3)) * self.thresholds.segment_offsets()
    }

    fn span_of(&self, partition: Partition, offset: u64) -> Span {
        Span { partition, start: offset - offset % self.span_offsets() }
    }

    /// The summary for a filter at an offset, with the key of the filter.
    fn summary_of(&self, span: Span, filter: &str) -> Option<(&Summary, u32)> {
        let summaries = self.spans.get(&span)?;
        let shape = FilterShape::of(filter)?;
        Some((summaries.get(&shape)?, shape.key(filter.as_bytes())?))
    }

    /// Notes that a session will search with this filter, so that new messages are summarised for its shape.
    pub(crate) fn expect(&mut self, filter: &str) {
        let Some(shape) = FilterShape::of(filter) else { return };
        self.uses += 1;
        self.admit(shape);
    }

    /// Makes a shape part of the current use, if there is room for it.
    fn admit(&mut self, shape: FilterShape) {
        if self.shapes.len() == SHAPES_MAX && !self.shapes.contains_key(&shape) {
            let oldest = self.shapes.iter().min_by_key(|(_, last)| last.at);
            match oldest {
                Some((&oldest, last)) if self.uses - last.at > REPLACE_AFTER_USES => {
                    self.forget_shape(oldest)
                }
                _ => return,
            }
        }
        self.shapes.insert(shape, LastUse { at: self.uses, offsets_since: 0 });
    }

    /// Notes that a session has searched with these filters. Their shapes stay, if they have summaries.
    pub(crate) fn touch(&mut self, filters: &[String]) {
        if self.shapes.is_empty() {
            return;
        }
        self.uses += 1;
        for shape in filters.iter().filter_map(|filter| FilterShape::of(filter)) {
            if let Some(last) = self.shapes.get_mut(&shape) {
                *last = LastUse { at: self.uses, offsets_since: 0 };
            }
        }
    }

    /// Whether [`Summaries::want`] might begin a summary.
    pub(crate) fn lacks(&self, partition: Partition, offset: u64, filters: &[String]) -> bool {
        let span = self.span_of(partition, offset);
        filters.iter().any(|filter| filter != "#" && self.summary_of(span, filter).is_none())
    }

    /// Begins summaries around an offset, where a search with these filters has found little. The log ends at `end`.
    pub(crate) fn want(&mut self, partition: Partition, offset: u64, end: u64, filters: &[String]) {
        let span = self.span_of(partition, offset);
        // One use, or a search with thousands of filters would age all other shapes.
        self.uses += u64::from(self.lacks(partition, offset, filters));
        for filter in filters {
            if self.summary_of(span, filter).is_some() {
                continue;
            }
            let Some(shape) = FilterShape::of(filter) else { continue };
            self.admit(shape);
            if self.shapes.contains_key(&shape) {
                self.begin(span, shape);
                self.due.insert(span, end);
            }
        }
    }

    /// The same for the offsets of a bundle that had no match.
    pub(crate) fn want_bundle(&mut self, partition: Partition, offsets: Range<u64>, filters: &[String]) {
        let first = self.span_of(partition, offsets.start).start;
        for start in (first..offsets.end).step_by(self.span_offsets() as usize).take(BUNDLE_SPANS_MAX) {
            self.want(partition, start, 0, filters);
        }
    }

    fn begin(&mut self, span: Span, shape: FilterShape) {
        let offsets = span.start..span.start + self.span_offsets();
        let summary = || Summary::new(offsets, self.thresholds.segment_bits);
        self.spans.entry(span).or_default().entry(shape).or_insert_with(summary);
    }

    /// What the summaries know of the offsets from `from` on. `None`: nothing, or most of the messages match.
    pub(crate) fn lookup(&self, partition: Partition, from: u64, filters: &[String]) -> Option<Narrowed> {
        let span = self.span_of(partition, from);
        if !self.spans.contains_key(&span) {
            return None;
        }
        let mut offsets = Vec::new();
        let mut end = None;
        let mut unresolved = Vec::new();
        for filter in filters {
            let found = self.summary_of(span, filter);
            match found.and_then(|(summary, key)| summary.find(key, from, &mut offsets)) {
                Some(known) => end = Some(known.min(end.unwrap_or(u64::MAX))),
                None => unresolved.push(filter),
            }
        }
        let end = end?;
        offsets.retain(|offset| *offset < end);
        let is_dense = offsets.len() > LISTED_MAX && (offsets.len() * DENSE) as u64 > end - from;
        (!is_dense).then(|| Narrowed { offsets, end, unresolved: unresolved.into_iter().cloned().collect() })
    }

    /// Whether the bundle of these offsets may have a match.
    pub(crate) fn may_be_owed(&self, partition: Partition, mut offsets: Range<u64>, filter: &str) -> bool {
        let mut found = Vec::new();
        while !offsets.is_empty() {
            let summary = self.summary_of(self.span_of(partition, offsets.start), filter);
            match summary.and_then(|(summary, key)| summary.find_owed(key, offsets.start, &mut found)) {
                Some(end) if found.iter().all(|offset| *offset >= offsets.end) => offsets.start = end,
                _ => return true,
            }
        }
        false
    }

    /// Takes a step for a session that is about to search, if a summary for its filters ends before `end`, where the log does.
    ///
    /// # Errors
    /// [`ReadError`] if the store has failed. The caller ends the process.
    pub(crate) fn catch_up(
        &mut self,
        source: &mut TopicSource<'_>,
        partition: Partition,
        unread: Range<u64>,
        filters: &[String],
    ) -> Result<bool, ReadError> {
        let span = self.span_of(partition, unread.start);
        let next = filters.iter().filter_map(|filter| self.summary_of(span, filter)?.0.next()).min();
        match next {
            Some(next) if next < unread.end => self.extend(source, span, next, unread.end),
            _ => Ok(false),
        }
    }

    /// Makes the new messages of a partition due, and forgets the summaries of what was cut.
    pub(crate) fn visit(&mut self, source: &TopicSource<'_>, partition: Partition) {
        let Some((first, end)) = source.reader.bounds(partition.group()) else { return };
        let (first, end) = (first.get(), end.get());
        let added = end.saturating_sub(self.ends.insert(partition, end).unwrap_or(end));
        if self.shapes.is_empty() {
            return;
        }
        let span_offsets = self.span_offsets();
        self.visits += 1;
        if self.visits.is_multiple_of(REBUILD_AFTER_VISITS) && self.bytes < self.bytes_max / 2 {
            self.retain(|_, _, summary| !summary.is_evicted());
        }
        let is_cut = |span: &Span| span.partition == partition && span.start + span_offsets <= first;
        let oldest = self.spans.range(Span { partition, start: 0 }..).next();
        if oldest.is_some_and(|(span, _)| is_cut(span)) {
            let cut = source.cleaned[partition.index()].index();
            let has_bundle = |span: Span| {
                let ranges = cut.index.ranges_from(span.start);
                ranges
                    .take_while(|range| range.from < span.start + span_offsets)
                    .any(|range| range.bundle.is_some())
            };
            // Most records that a summary of the log has seen are gone. One of the bundles alone is smaller.
            self.retain(|span, _, summary| !is_cut(&span) || summary.has_only_bundles() && has_bundle(span));
        }
        let open = self.span_of(partition, end);
        if end > first {
            Vec::from_iter(self.shapes.keys().copied()).into_iter().for_each(|shape| self.begin(open, shape));
        }
        let is_busy = added > self.thresholds.segment_offsets() / BUSY_DIVISOR;
        for (span, summaries) in self.spans.range(Span { partition, start: 0 }..=open) {
            if summaries.values().filter_map(Summary::next).any(|next| next < end) {
                let log_below = self.due.entry(*span).or_default();
                *log_below = if is_busy { *log_below } else { end };
            }
        }
    }

    /// Takes a step in a span that is due. Returns false if there is none.
    ///
    /// # Errors
    /// [`ReadError`] if the store has failed. The caller ends the process.
    pub(crate) fn step(&mut self, source: &mut TopicSource<'_>) -> Result<bool, ReadError> {
        let Some((&span, &log_below)) = self.due.last_key_value() else { return Ok(false) };
        let next =
            self.spans.get(&span).and_then(|summaries| summaries.values().filter_map(Summary::next).min());
        if !next.map_or(Ok(false), |next| self.extend(source, span, next, log_below))? {
            self.due.remove(&span);
        }
        Ok(true)
    }

    /// Extends the summaries of a span that end at `from` by one read. Returns whether they got on.
    fn extend(
        &mut self,
        source: &mut TopicSource<'_>,
        span: Span,
        from: u64,
        log_below: u64,
    ) -> Result<bool, ReadError> {
        let span_offsets = self.span_offsets();
        let Some(summaries) = self.spans.get_mut(&span) else { return Ok(false) };
        // They stop where others end, so that all share the next reads.
        let ahead = summaries.values().filter_map(Summary::next).filter(|next| *next > from).min();
        let offsets = from..ahead.unwrap_or(span.start + span_offsets);
        let behind = summaries.iter_mut().filter(|(_, summary)| summary.next() == Some(from));
        let mut behind: Vec<_> = behind.map(|(shape, summary)| (*shape, summary, Vec::new())).collect();
        let mut add = |topic: &[u8], offsets: &[u64]| {
            // The offsets lie in one segment, so one beyond those that are listed sets the bit for all older ones.
            let offsets = &offsets[offsets.len().saturating_sub(LISTED_MAX + 1)..];
            for (shape, summary, added) in &mut behind {
                if let Some(key) = shape.key(topic) {
                    added.extend(offsets.iter().map(|offset| summary.posting(key, *offset)));
                }
            }
        };
        let Some(read) = source.read(span.partition, offsets, log_below, &mut add)? else { return Ok(false) };
        if read.end == span.start + span_offsets {
            tracing::debug!(
                "summarised a span of partition {} below offset {}",
                span.partition.get(),
                read.end
            );
        }
        let mut unused = Vec::new();
        for (shape, summary, added) in behind {
            self.bytes -= summary.bytes();
            summary.extend(added, &read);
            self.bytes += summary.bytes();
            let last = self.shapes.get_mut(&shape).expect("the summaries of a shape end with it");
            last.offsets_since += read.end - from;
            if last.offsets_since > FORGET_AFTER_SPANS * span_offsets {
                unused.push(shape);
            }
        }
        unused.into_iter().for_each(|shape| self.forget_shape(shape));
        self.evict();
        Ok(true)
    }

    /// An evicted summary keeps its place, so that the next search does not build it again at the cost of another one.
    fn evict(&mut self) {
        let span_offsets = self.span_offsets();
        while self.bytes > self.bytes_max {
            let all = self.spans.iter_mut().flat_map(|(span, summaries)| {
                let behind = self.ends.get(&span.partition).map_or(0, |end| end.saturating_sub(span.start));
                let age = behind / span_offsets;
                summaries.values_mut().map(move |summary| (age, summary))
            });
            let (_, oldest) = all
                .filter(|(_, summary)| summary.bytes() > 0)
                .max_by_key(|(age, summary)| (*age, summary.bytes()))
                .expect("the bytes are those of summaries");
            self.bytes -= oldest.bytes();
            oldest.evict();
        }
    }

    /// Forgets a partition whose replica was retired.
    pub(crate) fn remove(&mut self, partition: Partition) {
        self.retain(|span, _, _| span.partition != partition);
    }

    fn forget_shape(&mut self, forgotten: FilterShape) {
        self.shapes.remove(&forgotten);
        self.retain(|_, shape, _| shape != forgotten);
    }

    fn retain(&mut self, is_kept: impl Fn(Span, FilterShape, &Summary) -> bool) {
        self.spans.retain(|span, summaries| {
            summaries.retain(|shape, summary| is_kept(*span, *shape, summary));
            !summaries.is_empty()
        });
        self.bytes = self.spans.values().flat_map(BTreeMap::values).map(Summary::bytes).sum();
    }
}
