//! The member for each key of a shared subscription whose strategy has one: the topic or the publisher.
//!
//! Invariant: a bucket of keys moves to another member only when no connected one has an unfinished message of it.

use std::collections::BTreeMap;
use std::hash::Hasher;
use std::sync::Arc;

use holdfast_log::Entry;
use holdfast_node_base::message::Record;
use holdfast_node_base::strategy::SharedStrategy;
use siphasher::sip::SipHasher13;

use super::members::{HeldBy, Members};
use crate::worker::tail::origin::{LogPosition, LogRecord};

const BUCKETS: u64 = 1_024;

/// The keys of one shared subscription.
#[derive(Debug)]
pub(super) struct Buckets {
    strategy: SharedStrategy,
    holders: BTreeMap<u16, Holder>,
    /// The unfinished messages that this dispatcher has assigned.
    assigned: BTreeMap<LogPosition, KeyedMessage>,
    last_number: u64,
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

#[derive(Debug)]
pub(super) struct KeyedMessage {
    bucket: u16,
    /// Counts first assignments; 0: an earlier dispatcher has made it.
    pub(super) number: u64,
    pub(super) entry: Arc<Entry>,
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

impl Buckets {
    /// `None`: the strategy has no key.
    pub(super) fn new(strategy: SharedStrategy) -> Option<Self> {
        let (holders, assigned) = Default::default();
        (strategy != SharedStrategy::RoundRobin).then_some(Self {
            strategy,
            holders,
            assigned,
            last_number: 0,
            queued_qos0_bytes: 0,
        })
    }

    pub(super) fn is_by_publisher(&self) -> bool {
        self.strategy != SharedStrategy::HashTopic
    }

    fn bucket(&self, record: &Record<'_>) -> u16 {
        (if self.is_by_publisher() { record.publisher } else { hash(0, record.topic) } % BUCKETS) as u16
    }

    /// `None`: there is no member.
    pub(super) fn choose(
        &mut self,
        record: &Record<'_>,
        members: &Members,
        held: &BTreeMap<LogPosition, HeldBy>,
    ) -> Option<Choice> {
        let (bucket, version) = (self.bucket(record), Some(members.version()));
        let connected = |client_id: &str| members.position(|member| *member.session.client_id == *client_id);
        let former = match self.holders.get(&bucket) {
            Some(holder) if holder.version == version => return Some(Choice::Member(holder.at)),
            holder => holder.and_then(|holder| connected(&holder.client_id)),
        };
        // Rendezvous hashing: a member that comes or goes moves only its own buckets.
        let at = former
            .filter(|_| self.strategy == SharedStrategy::Sticky)
            .or_else(|| members.highest(|client_id| hash(bucket, client_id)))?;
        if self.is_held_elsewhere(bucket, at, members, held) {
            return Some(Choice::Moving(former.unwrap_or(at)));
        }
        self.holders.insert(
            bucket,
            Holder { client_id: Arc::clone(&members.get(at).session.client_id), at, version },
        );
        Some(Choice::Member(at))
    }

    /// Whether a message may go to the member at an index, to which it is bound, although its bucket may have moved on.
    pub(super) fn admit_bound(
        &mut self,
        record: &Record<'_>,
        at: usize,
        members: &Members,
        held: &BTreeMap<LogPosition, HeldBy>,
    ) -> bool {
        let bucket = self.bucket(record);
        // The next message of the bucket has to look for this one.
        self.holders.entry(bucket).and_modify(|holder| holder.version = None);
        !self.is_held_elsewhere(bucket, at, members, held)
    }

    /// Whether a connected member other than that at an index may have an unfinished message of a bucket.
    fn is_held_elsewhere(
        &self,
        bucket: u16,
        at: usize,
        members: &Members,
        held: &BTreeMap<LogPosition, HeldBy>,
    ) -> bool {
        // A message of an earlier dispatcher may have any key.
        let mut unfinished = held
            .iter()
            .filter(|(position, _)| self.assigned.get(position).is_none_or(|one| one.bucket == bucket));
        unfinished.any(|(_, by)| {
            members
                .position(|member| member.session.client_id == by.session.client_id)
                .is_some_and(|other| other != at)
        })
    }

    /// Notes a message that its member has to acknowledge.
    pub(super) fn assigned(&mut self, record: &Record<'_>, from: LogRecord<'_>, is_first: bool) {
        self.last_number += 1;
        let message = KeyedMessage {
            bucket: self.bucket(record),
            number: if is_first { self.last_number } else { 0 },
            entry: Arc::clone(from.entry),
        };
        self.assigned.entry(from.position).or_insert(message);
    }

    pub(super) fn message(&self, position: LogPosition) -> Option<&KeyedMessage> {
        self.assigned.get(&position)
    }

    /// Forgets the finished messages.
    pub(super) fn retain(&mut self, is_unfinished: impl Fn(&LogPosition) -> bool) {
        self.assigned.retain(|position, _| is_unfinished(position));
    }
}
