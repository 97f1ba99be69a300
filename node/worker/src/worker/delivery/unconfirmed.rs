//! The partitions in which the barrier of a resumed session has not passed, mostly because they have no leader. The session
//! goes on in the other partitions meanwhile.
//!
//! Invariant: a session gets nothing of such a partition. The tail and the local replica may be behind what the session has had, and
//! a router of QoS 0 may be a former leader.

use std::collections::BTreeMap;

use holdfast_node_base::routing::{Cover, Partition, Routing};
use holdfast_node_channel::{ConnectionKey, Request};
use holdfast_node_context::awaited::Awaited;

use crate::worker::connection::connections::Connections;

/// By slot. The session has a stalled lag in each one that it subscribes to. No list is empty.
#[derive(Debug, Default)]
pub(crate) struct UnconfirmedPartitions(BTreeMap<u32, Vec<Partition>>);

impl UnconfirmedPartitions {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn insert(&mut self, slot: u32, partition: Partition) {
        let partitions = self.0.entry(slot).or_default();
        if !partitions.contains(&partition) {
            partitions.push(partition);
        }
    }

    pub(super) fn remove(&mut self, slot: u32) {
        self.0.remove(&slot);
    }

    /// Those of a session.
    pub(crate) fn of(&self, slot: u32) -> &[Partition] {
        self.0.get(&slot).map_or(&[], Vec::as_slice)
    }

    /// Whether a topic lies in one of a session.
    #[inline(always)]
    pub(super) fn has_topic(&self, slot: u32, route: Routing, topic: &str) -> bool {
        !self.0.is_empty() && self.0.get(&slot).is_some_and(|all| all.contains(&route.partition(topic)))
    }

    /// Whether a session has a replay that reads one of them.
    pub(super) fn holds_up_replay(&self, conns: &mut Connections, slot: u32) -> bool {
        let route = conns.env.context.route;
        let Some(partitions) = self.0.get(&slot) else { return false };
        let Some(session) = conns.session_at(slot) else { return false };
        let mut covers =
            session.outbound.waiting().retained_replays.iter().map(|replay| route.covers(&replay.filter));
        covers.any(|cover| partitions.iter().any(|partition| cover.contains(*partition)))
    }

    /// Removes and returns those of a session that are no longer `open`.
    pub(super) fn take_passed(&mut self, slot: u32, open: &[Partition]) -> Vec<Partition> {
        let Some(partitions) = self.0.get_mut(&slot) else { return Vec::new() };
        let passed = partitions.extract_if(.., |partition| !open.contains(partition)).collect();
        if partitions.is_empty() {
            self.0.remove(&slot);
        }
        passed
    }

    /// The barrier has failed: asks for another one, if the session still needs it.
    pub(crate) fn ask_again(&self, conns: &mut Connections, key: ConnectionKey) {
        let Some(partitions) = conns.session(key).and(self.0.get(&key.slot)) else { return };
        let from = conns.env.reply_to(key, Awaited::Restore.tag());
        let covers = partitions.iter().copied().map(Cover::One).collect();
        conns.env.out.requests.push(Request::Barrier(from, covers));
    }
}
