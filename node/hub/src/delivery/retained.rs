//! Retained messages for a subscription, in pages of limited size: from local replicas, else from the leaders.
//!
//! A filter that reads all partitions begins with a survey if some are not local. A partition is scanned by itself only where that stops.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use holdfast_log::NodeId;
use holdfast_node_base::fault::Fault;
use holdfast_node_base::message::Record;
use holdfast_node_base::routing::{Cover, Partition};
use holdfast_node_base::topic::bridge_state::{reads_states, reads_statistics};
use holdfast_node_channel::sys_topics::reads_sys_topics;
use holdfast_node_channel::{Event, IndexHit, RetainedHit, RetainedPage, RetainedPosition, RetainedScan};
use holdfast_node_state::partition::Bounds;

use super::large_pages::{LARGE_BYTES, LargeHit, LargePages};
use super::retained_reads;
use super::retained_searches::{self, PREFETCH_LOOKED_MAX, SurveyAnswer};
use super::retained_surveys::{DueQuestion, EndedSurvey, PREFETCH_BYTES};
use super::scan_jobs::{self, JobQueue, ScanJob};
use super::shared_pages::{PageKey, copy};
use crate::Hub;
use crate::groups::table::Groups;
use crate::peers::leader_queries::{self, QueryKind};
use crate::worker_queues::WorkerQueues;

/// Bytes of messages after which a page or the answer of a partition ends.
const ANSWER_BYTES: usize = RetainedScan::BYTES_MAX;
/// Topics that are compared for one page, about a millisecond of the hub.
const LOOKED_MAX: usize = 2_048;
/// Topics that are compared in one turn, about. Further scans wait for the next one.
const TURN_LOOKED_MAX: usize = 2 * LOOKED_MAX;
/// Scans that wait at most. Beyond them a turn takes longer, which slows down those who ask.
const WAITING_MAX: usize = 16_384;
/// Partitions whose leaders are asked at once, below the feature level of surveys. They share a page.
const PARTITIONS_AHEAD: usize = 8;
/// Time after which leaders are asked anew, if this node still serves.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between two looks at whether the workers have taken large messages.
const LARGE_POLL: Duration = Duration::from_millis(2);
/// Stands for the statistics of `$SYS` in a position. They follow the states of bridges, which are in a real partition.
const STATISTICS: Partition = Partition::new(u16::MAX - 1);

/// Asks for retained messages of one partition.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct ScanQuery {
    /// Topic Filter.
    #[prost(string, tag = "1")]
    filter: String,
    /// As [`RetainedPosition::topic`].
    #[prost(string, tag = "2")]
    from: String,
    /// Only messages below this offset.
    #[prost(uint64, optional, tag = "3")]
    below: Option<u64>,
    /// Messages of the answer, at most.
    #[prost(uint64, tag = "4")]
    hits_max: u64,
    /// As [`RetainedScan::includes_replaced`].
    #[prost(bool, tag = "5")]
    includes_replaced: bool,
    /// As [`RetainedScan::is_prefetch`].
    #[prost(bool, tag = "6")]
    is_prefetch: bool,
    /// As [`RetainedScan::bytes_max`].
    #[prost(uint64, optional, tag = "7")]
    bytes_max: Option<u64>,
}

/// Retained messages of one partition.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct ScanAnswer {
    /// In byte order of their topics.
    #[prost(message, repeated, tag = "1")]
    hits: Vec<ScanHit>,
    /// Position at which the scan continues; `None` at the end of the partition.
    #[prost(string, optional, tag = "2")]
    next: Option<String>,
}

/// A [`RetainedHit`] between nodes.
#[derive(Clone, PartialEq, prost::Message)]
struct ScanHit {
    #[prost(uint64, tag = "1")]
    offset: u64,
    #[prost(uint64, tag = "2")]
    stamp: u64,
    #[prost(bytes = "bytes", tag = "3")]
    record: Bytes,
}

impl ScanQuery {
    fn new(scan: &RetainedScan, partition: Partition, hits_max: usize) -> Self {
        let from = if partition.get() == scan.after.partition { &*scan.after.topic } else { "" };
        let (filter, below) = (scan.filter.clone(), below(scan, partition));
        Self {
            filter,
            from: from.to_owned(),
            below,
            hits_max: hits_max as u64,
            includes_replaced: scan.includes_replaced,
            is_prefetch: scan.is_prefetch,
            bytes_max: Some(scan.bytes_max as u64),
        }
    }

