//! Other replicas of the group, as their messages show them.

use std::collections::BTreeMap;

use crate::group::Contacts;
use crate::id::{Index, NodeId, ReplicaId};
use crate::message::SenderInfo;

/// Replicas that have sent a message lately, members or not, because a replica that lags does not know the
/// present members.
pub(super) struct Peers {
    by_id: BTreeMap<ReplicaId, Peer>,
    /// Ticks of silence after which a replica counts as down.
    silent_ticks_max: u32,
    /// Index up to which every voter has the log on disk, as far as this replica knows.
    pub(super) stored_by_all: Index,
}

struct Peer {
    node: Option<NodeId>,
    /// Ticks since its last message.
    silent_ticks: u32,
    /// Messages in a row that reported a whole history.
    whole_messages: u32,
}

impl Peers {
    pub(super) fn new(silent_ticks_max: u32) -> Self {
        Self { by_id: BTreeMap::new(), silent_ticks_max, stored_by_all: Index::default() }
    }

    /// Notes a message from a replica.
    pub(super) fn heard_from(&mut self, replica: ReplicaId, sender: SenderInfo) {
        self.stored_by_all = self.stored_by_all.max(sender.stored_by_all);
        let peer =
            self.by_id.entry(replica).or_insert(Peer { node: None, silent_ticks: 0, whole_messages: 0 });
        peer.node = sender.node.or(peer.node);
        peer.silent_ticks = 0;
        peer.whole_messages = if sender.history_whole { peer.whole_messages.saturating_add(1) } else { 0 };
        if self.by_id.len() > PEERS_MAX {
            let longest =
                self.by_id.iter().max_by_key(|(_, peer)| peer.silent_ticks).map(|(replica, _)| *replica);
            longest.map(|replica| self.by_id.remove(&replica));
        }
    }

    /// Adds replicas that are known, and have not sent a message lately.
    pub(super) fn add_contacts(&mut self, contacts: &Contacts) {
        for (replica, node) in contacts {
            let peer = Peer { node: Some(*node), silent_ticks: u32::MAX, whole_messages: 0 };
            self.by_id.entry(*replica).or_insert(peer);
        }
    }

    pub(super) fn tick(&mut self) {
        self.by_id.values_mut().for_each(|peer| peer.silent_ticks = peer.silent_ticks.saturating_add(1));
    }

    /// Whether a replica has sent a message within the last election timeout.
    pub(super) fn is_active(&self, replica: ReplicaId) -> bool {
        self.by_id.get(&replica).is_some_and(|peer| peer.silent_ticks <= self.silent_ticks_max)
    }

    /// Whether a replica has the whole history; `None` if it has sent no message. Several messages in a row
    /// have to report it, because one may be old and delayed.
    pub(super) fn is_history_whole(&self, replica: ReplicaId) -> Option<bool> {
        self.by_id.get(&replica).map(|peer| peer.whole_messages >= WHOLE_MIN)
    }

    /// All replicas whose node is known, with the node.
    pub(super) fn nodes(&self) -> impl Iterator<Item = (ReplicaId, NodeId)> {
        self.by_id.iter().filter_map(|(replica, peer)| Some((*replica, peer.node?)))
    }

    /// Node of a replica, if it is known.
    pub(super) fn node(&self, replica: ReplicaId) -> Option<NodeId> {
        self.by_id.get(&replica)?.node
    }
}

/// Limit of replicas. Every node has one of the meta group, and every founder at first one of each group. A member that is
/// forgotten seems to lack history, which stops all changes of voters.
const PEERS_MAX: usize = 1_024;
/// Messages in a row that have to report a whole history. An answer to an append and one to a heartbeat may
/// be outdated.
const WHOLE_MIN: u32 = 3;
