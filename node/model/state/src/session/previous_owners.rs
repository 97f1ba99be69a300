//! Previous owners of sessions, whose messages may still be pending.
//!
//! An owner that lost its session continues until it learns of it. Its worker reports its end when none of its
//! messages is pending. Until then, or until its boot is closed, the owner is kept here, even if the session has
//! ended. The tokens of an ended session are removed from the partitions when no owner is left that can propose one
//! of them again.
//!
//! A previous owner cannot publish when its producer epoch is fenced. It stays on the list all the same: before its
//! node uses another epoch, it registers that here and then reads the list.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use super::key;
use super::outbox::ForgetTokens;
use super::outcome::Outcome;
use super::record::Owner;
use crate::changes::Changes;
use crate::producer::{HighestEpochs, ProducerEpoch};

/// Previous owners of one client id, and what waits for their end.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct PreviousOwners {
    /// Owners that have not released the session, as far as is known. Their epochs rise.
    #[prost(message, repeated, tag = "1")]
    pub(super) owners: Vec<PreviousOwner>,
    /// Ended sessions whose tokens are still kept.
    #[prost(message, repeated, tag = "2")]
    pub(super) ended: Vec<EndedSession>,
}

/// An owner that lost its session.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct PreviousOwner {
    /// The connection.
    #[prost(message, required, tag = "1")]
    pub owner: Owner,
    /// Epoch of the owner.
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    /// Number of the producer epoch that its node had registered when it lost the session.
    #[prost(uint32, tag = "3")]
    pub number: u32,
    /// An operator has removed or changed the session since, so the last window of this owner does not count.
    #[prost(bool, tag = "4")]
    pub by_operator: bool,
}

impl PreviousOwner {
    /// The last producer epoch under which its records are proposed.
    pub fn producer(self) -> ProducerEpoch {
        ProducerEpoch { node: self.owner.node, boot: self.owner.boot, number: self.number }
    }
}

/// A session that has ended.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct EndedSession {
    /// Incarnation of the session.
    #[prost(uint64, tag = "1")]
    pub(super) incarnation: u64,
    /// Epoch of its last owner.
    #[prost(uint64, tag = "2")]
    pub(super) epoch: u64,
    /// Partitions that may hold tokens of it.
    #[prost(uint32, repeated, tag = "3")]
    pub(super) partitions: Vec<u32>,
}

/// Previous owners of all client ids of a session group, and the producer epochs of the nodes.
#[derive(Debug, Default)]
pub struct OwnerHistory {
    clients: BTreeMap<String, PreviousOwners>,
    /// Node, boot and client id of the owners in `clients`.
    by_boot: BTreeSet<(u64, u64, String)>,
    /// Highest closed boot of each node.
    closed: BTreeMap<u64, u64>,
    registered: HighestEpochs,
    /// Producer epochs that all partitions refuse.
    fenced: HighestEpochs,
    /// Boots that were closed here while one of their owners could still publish.
    interrupted: HighestEpochs,
}

impl OwnerHistory {
    /// Whether no client id has a previous owner.
    pub(super) fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    /// Adds a stored row of a client id.
    pub(super) fn load(&mut self, client_id: &str, owners: PreviousOwners) {
        self.by_boot
            .extend(owners.owners.iter().map(|one| (one.owner.node, one.owner.boot, client_id.to_owned())));
        self.clients.insert(client_id.to_owned(), owners);
    }

    /// Adds a stored row of a closed boot.
    pub(super) fn load_closed(&mut self, node: u64, boot: u64) {
        self.closed.insert(node, boot);
    }

    /// Adds a stored row of a producer epoch. Returns `false` if it is none, or damaged.
    pub(super) fn load_producer(&mut self, key: &[u8], value: &[u8]) -> bool {
        match key.first() {
            Some(&key::REGISTERED) => self.registered.load(key, value),
            Some(&key::FENCED) => self.fenced.load(key, value),
            Some(&key::INTERRUPTED) => self.interrupted.load(key, value),
            _ => false,
        }
    }

