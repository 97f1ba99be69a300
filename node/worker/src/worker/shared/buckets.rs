//! The member for each key of a shared subscription whose strategy has one: the topic or the publisher.
//!
//! Invariant: a bucket of keys moves to another member only when no connected one has an unfinished message of it.

use std::collections::BTreeMap;
use std::hash::Hasher;
use std::sync::Arc;

use holdfast_node_base::message::Record;
use holdfast_node_base::strategy::SharedStrategy;
use holdfast_node_channel::share_policy::is_by_publisher;
use siphasher::sip::SipHasher13;

use super::held::HeldMessages;
use super::members::Members;
use super::unfinished::HeldBy;

pub(super) const BUCKETS: u64 = 1_024;

/// The keys of one shared subscription.
#[derive(Debug)]
pub(super) struct Buckets {
    pub(super) strategy: SharedStrategy,
    holders: BTreeMap<u16, Holder>,
    /// Bytes of QoS 0 that were assigned behind open commits since the last one was answered.
    pub(super) queued_qos0_bytes: usize,
}

#[derive(Debug)]
struct Holder {
    client_id: Arc<str>,
    /// Its index in this version of the members.
    at: usize,
    version: Option<u64>,
}

/// The member for a message, by its index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    Member(usize),
    /// The bucket waits for acknowledgements before it moves. QoS 0 does not, and goes to this member.
    Moving(usize),
}

/// The same on all nodes and in all versions.
fn hash(seed: u16, text: &str) -> u64 {
    let mut hasher = SipHasher13::new_with_keys(seed.into(), 0);
    hasher.write(text.as_bytes());
    hasher.finish()
}

pub(super) fn bucket_of(key: u64) -> u16 {
    (key % BUCKETS) as u16
}

impl Buckets {
    /// `None`: the strategy has no key.
    pub(super) fn new(strategy: SharedStrategy) -> Option<Self> {
        (strategy != SharedStrategy::RoundRobin).then_some(Self {
            strategy,
            holders: BTreeMap::new(),
            queued_qos0_bytes: 0,
        })
    }

    pub(super) fn is_by_publisher(&self) -> bool {
        is_by_publisher(self.strategy)
    }

    /// The hash of the ordering key of a message.
    pub(super) fn key(&self, record: &Record<'_>) -> u64 {
        if self.is_by_publisher() { record.publisher } else { hash(0, record.topic) }
    }

    /// `None`: there is no member.
    pub(super) fn choose(&mut self, key: u64, members: &Members, held: &HeldMessages) -> Option<Choice> {
        let bucket = bucket_of(key);
        let version = Some(members.version());
        let connected =
            |client_id: &str| members.named(client_id).filter(|at| members.get(*at).is_subscribed());
        let former = match self.holders.get(&bucket) {
            Some(holder) if holder.version == version => return Some(Choice::Member(holder.at)),
            holder => holder.and_then(|holder| connected(&holder.client_id)),
        };
        // Rendezvous hashing: a member that comes or goes moves only its own buckets.
        let at = former
            .filter(|_| self.strategy == SharedStrategy::Sticky)
            .or_else(|| members.highest(|client_id| hash(bucket, client_id)))?;
        if is_held_elsewhere(bucket, at, members, held) {
            return Some(Choice::Moving(former.unwrap_or(at)));
        }
        self.holders.insert(
            bucket,
            Holder { client_id: Arc::clone(&members.get(at).session.client_id), at, version },
        );
        Some(Choice::Member(at))
    }

    /// Whether a message may go to the member at an index, although its bucket may belong to another one.
    pub(super) fn admit_at(&mut self, key: u64, at: usize, members: &Members, held: &HeldMessages) -> bool {
        let bucket = bucket_of(key);
        // The next message of the bucket has to look for this one.
        self.holders.entry(bucket).and_modify(|holder| holder.version = None);
        !is_held_elsewhere(bucket, at, members, held)
    }
}

/// Whether a connected member other than that at an index may have an unfinished message of a bucket.
fn is_held_elsewhere(bucket: u16, at: usize, members: &Members, held: &HeldMessages) -> bool {
    // A message of an earlier dispatcher may have any key, until its record is read.
    let is_of_bucket = |by: &HeldBy| by.message.key.is_none_or(|key| bucket_of(key) == bucket);
    held.any(|by| is_of_bucket(by) && members.named(&by.session.client_id).is_some_and(|other| other != at))
}
