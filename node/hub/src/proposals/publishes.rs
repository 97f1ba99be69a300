//! Publishes of the workers: the hub proposes them, or refuses them while there is too little disk space.
//!
//! A record whose token is in the log is not refused: its client would send it again as a new message. The leader is
//! asked for the tokens, because a local replica may lag. Later batches of the partition wait for the answer.

use std::time::Duration;

use holdfast_node_base::fault::Fault;
use holdfast_node_base::message::Token;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::PublishBatch;
use holdfast_node_state::partition::PartitionState;

use super::queue::reversed;
use crate::Hub;
use crate::peers::leader_queries::{self, LeaderQuery, QueryOrigin};

/// Time after which a query for tokens begins anew.
const TOKENS_TIMEOUT: Duration = Duration::from_secs(5);

/// Asks which tokens a partition has stored.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct FindTokens {
    /// The three fields of each [`Token`], one token after the other.
    #[prost(uint64, repeated, tag = "1")]
    fields: Vec<u64>,
}

/// Answer to [`FindTokens`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct FoundTokens {
    /// For each token, whether it is stored.
    #[prost(bool, repeated, tag = "1")]
    stored: Vec<bool>,
}

impl FindTokens {
    fn of(batch: &PublishBatch) -> Self {
        if !batch.records.flags().stateful() {
            return Self::default();
        }
        let tokens = batch.records.records().filter_map(|record| record.token);
        Self {
            fields: tokens.flat_map(|token| [token.incarnation, token.token, token.lowest_open]).collect(),
        }
    }

    /// Looks the tokens up in this node's replica.
    fn find(&self, partition: &PartitionState) -> Vec<bool> {
        let stored = |&[incarnation, token, lowest_open]: &[u64; 3]| {
            partition.is_repeated(Token { incarnation, token, lowest_open })
        };
        self.fields.as_chunks().0.iter().map(stored).collect()
    }
}

impl LeaderQuery for FindTokens {
    const KIND: u32 = 41;
    type Answer = FoundTokens;

    fn answer(self, origin: QueryOrigin, hub: &mut Hub) -> FoundTokens {
        let stored = Partition::of_group(origin.group)
            .map(|partition| self.find(&hub.groups.machines.partitions[partition.index()]));
        FoundTokens { stored: stored.unwrap_or_default() }
    }
}

/// Proposes or refuses the publishes of a worker.
///
/// Batches that a worker sent before it knew of the last refusal in their partition are refused too: its clients will send the refused
/// messages again, and later ones must not be stored before them.
pub(crate) fn accept(hub: &mut Hub, batch: PublishBatch) {
    let Some(serving) = hub.serving.as_mut().filter(|serving| serving.boot == batch.boot) else { return };
    let (proposals, fault) = (&mut serving.proposals, hub.groups.fault);
    if let Some(deferred) = proposals.deferred.get_mut(&batch.partition) {
        return deferred.push(batch);
    }
    if hub.maintenance.space.refuses(batch.partition.group())
        || batch.refusals < hub.workers.refusals(batch.worker, batch.partition)
    {
        return refuse(hub, batch);
    }
    let early = Fault::AckBeforeSync.is_in(fault)
        || Fault::AckAlone.is_in(fault) && hub.peers.connected_nodes().next().is_none();
    if early {
        return proposals.settle_early(batch, &hub.workers);
    }
    let batch = if Fault::ReverseBatch.is_in(fault) { reversed(batch) } else { batch };
    proposals.push_publishes(batch);
}

fn refuse(hub: &mut Hub, batch: PublishBatch) {
    let (query, group) = (FindTokens::of(&batch), batch.partition.group());
    if query.fields.is_empty() {
        return finish_refusal(hub, &batch, &[]);
    }
    let Some(serving) = hub.serving.as_mut().filter(|serving| serving.boot == batch.boot) else { return };
    serving.proposals.deferred.entry(batch.partition).or_default();
    leader_queries::ask(hub, group, &query, TOKENS_TIMEOUT, |hub, found| match found {
        Some(found) => finish_refusal(hub, &batch, &found.stored),
        None => refuse(hub, batch),
    });
}

fn finish_refusal(hub: &mut Hub, batch: &PublishBatch, stored: &[bool]) {
    let Some(serving) = hub.serving.as_mut().filter(|serving| serving.boot == batch.boot) else { return };
    serving.proposals.refuse_publishes(batch, stored, &mut hub.workers);
    for batch in serving.proposals.deferred.remove(&batch.partition).unwrap_or_default() {
        accept(hub, batch);
    }
}