    /// Scans the replica of this node, and adds to a page. Returns the position at which the scan continues.
    fn run(&self, partition: Partition, groups: &Groups, now: u64, page: &mut IndexPage) -> Option<String> {
        let (state, fault) = (&groups.machines.partitions[partition.index()], groups.fault);
        let below = self.below.unwrap_or(u64::MAX);
        let bounds = Bounds {
            hits_max: usize::try_from(self.hits_max).unwrap_or(usize::MAX).clamp(1, RetainedScan::HITS_MAX),
            looked_max: if self.is_prefetch { PREFETCH_LOOKED_MAX } else { LOOKED_MAX },
            below: if self.includes_replaced && !Fault::ScanOmitsReplaced.is_in(fault) {
                u64::MAX
            } else {
                below
            },
            now,
        };
        let scanned = state.scan(&self.filter, &self.from, bounds);
        page.looked += scanned.looked;
        let bytes_max = self.bytes_max.unwrap_or(u64::MAX).clamp(1, ANSWER_BYTES as u64) as usize;
        for hit in scanned.hits {
            let Some(version) = state.version_below(hit.retained, below) else { continue };
            let bytes = page.bytes + version.bytes as usize;
            if page.bytes >= bytes_max || self.is_prefetch && bytes > PREFETCH_BYTES {
                return Some(hit.topic.to_owned());
            }
            page.bytes = bytes;
            if page.bytes >= bytes_max && version.bytes as usize > LARGE_BYTES {
                page.large =
                    Some(LargeHit { partition, offset: version.offset, bytes: version.bytes as usize });
            }
            page.found.push(retained_reads::locate(partition, &hit, version.offset, fault));
        }
        scanned.next
    }
}

#[derive(Default)]
struct IndexPage {
    found: Vec<IndexHit>,
    /// Of their records.
    bytes: usize,
    /// Topics that were compared.
    looked: usize,
    /// Its last message, if that is large.
    large: Option<LargeHit>,
}

impl QueryKind for ScanQuery {
    const NUMBER: u32 = 81;
    type Reply = ScanAnswer;
}

impl ScanAnswer {
    fn new(hits: Vec<RetainedHit>, next: Option<String>) -> Self {
        let hit = |RetainedHit { offset, stamp, record, .. }| ScanHit { offset, stamp, record };
        Self { hits: hits.into_iter().map(hit).collect(), next }
    }
}

/// Answers a query whose ReadIndex is complete, now or in a later turn. `then` gets `None` if the query has to be repeated.
pub(crate) fn answer_query(
    hub: &mut Hub,
    partition: Partition,
    query: ScanQuery,
    then: impl FnOnce(&mut Hub, Option<ScanAnswer>) + Send + 'static,
) {
    if hub.retained_scans.queries.is_full() {
        return then(hub, None);
    }
    let term = hub.groups.leaders.leads_in(partition.group());
    let job = move |hub: &mut Hub| {
        // A former leader may have given up its replica meanwhile, and would find nothing.
        if hub.groups.leaders.leads_in(partition.group()) != term {
            then(hub, None);
            return 0;
        }
        let mut page = IndexPage::default();
        let next = query.run(partition, &hub.groups, hub.clock.now().group, &mut page);
        retained_reads::read(hub, page.found, move |hub, hits| {
            then(hub, hits.map(|hits| ScanAnswer::new(hits, next)));
        });
        page.looked
    };
    scan_jobs::run_in_turn(hub, |hub| &mut hub.retained_scans.queries, Box::new(job));
}

fn below(scan: &RetainedScan, partition: Partition) -> Option<u64> {
    scan.below.get(partition.index()).copied()
}

/// Whether the next page of a scan has statistics of `$SYS`, and no stored messages.
pub(crate) fn is_at_statistics(scan: &RetainedScan) -> bool {
    let is_past_states = || scan.after.partition == STATISTICS.get() || !reads_states(&scan.filter);
    reads_sys_topics(&scan.filter) && is_past_states()
}

