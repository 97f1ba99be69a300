//! Reading through the indexes gives what a plain scan gives, over logs with random gaps and cuts and with tiny segments.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use holdfast_log::{
    Body, BootEpoch, Config, Continuation, Effects, Engine, Entry, GroupSpec, MemoryStore, NodeId, Offset,
    Proposal, ReadError, Recovery, ReplicaId, Sequence, Space, Stamp, Startup, StateBatch,
};
use holdfast_node_base::logged_message::HistoryPosition;
use holdfast_node_base::message::{EntryFlags, Record, records};
use holdfast_node_base::offsets::RECOVERY_GAP;
use holdfast_node_base::routing::Partition;
use holdfast_node_base::topic::{is_wildcard, matches_filter};
use holdfast_node_channel::ReadRequest;
use holdfast_node_channel::cleaning::CleanedLog;
use holdfast_node_channel::history::HistoryFilter;
use holdfast_node_channel::read_thresholds::ReadThresholds;
use proptest::prelude::*;
use proptest::sample::{Index as Choice, select};
use proptest::test_runner::RngSeed;

use crate::partition_reader::PartitionReader;
use crate::questions::{FindMatches, FindOldest, LastMessage, Question, ReadMessages};
use crate::record_reader::{Found, RecordReader};
use crate::remote_reads::RemoteReads;

pub(crate) const PARTITION: Partition = Partition::new(0);
const NODE: NodeId = NodeId::new(1);
/// Most records have this topic, so that an index is of use for the others.
const COMMON: &str = "z";
const RARE: [&str; 6] = ["a", "a/1", "a/2", "a/2/x", "b/1", "$dead_letter_shared/crew/jobs"];
const FILTERS: [&str; 12] = [
    "a",
    "a/1",
    "b/1",
    "a/#",
    "+/1",
    "none",
    "z",
    "#",
    "$dead_letter_shared/crew/#",
    "+/2/#",
    "a/+/x",
    "+/+",
];
/// Reads of the same offsets in one comparison. The later ones use the index in memory.
const REREADS: usize = 6;

