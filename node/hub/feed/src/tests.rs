//! The feed of one partition from two replicas to a node without one.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use holdfast_log::{Entry, NodeId};
use holdfast_node_base::message::{Excerpt, Record};
use holdfast_node_base::routing::{Cover, Partition};
use holdfast_node_channel::{FilterChange, SelectedRecords};

use super::source::{
    BEHIND_MAX, PROGRESS_BYTES_MIN, PROGRESS_INTERVAL, PROGRESS_INTERVAL_MAX, QUEUE_BYTES_MAX,
};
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
}

impl Scenario {
    /// A subscription to `a`, which replica 0 feeds from offset 1 on.
    fn new() -> Self {
        let (log, replicas, now, delivered, gaps) = Default::default();
        let (local, sink) = (LocalInterest::new(1, 100), FeedSink::new(PARTITION));
        let mut scenario = Self { log, replicas, local, sink, now, delivered, gaps, next: 0 };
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
        let excerpt = Excerpt {
            base: self.log.end(PARTITION),
            stamp: 0,
            payload: payload.into(),
            proposer: Vec::new(),
        };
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
    for _ in 0..3 {
        scenario.publish(&["a"], 1);
    }
    let mut batches = scenario.batches(0).split_off(1);
    batches[1].sparse.as_mut().unwrap().runs.truncate(11);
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
