//! The feed of one partition from two replicas to a node without one.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use holdfast_log::{Entry, NodeId};
use holdfast_node_base::message::{Awaits, Dependencies, Excerpt, Order, Record, append_dependencies};
use holdfast_node_base::routing::{Cover, Partition};
use holdfast_node_channel::{FilterChange, SelectedRecords};

use super::batch_queue::QUEUE_BYTES_MAX;
use super::outgoing::PIECE_BYTES_MAX;
use super::source::{AWAITED_LIFE, BEHIND_MAX, PROGRESS_BYTES_MIN, PROGRESS_INTERVAL, PROGRESS_INTERVAL_MAX};
use super::*;
use crate::message::{ChangeKind, FeedBatch};

const HERE: NodeId = NodeId::new(9);
const PARTITION: Partition = Partition::new(0);

#[derive(Default)]
struct Log {
    entries: Vec<Arc<Entry>>,
    truncated: u64,
}

impl PartitionLogs for Log {
    fn end(&self, _: Partition) -> u64 {
        self.entries.last().map_or(0, |entry| entry.end().get())
    }

    fn read(&self, _: Partition, from: u64) -> Vec<Arc<Entry>> {
        let found = self.entries.iter().find(|entry| from >= self.truncated && entry.end().get() > from);
        found.cloned().into_iter().collect()
    }
}

struct Scenario {
    log: Log,
    replicas: [(RemoteInterest, FeedSources); 2],
    local: LocalInterest,
    sink: FeedSink,
    now: Duration,
    /// Offsets that the workers got, those that they have to read from the log, and their next one.
    delivered: Vec<u64>,
    gaps: Vec<Range<u64>>,
    next: u64,
    /// Node and sequence of each proposal that a batch has named, with the next offset of the workers after that batch.
    passed: Vec<(u64, u64, u64)>,
}

impl Scenario {
    /// A subscription to `a`, which replica 0 feeds from offset 1 on.
    fn new() -> Self {
        let (log, replicas, now, delivered, gaps) = Default::default();
        let (local, sink) = (LocalInterest::new(1, 100), FeedSink::new(PARTITION));
        let mut scenario =
            Self { log, replicas, local, sink, now, delivered, gaps, next: 0, passed: Vec::new() };
        scenario.publish(&["a"], 1);
        scenario.lead(0);
        scenario.change("a", true);
        scenario.feed(0);
        scenario
    }

    fn lead(&mut self, node: u64) {
        self.local.set_leader(PARTITION, Some(PartitionLeader { node: NodeId::new(node), term: 1 }));
        self.sink.follow_leader(&mut self.local);
    }

    fn change(&mut self, filter: &str, wanted: bool) {
        self.local
            .change(FilterChange { filter: filter.into(), wanted, partition: None }, Cover::One(PARTITION));
        self.sink.follow_leader(&mut self.local);
    }

    fn publish(&mut self, topics: &[&str], bytes: usize) -> Arc<Entry> {
        let mut payload = vec![0];
        topics.iter().for_each(|topic| Record::sample(topic, &vec![7; bytes]).encode(&mut payload));
        self.append(payload, 0, Vec::new())
    }

    /// An entry with one record, which is the proposal of a node with this sequence.
    fn propose(&mut self, (node, sequence): (u64, u64), topic: &str, bytes: usize) {
        let mut payload = vec![0];
        Record::sample(topic, &vec![7; bytes]).encode(&mut payload);
        self.append(payload, 0, vec![node, 1, sequence]);
    }

    /// This node asks a replica about the path of a proposer.
    fn ask(&mut self, replica: usize, proposer: u64) {
        self.replicas[replica].1.report_proposals(PARTITION, HERE, NodeId::new(proposer), self.now);
    }

    fn append(&mut self, payload: Vec<u8>, stamp: u64, proposer: Vec<u64>) -> Arc<Entry> {
        let excerpt = Excerpt { base: self.log.end(PARTITION), stamp, payload: payload.into(), proposer };
        let entry = excerpt.into_entry(PARTITION.group()).unwrap();
        self.log.entries.push(Arc::clone(&entry));
        for (interest, sources) in &mut self.replicas {
            sources.entry_applied(PARTITION, &entry, interest);
        }
        entry
    }

