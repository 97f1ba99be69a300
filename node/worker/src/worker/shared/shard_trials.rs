//! Keeps a message that has come back alone at its member, although other shards of its subscription assign more.
//!
//! Such a message waits until the member has finished those of the other shards, and their new ones wait for it.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_node_base::share_shard::subscription_of;
use holdfast_node_channel::{Assign, ConnectionKey};
use holdfast_node_session::Outbound;
use holdfast_node_tail::origin::LogPosition;

use super::received::{position_of_assigned, unfinished};

/// The messages that each connection is to try alone, in the order in which they came.
#[derive(Debug, Default)]
pub(crate) struct ShardTrials(BTreeMap<ConnectionKey, Vec<Trial>>);

#[derive(Debug)]
struct Trial {
    shard: Arc<str>,
    position: LogPosition,
    /// Monotonic time, ms.
    until: u64,
}

impl ShardTrials {
    /// An assignment has arrived.
    #[inline]
    pub(crate) fn add(&mut self, assign: &Assign, now: u64) {
        if let Some(position) = position_of_assigned(assign).filter(|_| assign.alone_ms > 0) {
            let trial =
                Trial { shard: Arc::clone(&assign.share), position, until: now + u64::from(assign.alone_ms) };
            self.0.entry(assign.connection).or_default().push(trial);
        }
    }

    /// Forgets the trials of a connection that are finished, or whose time is over.
    #[inline]
    pub(crate) fn remove_ended(&mut self, key: ConnectionKey, outbound: &Outbound, now: u64) {
        let Some(trials) = self.0.get_mut(&key) else { return };
        trials.retain(|trial| {
            now < trial.until && unfinished(outbound).any(|one| one == (trial.position, &*trial.shard))
        });
        if trials.is_empty() {
            self.0.remove(&key);
        }
    }

    /// Whether an assignment has to wait. QoS 0 never does, because nothing would limit it.
    #[inline]
    pub(crate) fn holds_back(&self, assign: &Assign, outbound: &Outbound) -> bool {
        let Some(trials) = self.0.get(&assign.connection) else { return false };
        let Some(position) = position_of_assigned(assign) else { return false };
        let is_same_subscription = |shard: &str| subscription_of(shard) == subscription_of(&assign.share);
        let Some(first) = trials.iter().find(|trial| is_same_subscription(&trial.shard)) else {
            return false;
        };
        let mut open = outbound.flights().filter(|flight| flight.unrecorded_outcome().is_none());
        first.position != position
            || open.any(|flight| flight.share.as_deref().is_some_and(is_same_subscription))
    }

    /// The connections that have to look again from time to time.
    pub(crate) fn connections(&self) -> impl Iterator<Item = ConnectionKey> {
        self.0.keys().copied()
    }

    /// The connection ends.
    pub(super) fn remove_connection(&mut self, key: ConnectionKey) {
        self.0.remove(&key);
    }
}
