//! Reads of a node without a replica, which the record reader of a real log answers.

use std::ops::Range;
use std::sync::Arc;

use holdfast_log::{
    Body, BootEpoch, Config, Continuation, Effects, Engine, GroupSpec, MemoryStore, NodeId, Offset, Proposal,
    Recovery, ReplicaId, Sequence, Stamp, Startup,
};
use holdfast_node_base::message::{EntryFlags, Record, records};
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::ReadRequest;
use holdfast_node_channel::cleaning::CleanedLog;

use crate::partition_reader::PartitionReader;
use crate::questions::{FindMatches, FindOldest, Question, answer_encoded, encode};
use crate::record_reader::{Found, RecordReader};
use crate::records_message::FetchRecords;
use crate::remote_reads::RemoteReads;

const PARTITION: Partition = Partition::new(0);
/// Records of an entry. The one at offset N has the topic `t/` and the remainder of N.
const TOPICS: u32 = 100;

/// A replica, and a node that reads from it.
struct Fixture {
    engine: Engine,
    cleaned: Arc<[CleanedLog]>,
    proposed: u64,
    replica: RecordReader,
    remote: RemoteReads,
    /// Size of each answer of the replica.
    sent: Vec<usize>,
}

impl Fixture {
    fn new(entries: usize, payload_bytes: usize) -> Self {
        let mut fixture = Self::open(Arc::new(MemoryStore::new()));
        fixture.append(entries, payload_bytes);
        fixture
    }

    fn open(store: Arc<MemoryStore>) -> Self {
        let (id, replica) = (PARTITION.group(), ReplicaId::new(1));
        let spec = GroupSpec { id, history: true, replica, voters: vec![(replica, NodeId::new(1))] };
        let mut startup = Startup::new(store, Config::default(), 1, vec![spec]).unwrap();
        startup.state(id, &mut |_, _| {}).unwrap();
        while startup.replay(id, 1_000).unwrap().is_some() {}
        let engine = startup.start(std::time::Duration::ZERO).unwrap();
        let cleaned: Arc<[CleanedLog]> = (0..3).map(|_| CleanedLog::default()).collect();
        let (replica, remote) = (
            RecordReader::new(engine.reader(), Arc::clone(&cleaned), Default::default()),
            RemoteReads::default(),
        );
        let mut fixture = Self { engine, cleaned, proposed: 0, replica, remote, sent: Vec::new() };
        fixture.run_engine();
        fixture
    }

    fn append(&mut self, entries: usize, payload_bytes: usize) {
        let mut bytes = vec![EntryFlags::default().get()];
        for topic in 0..TOPICS {
            Record::sample(&format!("t/{topic}"), &vec![0; payload_bytes]).encode(&mut bytes);
        }
        (0..entries).for_each(|_| self.commit(Body::Records { count: TOPICS, bytes: bytes.clone().into() }));
    }

    fn run_engine(&mut self) {
        while self.engine.is_busy() {
            let mut effects = Effects::default();
            self.engine.collect(&mut effects).unwrap();
            self.engine.commit(&mut effects).unwrap();
        }
    }

    fn commit(&mut self, body: Body) {
        if let Body::LogStart(start) = body {
            self.cleaned[0].publish(start.get(), Default::default());
        }
        self.proposed += 1;
        let (node, boot, seq) = (NodeId::new(1), BootEpoch::new(1), Sequence::new(self.proposed));
        let (group, stamp) = (PARTITION.group(), Stamp::new(1));
        self.engine.propose(Proposal { group, node, boot, seq, body, stamp }).unwrap();
        self.run_engine();
    }

    /// Answers fetches until none is left. Returns the answers for the workers.
    fn exchange(&mut self) -> Vec<(ReadRequest, Found)> {
        self.remote.start_fetches();
        while let Some(fetch) = self.remote.fetches.pop() {
            let answer = self.replica.answer_fetch(fetch.partition, fetch.question).unwrap().unwrap();
            self.sent.push(answer.len());
            self.remote.receive(fetch.tag, Some(answer));
            self.remote.start_fetches();
        }
        std::mem::take(&mut self.remote.answers)
    }

    fn read(&mut self, request: ReadRequest) -> Found {
        self.remote.add(request);
        self.exchange().pop().unwrap().1
    }
}