/// The scans that wait for a turn of the hub.
#[derive(Default)]
pub(crate) struct ScanQueue {
    /// The questions of surveys. Each node asks one at a time.
    pub(super) questions: JobQueue<ScanJob>,
    queries: JobQueue<ScanJob>,
    waiting: VecDeque<RetainedScan>,
    large: LargePages,
    /// Those whose next page has a large message that found no room.
    waiting_for_room: VecDeque<RetainedScan>,
    /// Topics that were compared in this turn.
    looked: usize,
}

impl ScanQueue {
    /// The monotonic time of the next look at the scans that wait for room. `None`: there are none.
    pub(crate) fn due_at(&self, now: Duration) -> Option<Duration> {
        (!self.waiting_for_room.is_empty()).then_some(now + LARGE_POLL)
    }

    fn has_room_in_turn(&self) -> bool {
        self.looked < TURN_LOOKED_MAX || self.waiting.len() >= WAITING_MAX
    }
}

/// Begins a turn with the scans that the last one has left.
pub(crate) fn continue_scans(hub: &mut Hub) {
    scan_jobs::begin_turn(hub, |hub| &mut hub.retained_scans.questions);
    scan_jobs::begin_turn(hub, |hub| &mut hub.retained_scans.queries);
    hub.retained_scans.looked = 0;
    while hub.retained_scans.large.has_room()
        && hub.retained_scans.has_room_in_turn()
        && let Some(scan) = hub.retained_scans.waiting_for_room.pop_front()
    {
        send_page(hub, scan);
    }
    while hub.retained_scans.has_room_in_turn()
        && let Some(scan) = hub.retained_scans.waiting.pop_front()
    {
        send_page(hub, scan);
    }
    if !hub.retained_scans.waiting.is_empty() {
        hub.workers.wake_hub();
    }
}

/// Sends the next page of the retained messages that a filter matches to the worker: now, in a later turn, or when leaders have answered.
pub(crate) fn send_page(hub: &mut Hub, scan: RetainedScan) {
    let now = hub.clock.monotonic();
    let is_slow = hub.serving.as_mut().is_some_and(|serving| serving.surveys.is_slow(&scan.filter, now));
    if hub.serving.is_some() && !is_slow && needs_survey(&hub.groups, &scan) {
        return start_survey(hub, scan);
    }
    if !hub.retained_scans.has_room_in_turn() {
        hub.retained_scans.waiting.push_back(scan);
        return hub.workers.wake_hub();
    }
    let (route, mut page, mut next) = (&hub.groups.route, IndexPage::default(), None);
    let covers = route.covers(&scan.filter);
    let rest = (scan.after.partition.max(route.first_open())..route.partitions()).map(Partition::new);
    let mut rest = rest.filter(|partition| covers.contains(*partition)).peekable();
    let is_here = |partition: &Partition| is_here(&hub.groups, &scan.below, *partition);
    while next.is_none()
        && page.looked < LOOKED_MAX
        && let Some(partition) = rest.next_if(is_here)
    {
        let query = ScanQuery::new(&scan, partition, scan.hits_max.saturating_sub(page.found.len()));
        next = query
            .run(partition, &hub.groups, hub.clock.now().group, &mut page)
            .map(|topic| RetainedPosition { partition: partition.get(), topic });
    }
    hub.retained_scans.looked += page.looked;
    if next.is_none() && page.found.is_empty() && rest.peek().is_some_and(|next| !is_here(next)) {
        // A partition that did not fit its share of the last page gets a whole one. A slow filter would use only the first answer.
        let count = if scan.after.topic.is_empty() && !is_slow { PARTITIONS_AHEAD } else { 1 };
        let asked = rest.by_ref().take(count).collect();
        return ask_leaders(hub, scan, asked, rest.next());
    }
    let charge = page.large.and_then(|hit| hub.retained_scans.large.admit(hit));
    if page.large.is_some() && charge.is_none() {
        return hub.retained_scans.waiting_for_room.push_back(scan);
    }
    let (following, boot) = (rest.next(), hub.boot());
    retained_reads::read(hub, page.found, move |hub, hits| match hits {
        _ if hub.boot() != boot => {}
        Some(hits) => finish(
            &mut hub.workers,
            &scan,
            RetainedPage { hits, next, charge, ..empty_page(&scan) },
            following,
        ),
        None => send_page(hub, scan),
    });
}