#[derive(Clone, Debug)]
enum Step {
    /// Entries with these topics.
    Append(Vec<Vec<&'static str>>),
    /// A recovery skips so many offsets.
    Recover(u64),
    /// No replica can read an entry.
    Lose(Choice),
    /// Retention removes the records before one.
    Cut(Choice),
    /// The next segments are indexed.
    Index(usize),
    /// A session with this filter disconnects.
    Expect(&'static str),
    /// The summaries take so many steps.
    Summarise(usize),
    /// The summaries get so much memory.
    Limit(usize),
    /// A session reads filters and the other readers the first of them, from a record or from some offsets behind it.
    Compare(Vec<&'static str>, Choice, u64),
}

fn step() -> impl Strategy<Value = Step> {
    let topic = prop_oneof![2 => Just(COMMON), 1 => select(&RARE[..])];
    let entries = prop::collection::vec(prop::collection::vec(topic, 1..8), 1..8);
    let place = (prop::collection::vec(select(&FILTERS[..]), 1..4), any::<Choice>(), 0..3_u64);
    prop_oneof![
        8 => entries.prop_map(Step::Append),
        2 => prop_oneof![1..70_u64, Just(RECOVERY_GAP)].prop_map(Step::Recover),
        2 => any::<Choice>().prop_map(Step::Lose),
        1 => any::<Choice>().prop_map(Step::Cut),
        6 => (1..20_usize).prop_map(Step::Index),
        3 => select(&FILTERS[..]).prop_map(Step::Expect),
        4 => (1..40_usize).prop_map(Step::Summarise),
        1 => prop_oneof![0..400_usize, Just(usize::MAX)].prop_map(Step::Limit),
        8 => place.prop_map(|(filters, record, behind)| Step::Compare(filters, record, behind)),
    ]
}

/// A replica with its readers, from a start to the next.
pub(crate) struct Replica {
    engine: Engine,
    pub(crate) sessions: RecordReader,
    history: PartitionReader,
}

pub(crate) struct Log {
    store: Arc<MemoryStore>,
    thresholds: ReadThresholds,
    cleaned: Arc<[CleanedLog]>,
    pub(crate) replica: Replica,
    /// Proposals so far. Each has a boot of its own, and this number as its stamp.
    proposed: u64,
    /// Offset and topic of each record that was appended, also of those that are gone.
    appended: Vec<(u64, String)>,
    /// Offsets that were lost before their segment was full. No index can know that they do not match.
    lost_unseen: Vec<u64>,
    /// Entries in the answers to sessions.
    pub(crate) entries_read: usize,
}

impl Replica {
    fn open(store: &Arc<MemoryStore>, cleaned: &Arc<[CleanedLog]>, thresholds: ReadThresholds) -> Self {
        let (id, replica) = (PARTITION.group(), ReplicaId::new(1));
        let spec = GroupSpec { id, history: true, replica, voters: vec![(replica, NODE)] };
        // A start loads the entries from the last mark on, so most are read from the store.
        let config = Config { mark_bytes: 1_024, ..Config::default() };
        let mut startup = Startup::new(store.clone(), config, 1, vec![spec]).unwrap();
        startup.state(id, &mut |_, _| {}).unwrap();
        while startup.replay(id, 1_000).unwrap().is_some() {}
        let engine = startup.start(Duration::ZERO).unwrap();
        let sessions = RecordReader::new(engine.reader(), Arc::clone(cleaned), thresholds);
        let history = PartitionReader::new(engine.reader(), Arc::clone(cleaned), thresholds);
        let mut replica = Self { engine, sessions, history };
        replica.turn();
        replica
    }

    /// Runs the engine until it is idle.
    fn turn(&mut self) {
        loop {
            let mut effects = Effects::default();
            self.engine.collect(&mut effects).unwrap();
            self.engine.commit(&mut effects).unwrap();
            if let Some(last) = effects.committed.last() {
                self.engine.persist(PARTITION.group(), last.index, StateBatch::default()).unwrap();
            }
            if !self.engine.is_busy() {
                return;
            }
        }
    }

    /// The entries from an offset on, read one by one without an index.
    fn scan(&self, from: u64) -> Vec<Arc<Entry>> {
        let mut all = Vec::new();
        let mut next = Offset::new(from);
        loop {
            match self.engine.reader().read(PARTITION.group(), next, 1).as_deref() {
                Ok([]) => return all,
                Ok([entry, ..]) => {
                    next = entry.end();
                    all.push(Arc::clone(entry));
                }
                Err(ReadError::Truncated { first: after } | ReadError::Lost { next: after }) => next = *after,
                Err(error) => panic!("{error}"),
            }
        }
    }
}

impl Log {
    pub(crate) fn new(thresholds: ReadThresholds) -> Self {
        let store = Arc::new(MemoryStore::new());
        let cleaned: Arc<[CleanedLog]> = [CleanedLog::default()].into();
        let replica = Replica::open(&store, &cleaned, thresholds);
        Self {
            store,
            thresholds,
            cleaned,
            replica,
            proposed: 0,
            appended: Vec::new(),
            lost_unseen: Vec::new(),
            entries_read: 0,
        }
    }

    pub(crate) fn offsets(&self) -> Range<u64> {
        let (first, end) = self.replica.history.bounds(PARTITION);
        first..end
    }

    fn commit(&mut self, body: Body) {
        self.proposed += 1;
        let (boot, stamp) = (BootEpoch::new(self.proposed), Stamp::new(self.proposed));
        let proposal =
            Proposal { group: PARTITION.group(), node: NODE, boot, seq: Sequence::new(1), body, stamp };
        self.replica.engine.propose(proposal).unwrap();
        self.replica.turn();
    }

    pub(crate) fn append(&mut self, topics: &[impl AsRef<str>]) {
        let mut bytes = vec![EntryFlags::default().get()];
        topics.iter().for_each(|topic| Record::sample(topic.as_ref(), b"").encode(&mut bytes));
        self.appended
            .extend((self.offsets().end..).zip(topics.iter().map(|topic| topic.as_ref().to_owned())));
        self.commit(Body::Records { count: topics.len() as u32, bytes: bytes.into() });
    }

    fn recover(&mut self, gap: u64) {
        let mut recovery = Recovery::plan(self.store.clone(), NODE).unwrap();
        recovery.keep(PARTITION.group(), Continuation { gap: Some(gap), ..Continuation::default() });
        recovery.accept_data_loss().unwrap();
        self.replica = Replica::open(&self.store, &self.cleaned, self.thresholds);
    }

    fn lose(&mut self, entry: &Entry) {
        // Only an entry that the flushed state covers is given up.
        self.commit(Body::Command(vec![0].into()));
        self.replica.engine.flush_state().unwrap();
        let key = [&[1][..], &entry.group.get().to_be_bytes(), &entry.index.get().to_be_bytes()].concat();
        assert!(self.store.rot(Space::Entry, &key));
        self.replica = Replica::open(&self.store, &self.cleaned, self.thresholds);
        let last = Offset::new(entry.end().get() - 1);
        if self.thresholds.segment_of(last.get()) == self.thresholds.segment_of(self.offsets().end) {
            self.lost_unseen.push(last.get());
        }
        for tick in 1..=4 {
            assert!(self.replica.engine.reader().read(entry.group, last, 1).is_err());
            self.replica.engine.tick(Config::default().tick * tick);
            self.replica.turn();
        }
    }

    /// Gives the summaries up to so many steps.
    pub(crate) fn summarise(&mut self, steps: usize) {
        let sessions = &mut self.replica.sessions;
        sessions.visit_summaries(PARTITION);
        (0..steps).take_while(|_| sessions.summarise_next().unwrap()).for_each(drop);
    }

    fn apply(&mut self, step: &Step) {
        match step {
            Step::Append(entries) => entries.iter().for_each(|topics| self.append(topics)),
            Step::Recover(gap) => self.recover(*gap),
            Step::Index(count) => {
                (0..*count).for_each(|_| self.replica.sessions.index_next(PARTITION).unwrap())
            }
            Step::Expect(filter) => self.replica.sessions.summaries.expect(filter),
            Step::Summarise(steps) => self.summarise(*steps),
            Step::Limit(bytes) => self.replica.sessions.summaries.set_bytes_max(*bytes),
            _ if self.appended.is_empty() => {}
            Step::Lose(choice) => {
                let offset = choice.get(&self.appended).0;
                if let Some(entry) = self.replica.scan(offset).first() {
                    self.lose(entry);
                }
            }
            Step::Cut(choice) => {
                let start = choice.get(&self.appended).0.max(self.offsets().start);
                self.commit(Body::LogStart(Offset::new(start)));
            }
            Step::Compare(filters, choice, behind) => {
                let from = (choice.get(&self.appended).0 + behind).min(self.offsets().end);
                self.compare_session(&Vec::from_iter(filters.iter().map(|filter| filter.to_string())), from);
                self.compare(filters[0], from);
            }
        }
        // As the hub does. A recovery of an empty log moves its start too.
        self.cleaned[0].publish(self.offsets().start, Default::default());
    }

    /// Returns the offsets that match.
    fn compare_session(&mut self, filters: &[String], from: u64) -> Vec<u64> {
        // A cut may divide an entry.
        let wanted = matching(&self.replica.scan(from), filters, from.max(self.offsets().start));
        let is_gone = |(offset, topic): &&(u64, String)| {
            *offset >= from && matches_any(filters, topic) && !wanted.contains(offset)
        };
        let gone: Vec<u64> = self.appended.iter().filter(is_gone).map(|(offset, _)| *offset).collect();
        for reread in 0..REREADS {
            let (found, gaps) = self.read_as_session(filters, from..self.offsets().end, reread % 2 == 1);
            assert_eq!(found, wanted, "a session");
            let is_reported = |offset: &u64| gaps.iter().any(|gap| gap.contains(offset));
            assert!(gone.iter().all(is_reported), "a session learns of {gone:?} by {gaps:?}");
            let mut unseen = self.lost_unseen.iter().filter(|offset| **offset >= from);
            assert!(unseen.all(is_reported), "any filter learns of {:?} by {gaps:?}", self.lost_unseen);
        }
        wanted
    }

    fn compare(&mut self, filter: &str, from: u64) {
        let offsets = from..self.offsets().end;
        let filters = [filter.to_owned()];
        let wanted = self.compare_session(&filters, from);
        assert_eq!(self.read_as_history(filter, offsets.clone()), wanted, "the history");
        assert_eq!(self.count(filter, offsets), wanted, "a count");
        let all = self.replica.scan(0);
        let history = &mut self.replica.history;
        let oldest = FindOldest.answer(PARTITION, history).unwrap().time;
        assert_eq!(oldest, all.first().map(|entry| entry.stamp.get()), "the oldest message");
        if !is_wildcard(filter) {
            let question = LastMessage { topic: filter.to_owned(), until: u64::MAX };
            let (last, is_complete) = question.answer(PARTITION, history).unwrap();
            let wanted = matching(&all, &filters, history.bounds(PARTITION).0).pop();
            if is_complete {
                assert_eq!(last.map(|message| message.offset), wanted, "a trace");
            }
        }
    }

    /// The matches that a session gets, on this node or another one, and the gaps that it learns of.
    pub(crate) fn read_as_session(
        &mut self,
        filters: &[String],
        mut unread: Range<u64>,
        is_remote: bool,
    ) -> (Vec<u64>, Vec<Range<u64>>) {
        let mut all = Vec::new();
        let mut gaps = Vec::new();
        while !unread.is_empty() {
            let from = unread.start;
            let request = ReadRequest {
                worker: 0,
                connection: None,
                tag: 0,
                partition: PARTITION,
                from,
                filters: filters.into(),
                offsets: Vec::new(),
            };
            let found =
                if is_remote { self.fetch(request) } else { self.replica.sessions.read(&request).unwrap() };
            assert!(found.through > from, "each read advances");
            self.entries_read += found.entries.len();
            all.extend(matching(&found.entries, filters, from));
            gaps.push(from..found.truncated);
            unread.start = found.entries.last().map_or(0, |last| last.end().get()).max(found.through);
        }
        (all, gaps)
    }

    fn fetch(&mut self, request: ReadRequest) -> Found {
        let mut remote = RemoteReads::default();
        remote.add(request);
        remote.start_fetches();
        let fetch = remote.fetches.pop().unwrap();
        remote.receive(fetch.tag, self.replica.sessions.answer_fetch(PARTITION, fetch.question).unwrap());
        remote.answers.pop().unwrap().1
    }

    fn read_as_history(&mut self, filter: &str, unread: Range<u64>) -> Vec<u64> {
        let mut question = ReadMessages {
            from: unread.start,
            below: unread.end,
            after: HistoryPosition::default(),
            filter: HistoryFilter::topics(filter),
            messages_max: 3,
            bytes_max: u64::MAX,
        };
        let mut all = Vec::new();
        while question.from < question.below {
            let answer = question.answer(PARTITION, &mut self.replica.history).unwrap();
            assert!(answer.next > question.from, "each read advances");
            all.extend(answer.messages.iter().map(|message| message.offset));
            question.from = answer.next;
        }
        all
    }

    fn count(&mut self, filter: &str, offsets: Range<u64>) -> Vec<u64> {
        let mut question =
            FindMatches { topics: filter.to_owned(), offsets, reception: Default::default(), qos0_from: 0 };
        let mut all = Vec::new();
        while !question.offsets.is_empty() {
            let matches = question.answer(PARTITION, &mut self.replica.history).unwrap();
            assert!(matches.rest.start > question.offsets.start, "each read advances");
            all.extend(matches.offsets);
            question.offsets = matches.rest;
        }
        all
    }
}

fn matches_any(filters: &[String], topic: &str) -> bool {
    filters.iter().any(|filter| matches_filter(filter, topic))
}

/// The offsets from `from` on whose records match.
fn matching(entries: &[Arc<Entry>], filters: &[String], from: u64) -> Vec<u64> {
    let all = entries.iter().flat_map(|entry| (entry.base.get()..).zip(records(&entry.payload)));
    let wanted = all.filter(|(offset, record)| *offset >= from && matches_any(filters, record.topic));
    wanted.map(|(offset, _)| offset).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, rng_seed: RngSeed::Fixed(95), ..ProptestConfig::default() })]

    #[test]
    fn every_reader_finds_through_the_indexes_what_a_plain_scan_finds(
        seed in any::<u64>(),
        segment_bits in 2..7_u8,
        steps in prop::collection::vec(step(), 1..40),
    ) {
        let mut log = Log::new(ReadThresholds { segment_bits, ..ReadThresholds::tiny(seed) });
        for step in &steps {
            log.apply(step);
        }
        log.apply(&Step::Index(200));
        for filter in FILTERS {
            log.compare(filter, 0);
            log.summarise(usize::MAX);
            log.compare_session(&[filter.to_owned()], 0);
        }
    }
}