fn by_filter(filter: &str, from: u64) -> ReadRequest {
    ReadRequest { from, filters: [filter.to_owned()].into(), ..by_offsets(0..0) }
}

fn by_offsets(offsets: Range<u64>) -> ReadRequest {
    let (filters, offsets) = ([].into(), offsets.collect());
    ReadRequest { worker: 0, connection: None, tag: 0, partition: PARTITION, from: 0, filters, offsets }
}

/// The offsets of all records, each checked against its topic.
fn offsets(found: &Found) -> Vec<u64> {
    let all = found.entries.iter().flat_map(|entry| (entry.base.get()..).zip(records(&entry.payload)));
    let all = all.inspect(|(at, record)| assert_eq!(record.topic, format!("t/{}", at % u64::from(TOPICS))));
    all.map(|(offset, _)| offset).collect()
}

#[test]
fn a_remote_read_gets_exactly_the_matching_records_with_and_without_an_index() {
    let mut fixture = Fixture::new(700, 10);
    fixture.replica.index_next(PARTITION).unwrap();
    let (mut next, mut all) = (8, Vec::new());
    while next < 70_000 {
        let found = fixture.read(by_filter("+/7", next));
        all.extend(offsets(&found));
        next = found.through;
    }
    assert_eq!(all, Vec::from_iter((107..70_000).step_by(100)));
    assert!(fixture.sent.iter().sum::<usize>() < 700 * 64, "{:?}", fixture.sent);
}

#[test]
fn sessions_with_nearly_the_same_cursor_share_one_fetch() {
    let mut fixture = Fixture::new(3, 10);
    for topic in (0..100).step_by(2) {
        fixture.remote.add(by_filter(&format!("t/{topic}"), topic + 1));
    }
    let answers = fixture.exchange();
    assert_eq!((answers.len(), fixture.sent.len()), (50, 1));
    for (read, found) in answers {
        assert_eq!((offsets(&found), found.through), (vec![read.from + 99, read.from + 199], 300));
    }
    assert_eq!((offsets(&fixture.read(by_filter("t/2", 103))), fixture.sent.len()), (vec![202], 1));
    assert_eq!(offsets(&fixture.read(by_filter("t/3", 104))), [203], "another filter is not cached");
    assert_eq!(offsets(&fixture.read(by_filter("t/0", 0))), [0, 100, 200], "nor is an earlier offset");
}

#[test]
fn a_session_beyond_the_end_of_a_shared_answer_gets_a_fetch_of_its_own() {
    let mut fixture = Fixture::new(20, 1_000);
    [0, 1_500].into_iter().for_each(|from| fixture.remote.add(by_filter("#", from)));
    let firsts: Vec<u64> = fixture.exchange().iter().map(|(_, found)| offsets(found)[0]).collect();
    assert_eq!(firsts, [0, 1_500]);
}

#[test]
fn truncation_during_a_remote_read_is_reported_as_a_gap() {
    let mut fixture = Fixture::new(30, 1_000);
    let next = fixture.read(by_filter("#", 0)).through;
    fixture.remote.add(by_filter("#", next));
    fixture.remote.start_fetches();
    fixture.commit(Body::LogStart(Offset::new(1_000)));
    let (_, found) = fixture.exchange().pop().unwrap();
    assert!(next < 1_000 && found.truncated == 1_000);
    assert_eq!(offsets(&found), Vec::from_iter(1_000..found.through));
    let found = fixture.read(by_offsets(998..2_950));
    assert_eq!((offsets(&found), found.missing), (Vec::from_iter(1_000..2_950), vec![998, 999]));
    assert!(fixture.sent.iter().all(|bytes| *bytes < 512 << 10), "{:?}", fixture.sent);
}