/// Whether this node has a replica of a partition that has applied all messages below the offset for it.
fn is_here(groups: &Groups, below: &[u64], partition: Partition) -> bool {
    groups.is_local(partition.group())
        && below
            .get(partition.index())
            .is_none_or(|below| *below <= groups.machines.next_offsets[partition.index()])
}

/// Whether the page begins with a partition, and may go on through all others, of which one at least is not here.
fn needs_survey(groups: &Groups, scan: &RetainedScan) -> bool {
    let route = groups.route;
    let mut rest = (scan.after.partition.max(route.first_open())..route.partitions()).map(Partition::new);
    scan.after.topic.is_empty()
        && scan.below.len() == usize::from(route.partitions())
        && route.covers(&scan.filter) == Cover::All
        && rest.any(|partition| !is_here(groups, &scan.below, partition))
}

fn start_survey(hub: &mut Hub, mut scan: RetainedScan) {
    let Hub { serving: Some(serving), groups, clock, .. } = hub else { return };
    let is_first_page = scan.after == RetainedPosition::default();
    scan.after.partition = scan.after.partition.max(groups.route.first_open());
    let ends = (0..).zip(&scan.below).skip(scan.after.partition.into());
    // A prefetched page is so small that sharing it would cost more than its searches.
    let key = (scan.includes_replaced && !scan.is_prefetch).then(|| PageKey {
        filter: scan.filter.clone(),
        below: ends.map(|(partition, below)| (partition, Some(*below))).collect(),
        after: String::new(),
        is_prefetch: scan.is_prefetch,
        is_survey: true,
    });
    if let Some(key) = &key {
        if let Some(page) = serving.pages.get(key, clock.monotonic()) {
            let page = copy(page, scan.from);
            return continue_after_survey(hub, scan, page);
        }
        let Some(first) = serving.pages.join(key, scan) else { return };
        scan = first;
    }
    let source = |partition: Partition, below: &[u64]| {
        if is_here(groups, below, partition) {
            Some(groups.node)
        } else {
            groups.leaders.leader(partition.group())
        }
    };
    let hits_max = groups.leaders.shared().read_thresholds().survey_topics;
    serving.surveys.start(scan, key, hits_max, clock.monotonic(), source);
    if !is_first_page {
        serving.surveys.hurry();
    }
}

/// Sends the questions of the surveys that are due. All requests of the turn have been handled, so they share them.
pub(crate) fn advance_surveys(hub: &mut Hub) {
    let Some(serving) = hub.serving.as_mut().filter(|serving| !serving.surveys.is_idle()) else { return };
    let groups = &hub.groups;
    let may_ask = |node, partition: Partition| {
        node == groups.node || groups.leaders.leader(partition.group()) == Some(node)
    };
    serving.surveys.give_up_overdue(hub.clock.monotonic(), may_ask);
    let boot = serving.boot;
    for DueQuestion { node, number, partition, question } in serving.surveys.take_due(hub.clock.monotonic()) {
        let then = move |hub: &mut Hub, answer| survey_answered(hub, boot, node, number, answer);
        if node == hub.groups.node {
            retained_searches::answer(hub, question, then);
        } else {
            leader_queries::ask_node(hub, node, partition.group(), &question, TIMEOUT, then);
        }
    }
    finish_surveys(hub);
}

fn survey_answered(hub: &mut Hub, boot: u64, node: NodeId, number: u64, answer: Option<SurveyAnswer>) {
    if let Some(serving) = hub.serving.as_mut().filter(|serving| serving.boot == boot) {
        serving.surveys.answered(node, number, answer, hub.clock.monotonic());
        finish_surveys(hub);
    }
}

/// Gives the page of each survey that has ended to all scans that wait for it.
fn finish_surveys(hub: &mut Hub) {
    let ended = hub.serving.as_mut().map(|serving| serving.surveys.take_ended());
    let now = hub.clock.monotonic();
    for EndedSurvey { scan, key, page } in ended.unwrap_or_default() {
        let kept = page.as_ref().map(|page| copy(page, scan.from));
        let others = key.zip(hub.serving.as_mut()).map(|(key, serving)| serving.pages.finish(key, kept, now));
        for scan in [scan].into_iter().chain(others.unwrap_or_default()) {
            match page.as_ref().map(|page| copy(page, scan.from)) {
                Some(page) => continue_after_survey(hub, scan, page),
                None => send_page(hub, scan),
            }
        }
    }
}

