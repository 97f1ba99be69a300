//! Copies the owed records of the start of a log into new bundles, in the order of the log, so that it may stop anywhere.
//!
//! If backlogs give up records, it first replaces the bundles that have any, wherever they lie. So the oldest records go first.

use std::collections::{BTreeMap, VecDeque};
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
    /// No record is given up from this offset on.
    dropped_below: u64,
    /// The own offsets of the bundles that may have such records, in the order of their ranges.
    unthinned: VecDeque<u64>,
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
        let next = Draft::at(cleaned_below);
        Self { unread: offsets, old, next, copied_bytes: 0, dropped_below: 0, unthinned: VecDeque::new() }
    }

    /// The same pass, if backlogs give up records below an offset.
    pub(super) fn dropping_below(self, offset: u64) -> Self {
        let mut older: Vec<_> = self.old.iter().filter(|(_, range)| range.from < offset).collect();
        older.sort_by_key(|(_, range)| range.from);
        let unthinned = older.into_iter().map(|(own_offset, _)| *own_offset).collect();
        Self { dropped_below: offset, unthinned, ..self }
    }

    /// Reads on. Returns whether the pass has ended.
    pub(super) fn step(
        &mut self,
        source: &mut Source<'_>,
        updates: &mut Vec<BundleUpdate>,
    ) -> Result<bool, ReadError> {
        while self.has_work() && self.copied_bytes <= source.task.copy_bytes_max {
            if !source.has_budget() {
                // The loss of a step is counted with its updates, and the round may end after any step.
                if self.next.offsets.start < self.dropped_below || source.claims.dropped_messages() > 0 {
                    self.finish_next(source, updates)?;
                }
                return Ok(false);
            }
            if let Some(offset) = self.unthinned.pop_front() {
                self.thin_bundle(offset, source, updates)?;
                continue;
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

    fn has_work(&self) -> bool {
        !self.unread.is_empty() || !self.unthinned.is_empty()
    }

    /// Replaces the bundle at an offset, if records of it are given up.
    fn thin_bundle(
        &mut self,
        offset: u64,
        source: &mut Source<'_>,
        updates: &mut Vec<BundleUpdate>,
    ) -> Result<(), ReadError> {
        // A neighbour may have taken it in.
        let Some(range) = self.old.get(&offset).cloned() else { return Ok(()) };
        let dropped_before = source.claims.dropped_messages();
        let Some(excerpts) = source.owed_in(&range, 0.0)? else { return Ok(()) };
        if source.claims.dropped_messages() > dropped_before {
            self.old.remove(&offset);
            let mut draft = Draft { offsets: range.from..range.to, bytes: bytes_of(&excerpts), excerpts };
            self.merge_neighbours(&mut draft, source)?;
            self.propose(draft, updates);
        }
        Ok(())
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