#[test]
fn a_replica_that_is_incomplete_or_missing_refuses_and_a_damaged_answer_is_fetched_again() {
    let mut fixture = Fixture::new(1, 10);
    let (id, voters) = (Partition::new(1).group(), vec![(ReplicaId::new(1), NodeId::new(2))]);
    fixture.engine.open(GroupSpec { id, history: true, replica: ReplicaId::new(2), voters }).unwrap();
    let mut history =
        PartitionReader::new(fixture.engine.reader(), Arc::clone(&fixture.cleaned), Default::default());
    [by_filter("t/5", 5), by_offsets(5..6)].into_iter().for_each(|read| fixture.remote.add(read));
    fixture.remote.start_fetches();
    for fetch in std::mem::take(&mut fixture.remote.fetches) {
        assert_eq!(fetch.below, 6, "the hub of a replica that is behind this offset refuses");
        for partition in [1, 2].map(Partition::new) {
            assert_eq!(fixture.replica.answer_fetch(partition, fetch.question.clone()), Ok(None));
            assert_eq!(answer_encoded(&encode(&FindOldest), partition, &mut history), None);
        }
        fixture.remote.receive(fetch.tag, Some([0x0a, 4, 0x1a, 2, 0, 9][..].into()));
    }
    let answers: Vec<_> = fixture.exchange().iter().map(|(_, found)| offsets(found)).collect();
    assert_eq!(answers, [[5], [5]]);
}

/// Offsets that a recovery skips.
const GAP: u64 = 1 << 32;

/// A replica that was recovered after 300 records.
fn recovered() -> Fixture {
    let store = Arc::new(MemoryStore::new());
    Fixture::open(Arc::clone(&store)).append(3, 1);
    let mut recovery = Recovery::plan(store.clone(), NodeId::new(1)).unwrap();
    recovery.keep(PARTITION.group(), Continuation { gap: Some(GAP), ..Continuation::default() });
    recovery.accept_data_loss().unwrap();
    Fixture { proposed: 3, ..Fixture::open(store) }
}

#[test]
fn the_segments_on_both_sides_of_a_gap_are_read_by_their_indexes() {
    let mut fixture = recovered();
    fixture.append(3, 1);
    fixture.replica.index_next(PARTITION).unwrap();
    let mut read = |from| {
        let found = fixture.replica.read(&by_filter("none", from)).unwrap();
        (found.entries.len(), found.through, found.truncated)
    };
    assert_eq!(read(0), (3, GAP + 600, 0), "only the open segment is read");
    // The open segment gets its index after some reads.
    (0..6).for_each(|_| assert_eq!(read(GAP + 300).1, GAP + 600));
    assert_eq!([0, GAP + 300].map(&mut read), [(0, GAP + 600, 0); 2]);
    assert_eq!(read(GAP + 299).2, GAP + 300);
}

#[test]
fn a_fleet_that_resumes_before_a_gap_needs_one_read_each_and_no_stored_index() {
    let mut fixture = recovered();
    fixture.replica.index_next(PARTITION).unwrap();
    (0..6).for_each(|_| drop(fixture.replica.read(&by_filter("none", 0))));
    // A look into the stored index would find nothing now.
    fixture.replica.reader.side_delete_range(&[2, b'x'], &[2, b'y']).unwrap();
    let found = fixture.replica.read(&by_filter("t/7", 0)).unwrap();
    assert_eq!((found.entries.len(), found.through, found.truncated), (3, GAP + 300, 0));
}

#[test]
fn the_gap_of_a_recovery_is_reported_from_any_offset_in_it_and_is_not_indexed() {
    let mut fixture = recovered();
    fixture.append(700, 1);
    // The segment before the gap, the gap, and the segment after it.
    (0..3).for_each(|_| fixture.replica.index_next(PARTITION).unwrap());
    let mut index = crate::index::Index::new(fixture.engine.reader(), 1, Default::default());
    assert_eq!(
        [0, 1, GAP >> 16].map(|segment| index.whole(PARTITION, segment).unwrap()),
        [true, false, true]
    );
    // Each read has to reach the replica, and not the cache of an earlier answer.
    let mut read = |from| {
        fixture.remote = RemoteReads::default();
        fixture.read(by_filter("t/7", from))
    };
    let bases: Vec<u64> = read(0).entries.iter().map(|entry| entry.base.get()).take(4).collect();
    assert_eq!(bases, [7, 107, 207, GAP + 307]);
    for from in [300, 65_536, GAP / 2, GAP + 299] {
        let found = read(from);
        assert_eq!((found.truncated, found.entries[0].base.get()), (GAP + 300, GAP + 307), "from {from}");
    }
    assert_eq!(read(GAP + 300).truncated, 0);
}

