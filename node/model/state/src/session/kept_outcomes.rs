//! Outcomes that a session group keeps until their proposer has received them (Raft thesis, section 6.3).
//!
//! They are replicated state, so each leader answers a repeated proposal in the same way. `Done` is not kept, so most
//! entries add no row. Each entry says up to which sequence its proposer has the outcomes.

use std::collections::BTreeMap;

use holdfast_log::Proposer;
use prost::Message;

use super::op::ShareJoin;
use super::outcome::Outcome;
use super::record::Owner;
use crate::changes::Changes;

/// First byte of a key. Node, boot and sequence follow, big endian.
const KEY_TAG: u8 = b'O';

/// The kept outcomes of one session group.
#[derive(Debug, Default, PartialEq)]
pub struct KeptOutcomes {
    /// By node, boot and sequence of the proposal.
    entries: BTreeMap<[u64; 3], EntryOutcomes>,
}

/// The kept outcomes of one entry.
#[derive(Clone, PartialEq, prost::Message)]
pub struct EntryOutcomes {
    /// Sequence of the proposal.
    #[prost(uint64, tag = "1")]
    pub sequence: u64,
    /// By position of the operation in the entry.
    #[prost(btree_map = "uint64, message", tag = "2")]
    outcomes: BTreeMap<u64, StoredOutcome>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct StoredOutcome {
    /// `None`: stale.
    #[prost(oneof = "StoredKind", tags = "1, 2, 3, 6")]
    kind: Option<StoredKind>,
    #[prost(message, optional, tag = "4")]
    owner: Option<Owner>,
    #[prost(message, optional, boxed, tag = "5")]
    join: Option<Box<ShareJoin>>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum StoredKind {
    #[prost(message, tag = "1")]
    SessionRemoved(()),
    /// JSON of a `SubscriptionOutcome`.
    #[prost(string, tag = "2")]
    Subscription(String),
    /// JSON of an `AccessOutcome`.
    #[prost(string, tag = "3")]
    Access(String),
    #[prost(message, tag = "6")]
    ShardJoined(()),
}

impl StoredOutcome {
    /// `None`: the proposer regards the operation as done. The details concern only the leader.
    fn new(outcome: &Outcome) -> Option<Self> {
        let of = |kind| Self { kind: Some(kind), ..Self::default() };
        Some(match outcome {
            Outcome::Done | Outcome::Attached | Outcome::WillsPublished(_) => return None,
            Outcome::Stale | Outcome::OwnedByAnother => Self::default(),
            Outcome::SessionRemoved(owner) => Self { owner: *owner, ..of(StoredKind::SessionRemoved(())) },
            Outcome::Subscription(outcome, join) => {
                Self { join: join.clone(), ..of(StoredKind::Subscription(json(outcome))) }
            }
            Outcome::ShardJoined(join) => {
                Self { join: Some(join.clone()), ..of(StoredKind::ShardJoined(())) }
            }
            Outcome::Access(outcome) => of(StoredKind::Access(json(outcome))),
        })
    }

    /// `None`: the operation was stale, or its outcome cannot be read.
    fn outcome(&self) -> Option<Outcome> {
        Some(match self.kind.as_ref()? {
            StoredKind::SessionRemoved(()) => Outcome::SessionRemoved(self.owner),
            StoredKind::Subscription(json) => {
                Outcome::Subscription(serde_json::from_str(json).ok()?, self.join.clone())
            }
            StoredKind::ShardJoined(()) => Outcome::ShardJoined(self.join.clone()?),
            StoredKind::Access(json) => Outcome::Access(serde_json::from_str(json).ok()?),
        })
    }
}

impl EntryOutcomes {
    /// Outcome of the operation at this position in the entry.
    pub fn outcome(&self, ordinal: usize) -> Outcome {
        let stored = self.outcomes.get(&(ordinal as u64));
        stored.map_or(Outcome::Done, |stored| stored.outcome().unwrap_or(Outcome::Stale))
    }
}

impl KeptOutcomes {
    /// Whether a key of derived state belongs to this table.
    pub fn has_key(key: &[u8]) -> bool {
        key.first() == Some(&KEY_TAG)
    }

    /// Loads a row. Returns `false` if it is damaged.
    pub fn load(&mut self, key: &[u8], value: &[u8]) -> bool {
        let numbers = key.get(1..).unwrap_or_default().as_chunks();
        let ((&[node, boot, sequence], []), Ok(entry)) = (numbers, EntryOutcomes::decode(value)) else {
            return false;
        };
        self.entries.insert([node, boot, sequence].map(u64::from_be_bytes), entry);
        true
    }

    /// Removes the outcomes of the proposer up to the sequence `received`, and those of its earlier boots.
    pub fn remove_received(&mut self, by: Proposer, received: u64, changes: &mut Changes) {
        if self.entries.is_empty() {
            return;
        }
        let (node, boot) = (by.node.get(), by.boot.get());
        for (id, _) in self.entries.extract_if([node, 0, 0]..=[node, boot, received], |_, _| true) {
            changes.delete(key(id));
        }
    }

    /// Keeps the outcomes of an entry.
    pub fn keep<'a>(
        &mut self,
        by: Proposer,
        outcomes: impl Iterator<Item = &'a Outcome>,
        changes: &mut Changes,
    ) {
        let stored =
            (0..).zip(outcomes).filter_map(|(ordinal, one)| Some((ordinal, StoredOutcome::new(one)?)));
        let entry = EntryOutcomes { sequence: by.sequence.get(), outcomes: stored.collect() };
        if !entry.outcomes.is_empty() {
            let id = [by.node.get(), by.boot.get(), entry.sequence];
            changes.put(key(id), &entry);
            self.entries.insert(id, entry);
        }
    }

    /// The outcomes of a proposal, and of the earlier ones of its boot.
    pub fn through(&self, last: Proposer) -> Vec<EntryOutcomes> {
        let (node, boot) = (last.node.get(), last.boot.get());
        let entries = self.entries.range([node, boot, 0]..=[node, boot, last.sequence.get()]);
        entries.map(|(_, entry)| entry.clone()).collect()
    }
}

fn key(id: [u64; 3]) -> Vec<u8> {
    [KEY_TAG].into_iter().chain(id.into_iter().flat_map(u64::to_be_bytes)).collect()
}

fn json(outcome: &impl serde::Serialize) -> String {
    serde_json::to_string(outcome).expect("an outcome consists of names and numbers")
}

#[cfg(test)]
mod tests {
    use holdfast_log::{BootEpoch, NodeId, Sequence};