    /// A replica gets the changes of interest and sends its batches.
    fn feed(&mut self, node: usize) {
        let (interest, sources) = &mut self.replicas[node];
        self.local.send(|to, update| {
            if to.get() != node as u64 {
                return false;
            }
            for change in update.changes {
                let (partition, kind) = (change.partition.map(|_| PARTITION), change.kind.unwrap());
                assert!(interest.apply(HERE, partition, &kind));
                sources.apply(HERE, partition, &kind, &self.log);
            }
            interest.set_version(HERE, update.version.unwrap_or(interest.version(HERE)));
            true
        });
        let batches = self.batches(node);
        self.receive(node, batches);
    }

    fn batches(&mut self, node: usize) -> Vec<FeedBatch> {
        let ((interest, sources), mut all) = (&mut self.replicas[node], Vec::new());
        let mut send = |to, batches: Vec<FeedBatch>| {
            all.extend(batches.into_iter().filter(|_| to == HERE));
            to == HERE
        };
        while sources.catch_up(self.now, interest, &self.log) | sources.send(self.now, &mut send) {}
        all
    }

    fn receive(&mut self, node: usize, batches: Vec<FeedBatch>) {
        for batch in batches {
            let records = self.sink.accept_batch(NodeId::new(node as u64), batch, &self.local);
            self.deliver(records);
        }
    }

    fn deliver(&mut self, records: Option<SelectedRecords>) {
        let Some(records) = records else { return };
        self.gaps.extend((!records.is_first && records.from > self.next).then_some(self.next..records.from));
        self.delivered.extend(records.entries.iter().flat_map(|entry| entry.base.get()..entry.end().get()));
        self.next = records.through;
        self.passed
            .extend(records.passed.iter().map(|by| (by.node.get(), by.sequence.get(), records.through)));
    }

    fn start(&self) -> Option<u64> {
        self.sink.complete_from(self.local.needed_version(PARTITION))
    }

    #[track_caller]
    fn expect(&self, delivered: &[u64], gap: Option<Range<u64>>) {
        assert_eq!((&self.delivered[..], &self.gaps[..]), (delivered, gap.as_slice()));
    }
}

#[test]
fn a_feed_resumes_at_its_offset_from_a_new_source() {
    let mut scenario = Scenario::new();
    scenario.publish(&["a", "a", "b", "a"], 1);
    let twice = scenario.batches(0);
    scenario.receive(0, [twice.clone(), twice].concat());
    scenario.publish(&["b", "a"], 1);
    let late = scenario.batches(0);
    scenario.lead(1);
    scenario.publish(&["a"], 1);
    scenario.feed(1);
    scenario.receive(0, late);
    scenario.expect(&[1, 2, 4, 6, 7], None);
    // The node gets a replica that is one entry behind, and loses it again.
    assert!(scenario.sink.follow_replica(7, &mut scenario.local).is_none());
    assert!(!scenario.sink.accept_entry(&scenario.log.entries[3]));
    let entry = scenario.publish(&["a"], 1);
    scenario.feed(1);
    assert!(scenario.sink.accept_entry(&entry));
    scenario.next = 9;
    scenario.publish(&["a"], 1);
    scenario.lead(0);
    scenario.feed(0);
    scenario.expect(&[1, 2, 4, 6, 7, 9], None);
}

#[test]
fn a_former_leader_that_continues_to_feed_hides_no_record_of_a_new_filter() {
    for (faulty, delivered) in [(false, &[1, 2][..]), (true, &[2])] {
        let mut scenario = Scenario::new();
        scenario.local.keeps_former_leaders = faulty;
        scenario.lead(1);
        scenario.change("b", true);
        scenario.feed(1);
        assert_eq!(scenario.start(), Some(1));
        scenario.publish(&["b", "a"], 1);
        let stale = scenario.batches(0);
        scenario.receive(0, stale.clone());
        // They are also stale when their sender leads again.
        scenario.lead(0);
        scenario.receive(0, stale);
        scenario.feed(0);
        scenario.expect(delivered, None);
    }
}

#[test]
fn a_subscription_starts_where_the_source_has_got_its_filter() {
    let mut scenario = Scenario::new();
    scenario.change("b", true);
    scenario.publish(&["a", "b"], 1);
    scenario.publish(&["b"], 1);
    let earlier = scenario.batches(0);
    scenario.receive(0, earlier);
    assert_eq!(scenario.start(), None);
    scenario.feed(0);
    scenario.publish(&["b"], 1);
    scenario.feed(0);
    assert_eq!(scenario.start(), Some(4));
    scenario.expect(&[1, 4], None);
}