#[test]
fn the_history_reads_on_in_the_indexed_segment_in_which_a_gap_ends() {
    let mut fixture = recovered();
    fixture.append(660, 0);
    (0..3).for_each(|_| fixture.replica.index_next(PARTITION).unwrap());
    let mut history =
        PartitionReader::new(fixture.engine.reader(), Arc::clone(&fixture.cleaned), Default::default());
    let mut question = FindMatches {
        topics: "t/1".to_owned(),
        offsets: 0..u64::MAX,
        reception: Default::default(),
        qos0_from: 0,
    };
    let mut found = 0;
    while !question.offsets.is_empty() {
        let matches = question.answer(PARTITION, &mut history).unwrap();
        found += matches.offsets.len();
        question.offsets = matches.rest;
    }
    assert_eq!(found, 663);
}

#[test]
fn filters_that_are_too_long_for_a_fetch_are_widened_also_below_dollar_levels() {
    let filters = ["a/".repeat(1 << 20), "$aws/things/+".to_owned()];
    let mut remote = RemoteReads::default();
    remote.add(ReadRequest { filters: filters.into(), ..by_filter("", 0) });
    remote.start_fetches();
    let question: FetchRecords = prost::Message::decode(remote.fetches.remove(0).question).unwrap();
    assert_eq!(question.filters, ["#", "$aws/#"]);
}

/// The offsets that match a filter from 8 on, and the number of entries that were read for them.
fn read_all(fixture: &mut Fixture, filter: &str, end: u64) -> (Vec<u64>, usize) {
    let (mut next, mut all, mut entries) = (8, Vec::new(), 0);
    while next < end {
        let found = fixture.replica.read(&by_filter(filter, next)).unwrap();
        let read = found.entries.iter().flat_map(|entry| (entry.base.get()..).zip(records(&entry.payload)));
        all.extend(
            read.filter(|(at, record)| {
                *at >= next && holdfast_node_base::topic::matches_filter(filter, record.topic)
            })
            .map(|(at, _)| at),
        );
        (next, entries) = (found.through, entries + found.entries.len());
    }
    (all, entries)
}

#[test]
fn distinct_topics_are_found_in_blocks_and_in_the_open_segment() {
    let mut fixture = Fixture::new(0, 0);
    for first in (0..70_000).step_by(100) {
        let mut bytes = vec![EntryFlags::default().get()];
        (first..first + 100)
            .for_each(|at| Record::sample(&format!("d/{}/{at}", at / 1_000), b"").encode(&mut bytes));
        fixture.commit(Body::Records { count: 100, bytes: bytes.into() });
    }
    fixture.replica.index_next(PARTITION).unwrap();
    assert!(fixture.replica.reader.side_scan(&[2], &[], usize::MAX).unwrap().len() < 1_000);
    // Summaries would answer in place of both indexes.
    fixture.replica.summaries.set_bytes_max(0);
    (0..5).for_each(|_| drop(read_all(&mut fixture, "none", 70_000)));
    let cases = [
        ("d/9/9999", 9_999..10_000),
        ("d/6/#", 6_000..7_000),
        ("d/69/+", 69_000..70_000),
        ("d/66/66001/#", 66_001..66_002),
        ("+/+/10", 10..11),
        ("e", 0..0),
    ];
    for (filter, wanted) in cases {
        let wanted = Vec::from_iter(wanted);
        assert_eq!(
            read_all(&mut fixture, filter, 70_000),
            (wanted.clone(), wanted.len().div_ceil(100)),
            "{filter}"
        );
    }
}

#[test]
fn an_index_of_version_1_is_used_as_it_is() {
    let mut fixture = Fixture::new(656, 0);
    let row = |tag: u8, topic: &str, offsets: &[u8]| {
        ([&[1, tag][..], &[0; 10], topic.as_bytes()].concat(), Some(offsets.to_vec()))
    };
    fixture
        .replica
        .reader
        .side_write(vec![row(b'x', "t/8", &[108]), row(b'x', "t/9", &[9, 100]), row(b'm', "", &[])])
        .unwrap();
    fixture.replica.index_next(PARTITION).unwrap();
    for filter in ["t/9", "+/9"] {
        assert_eq!(
            read_all(&mut fixture, filter, 65_536).0,
            [9, 109, 65_509],
            "the last is in the entry of the open segment"
        );
    }
}
