//! One reader's use of the index of the tails, while it reads. Neither the tails nor its filters change meanwhile.
//!
//! A reader that wants most records is faster without the index. So it begins to use it in a partition after a run of misses.

use std::collections::BTreeMap;

use holdfast_node_sieve::FilterKey;

use crate::index::Found;
use crate::origin::Candidate;
use crate::tails::Tails;

/// Misses in a row after which a reader uses the index, and its filters that add one more. Each filter costs a lookup.
const MISSES_MIN: usize = 8;
const FILTERS_PER_MISS: usize = 4;
/// Shapes of one reader above which it does not use the index. Each shape has its own blocks.
const SHAPES_MAX: usize = 8;

/// The state of one pass.
#[derive(Debug)]
pub struct TailSearch {
    misses: usize,
    misses_max: usize,
    /// Sorted. `None`: they were not needed yet.
    keys: Option<Vec<FilterKey>>,
    /// The partitions in which the reader uses the index.
    found: BTreeMap<u16, Found>,
}

impl TailSearch {
    /// For a reader with about so many filters.
    #[inline]
    pub fn new(filters: usize) -> Self {
        let misses_max = MISSES_MIN + filters / FILTERS_PER_MISS;
        Self { misses: 0, misses_max, keys: None, found: BTreeMap::new() }
    }

    /// The reader has found a record that it wants.
    #[inline]
    pub fn hit(&mut self) {
        self.misses = 0;
    }

    /// The reader has passed a record of a tail. Returns whether to [`TailSearch::start`] there.
    #[inline]
    pub fn miss(&mut self) -> bool {
        self.misses += 1;
        self.misses >= self.misses_max
    }

    /// Begins to use the index in a partition, if the filters allow it. `keys` gives `None` if a filter has no key.
    pub fn start(&mut self, partition: u16, keys: impl FnOnce() -> Option<Vec<FilterKey>>) {
        self.misses = 0;
        self.keys = self.keys.take().or_else(|| keys().and_then(sorted));
        if self.keys.is_some() {
            self.found.entry(partition).or_default();
        } else {
            self.misses_max = usize::MAX;
        }
    }

    /// Whether the reader uses the index in a partition.
    #[inline]
    pub fn is_started(&self, partition: u16) -> bool {
        !self.found.is_empty() && self.found.contains_key(&partition)
    }

    /// The next place at which the reader has to look. No record from `from` up to there matches its filters.
    ///
    /// The tail must have all records for the reader from `from` on.
    pub fn seek(&mut self, tails: &Tails, partition: u16, from: u64) -> Candidate {
        let (Some(keys), Some(found)) = (&self.keys, self.found.get_mut(&partition)) else {
            return Candidate { offset: from, rest_bytes: None };
        };
        if !found.offsets.contains(&from) {
            *found = tails.find(partition, from, keys);
        }
        if found.offsets.is_empty() {
            // The index has nothing here, and each further question would cost a lookup.
            self.found.remove(&partition);
            return Candidate { offset: from, rest_bytes: None };
        }
        let at = found.candidates.partition_point(|candidate| candidate.offset < from);
        found.candidates.get(at).copied().unwrap_or(Candidate { offset: found.offsets.end, rest_bytes: None })
    }
}

/// `None`: they have too many shapes.
fn sorted(mut keys: Vec<FilterKey>) -> Option<Vec<FilterKey>> {
    keys.sort_unstable();
    keys.dedup();
    let shapes = keys.chunk_by(|one, other| one.shape == other.shape).count();
    (shapes <= SHAPES_MAX).then_some(keys)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use holdfast_log::{Entry, Offset, Stamp};
    use holdfast_node_base::message::{Dependencies, PackedRecords, Record, append_dependencies};
    use holdfast_node_base::routing::{Partition, hash};
    use holdfast_node_base::topic::matches_filter;

    use super::*;
    use crate::origin::records_from;

    const PARTITION: Partition = Partition::new(0);

    /// A number below `bound` that the two inputs decide.
    fn pick(seed: u64, number: u64, bound: u64) -> u64 {
        hash(&[seed.to_le_bytes(), number.to_le_bytes()].concat()) % bound
    }

    fn name(seed: u64, levels: &[&str]) -> String {
        let level = |at| levels[pick(seed, at, levels.len() as u64) as usize];
        (0..=pick(seed, 9, 4)).map(level).collect::<Vec<_>>().join("/")
    }

    /// Adds entries of different sizes, with gaps as a feed has them.
    fn grow(tails: &mut Tails, seed: u64) {
        for _ in 0..8 {
            let base = tails.next(0) + pick(seed, tails.next(0), 3);
            let count = [1, 2, 30, 700][pick(seed, base, 4) as usize];
            let topics: Vec<_> =
                (base..base + count).map(|at| name(at ^ seed, &["a", "b", "", "$c", "d"])).collect();
            let records = PackedRecords::from_iter(topics.iter().map(|topic| Record::sample(topic, b"x")));
            let mut payload = records.into_payload();
            // They follow the records. Nothing here decodes them.
            append_dependencies(&mut payload, Dependencies(&[0; 8][..base as usize % 2 * 8]));
            let payload = payload.into();
            let entry =
                Entry::excerpt(PARTITION.group(), Offset::new(base), count as u32, Stamp::new(0), payload);
            tails.skip_unmatched(PARTITION, base);
            tails.push(PARTITION, Arc::new(entry));
        }
    }

    /// The offsets of the matching records from `from` on.
    fn matching(tails: &Tails, filters: &[String], mut from: u64, uses_index: bool) -> Vec<u64> {
        let mut search = TailSearch::new(0);
        let mut found = Vec::new();
        while let Some(entry) = tails.tail(0).entries_from(from).next() {
            if uses_index {
                search.start(0, || filters.iter().map(|filter| FilterKey::of(filter)).collect());
            }
            let mut records = records_from(entry, from);
            loop {
                records.skip_to(entry, search.seek(tails, 0, records.offset()));
                let Some((offset, record, _)) = records.next() else { break };
                found.extend(
                    filters.iter().any(|filter| matches_filter(filter, record.topic)).then_some(offset),
                );
            }
            from = records.offset();
        }
        found
    }

    #[test]
    fn the_index_finds_what_a_scan_finds_while_the_tail_grows_and_is_evicted() {
        let mut matches = 0;
        for seed in 0..4 {
            let mut tails = Tails::new(1, 200_000);
            for round in 0..12 {
                grow(&mut tails, seed);
                let filter = |at| name(pick(seed, round * 4 + at, u64::MAX), &["a", "b", "+", "", "$c"]);
                let mut filters: Vec<_> = (0..=round % 3).map(filter).collect();
                filters[0] += ["", "/#"][round as usize % 2];
                let from = tails.next(0).saturating_sub(pick(seed, round, 6_000)).max(tails.tail(0).first);
                let expected = matching(&tails, &filters, from, false);
                assert_eq!(matching(&tails, &filters, from, true), expected, "{filters:?}, seed {seed}");
                matches += expected.len();
            }
            assert!(tails.tail(0).first > 0 && tails.looked() > 0);
        }
        assert!(matches > 1_000, "{matches}");
    }
}
