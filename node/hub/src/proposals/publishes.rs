//! Publishes of the workers: the hub proposes them, or refuses them while there is too little disk space.
//!
//! A record whose token is in the log is not refused: its client would send it again as a new message. The leader is
//! asked for the tokens, because a local replica may lag. Later batches of the partition wait for the answer.
//!
//! A refused QoS 0 message with RETAIN deletes the older retained message, and its worker delivers it when that is committed.
//! The same query finds the topics that have one, so a topic that is published again and again costs the reserve one deletion.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

use holdfast_node_base::fault::Fault;
use holdfast_node_base::message::{Record, Token};
use holdfast_node_base::routing::Partition;
use holdfast_node_base::topic::is_reserved;
use holdfast_node_channel::PublishBatch;
use holdfast_node_state::partition::PartitionState;

use super::queue::reversed;
use crate::Hub;
use crate::peers::leader_queries::{self, LeaderQuery, QueryOrigin};

/// Time after which a query for tokens begins anew.
const TOKENS_TIMEOUT: Duration = Duration::from_secs(5);

/// Asks which tokens and retained messages a partition has stored.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct FindStored {
    /// The three fields of each [`Token`], one token after the other.
    #[prost(uint64, repeated, tag = "1")]
    fields: Vec<u64>,
    /// Topics that may have a retained message.
    #[prost(string, repeated, tag = "2")]
    topics: Vec<String>,
}

/// Answer to [`FindStored`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct FoundStored {
    /// For each token, whether it is stored.
    #[prost(bool, repeated, tag = "1")]
    stored: Vec<bool>,
    /// Those of the topics that have a retained message.
    #[prost(string, repeated, tag = "2")]
    retained: Vec<String>,
}

impl FindStored {
    fn of(batch: &PublishBatch) -> Self {
        if !batch.records.flags().stateful() {
            return Self::default();
        }
        let tokens = batch.records.records().filter_map(|record| record.token);
        let topics: BTreeSet<&str> = replacing_records(batch).map(|record| record.topic).collect();
        Self {
            fields: tokens.flat_map(|token| [token.incarnation, token.token, token.lowest_open]).collect(),
            topics: topics.into_iter().map(str::to_owned).collect(),
        }
    }

    /// Looks the tokens and topics up in this node's replica.
    fn find(mut self, partition: &PartitionState) -> FoundStored {
        let stored = |&[incarnation, token, lowest_open]: &[u64; 3]| {
            partition.is_repeated(Token { incarnation, token, lowest_open })
        };
        self.topics.retain(|topic| partition.retained(topic).is_some());
        FoundStored { stored: self.fields.as_chunks().0.iter().map(stored).collect(), retained: self.topics }
    }
}

impl LeaderQuery for FindStored {
    const KIND: u32 = 41;
    type Answer = FoundStored;

    fn answer(self, origin: QueryOrigin, hub: &mut Hub) -> FoundStored {
        let found = Partition::of_group(origin.group)
            .map(|partition| self.find(&hub.groups.machines.partitions[partition.index()]));
        found.unwrap_or_default()
    }
}

/// Asks partitions for tokens. `then` gets the identities of those that one of them has stored, or `None` if a leader is silent.
pub(crate) fn find_stored_tokens(
    hub: &mut Hub,
    tokens: BTreeMap<Partition, Vec<Token>>,
    then: impl FnOnce(&mut Hub, Option<HashSet<(u64, u64)>>) + Send + 'static,
) {
    if tokens.is_empty() {
        return then(hub, Some(HashSet::new()));
    }
    let query = |(partition, tokens): (&Partition, &Vec<Token>)| {
        let fields = tokens.iter().flat_map(|token| [token.incarnation, token.token, token.lowest_open]);
        (partition.group(), FindStored { fields: fields.collect(), topics: Vec::new() })
    };
    let queries = tokens.iter().map(query).collect();
    leader_queries::ask_all(hub, queries, TOKENS_TIMEOUT, move |hub, answers: Option<Vec<FoundStored>>| {
        let stored = answers.map(|answers| {
            let found = tokens
                .into_values()
                .zip(answers)
                .flat_map(|(tokens, found)| tokens.into_iter().zip(found.stored));
            found.filter(|(_, is_stored)| *is_stored).map(|(token, _)| token.identity()).collect()
        });
        then(hub, stored);
    });
}

/// Proposes or refuses the publishes of a worker.
///
/// The worker has decided which, from what the hub had told it about the disks. It has ordered later messages by that decision, so
/// the decision holds even if a disk has become full or got room since.
pub(crate) fn accept(hub: &mut Hub, batch: PublishBatch) {
    let Some(serving) = hub.serving.as_mut().filter(|serving| serving.boot == batch.boot) else { return };
    let (proposals, fault) = (&mut serving.proposals, hub.groups.fault);
    // Only refusals wait for each other. A batch that is stored must be proposed in this turn, or the later messages of its clients
    // would not depend on it. Its worker has no unsettled refusal in this partition.
    if batch.refusals > 0 {
        return match proposals.deferred.get_mut(&batch.partition) {
            Some(deferred) => deferred.push(batch),
            None => refuse(hub, batch),
        };
    }
    let early = Fault::AckBeforeSync.is_in(fault)
        || Fault::AckAlone.is_in(fault) && hub.peers.connected_nodes().next().is_none();
    if early {
        return proposals.settle_early(batch, &hub.workers);
    }
    let batch = if Fault::ReverseBatch.is_in(fault) { reversed(batch) } else { batch };
    proposals.push_publishes(batch);
}

/// The messages of clients that end the older retained message of their topic, even if they are refused.
fn replacing_records(batch: &PublishBatch) -> impl Iterator<Item = Record<'_>> {
    batch.records.records().filter(|record| record.is_retained_qos0() && !is_reserved(record.topic))
}

fn refuse(hub: &mut Hub, batch: PublishBatch) {
    let Some(serving) = hub.serving.as_mut().filter(|serving| serving.boot == batch.boot) else { return };
    let mut query = FindStored::of(&batch);
    // The leader cannot know of a retained message that is still on its way, so any of the topics may have one.
    let has_open_batches = serving.proposals.has_open_batches(batch.partition);
    let assumed = if has_open_batches { std::mem::take(&mut query.topics) } else { Vec::new() };
    if query.fields.is_empty() && query.topics.is_empty() {
        return finish_refusal(hub, &batch, &FoundStored { stored: Vec::new(), retained: assumed });
    }
    serving.proposals.deferred.entry(batch.partition).or_default();
    leader_queries::ask(hub, batch.partition.group(), &query, TOKENS_TIMEOUT, |hub, found| match found {
        Some(mut found) => {
            found.retained.extend(assumed);
            finish_refusal(hub, &batch, &found);
        }
        None => refuse(hub, batch),
    });
}

fn finish_refusal(hub: &mut Hub, batch: &PublishBatch, found: &FoundStored) {
    let Some(serving) = hub.serving.as_mut().filter(|serving| serving.boot == batch.boot) else { return };
    let mut retained: BTreeSet<&str> = found.retained.iter().map(String::as_str).collect();
    for record in replacing_records(batch).filter(|record| retained.remove(record.topic)) {
        serving.proposals.push_deletion(batch.partition, &record);
    }
    serving.proposals.refuse_publishes(batch, &found.stored, &mut hub.workers);
    for batch in serving.proposals.deferred.remove(&batch.partition).unwrap_or_default() {
        accept(hub, batch);
    }
}