#[test]
fn no_subscription_starts_in_a_gap_before_the_first_batch() {
    let mut scenario = Scenario::new();
    scenario.change("a", false);
    scenario.change("a", true);
    let version = scenario.local.version();
    let skipped = FeedBatch { from: 5, through: 5, version, complete_from: 1, ..FeedBatch::default() };
    scenario.receive(0, vec![skipped]);
    assert_eq!(scenario.start(), Some(5));
    scenario.expect(&[], None);
}

#[test]
fn a_feed_that_has_passed_many_bytes_reports_at_the_shorter_interval() {
    let mut scenario = Scenario::new();
    scenario.publish(&["b"], PROGRESS_BYTES_MIN as usize);
    assert_eq!(scenario.batches(0), []);
    scenario.now += PROGRESS_INTERVAL;
    scenario.feed(0);
    assert_eq!(scenario.next, 2);
}

#[test]
fn feeds_without_matches_report_less_often_the_more_nodes_there_are() {
    for (nodes, reports_in_a_minute) in [(2, 30), (6, 10), (30, 6)] {
        let mut scenario = Scenario::new();
        for other in (1..nodes).map(|number| NodeId::new(HERE.get() + number)) {
            scenario.replicas[0].1.apply(other, Some(PARTITION), &ChangeKind::OpenFeed(()), &scenario.log);
        }
        assert_eq!(scenario.batches(0), []);
        let mut reports = 0;
        for _ in 0..60 {
            scenario.publish(&["b"], 1);
            scenario.now += Duration::from_secs(1);
            reports += scenario.batches(0).len();
        }
        assert_eq!(reports, reports_in_a_minute, "{nodes} nodes");
    }
}

#[test]
fn a_feed_without_matches_reports_its_offset_at_intervals_and_ends_with_its_last_filter() {
    let mut scenario = Scenario::new();
    scenario.publish(&["b"], 1);
    assert_eq!(scenario.batches(0), []);
    scenario.now += PROGRESS_INTERVAL;
    assert_eq!(scenario.batches(0), [], "a small entry waits for the longer interval");
    scenario.now += PROGRESS_INTERVAL_MAX;
    scenario.feed(0);
    assert_eq!(scenario.next, 2);
    scenario.now += PROGRESS_INTERVAL_MAX;
    assert_eq!(scenario.batches(0), []);
    scenario.change("a", false);
    scenario.feed(0);
    scenario.publish(&["a"], 1);
    scenario.now += PROGRESS_INTERVAL_MAX;
    assert_eq!(scenario.batches(0), []);
    scenario.change("a", true);
    scenario.feed(0);
    assert_eq!(scenario.start(), Some(3));
    scenario.expect(&[], None);
}

#[test]
fn a_feed_with_a_full_lane_continues_from_the_log_or_reports_a_gap() {
    for (pause, delivered, gap) in
        [(BEHIND_MAX / 2, &[1, 2, 3, 4, 5][..], None), (BEHIND_MAX, &[1, 2, 5], Some(3..5))]
    {
        let mut scenario = Scenario::new();
        for _ in 0..4 {
            scenario.publish(&["a"], QUEUE_BYTES_MAX / 2);
            let (interest, sources) = &mut scenario.replicas[0];
            assert!(
                !sources.catch_up(scenario.now, interest, &scenario.log)
                    && !sources.send(scenario.now, |_, _| false)
            );
        }
        scenario.now += pause;
        scenario.feed(0);
        scenario.publish(&["a"], 1);
        scenario.feed(0);
        scenario.expect(delivered, gap);
    }
}

#[test]
fn a_full_lane_to_one_node_delays_no_other() {
    let (mut scenario, slow) = (Scenario::new(), NodeId::new(8));
    let (interest, sources) = &mut scenario.replicas[0];
    interest.apply(slow, None, &ChangeKind::Clear(()));
    interest.apply(slow, None, &ChangeKind::Add("#".into()));
    sources.apply(slow, Some(PARTITION), &ChangeKind::OpenFeed(()), &scenario.log);
    for _ in 0..4 {
        scenario.publish(&["a"], QUEUE_BYTES_MAX);
        scenario.feed(0);
    }
    scenario.expect(&[1, 2, 3, 4], None);
}

