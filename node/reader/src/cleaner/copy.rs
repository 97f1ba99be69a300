//! Copies the owed records of the start of a log into new bundles, in the order of the log, so that it may stop anywhere.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use holdfast_log::ReadError;
use holdfast_node_base::message::Excerpt;
use holdfast_node_state::partition::bundles::{BundleUpdate, IndexedRange};

use super::estimate::KeptBundle;
use super::source::{Source, bytes_of};

/// Bytes of a bundle, unless one excerpt is larger. A session reads a whole bundle for one record.
const BUNDLE_BYTES: u64 = 32 * 1024;

/// The copy of one log.
pub(super) struct CopyPass {
    unread: Range<u64>,
    /// The bundles of the index that this pass has not replaced, by their own offsets.
    old: BTreeMap<u64, Arc<IndexedRange>>,
    /// The next bundle of records that were in none so far.
    next: Draft,
    copied_bytes: u64,
}

/// A bundle before it is proposed: all owed records of some offsets.
#[derive(Default)]
struct Draft {
    offsets: Range<u64>,
    excerpts: Vec<Excerpt>,
    bytes: u64,
}

impl Draft {
    fn at(offset: u64) -> Self {
        Self { offsets: offset..offset, ..Self::default() }
    }
}

impl CopyPass {
    /// Copies from these offsets of the log. Below `cleaned_below` only the bundles among them are left to do.
    pub(super) fn new(offsets: Range<u64>, cleaned_below: u64, bundles: Vec<KeptBundle>) -> Self {
        let old = bundles.into_iter().map(|bundle| (bundle.offset, bundle.range)).collect();
        Self { unread: offsets, old, next: Draft::at(cleaned_below), copied_bytes: 0 }
    }

    /// Reads on. Returns whether the pass has ended.
    pub(super) fn step(
        &mut self,
        source: &mut Source<'_>,
        updates: &mut Vec<BundleUpdate>,
    ) -> Result<bool, ReadError> {
        while !self.unread.is_empty() && self.copied_bytes <= source.task.copy_bytes_max {
            if !source.has_budget() {
                return Ok(false);
            }
            let entries = source.read(&mut self.unread)?;
            let uncleaned = self.next.offsets.end..self.unread.start;
            if entries.is_empty() && !uncleaned.is_empty() {
                self.finish_next(source, updates)?;
                updates.push(BundleUpdate::gap(uncleaned.clone()));
                self.next = Draft::at(uncleaned.end);
            }
            for entry in entries {
                for excerpt in source.claims.select(&entry, &uncleaned, 0.0) {
                    self.add(excerpt, source, updates)?;
                }
            }
            self.next.offsets.end = self.next.offsets.end.max(uncleaned.end);
            while let Some(passed) = self.old.first_entry().filter(|bundle| *bundle.key() < self.unread.start)
            {
                let range = passed.remove();
                self.move_bundle(&range, source, updates)?;
            }
        }
        self.finish_next(source, updates)?;
        Ok(true)
    }

    fn add(
        &mut self,
        excerpt: Excerpt,
        source: &mut Source<'_>,
        updates: &mut Vec<BundleUpdate>,
    ) -> Result<(), ReadError> {
        let bytes = bytes_of(std::slice::from_ref(&excerpt));
        if self.next.bytes > 0 && self.next.bytes + bytes > BUNDLE_BYTES {
            self.next.offsets.end = excerpt.base;
            self.finish_next(source, updates)?;
        }
        self.next.bytes += bytes;
        self.next.excerpts.push(excerpt);
        Ok(())
    }

    fn finish_next(
        &mut self,
        source: &mut Source<'_>,
        updates: &mut Vec<BundleUpdate>,
    ) -> Result<(), ReadError> {
        let following = Draft::at(self.next.offsets.end);
        let mut draft = std::mem::replace(&mut self.next, following);
        // Only the first bundle of a pass borders on an old one.
        if draft.offsets.start == source.task.index.end() {
            self.merge_neighbours(&mut draft, source)?;
        }
        self.propose(draft, updates);
        Ok(())
    }

    fn move_bundle(
        &mut self,
        range: &IndexedRange,
        source: &mut Source<'_>,
        updates: &mut Vec<BundleUpdate>,
    ) -> Result<(), ReadError> {
        let offsets = range.from..range.to;
        let Some(excerpts) = source.owed_in(range, 0.0)? else {
            updates.push(BundleUpdate::gap(offsets));
            return Ok(());
        };
        let mut draft = Draft { offsets, bytes: bytes_of(&excerpts), excerpts };
        self.merge_neighbours(&mut draft, source)?;
        self.propose(draft, updates);
        Ok(())
    }

    /// Takes in the old bundles on both sides that fit. Otherwise each round would leave a small bundle for good.
    fn merge_neighbours(&mut self, draft: &mut Draft, source: &mut Source<'_>) -> Result<(), ReadError> {
        let index = &source.task.index;
        while let Some(before) = index.range_before(draft.offsets.start)
            && let Some(excerpts) = self.take_fitting(before, draft, source)?
        {
            draft.offsets.start = before.from;
            draft.excerpts.splice(..0, excerpts);
        }
        while let Some(after) = index.ranges_from(draft.offsets.end).next()
            && let Some(excerpts) = self.take_fitting(after, draft, source)?
        {
            draft.offsets.end = after.to;
            draft.excerpts.extend(excerpts);
        }
        Ok(())
    }

    /// The owed records of a neighbour, which counts as replaced from now on. `None`: it stays as it is.
    fn take_fitting(
        &mut self,
        neighbour: &IndexedRange,
        draft: &mut Draft,
        source: &mut Source<'_>,
    ) -> Result<Option<Vec<Excerpt>>, ReadError> {
        let fits = draft.bytes > 0 && draft.bytes + neighbour.bytes <= BUNDLE_BYTES;
        let Some(offset) = neighbour.bundle.filter(|offset| fits && self.old.contains_key(offset)) else {
            return Ok(None);
        };
        let Some(excerpts) = source.owed_in(neighbour, 0.0)? else { return Ok(None) };
        self.old.remove(&offset);
        // Its old size counts, so a draft reads only a few neighbours, even if nothing in them is owed.
        draft.bytes += neighbour.bytes;
        Ok(Some(excerpts))
    }

    fn propose(&mut self, draft: Draft, updates: &mut Vec<BundleUpdate>) {
        self.copied_bytes += draft.bytes;
        if !draft.offsets.is_empty() {
            updates.push(BundleUpdate::keep(draft.offsets, draft.excerpts));
        }
    }
}