    /// Previous owners of a client id.
    pub fn of(&self, client_id: &str) -> &[PreviousOwner] {
        self.clients.get(client_id).map_or(&[], |previous| &previous.owners)
    }

    /// Previous owners on a node whose boot is not closed, with their client ids.
    pub fn on_node(&self, node: u64) -> impl Iterator<Item = (&str, PreviousOwner)> {
        self.on_boots(node, self.first_open(node), u64::MAX).flat_map(move |(boot, id)| {
            let owners =
                self.of(id).iter().filter(move |one| (one.owner.node, one.owner.boot) == (node, boot));
            owners.map(move |one| (id, *one))
        })
    }

    fn first_open(&self, node: u64) -> u64 {
        self.closed.get(&node).map_or(0, |closed| closed.saturating_add(1))
    }

    /// Boot and client id of the previous owners on the boots `first` to `last` of a node.
    fn on_boots(&self, node: u64, first: u64, last: u64) -> impl Iterator<Item = (u64, &str)> {
        let from = self.by_boot.range((node, first, String::new())..);
        from.take_while(move |key| (key.0, key.1) <= (node, last)).map(|(_, boot, id)| (*boot, id.as_str()))
    }

    /// Up to `max` client ids with a previous owner whose boot is closed.
    pub(super) fn of_closed_boots(&self, max: usize) -> BTreeSet<String> {
        let all = self.closed.iter().flat_map(|(node, last)| self.on_boots(*node, 0, *last));
        all.take(max).map(|(_, id)| id.to_owned()).collect()
    }

    /// Whether a boot is closed in this group.
    pub fn is_closed(&self, node: u64, boot: u64) -> bool {
        self.closed.get(&node).is_some_and(|closed| boot <= *closed)
    }

    /// The highest producer epoch under which a boot may propose records.
    pub fn registered(&self, node: u64, boot: u64) -> ProducerEpoch {
        let first = ProducerEpoch::first(node, boot);
        self.registered.get(node).map_or(first, |epoch| epoch.clamp(first, ProducerEpoch::last(node, boot)))
    }

    /// Whether all partitions refuse a producer epoch.
    pub fn is_fenced(&self, producer: ProducerEpoch) -> bool {
        self.fenced.includes(producer)
    }

    /// Boots that are closed here, and of which some partition may still accept records of an owner.
    pub fn unfenced_boots(&self) -> impl Iterator<Item = ProducerEpoch> {
        self.interrupted.iter().filter(|boot| !self.is_fenced(*boot))
    }

    pub(super) fn register(&mut self, producer: ProducerEpoch, changes: &mut Changes) -> Outcome {
        if !self.is_closed(producer.node, producer.boot) {
            self.registered.raise_stored(key::REGISTERED, producer, changes);
        }
        Outcome::Done
    }

    pub(super) fn fence(&mut self, producer: ProducerEpoch, changes: &mut Changes) -> Outcome {
        self.fenced.raise_stored(key::FENCED, producer, changes);
        Outcome::Done
    }

    /// Notes that the end of a boot has removed owners.
    pub(super) fn interrupt(&mut self, node: u64, boot: u64, changes: &mut Changes) {
        if !self.is_fenced(self.registered(node, boot)) {
            self.interrupted.raise_stored(key::INTERRUPTED, ProducerEpoch::last(node, boot), changes);
        }
    }

    /// Whether the last window of a previous owner counts. After a fence it does not: a later owner may have used the
    /// session.
    pub(super) fn hands_over(&self, id: &str, epoch: u64) -> bool {
        self.of(id)
            .iter()
            .any(|one| one.epoch == epoch && !one.by_operator && !self.is_fenced(one.producer()))
    }

    /// Notes that an operator has removed or changed a session.
    pub(super) fn changed_by_operator(&mut self, id: &str, changes: &mut Changes) {
        if let Some(previous) = self.clients.get_mut(id) {
            previous.owners.iter_mut().for_each(|one| one.by_operator = true);
            changes.put(key::past(id), previous);
        }
    }

