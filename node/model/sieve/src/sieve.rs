//! The keys of a worker's filters.
//!
//! Invariant: a record that a filter matches passes the sieve. Others seldom do.

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::ops::Range;

use foldhash::fast::RandomState;
use holdfast_node_base::topic::ShardedTable;

use crate::filter_key::{FilterKey, Shape};
use crate::topic_hashes::{Place, SHAPES_MAX, TopicHashes};

/// Hashes that [`Sieve::may_match`] looks up at most. They take a few microseconds.
const LOOKUPS_MAX: usize = 256;

/// The filters of one worker. Each counts as often as it was inserted.
#[derive(Debug, Default)]
pub struct Sieve {
    /// Filters by their shape. `None`: they have only wildcards.
    shapes: BTreeMap<Option<Shape>, usize>,
    keys: ShardedTable<KeyCount>,
    hasher: RandomState,
}

/// Filters may share a key, and keys a hash.
#[derive(Debug)]
struct KeyCount {
    hash: u32,
    filters: u32,
}

impl Sieve {
    /// Adds a filter.
    pub fn insert(&mut self, filter: &str) {
        let key = FilterKey::of(filter);
        *self.shapes.entry(key.map(|key| key.shape)).or_default() += 1;
        let Some(FilterKey { hash, .. }) = key else { return };
        match self.keys.find_mut(self.hasher.hash_one(hash), |count| count.hash == hash) {
            Some(count) => count.filters += 1,
            None => self
                .keys
                .insert_unique(KeyCount { hash, filters: 1 }, |count| self.hasher.hash_one(count.hash)),
        }
    }

    /// Removes a filter that was inserted.
    pub fn remove(&mut self, filter: &str) {
        let key = FilterKey::of(filter);
        let shape = key.map(|key| key.shape);
        let filters = self.shapes.get_mut(&shape).expect("the filter was inserted");
        *filters -= 1;
        if *filters == 0 {
            self.shapes.remove(&shape);
        }
        let Some(FilterKey { hash, .. }) = key else { return };
        let place = self.hasher.hash_one(hash);
        let count = self.keys.find_mut(place, |count| count.hash == hash).expect("the filter was inserted");
        count.filters -= 1;
        if count.filters == 0 {
            self.keys.remove(place, |count| count.hash == hash);
        }
    }

    /// Whether a filter may match one of a few topics. It is true too if the answer would take long.
    pub fn may_match(&self, topics: &[&str]) -> bool {
        let has_key =
            |hash: u32| self.keys.find(self.hasher.hash_one(hash), |count| count.hash == hash).is_some();
        let matches = |shape: Shape| topics.iter().filter_map(|topic| shape.hash(topic)).any(has_key);
        self.shapes.len() * topics.len() > LOOKUPS_MAX
            || !topics.is_empty() && self.shapes.keys().any(|shape| shape.is_none_or(matches))
    }

