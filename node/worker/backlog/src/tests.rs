//! A backlog that reads ahead, with answers that come when the test says so.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use holdfast_log::{Entry, Offset, Stamp};
use holdfast_node_base::message::{EntryFlags, Record, assemble};
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::ReadAnswer;
use holdfast_node_context::awaited::Awaited;
use holdfast_node_context::environment::Environment;
use holdfast_node_session::Lag;
use holdfast_node_tail::origin::Origin;
use holdfast_node_tail::{FilterKey, TailRead, Tails};

use super::*;

const PARTITION: Partition = Partition::new(0);
/// Entries of an answer. Each has one record.
const PAGE: u64 = 10;

struct Reader {
    env: Environment,
    live: LiveOrder,
    tails: Tails,
    lags: Vec<Lag>,
    /// Tag and first offset of the open reads.
    reads: VecDeque<(u64, u64)>,
    received: Vec<u64>,
    room: usize,
}

impl BacklogReader for Reader {
    fn state(&mut self) -> (&mut Vec<Lag>, &LiveOrder) {
        (&mut self.lags, &self.live)
    }

    fn worker(&mut self) -> (&Environment, &mut LiveOrder) {
        (&self.env, &mut self.live)
    }

    fn tail(&mut self, lag: &Lag) -> TailRead<'_> {
        self.tails.read(lag)
    }

    fn tails(&self) -> &Tails {
        &self.tails
    }

    fn filter_count(&mut self) -> usize {
        1
    }

    fn filter_keys(&mut self) -> Option<Vec<FilterKey>> {
        None
    }

    fn held_from(&mut self, _: u16) -> u64 {
        u64::MAX
    }

    fn request_read(&mut self, at: usize) {
        (self.lags[at].reading, self.lags[at].requested_to) = (true, u64::MAX);
        self.reads.push_back((0, self.lags[at].next));
    }

    fn wants(&mut self, _: &Record<'_>) -> bool {
        true
    }

    fn offer(&mut self, _: &Record<'_>, origin: Origin<'_>) -> crate::Offered {
        let Some(room) = self.room.checked_sub(1) else { return crate::Offered::Later };
        self.room = room;
        self.received.push(origin.position().unwrap().offset);
        crate::Offered::Taken
    }
}

struct Fixture {
    backlog: Backlog,
    reader: Reader,
}

impl Fixture {
    /// A reader of a log that ends at `tail`. It has got six records, and has asked for the second page.
    fn reading_ahead(tail: u64) -> Self {
        let (live, reads, received, room) = Default::default();
        let (env, tails, lags) = (Environment::sample(), Tails::new(1, 0), vec![Lag::new(0, 0)]);
        let reader = Reader { env, live, tails, lags, reads, received, room };
        let mut fixture = Self { backlog: Backlog::default(), reader };
        fixture.reader.tails.start(&[tail]);
        fixture.expect(1, 0..0, &[0]);
        fixture.answer(0);
        fixture.expect(5, 0..5, &[]);
        fixture.expect(1, 5..6, &[PAGE]);
        fixture
    }

    /// With this room the reader gets these offsets. Then reads are open from `open` on.
    #[track_caller]
    fn expect(&mut self, room: usize, offsets: Range<u64>, open: &[u64]) {
        let Self { backlog, reader } = self;
        reader.room = room;
        backlog.read(reader, Merge::Session(0));
        backlog.read_ahead(|from| {
            let tag = Awaited::ReadAhead { number: reader.env.next_request() }.tag();
            reader.reads.push_back((tag, from.offset));
            Some(ReadAhead { tag, offsets: from.offset..reader.tails.next(0) })
        });
        assert_eq!(std::mem::take(&mut reader.received), Vec::from_iter(offsets));
        assert_eq!(Vec::from_iter(reader.reads.iter().map(|(_, from)| *from)), open);
    }

    /// Answers the oldest read from a log that is truncated below an offset. Returns the lost offsets.
    fn answer(&mut self, truncated: u64) -> Vec<u64> {
        let (tag, from) = self.reader.reads.pop_front().unwrap();
        let offsets = from.max(truncated)..from.max(truncated) + PAGE;
        let answer = ReadAnswer {
            cleaned_below: 0,
            connection: None,
            tag,
            partition: PARTITION,
            through: offsets.end,
            entries: offsets.map(entry).collect(),
            truncated,
            missing: Vec::new(),
        };
        self.backlog.add_page(&mut self.reader.lags, &self.reader.tails, &answer, false).collect()
    }
}

fn entry(offset: u64) -> Arc<Entry> {
    let mut record = Vec::new();
    Record::sample("t", b"x").encode(&mut record);
    let payload = assemble(EntryFlags::default(), &record).into();
    Arc::new(Entry::excerpt(PARTITION.group(), Offset::new(offset), 1, Stamp::new(0), payload))
}

#[test]
fn a_reader_passes_the_end_of_a_page_without_waiting() {
    let mut fixture = Fixture::reading_ahead(30);
    fixture.answer(0);
    fixture.expect(10, 6..16, &[20]);
    fixture.answer(0);
    fixture.expect(99, 16..30, &[]);
    assert_eq!((fixture.backlog.bytes(), fixture.reader.lags.len()), (0, 0));
}

#[test]
fn a_reader_waits_for_a_late_read_ahead_also_over_a_rewind() {
    let mut fixture = Fixture::reading_ahead(30);
    fixture.expect(99, 6..10, &[10]);
    fixture.backlog.rewind(&mut fixture.reader.lags);
    fixture.answer(0);
    fixture.expect(99, 10..20, &[20]);
}

#[test]
fn a_cancelled_read_ahead_is_not_taken_for_the_answer_to_a_later_read() {
    let mut fixture = Fixture::reading_ahead(30);
    fixture.backlog.forget_pages();
    fixture.expect(99, 0..0, &[10, 6]);
    fixture.answer(0);
    fixture.expect(99, 0..0, &[6]);
    fixture.answer(0);
    fixture.expect(99, 6..16, &[16]);
}

#[test]
fn a_gap_behind_a_page_is_reported_once_when_the_reader_comes_to_it() {
    let mut fixture = Fixture::reading_ahead(30);
    assert!(fixture.answer(12).is_empty());
    fixture.expect(99, 6..10, &[10]);
    assert_eq!(fixture.answer(12), [10, 11]);
    fixture.expect(99, 12..22, &[22]);
}

#[test]
fn what_was_stored_after_the_request_is_read_again_with_the_filters_of_that_time() {
    for (room, next) in [(0, 6), (99, 10)] {
        let mut fixture = Fixture::reading_ahead(15);
        fixture.reader.tails.start(&[30]);
        fixture.expect(room, 6..next, &[10]);
        fixture.answer(0);
        fixture.expect(99, next..15, &[15]);
    }
}

#[test]
fn a_cancelled_read_ahead_keeps_the_place_of_its_partition_until_it_is_answered() {
    let mut fixture = Fixture::reading_ahead(30);
    fixture.backlog.forget_pages();
    fixture.expect(99, 0..0, &[10, 6]);
    fixture.reader.reads.swap(0, 1);
    fixture.answer(0);
    fixture.expect(8, 6..14, &[10]);
}
