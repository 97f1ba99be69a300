//! Fetch: collects the records of views until there are enough, or the time is over.
//!
//! Invariants: an answer has all records of the view from the requested offset up to its last record or marker. An offset is
//! out of range only if the leader of its partition says so, because the client resets its position then. Below the start of the
//! log, it says so only if a record of the view was removed from that offset on.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use holdfast_node_base::cluster_time::date_of;
use holdfast_node_base::fault::Fault;
use holdfast_node_base::limits::Buckets;
use holdfast_node_base::metrics::kafka::count_fetched;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::kafka::KafkaRequest;
use holdfast_node_channel::view::View;

use super::broker::Broker;
use super::budget::{Budget, Reservation};
use super::gaps::{Gaps, gets_markers};
use crate::clients::Client;
use crate::reads::{EXAMINED_BYTES_MAX, Page, Selection, marker};
use crate::timers::unless;
use crate::wire::{Encoder, ErrorCode, FetchRequest, Topics};

/// Longest wait of a fetch, ms.
const WAIT_MAX: u64 = 30_000;
/// Pause after new records have not filled an answer, so that a busy log costs a narrow view few reads. Unit: ms.
const MATCH_PAUSE: u64 = 3;
/// Time between two attempts for which no event comes: at another node, or under a limit. Unit: ms.
const POLL_INTERVAL: u64 = 50;
/// Partitions that one fetch reads from other nodes at once.
const REMOTE_READS_MAX: usize = 16;
/// Bytes of a partition in an answer, with a marker and without records.
const PARTITION_BYTES: usize = 128;

/// What a connection keeps between its fetches.
#[derive(Default)]
pub(super) struct FetchState {
    /// The partition that is first in the next answer.
    turn: usize,
    rate: Buckets,
    gaps: Gaps,
}

/// One partition of one view.
struct Part {
    view: Arc<View>,
    partition: Partition,
    selection: Arc<Selection>,
    has_markers: bool,
    /// The offset at which the client would continue without a marker.
    position: u64,
    /// The first offset that is examined.
    from: u64,
    /// All offsets below this one are examined.
    next: u64,
    bytes_left: u64,
    batches: Vec<Bytes>,
    memory: Vec<Reservation>,
    records: u64,
    skipped: u64,
    /// `None`: no replica has answered.
    bounds: Option<Range<u64>>,
    /// Whether the leader has confirmed that the requested offset exists.
    is_in_range: Option<bool>,
}

impl Part {
    fn take(&mut self, page: Page, admitted: Option<Reservation>) {
        self.bounds = Some(page.start..page.end);
        if admitted.is_some() {
            self.memory.extend(admitted.filter(|_| page.records > 0));
            (self.next, self.position) = (page.next, page.last_offset.map_or(self.position, |last| last + 1));
            (self.records, self.skipped) = (self.records + page.records, self.skipped + page.skipped);
            self.bytes_left = self.bytes_left.saturating_sub(page.batch.len() as u64);
            self.batches.extend(Some(page.batch).filter(|batch| !batch.is_empty()));
        }
    }

    fn bytes(&self) -> usize {
        self.batches.iter().map(Bytes::len).sum()
    }

    fn has_unexamined(&self) -> bool {
        self.bounds.as_ref().is_some_and(|bounds| self.next < bounds.end)
    }

    /// The log start offset and the high watermark. `is_alone`: the request names no other partition.
    fn shown_bounds(&self, is_alone: bool) -> Option<Range<u64>> {
        let bounds = self.bounds.as_ref()?;
        // kafka-go fetches single partitions, and disconnects after an empty answer below the high watermark.
        let is_at_end = !self.has_unexamined() || is_alone && self.batches.is_empty();
        if is_at_end && !self.has_markers {
            return Some(bounds.start.min(self.position)..self.position);
        }
        Some(bounds.start..bounds.end.max(self.next))
    }
}

pub(super) async fn fetch(
    broker: &Broker,
    client: &Client,
    state: &mut FetchState,
    mut request: FetchRequest,
    out: &mut Encoder,
) {
    let mut topics = prepare(broker, client, &state.gaps, std::mem::take(&mut request.topics));
    if topics.values().flat_map(|partitions| partitions.values()).any(Result::is_err) {
        request.wait_ms = 0;
    }
    let mut parts: Vec<_> = topics
        .values_mut()
        .flat_map(|partitions| partitions.values_mut().flatten())
        .map(Box::as_mut)
        .collect();
    let is_alone = parts.len() == 1;
    let first = state.turn % parts.len().max(1);
    parts.rotate_left(first);
    state.rate.follow(&client.rates(), broker.context.timers.now());
    collect(broker, &mut parts, &request, &mut state.rate).await;
    check_removals(broker, &mut parts).await;
    // A partition that has records and got no room is first in the next answer.
    let due = parts.iter().position(|part| part.records > 0 || part.has_unexamined());
    state.turn = first + due.map_or(0, |at| at + usize::from(parts[at].records > 0)).max(1);
    out.reserve(parts.iter().map(|part| part.bytes() + PARTITION_BYTES).sum::<usize>() + 256 * topics.len());
    client.refresh();
    for (name, partitions) in &mut topics {
        let view = client.view(name).map(|view| view.created);
        for slot in partitions.values_mut() {
            if let Ok(part) = slot
                && let Err(error) =
                    view.and_then(|created| finish(broker, name, created, part, &mut state.gaps))
            {
                *slot = Err(error);
            }
        }
    }
    out.no_throttle().since(7).error(None).since(7).i32(0); // no fetch session
    out.topics(topics, |out, part| encode_partition(out, part, is_alone));
}

