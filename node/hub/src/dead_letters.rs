//! The dead letters that are owed: questions to their partitions, their release, and their count for the other threads.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_node_base::routing::Partition;
use holdfast_node_channel::dead_letters::LetterUsage;
use holdfast_node_channel::query::dead_letters::{LetterOffsets, LetterQuery, OwedOffsets};
use holdfast_node_state::partition::CommandKind;
use holdfast_node_state::partition::dead_letters::{LetterCount, ReleaseLetters};

use crate::Hub;
use crate::groups::table::Groups;
use crate::peers::leader_queries::{LeaderQuery, QueryOrigin, ask_all};
use crate::proposals::on_commit::OnCommit;

/// Time that the leaders have to answer.
const ANSWER_MAX: Duration = Duration::from_secs(3);

/// What this node has to do about dead letters.
#[derive(Debug, Default)]
pub(crate) struct DeadLetters {
    /// They are released at the next tick. A subscriber that takes many thus costs few entries.
    released: LetterOffsets,
    due_at: Duration,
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
        OwedOffsets { offsets: self.offsets, log_start }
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
    hub.shared.dead_letters.set(LetterUsage::new(count_letters(&hub.groups), disk_bytes));
}

/// The owed letters of all partitions, by source.
fn count_letters(groups: &Groups) -> BTreeMap<String, LetterCount> {
    let mut sums: BTreeMap<String, LetterCount> = BTreeMap::new();
    let mut add = |source: &str, count: LetterCount| {
        let sum = sums.entry(source.to_owned()).or_default();
        sum.letters += count.letters;
        sum.bytes += count.bytes;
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
