//! The bundle index under updates and cuts, and its rows.

use holdfast_log::{GroupId, Offset, Stamp};
use holdfast_node_base::message::{Excerpt, Record};

use super::*;

#[derive(Default)]
struct Fixture {
    index: BundleIndex,
    changes: Changes,
}

impl Fixture {
    /// Applies an update through its form in the log, at this offset.
    fn apply(&mut self, offset: u64, update: &BundleUpdate) {
        let entry = Entry::excerpt(
            GroupId::new(1_000),
            Offset::new(offset),
            1,
            Stamp::new(0),
            update.to_payload().into(),
        );
        self.index.apply(BundleUpdate::of_entry(&entry).unwrap(), &entry, &mut self.changes);
    }

    /// The ranges. It checks that the rows so far load as the same index.
    fn ranges(&self) -> Vec<(Range<u64>, Option<u64>)> {
        let mut rows = BTreeMap::new();
        rows.extend(self.changes.rows.clone());
        let mut loaded = BundleIndex::default();
        for (key, value) in rows {
            value.iter().for_each(|value| loaded.load(&key[1..], value).unwrap());
        }
        assert_eq!(loaded, self.index);
        loaded.ranges_from(0).map(|range| (range.from..range.to, range.bundle)).collect()
    }
}

fn keep(offsets: Range<u64>, kept: &[u64]) -> BundleUpdate {
    let excerpt =
        |offset: &u64| Excerpt::of_one(&Record::sample(&format!("device/{offset}/set"), b"x"), *offset, 0);
    BundleUpdate::keep(offsets, kept.iter().map(excerpt).collect())
}

fn with_two_bundles() -> Fixture {
    let mut fixture = Fixture::default();
    fixture.apply(100, &keep(10..50, &[20, 30]));
    fixture.apply(300, &keep(50..200, &[60]));
    fixture
}

#[test]
fn a_session_needs_the_log_from_its_first_bundle_or_from_the_end_of_the_index() {
    let mut fixture = with_two_bundles();
    assert_eq!(fixture.ranges(), [(0..10, None), (20..31, Some(100)), (60..61, Some(300))]);
    assert_eq!([10, 30, 31, 250].map(|position| fixture.index.needed_from(position)), [100, 100, 200, 250]);
    fixture.apply(400, &keep(20..61, &[30, 60]));
    assert_eq!(fixture.ranges(), [(0..10, None), (30..61, Some(400))]);
    assert_eq!(fixture.index.needed_from(10), 200);
}

#[test]
fn a_cut_turns_only_the_bundles_that_it_passes_into_gaps() {
    let mut fixture = with_two_bundles();
    fixture.index.log_cut(250, &mut fixture.changes);
    fixture.apply(400, &keep(250..260, &[]));
    assert_eq!(fixture.ranges(), [(0..10, None), (20..31, None), (60..61, Some(300)), (200..250, None)]);
    fixture.index.log_cut(301, &mut fixture.changes);
    assert!(fixture.ranges().is_empty());
    assert_eq!(fixture.index.end(), 0);
}

#[test]
fn neither_an_update_of_another_term_nor_a_cut_of_an_uncleaned_log_writes_a_row() {
    let mut fixture = Fixture::default();
    fixture.apply(100, &BundleUpdate { term: 7, ..keep(0..50, &[20]) });
    fixture.index.log_cut(50, &mut fixture.changes);
    assert!(fixture.changes.rows.is_empty());
}

#[test]
fn the_bloom_filter_admits_every_matching_filter_and_few_others() {
    let mut fixture = Fixture::default();
    fixture.apply(900, &keep(0..500, &Vec::from_iter(0..500)));
    let range = fixture.index.range_before(500).unwrap();
    let may_match = |filter: &str| range.may_match(&Vec::from_iter(level_hashes(filter)));
    assert!(["#", "+/7/+", "device/7/set/#"].into_iter().all(may_match));
    assert!((0..500).all(|id| may_match(&format!("device/{id}/#"))));
    assert!((500..10_500).filter(|id| may_match(&format!("device/{id}/#"))).count() < 20);
}