fn prepare(
    broker: &Broker,
    client: &Client,
    gaps: &Gaps,
    topics: Topics<(i64, u64)>,
) -> Topics<Result<Box<Part>, ErrorCode>> {
    let (context, mut endpoints, mut prepared) = (&broker.context, None, Topics::new());
    for (name, partitions) in topics {
        let view =
            client.view(&name).map(|view| (Arc::new(Selection::of(&view, context.group_time())), view));
        let mut part = |number, (offset, bytes_left): (i64, u64)| {
            let ((selection, view), partition) =
                (view.clone()?, context.partition(number).ok_or(ErrorCode::UnknownTopicOrPartition)?);
            if broker.reads.local_bounds(partition).is_none()
                && broker
                    .node_for(partition.group(), endpoints.get_or_insert_with(|| broker.endpoints(client)))
                    != context.config.node
            {
                return Err(ErrorCode::NotLeaderOrFollower);
            }
            let position = offset.try_into().map_err(|_| ErrorCode::OffsetOutOfRange)?;
            let next = gaps.skip(&name, &view, partition, position);
            Ok(Box::new(Part {
                has_markers: gets_markers(&view, &client.id()),
                view,
                partition,
                selection,
                position,
                from: next,
                next,
                bytes_left,
                batches: Vec::new(),
                memory: Vec::new(),
                records: 0,
                skipped: 0,
                bounds: None,
                is_in_range: None,
            }))
        };
        let parts = partitions.into_iter().map(|(number, wanted)| (number, part(number, wanted))).collect();
        prepared.insert(name, parts);
    }
    prepared
}

/// The end of a wait, up to a twentieth early. So the fetches of idle consumers end together, and share a wake-up.
fn deadline(now: u64, wait_ms: u64) -> u64 {
    let wait = wait_ms.min(WAIT_MAX);
    now + wait - (now + wait) % (wait / 20).clamp(1, 25)
}

async fn collect(broker: &Broker, parts: &mut [&mut Part], request: &FetchRequest, rate: &mut Buckets) {
    let Broker { context, reads, .. } = broker;
    let timers = &context.timers;
    let (deadline, mut budget, mut poll_at) = (
        deadline(timers.now(), request.wait_ms),
        Budget::new(&context.config, &broker.memory, request.bytes_max),
        0,
    );
    loop {
        let (appended, now, mut remote) = (reads.next_append(), timers.now(), Vec::new());
        let mut local = Vec::new();
        for (at, part) in parts.iter_mut().enumerate() {
            match reads.local_bounds(part.partition) {
                Some(bounds) => {
                    part.bounds = Some(bounds);
                    local.extend(part.has_unexamined().then_some(at));
                }
                None => remote.push(at),
            }
        }
        let is_busy = !local.is_empty();
        rate.refill(now);
        budget.records_left = rate.available();
        // The side with the first partition goes first, so that neither starves.
        if remote.first() != Some(&0) {
            remote.extend(read_local(broker, parts, std::mem::take(&mut local), &mut budget).await);
        }
        if now >= poll_at && !remote.is_empty() {
            read_remote(broker, parts, &remote, &mut budget).await;
            poll_at = timers.now() + POLL_INTERVAL;
        }
        let failed = read_local(broker, parts, local, &mut budget).await;
        read_remote(broker, parts, &failed, &mut budget).await;
        rate.take(rate.available() - budget.records_left);
        let is_enough =
            budget.bytes >= request.bytes_min || budget.bytes > 0 && (budget.is_full || budget.is_spent());
        if !check_ranges(broker, parts).await
            || is_enough
            || budget.examined_bytes >= EXAMINED_BYTES_MAX
            || timers.now() >= deadline
        {
            return;
        }
        let polls = !remote.is_empty() || parts.iter().any(|part| part.has_unexamined());
        let wake_at = if polls { deadline.min(timers.now() + POLL_INTERVAL) } else { deadline };
        if is_busy {
            timers.sleep(MATCH_PAUSE).await;
        }
        unless(timers.sleep_until(wake_at), appended).await;
    }
}