/// Sends the page of a survey. If that has stopped before its first message, the partition is scanned by itself.
fn continue_after_survey(hub: &mut Hub, scan: RetainedScan, page: RetainedPage) {
    match page.next {
        // The node that was asked cannot tell, so another survey might not get further.
        Some(after) if page.hits.is_empty() && after.topic.is_empty() => {
            let asked = vec![Partition::new(after.partition)];
            let following = hub.groups.route.numbered(u32::from(after.partition) + 1);
            ask_leaders(hub, RetainedScan { after, ..scan }, asked, following);
        }
        Some(after) if page.hits.is_empty() && !scan.is_prefetch => {
            send_page(hub, RetainedScan { after, ..scan })
        }
        _ => finish(&mut hub.workers, &scan, page, None),
    }
}

/// Makes a page from the answers of the leaders of `asked`. The scan continues with the partition `following`.
fn ask_leaders(hub: &mut Hub, scan: RetainedScan, asked: Vec<Partition>, following: Option<Partition>) {
    let key = scan.includes_replaced.then(|| PageKey {
        below: asked.iter().map(|one| (one.get(), below(&scan, *one))).collect(),
        filter: scan.filter.clone(),
        after: ScanQuery::new(&scan, asked[0], 0).from,
        is_prefetch: scan.is_prefetch,
        is_survey: false,
    });
    let scan = match (&key, &mut hub.serving) {
        (Some(key), Some(serving)) => {
            if let Some(page) = serving.pages.get(key, hub.clock.monotonic()) {
                return finish(&mut hub.workers, &scan, copy(page, scan.from), following);
            }
            let Some(first) = serving.pages.join(key, scan) else { return };
            first
        }
        _ => scan,
    };
    let query = |one: &Partition| (one.group(), ScanQuery::new(&scan, *one, scan.hits_max / asked.len()));
    let (queries, boot): (Vec<_>, _) = (asked.iter().map(query).collect(), hub.boot());
    leader_queries::ask_all(hub, queries, TIMEOUT, move |hub: &mut Hub, answers: Option<Vec<ScanAnswer>>| {
        if hub.boot() != boot {
            return;
        }
        let is_sound =
            |answer: &ScanAnswer| answer.hits.iter().all(|hit| Record::decode(&hit.record).is_some());
        let page = answers.filter(|answers| answers.iter().all(is_sound)).map(|answers| {
            let mut page = empty_page(&scan);
            for (partition, answer) in asked.into_iter().zip(answers) {
                if page.next.is_none() {
                    append(&mut page, partition, answer);
                }
            }
            page
        });
        let (kept, now) = (page.as_ref().map(|page| copy(page, scan.from)), hub.clock.monotonic());
        let others = key.zip(hub.serving.as_mut()).map(|(key, serving)| serving.pages.finish(key, kept, now));
        for scan in [scan].into_iter().chain(others.unwrap_or_default()) {
            match &page {
                Some(page) => finish(&mut hub.workers, &scan, copy(page, scan.from), following),
                None => send_page(hub, scan),
            }
        }
    });
}

fn empty_page(scan: &RetainedScan) -> RetainedPage {
    RetainedPage {
        connection: scan.from.connection,
        tag: scan.from.tag,
        hits: Vec::new(),
        next: None,
        charge: None,
    }
}

fn append(page: &mut RetainedPage, partition: Partition, answer: ScanAnswer) {
    let hit = |ScanHit { offset, stamp, record }| RetainedHit { partition, offset, stamp, record };
    page.hits.extend(answer.hits.into_iter().map(hit));
    page.next = answer.next.map(|topic| RetainedPosition { partition: partition.get(), topic });
}

fn finish(
    workers: &mut WorkerQueues,
    scan: &RetainedScan,
    mut page: RetainedPage,
    following: Option<Partition>,
) {
    let following = following.or(reads_statistics(&scan.filter).then_some(STATISTICS));
    let start = following.map(|next| RetainedPosition { partition: next.get(), topic: String::new() });
    page.next = page.next.or(start);
    workers.send(scan.from.worker, Event::Retained(Box::new(page)));
}