    use super::*;
    use crate::access::AccessOutcome;
    use crate::session::op::SubscriptionOutcome;

    fn by(node: u64, boot: u64, sequence: u64) -> Proposer {
        Proposer { node: NodeId::new(node), boot: BootEpoch::new(boot), sequence: Sequence::new(sequence) }
    }

    #[test]
    fn a_repeated_proposal_gets_the_same_result() {
        let outcomes = [
            Outcome::Stale,
            Outcome::Done,
            Outcome::SessionRemoved(Some(Owner::default())),
            Outcome::Subscription(SubscriptionOutcome::ConnectedTo(3), Some(Box::default())),
            Outcome::Access(AccessOutcome::OtherVersion { name: "ann".into(), found: Some(4) }),
        ];
        let (mut first, mut changes) = (KeptOutcomes::default(), Changes::default());
        first.keep(by(2, 1, 7), outcomes.iter(), &mut changes);
        let mut restarted = KeptOutcomes::default();
        for (key, value) in changes.rows {
            let value = value.expect("nothing is deleted");
            assert!(!restarted.load(&key[..20], &value) && restarted.load(&key, &value));
        }
        for leader in [first, restarted] {
            let entry = leader.through(by(2, 1, 8)).remove(0);
            assert_eq!([0, 1, 2, 3, 4].map(|ordinal| entry.outcome(ordinal)), outcomes);
        }
    }

    #[test]
    fn outcomes_are_kept_until_their_proposer_has_them() {
        let (mut kept, mut changes) = (KeptOutcomes::default(), Changes::default());
        kept.keep(by(2, 1, 1), [Outcome::Done].iter(), &mut changes);
        assert!(changes.rows.is_empty());
        for by in [by(1, 1, 1), by(2, 1, 9), by(2, 2, 1), by(2, 2, 2)] {
            kept.keep(by, [Outcome::Stale].iter(), &mut changes);
        }
        kept.remove_received(by(2, 2, 3), 1, &mut changes);
        assert_eq!(Vec::from_iter(kept.entries.into_keys()), [[1, 1, 1], [2, 2, 2]]);
    }
}