/// Reads the parts with these indexes in one job. Returns those that another replica has to answer.
async fn read_local(
    broker: &Broker,
    parts: &mut [&mut Part],
    indexes: Vec<usize>,
    budget: &mut Budget,
) -> Vec<usize> {
    if indexes.is_empty() || budget.is_spent() {
        return Vec::new();
    }
    let is_recent = indexes.iter().all(|at| broker.reads.is_recent(parts[*at].partition, parts[*at].next));
    let wanted: Vec<_> = indexes
        .iter()
        .map(|at| &parts[*at])
        .map(|part| (part.partition, Arc::clone(&part.selection), part.next, part.bytes_left))
        .collect();
    let mut left = budget.clone();
    let job = broker.reads.run(is_recent, move |reader| {
        let pages = wanted.into_iter().map_while(|(partition, selection, from, bytes_left)| {
            let page = (!left.is_spent())
                .then(|| reader.read(partition, &selection, left.extent(from, bytes_left, 1)))?;
            Some(page.map(|mut page| (left.admit(&mut page, bytes_left), page)))
        });
        (Vec::from_iter(pages), left)
    });
    let mut failed = Vec::new();
    let Some((pages, left)) = job.await else { return failed };
    *budget = left;
    for (at, page) in indexes.into_iter().zip(pages) {
        match page {
            Some((admitted, page)) => parts[at].take(page, admitted),
            None => failed.push(at),
        }
    }
    failed
}

async fn read_remote(broker: &Broker, parts: &mut [&mut Part], indexes: &[usize], budget: &mut Budget) {
    for indexes in indexes.chunks(REMOTE_READS_MAX) {
        // With a spent budget a read still brings the end of its partition.
        let reads = indexes.iter().map(|at| &parts[*at]).map(|part| {
            broker.reads.read_remote(
                part.partition,
                &part.selection,
                budget.extent(part.next, part.bytes_left, indexes.len() as u64),
            )
        });
        for (at, page) in indexes.iter().zip(join_all(reads).await) {
            if let Some(mut page) = page {
                let admitted = budget.admit(&mut page, parts[*at].bytes_left);
                parts[*at].take(page, admitted);
            }
        }
    }
}

/// Asks the leaders about offsets above the end of a replica. Returns false if one is out of range.
async fn check_ranges(Broker { context, .. }: &Broker, parts: &mut [&mut Part]) -> bool {
    let doubtful = parts.iter_mut().filter(|part| {
        part.is_in_range.is_none() && part.bounds.as_ref().is_some_and(|bounds| part.next > bounds.end)
    });
    let checks = doubtful.take(REMOTE_READS_MAX).map(async |part| {
        let bounds = if Fault::OutOfRangeAtFollower.is_in(context.config.fault) {
            part.bounds.clone()
        } else {
            context.bounds(part.partition).await
        };
        part.is_in_range = bounds.map(|bounds| part.next <= bounds.end);
        part.is_in_range
    });
    !join_all(checks).await.contains(&Some(false))
}

/// Asks the leaders whether the removed offsets that the parts have passed had a record of their view.
async fn check_removals(Broker { context, .. }: &Broker, parts: &mut [&mut Part]) {
    let checks = parts.iter_mut().filter(|part| part.skipped > 0).map(async |part| {
        let partition = part.partition;
        match context.ask_hub(|reply| KafkaRequest::Removals(partition, reply)).await {
            Some(last) if last.get(&part.view.created).is_some_and(|last| part.from <= *last) => {
                part.is_in_range = Some(false);
            }
            Some(_) => {}
            // The client asks again, instead of passing a loss unawares.
            None => part.bounds = None,
        }
    });
    join_all(checks).await;
}

/// Adds the marker or remembers the gap, if the client may still read the view.
fn finish(
    Broker { context, .. }: &Broker,
    name: &str,
    created: u64,
    part: &mut Part,
    gaps: &mut Gaps,
) -> Result<(), ErrorCode> {
    if part.is_in_range == Some(false) {
        return Err(ErrorCode::OffsetOutOfRange);
    }
    if part.bounds.is_none() || part.view.created != created {
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    if !part.has_markers {
        gaps.remember(name, &part.view, part.partition, part.position..part.next);
    } else if part.next > part.position {
        let last = part.next - u64::from(!Fault::MarkerTooFar.is_in(context.config.fault));
        part.batches.push(marker(last, date_of(context.group_time())));
    }
    if part.records + part.skipped > 0 {
        count_fetched(name, part.records, part.bytes() as u64, part.skipped);
    }
    Ok(())
}

fn encode_partition(out: &mut Encoder, part: Result<Box<Part>, ErrorCode>, is_alone: bool) -> &mut Encoder {
    let (error, part) = (part.as_ref().err().copied(), part.ok());
    let bounds = part.as_ref().and_then(|part| part.shown_bounds(is_alone));
    let (start, end) = bounds.map(|bounds| (bounds.start, bounds.end)).unzip();
    // High watermark and last stable offset are the same. There is no aborted transaction, and no preferred replica.
    out.error(error).offset(end).offset(end).since(5).offset(start).empty_array().since(11).i32(-1);
    out.i32(part.as_ref().map_or(0, |part| part.bytes() as i32));
    part.iter().flat_map(|part| &part.batches).fold(out, |out, batch| out.raw(&[batch]))
}
