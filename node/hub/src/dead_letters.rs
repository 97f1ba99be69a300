//! The dead letters that are owed: questions to their partitions, their release, their count, and the limit of the bounded ones.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_node_base::routing::Partition;
use holdfast_node_channel::dead_letters::LetterUsage;
use holdfast_node_channel::query::dead_letters::{LetterOffsets, LetterQuery, OwedOffsets};
use holdfast_node_retention::fair_share;
use holdfast_node_state::partition::CommandKind;
use holdfast_node_state::partition::dead_letters::{LetterCount, ReleaseLetters};

use crate::Hub;
use crate::groups::table::Groups;
use crate::peers::leader_queries::{LeaderQuery, QueryOrigin, ask_all};
use crate::proposals::on_commit::OnCommit;

/// Time that the leaders have to answer.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// Time for which the bounded letters exceed their room before the oldest go. Meanwhile all nodes count the last release.
const OVERFLOW_TIME: Duration = Duration::from_secs(3);
/// Sources of bounded letters, at most. Clients choose their names, and the status of each node lists them.
const BOUNDED_SOURCES_MAX: usize = 2_048;

/// What this node has to do about dead letters.
#[derive(Debug, Default)]
pub(crate) struct DeadLetters {
    /// They are released at the next tick. A subscriber that takes many thus costs few entries.
    released: LetterOffsets,
    due_at: Duration,
    /// The time at which the oldest bounded letters go, if their room is still exceeded then.
    evict_at: Duration,
}

/// Asks a partition which of its dead letters are owed.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct FindOwedLetters {
    #[prost(uint64, repeated, tag = "1")]
    offsets: Vec<u64>,
}

impl LeaderQuery for FindOwedLetters {
    const KIND: u32 = 97;
    type Answer = OwedOffsets;

    fn answer(mut self, QueryOrigin { group, .. }: QueryOrigin, hub: &mut Hub) -> OwedOffsets {
        let Some(partition) = Partition::of_group(group) else { return OwedOffsets::default() };
        let owed = &hub.groups.machines.partitions[partition.index()].dead_letters;
        self.offsets.retain(|offset| owed.contains(*offset));
        let log_start = hub.groups.reader.log_start(group).map_or(0, |start| start.get());
        let lowest_open = owed.iter().next().map_or(log_start, |(oldest, _)| oldest.min(log_start));
        OwedOffsets { offsets: self.offsets, log_start, lowest_open }
    }
}

/// Answers a query. The receiver of a reply may have given up.
pub(crate) fn answer(hub: &mut Hub, query: LetterQuery) {
    match query {
        LetterQuery::FindOwed(letters, reply) => {
            let partitions: Vec<Partition> = letters.keys().copied().collect();
            let queries = letters
                .into_iter()
                .map(|(partition, offsets)| (partition.group(), FindOwedLetters { offsets }));
            ask_all(hub, queries.collect(), ANSWER_MAX, |_, answers| {
                if let Some(answers) = answers {
                    drop(reply.send(partitions.into_iter().zip(answers).collect()));
                }
            });
        }
        LetterQuery::Release(partition, offsets) => {
            hub.dead_letters.released.entry(partition).or_default().extend(offsets);
        }
    }
}

/// Proposes the releases and renews the count, once in each tick.
pub(crate) fn advance(hub: &mut Hub, now: Duration) {
    if now < hub.dead_letters.due_at {
        return;
    }
    hub.dead_letters.due_at = now + crate::TICK;
    for (partition, offsets) in std::mem::take(&mut hub.dead_letters.released) {
        let Some(serving) = &mut hub.serving else { break };
        let command = CommandKind::ReleaseLetters(ReleaseLetters { offsets, source: None });
        serving.proposals.push_command(partition, command, OnCommit::Nothing);
        hub.workers.wake_hub();
    }
    let disk_bytes = hub.maintenance.space.size(&hub.maintenance.limits).unwrap_or(u64::MAX);
    let mut usage = LetterUsage::new(count_letters(&hub.groups), disk_bytes);
    let limits = bounded_limits(&usage);
    if limits.is_empty() || now >= hub.dead_letters.evict_at {
        hub.dead_letters.evict_at = now + OVERFLOW_TIME;
        evict(hub, &usage, &limits);
    }
    let before = hub.shared.dead_letters.get();
    let overflowed = before.overflowed.iter().filter(|source| usage.sources.contains_key(*source));
    usage.overflowed = overflowed.cloned().chain(limits.into_keys()).collect();
    if !usage.sources.is_empty() {
        hub.shared.expects_dead_letters.store(true, Ordering::Release);
    }
    hub.shared.dead_letters.set(usage);
}

/// The bounded bytes that the sources may keep which have too many. The largest give way first.
fn bounded_limits(usage: &LetterUsage) -> BTreeMap<String, u64> {
    let sizes = usage.sources.iter().map(|(source, count)| (count.bounded_bytes, source));
    let mut sizes: Vec<_> = sizes.filter(|(bytes, _)| *bytes > 0).collect();
    sizes.sort_unstable_by(|one, other| other.cmp(one));
    let share = fair_share(sizes.iter().map(|(bytes, _)| *bytes).collect(), usage.bounded_room_bytes());
    let limit = |(rank, (bytes, source)): (usize, (u64, &String))| {
        let bytes_max = if rank < BOUNDED_SOURCES_MAX { share? } else { 0 };
        (bytes > bytes_max).then(|| (source.clone(), bytes_max))
    };
    sizes.into_iter().enumerate().filter_map(limit).collect()
}

/// Releases the oldest bounded letters in the partitions that this node leads. Each keeps the same fraction of a source.
fn evict(hub: &mut Hub, usage: &LetterUsage, limits: &BTreeMap<String, u64>) {
    let bytes_max = |source: &str, bytes: u64| {
        let fraction = |limit: &u64| *limit as f64 / usage.sources[source].bounded_bytes as f64;
        limits.get(source).map_or(bytes, |limit| (bytes as f64 * fraction(limit)) as u64)
    };
    let led = hub.groups.led().filter_map(|(group, _)| Partition::of_group(group));
    for partition in led.filter(|_| !limits.is_empty()) {
        let offsets = hub.groups.machines.partitions[partition.index()].dead_letters.surplus(bytes_max);
        if !offsets.is_empty() {
            tracing::warn!(%partition, letters = offsets.len(), "the oldest dead letters of clients are given up: their room is full");
            hub.dead_letters.released.entry(partition).or_default().extend(offsets);
        }
    }
}

/// The owed letters of all partitions, by source.
fn count_letters(groups: &Groups) -> BTreeMap<String, LetterCount> {
    let mut sums: BTreeMap<String, LetterCount> = BTreeMap::new();
    let mut add = |source: &str, count: LetterCount| {
        let sum = sums.entry(source.to_owned()).or_default();
        sum.letters += count.letters;
        sum.bytes += count.bytes;
        sum.bounded_bytes += count.bounded_bytes;
    };
    for partition in groups.route.all_partitions() {
        // The report of a leader is up to two seconds older than a replica.
        if groups.is_local(partition.group()) {
            let owed = &groups.machines.partitions[partition.index()].dead_letters;
            owed.counts().for_each(|(source, count)| add(source, count));
        } else {
            let reported = &groups.retention[partition.index()].dead_letters;
            reported.iter().for_each(|(source, count)| add(source, *count));
        }
    }
    sums
}