    /// Adds an owner that lost its session and may not know it.
    pub(super) fn add(&mut self, id: &str, owner: Owner, epoch: u64, changes: &mut Changes) {
        if self.is_closed(owner.node, owner.boot) {
            return;
        }
        let number = self.registered(owner.node, owner.boot).number;
        self.by_boot.insert((owner.node, owner.boot, id.to_owned()));
        let previous = self.clients.entry(id.to_owned()).or_default();
        previous.owners.push(PreviousOwner { owner, epoch, number, by_operator: false });
        changes.put(key::past(id), previous);
    }

    /// Removes an owner whose messages are all settled. Returns the tokens that can be removed.
    pub(super) fn released(&mut self, id: &str, epoch: u64, changes: &mut Changes) -> Vec<ForgetTokens> {
        self.remove(id, &[epoch], changes)
    }

    /// The same for the owners whose boot is closed.
    pub(super) fn remove_closed(&mut self, id: &str, changes: &mut Changes) -> Vec<ForgetTokens> {
        let closed = self.of(id).iter().filter(|one| self.is_closed(one.owner.node, one.owner.boot));
        let epochs: Vec<u64> = closed.map(|one| one.epoch).collect();
        self.remove(id, &epochs, changes)
    }

    fn remove(&mut self, id: &str, epochs: &[u64], changes: &mut Changes) -> Vec<ForgetTokens> {
        let Some(previous) = self.clients.get_mut(id) else { return Vec::new() };
        let removed: Vec<_> = previous.owners.extract_if(.., |one| epochs.contains(&one.epoch)).collect();
        for PreviousOwner { owner, .. } in &removed {
            if !previous.owners.iter().any(|other| other.owner.has_boot_of(*owner)) {
                self.by_boot.remove(&(owner.node, owner.boot, id.to_owned()));
            }
        }
        if removed.is_empty() { Vec::new() } else { self.take_ended(id, changes) }
    }

    /// Closes the boots of a node: their owners can propose nothing more. The caller removes them.
    pub(super) fn close_boot(&mut self, node: u64, boot: u64, changes: &mut Changes) {
        if self.on_boots(node, self.first_open(node), boot).next().is_some() {
            self.interrupt(node, boot, changes);
        }
        if self.closed.get(&node).copied().unwrap_or_default() < boot {
            self.closed.insert(node, boot);
            changes.put_bytes(key::closed(node), boot.to_le_bytes().to_vec());
        }
    }

    /// Adds a session that has ended. Returns the tokens that can be removed.
    pub(super) fn session_ended(
        &mut self,
        id: &str,
        ended: EndedSession,
        changes: &mut Changes,
    ) -> Vec<ForgetTokens> {
        self.clients.entry(id.to_owned()).or_default().ended.push(ended);
        self.take_ended(id, changes)
    }

    /// Takes out the ended sessions that wait for no owner.
    fn take_ended(&mut self, id: &str, changes: &mut Changes) -> Vec<ForgetTokens> {
        let Some(previous) = self.clients.get_mut(id) else { return Vec::new() };
        let PreviousOwners { owners, ended } = previous;
        let waits = |ended: &EndedSession| owners.iter().any(|owner| owner.epoch <= ended.epoch);
        let (waiting, ready): (Vec<EndedSession>, Vec<EndedSession>) = ended.drain(..).partition(waits);
        *ended = waiting;
        if previous.owners.is_empty() && previous.ended.is_empty() {
            self.clients.remove(id);
            changes.delete(key::past(id));
        } else {
            changes.put(key::past(id), previous);
        }
        let tokens = ready.into_iter().flat_map(|EndedSession { incarnation, partitions, .. }| {
            partitions.into_iter().map(move |partition| ForgetTokens { incarnation, partition })
        });
        tokens.collect()
    }
}