#[test]
fn records_that_are_lost_damaged_or_truncated_are_a_gap() {
    let mut scenario = Scenario::new();
    let mut batches = Vec::new();
    for _ in 0..3 {
        scenario.publish(&["a"], 1);
        batches.extend(scenario.batches(0));
    }
    batches.remove(0);
    batches[1].piece.truncate(11);
    scenario.receive(0, batches);
    scenario.publish(&["a"], 1);
    scenario.log.truncated = 5;
    scenario.lead(1);
    scenario.feed(1);
    assert_eq!((scenario.delivered, scenario.gaps), (vec![2], vec![1..2, 3..4, 4..5]));
}

#[test]
fn a_feed_reports_its_offset_while_its_queue_is_full() {
    let mut scenario = Scenario::new();
    scenario.publish(&["a"], QUEUE_BYTES_MAX);
    scenario.publish(&["b"], 1);
    let ((interest, sources), mut through) = (&mut scenario.replicas[0], None);
    sources.report_soon(PARTITION, HERE);
    sources.catch_up(scenario.now, interest, &scenario.log);
    sources.send(scenario.now, |_, batches| {
        through = batches.last().map(|batch| batch.through);
        true
    });
    assert_eq!(through, Some(3));
}

#[test]
fn the_entries_of_a_turn_are_one_piece() {
    let mut scenario = Scenario::new();
    scenario.ask(0, 0);
    for topics in [&["a", "b"][..], &["b"], &["b", "a"], &["b"]] {
        scenario.publish(topics, 1);
    }
    let batches = scenario.batches(0);
    assert_eq!(Vec::from_iter(batches.iter().map(|batch| (batch.from, batch.through))), [(1, 7)]);
    scenario.receive(0, batches);
    scenario.expect(&[1, 5], None);
}

#[test]
fn a_piece_ends_before_it_gets_large() {
    let mut scenario = Scenario::new();
    for bytes in [PIECE_BYTES_MAX / 3, PIECE_BYTES_MAX / 3, PIECE_BYTES_MAX, 1] {
        scenario.publish(&["a"], bytes);
    }
    let batches = scenario.batches(0);
    assert_eq!(Vec::from_iter(batches.iter().map(|batch| batch.through)), [3, 4, 5]);
    scenario.receive(0, batches);
    scenario.expect(&[1, 2, 3, 4], None);
}

/// The dependencies of [`scattered_entries`] begin with these bytes.
const DEPENDENCIES: [u8; 8] = [0x55; 8];

/// Three entries with stamps, proposers and dependencies of their own. In each, three of five runs on `a` need those.
fn scattered_entries(scenario: &mut Scenario) -> Vec<Arc<Entry>> {
    let records = ["a", "b", "a", "a waits", "b waits", "a waits", "b", "a", "b", "a waits"];
    let entry = |node: u8| {
        let mut payload = vec![0];
        for (number, text) in (1..).zip(records) {
            let awaits = if text.ends_with("waits") { Awaits::Committed } else { Awaits::Nothing };
            Record { order: Order::new(number, awaits), ..Record::sample(&text[..1], &[node]) }
                .encode(&mut payload);
        }
        append_dependencies(&mut payload, Dependencies(&[&DEPENDENCIES[..], &[node]].concat()));
        scenario.append(payload, 1_000 * u64::from(node), vec![node.into(), 3, 400 - u64::from(node)])
    };
    (1..=3).map(entry).collect()
}

#[test]
fn each_run_arrives_with_the_stamp_proposer_and_dependencies_of_its_entry_which_a_piece_has_once() {
    let mut scenario = Scenario::new();
    let mut runs = Vec::new();
    for entry in scattered_entries(&mut scenario) {
        Excerpt::select(&entry, |_, record| record.topic == "a", &mut runs);
    }
    let expected = Vec::from_iter(runs.into_iter().filter_map(|run| run.into_entry(PARTITION.group())));
    assert_eq!(expected.len(), 15);

    let batches = scenario.batches(0);
    let bytes = Vec::from_iter(batches.iter().flat_map(prost::Message::encode_to_vec));
    assert_eq!(bytes.windows(DEPENDENCIES.len()).filter(|part| *part == DEPENDENCIES).count(), 3);
    let accept = |batch| scenario.sink.accept_batch(NodeId::new(0), batch, &scenario.local).unwrap();
    let arrived = Vec::from_iter(batches.into_iter().map(accept).flat_map(|records| records.entries));
    assert_eq!(arrived, expected);
}