    /// Finds those of some `records` of a batch that a filter may match. Returns false if the caller has to match all of them.
    ///
    /// `sources` are all records of the batch, in numbered pieces. `passed` gets the places in order.
    pub fn sift<'a>(
        &self,
        hashes: &TopicHashes,
        sources: impl Iterator<Item = (u32, &'a [u8])> + Clone,
        records: Range<usize>,
        passed: &mut Vec<Place>,
    ) -> bool {
        passed.clear();
        if self.shapes.len() > SHAPES_MAX {
            return false;
        }
        for shape in self.shapes.keys() {
            let Some(column) = shape.and_then(|shape| hashes.column(shape, sources.clone())) else {
                return false;
            };
            let range = records.start..records.end.min(column.hashes.len());
            for (hash, place) in column.hashes[range.clone()].iter().zip(&column.places[range]) {
                if self.keys.find(self.hasher.hash_one(hash), |count| count.hash == *hash).is_some() {
                    passed.push(*place);
                }
            }
        }
        if self.shapes.len() > 1 {
            passed.sort_unstable_by_key(|place| (place.source, place.nth));
            passed.dedup();
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use holdfast_node_base::message::Record;
    use holdfast_node_base::routing::hash;
    use holdfast_node_base::topic::matches_filter;

    use super::*;

    /// The topics that pass. `None`: the sieve does not apply.
    fn passing<'a>(sieve: &Sieve, hashes: &TopicHashes, topics: &'a [String]) -> Option<Vec<&'a str>> {
        let mut bytes = Vec::new();
        topics.iter().for_each(|topic| Record::sample(topic, b"x").encode(&mut bytes));
        let mut passed = Vec::new();
        let applies = sieve.sift(hashes, [(0, &bytes[..])].into_iter(), 0..topics.len(), &mut passed);
        let topic = |place: &Place| {
            let (record, _) = Record::decode(&bytes[bytes.len() - place.rest_bytes as usize..]).unwrap();
            assert_eq!(record.topic, topics[place.nth as usize]);
            &*topics[place.nth as usize]
        };
        applies.then(|| passed.iter().map(topic).collect())
    }

    fn name(seed: u64, levels: &[&str]) -> String {
        let pick =
            |at: u64, bound: usize| hash(&[seed.to_le_bytes(), at.to_le_bytes()].concat()) as usize % bound;
        (0..=pick(9, 4) as u64).map(|at| levels[pick(at, levels.len())]).collect::<Vec<_>>().join("/")
    }

    #[test]
    fn a_record_that_a_filter_matches_passes_while_filters_come_and_go() {
        let topics: Vec<_> = (0..300).map(|seed| name(seed / 2, &["a", "b", "", "$c"])).collect();
        let mut sieve = Sieve::default();
        let mut filters = Vec::new();
        let mut matches = 0;
        for seed in 0..400 {
            filters.push(name(seed + 1_000, &["a", "b", "", "$c", "+"]) + ["", "/#"][seed as usize % 2]);
            sieve.insert(&filters[filters.len() - 1]);
            if filters.len() > 5 {
                sieve.remove(&filters.swap_remove(seed as usize % 5));
            }
            let is_matched = |topic: &&str| filters.iter().any(|filter| matches_filter(filter, topic));
            for topic in topics.iter().map(|topic| &**topic).filter(is_matched) {
                assert!(sieve.may_match(&[topic]), "{topic} {filters:?}");
            }
            let Some(mut passed) = passing(&sieve, &TopicHashes::default(), &topics) else { continue };
            passed.retain(is_matched);
            assert_eq!(
                passed,
                topics.iter().map(|topic| &**topic).filter(is_matched).collect::<Vec<_>>(),
                "{filters:?}"
            );
            matches += passed.len();
        }
        assert!(matches > 1_000, "{matches}");
    }

    #[test]
    fn each_message_of_a_fleet_passes_at_one_of_32_workers() {
        let topics: Vec<_> = (0..3_200).map(|device| format!("device/{device}/down")).collect();
        let hashes = TopicHashes::default();
        for worker in 0..32 {
            let mut sieve = Sieve::default();
            (worker..3_200).step_by(32).for_each(|device| sieve.insert(&format!("device/{device}/#")));
            assert_eq!(passing(&sieve, &hashes, &topics).unwrap().len(), 100);
        }
    }

    #[test]
    fn the_removal_of_a_filter_keeps_another_one_with_its_key_and_a_filter_without_a_key_takes_all() {
        let topics = ["a/b".to_owned(), "c".to_owned()];
        let mut sieve = Sieve::default();
        ["a/+", "a/#", "#"].into_iter().for_each(|filter| sieve.insert(filter));
        let mut after_removing = |filter| {
            sieve.remove(filter);
            passing(&sieve, &TopicHashes::default(), &topics)
        };
        assert_eq!(["a/+", "#", "a/#"].map(&mut after_removing), [None, Some(vec!["a/b"]), Some(vec![])]);
    }
}