#[test]
fn a_piece_has_the_bytes_of_its_table() {
    let mut scenario = Scenario::new();
    let mut record = vec![0];
    Record::sample("a", b"x").encode(&mut record);
    let length = u8::try_from(record.len()).unwrap();
    scenario.append(record.clone(), 100, vec![2, 3, 4]);
    scenario.publish(&["b"], 1);
    scenario.append(record.clone(), 105, vec![6, 7, 300]);
    let expected = [&[1, 1, 100, 2, 3, 4, length][..], &record, &[1, 2, 5, 6, 7, 0xac, 2, length], &record];
    assert_eq!(scenario.batches(0)[0].piece, expected.concat());
}

#[test]
fn no_damage_of_a_piece_panics_and_one_that_is_cut_within_a_run_is_refused() {
    let mut scenario = Scenario::new();
    scattered_entries(&mut scenario);
    let whole = scenario.batches(0).remove(0).piece;
    let decode = |bytes: Vec<u8>| piece::entries(&bytes.into(), PARTITION.group());
    let cuts = (0..whole.len()).filter_map(|length| decode(whole[..length].to_vec()));
    assert!(cuts.map(|entries| entries.len()).eq(0..15), "only a cut between two runs can be read");
    for (at, byte) in (0..whole.len()).flat_map(|at| [0, 1, 2, 3, 0x7f, 0xff].map(|byte| (at, byte))) {
        let mut bytes = whole.to_vec();
        bytes[at] = byte;
        decode(bytes);
    }
}

#[test]
fn after_a_question_the_batches_name_the_last_proposal_of_that_node_for_a_while() {
    let mut scenario = Scenario::new();
    let mut sequence = 0;
    let mut round = |scenario: &mut Scenario| {
        sequence += 2;
        for (by, topic) in [((1, sequence - 1), "b"), ((2, sequence), "a"), ((1, sequence), "b")] {
            scenario.propose(by, topic, 1);
        }
        scenario.feed(0);
        std::mem::take(&mut scenario.passed)
    };
    assert_eq!(round(&mut scenario), []);
    scenario.ask(0, 1);
    assert_eq!([round(&mut scenario), round(&mut scenario)], [[(1, 4, 7)], [(1, 6, 10)]]);
    scenario.now += AWAITED_LIFE;
    assert_eq!(round(&mut scenario), []);
}

#[test]
fn a_feed_that_is_behind_names_no_proposal_ahead_of_it_or_in_a_gap() {
    for (pause, passed, gap) in [(BEHIND_MAX / 2, &[(1, 4, 5)][..], None), (BEHIND_MAX, &[], Some(3..5))] {
        let mut scenario = Scenario::new();
        scenario.ask(0, 1);
        for sequence in 1..=4 {
            scenario.propose((1, sequence), "a", QUEUE_BYTES_MAX / 2);
        }
        let (interest, sources) = &mut scenario.replicas[0];
        sources.catch_up(scenario.now, interest, &scenario.log);
        scenario.now += pause;
        scenario.feed(0);
        assert_eq!((&scenario.passed[..], &scenario.gaps[..]), (passed, gap.as_slice()));
    }
}

#[test]
fn a_damaged_piece_names_no_proposal() {
    let mut scenario = Scenario::new();
    scenario.ask(0, 1);
    scenario.propose((1, 1), "a", 1);
    let mut batches = scenario.batches(0);
    assert_eq!(batches[0].passed, [1, 1, 1]);
    batches[0].piece.truncate(11);
    scenario.receive(0, batches);
    assert_eq!(scenario.passed, []);
    scenario.expect(&[], Some(1..2));
}

#[test]
fn a_feed_that_is_opened_anew_drops_its_piece_and_leaves_the_room_of_it() {
    let mut scenario = Scenario::new();
    scenario.publish(&["a"], QUEUE_BYTES_MAX);
    scenario.replicas[0].1.apply(HERE, Some(PARTITION), &ChangeKind::ResumeFeed(1), &scenario.log);
    let batches = scenario.batches(0);
    assert_eq!(batches.len(), 1);
    scenario.receive(0, batches);
    scenario.expect(&[1], None);
}
