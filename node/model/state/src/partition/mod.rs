//! The state machine of a partition: retained messages by topic, delayed messages, tokens against repeated messages, and fenced
//! producer epochs.
//!
//! Pure: an entry changes the state and returns [`Changes`]. The state depends only on the log.

mod admission;
mod late_wills;
pub mod dead_letters;
pub mod bundles;
pub mod delayed;
pub mod moves;
pub mod view_removals;
mod owners;
mod scan;
mod retained;
mod replacements;
mod memory;
mod token;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_codec::Qos;
use holdfast_node_base::message::{EntryFlags, Record, records};
use holdfast_node_base::offsets::OffsetGaps;
use prost::Message;

use crate::changes::Changes;
use crate::producer::{HighestEpochs, ProducerEpoch};
use bundles::{BUNDLES, BundleIndex, BundleUpdate};
use dead_letters::{DEAD_LETTERS, OwedLetters, ReleaseLetters};
use delayed::{DELAYED, DelayKey, DelayedIndex};
use memory::MemoryShare;
use moves::MovedMessages;
use replacements::Replacements;
use retained::RETAINED;
use view_removals::{NoteRemovals, VIEW_REMOVALS, ViewRemovals};

pub use admission::{Admission, Admitted, keep_records};
pub use memory::RetainedMemory;
pub use owners::{OwnedRetained, topic_digest};
pub use replacements::RetainedVersion;
pub use retained::{Retained, RetainedRow};
pub use scan::{Bounds, Match, Step};
pub use token::Tokens;

const TOKENS: u8 = b'k';
const FENCE: u8 = b'f';
const GAPS: u8 = b'g';

/// State of one partition.
#[derive(Debug, Default)]
pub struct PartitionState {
    retained: BTreeMap<Box<str>, Retained>,
    /// Group time in milliseconds at which a retained message expires, and its topic.
    deadlines: BTreeSet<(u64, Box<str>)>,
    tokens: Tokens,
    owners: owners::Owners,
    fenced: HighestEpochs,
    /// The owed records of the cleaned part of the log.
    pub bundles: BundleIndex,
    /// The delayed messages that wait.
    pub delayed: DelayedIndex,
    /// The dead letters that are owed.
    pub dead_letters: OwedLetters,
    /// What Kafka consumer groups have lost.
    pub view_removals: ViewRemovals,
    memory: MemoryShare,
    replacements: Replacements,
    /// Not stored: see [`PartitionState::retained_qos0_end`].
    retained_qos0_end: Option<u64>,
    /// `None` until the first gap, or until the offsets are so high that a count could hide one.
    gaps: Option<OffsetGaps>,
}

/// Commands of a partition's log, besides records.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Command {
    /// Kind of the command. `None` is a command of a later version: the replica stops.
    #[prost(oneof = "CommandKind", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9")]
    pub kind: Option<CommandKind>,
}

/// Kinds of commands.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum CommandKind {
    /// Remove retained messages whose expiry the entry's stamp has passed.
    #[prost(message, tag = "1")]
    Purge(Purge),
    /// A proposal of which no record was admitted. It is settled like any other.
    #[prost(message, tag = "2")]
    Settle(Settle),
    /// Remove the tokens of ended sessions.
    #[prost(message, tag = "3")]
    Forget(Forget),
    /// Refuse records of this producer epoch, and of earlier ones of its node.
    #[prost(message, tag = "4")]
    Fence(ProducerEpoch),
    /// Update the bundle index without a new bundle. From feature level 14 on.
    #[prost(message, tag = "5")]
    Clean(BundleUpdate),
    /// Add retained and delayed messages of a sealed partition. From feature level 16 on.
    #[prost(message, tag = "6")]
    Import(MovedMessages),
    /// Remove this many retained and delayed messages, which have moved. From feature level 16 on.
    #[prost(uint32, tag = "7")]
    Clear(u32),
    /// These dead letters are no longer owed. From feature level 18 on.
    #[prost(message, tag = "8")]
    ReleaseLetters(ReleaseLetters),
    /// The next cut removes unread records of Kafka views. From feature level 18 on.
    #[prost(message, tag = "9")]
    NoteRemovals(NoteRemovals),
}

/// Remove expired retained messages.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Purge {}

/// Changes no state. It replaces a proposal of which no record was admitted, or takes a mark in a quiet log.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Settle {}

/// Sessions whose tokens are removed.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Forget {
    /// Incarnations of the sessions.
    #[prost(uint64, repeated, tag = "1")]
    pub incarnations: Vec<u64>,
}

impl PartitionState {
    /// An empty state of one of `partitions`, which keeps only as many messages in memory as the node has room for.
    pub fn within(memory: Arc<RetainedMemory>, partitions: usize) -> Self {
        Self {
            memory: MemoryShare::of(memory),
            replacements: Replacements::new(partitions),
            ..Self::default()
        }
    }

    /// The last message below an offset that a retained message has replaced, or that one itself. `None`: none is known.
    pub fn version_below(&self, retained: &Retained, below: u64) -> Option<RetainedVersion> {
        self.replacements.follow(retained.version(), below)
    }

    /// Applies the records of an entry that starts at offset `base`.
    pub fn apply(&mut self, base: u64, stamp: u64, payload: &[u8], changes: &mut Changes) {
        let flags = EntryFlags::of(payload);
        // Any record from before the state was loaded may be a retained one of QoS 0.
        self.retained_qos0_end.get_or_insert(base);
        if !flags.stateful() {
            return;
        }
        let mut incarnations = Vec::new();
        for (offset, record) in (base..).zip(records(payload)) {
            if let Some(token) = record.token {
                match DelayKey::of_token(token) {
                    Some(key) => self.delayed.finish(key, &record, changes),
                    None => {
                        self.tokens.apply(token);
                        incarnations.push(token.incarnation);
                    }
                }
            }
            self.delayed.store(offset, stamp, &record, changes);
            if flags.contains(EntryFlags::OWED_LETTERS) {
                self.dead_letters.store(offset, &record, changes);
            }
            if record.retain {
                self.retain(offset, stamp, &record, changes);
                if record.qos == Qos::AtMostOnce {
                    self.retained_qos0_end = Some(offset + 1);
                }
            }
        }
        // A row has many tokens of its incarnation, so it is written once for the entry.
        incarnations.sort_unstable();
        incarnations.dedup();
        incarnations
            .into_iter()
            .for_each(|incarnation| self.tokens.save(incarnation, flags.allows_token_rows(), changes));
    }

    /// An offset above all retained QoS 0 records. `None`: no record was applied since the state was loaded.
    pub fn retained_qos0_end(&self) -> Option<u64> {
        self.retained_qos0_end
    }

    /// The offsets that recoveries have skipped, if the partition keeps a list of them.
    pub fn gaps(&self) -> Option<&OffsetGaps> {
        self.gaps.as_ref()
    }

    /// Begins the list of gaps at the offset `next`, unless there is one. From feature level 16 on.
    pub fn begin_gaps(&mut self, next: u64, changes: &mut Changes) {
        if self.gaps.is_none() {
            changes.put(vec![GAPS], self.gaps.insert(OffsetGaps::new(next)));
        }
    }

    /// Adds the offsets that a recovery has skipped to the list, if there is one.
    pub fn add_gap(&mut self, start: u64, end: u64, changes: &mut Changes) {
        if let Some(gaps) = &mut self.gaps {
            gaps.push(start, end);
            changes.put(vec![GAPS], gaps);
        }
    }

    /// Applies a command.
    pub fn command(&mut self, stamp: u64, command: CommandKind, changes: &mut Changes) {
        match command {
            CommandKind::Purge(_) => {
                while let Some((at, topic)) = self.deadlines.first().filter(|(at, _)| *at <= stamp).cloned() {
                    self.deadlines.remove(&(at, topic.clone()));
                    self.remove(&topic, changes);
                }
            }
            CommandKind::Settle(_) => {}
            // It needs its entry, so the caller gives it to the index.
            CommandKind::Clean(_) => {}
            CommandKind::Forget(Forget { incarnations }) => {
                incarnations.into_iter().for_each(|incarnation| self.tokens.forget(incarnation, changes));
            }
            CommandKind::Import(moved) => moved.rows.iter().for_each(|row| self.import(row, changes)),
            CommandKind::Clear(count) => self.clear(count as usize, changes),
            CommandKind::ReleaseLetters(letters) => self.dead_letters.release(letters, changes),
            CommandKind::NoteRemovals(note) => self.view_removals.apply(note, changes),
            CommandKind::Fence(producer) => self.fenced.raise_stored(FENCE, producer, changes),
        }
    }

    /// Adds one stored row. Returns `false` if it cannot be decoded.
    #[must_use]
    pub fn load(&mut self, key: &[u8], value: &[u8]) -> bool {
        match key.split_first() {
            Some((&RETAINED, topic)) => self.load_retained(topic, value).is_some(),
            Some((&TOKENS, incarnation)) => self.tokens.load(incarnation, value).is_some(),
            Some((&BUNDLES, rest)) => self.bundles.load(rest, value).is_some(),
            Some((&DEAD_LETTERS, rest)) => self.dead_letters.load(rest, value).is_some(),
            Some((&VIEW_REMOVALS, [])) => {
                ViewRemovals::decode(value).map(|row| self.view_removals = row).is_ok()
            }
            Some((&FENCE, _)) => self.fenced.load(key, value),
            Some((&GAPS, [])) => OffsetGaps::decode(value).map(|gaps| self.gaps = Some(gaps)).is_ok(),
            Some((&DELAYED, _)) => self.delayed.load(key, value).is_some(),
            _ => false,
        }
    }

    fn load_retained(&mut self, topic: &[u8], value: &[u8]) -> Option<()> {
        let topic = std::str::from_utf8(topic).ok()?;
        let row = RetainedRow::decode(value)?;
        let (record, _) =
            Record::decode(row.record).filter(|(record, rest)| record.topic == topic && rest.is_empty())?;
        self.insert(&record, row);
        Some(())
    }

    /// Whether a message with this token was applied or settled.
    pub fn is_repeated(&self, token: holdfast_node_base::message::Token) -> bool {
        match DelayKey::of_token(token) {
            Some(key) => !self.delayed.contains(key),
            None => self.tokens.repeats(token),
        }
    }

    /// Whether a retained message has expired at `now`, group time in milliseconds.
    pub fn due(&self, now: u64) -> bool {
        self.deadlines.first().is_some_and(|(at, _)| *at <= now)
    }

    /// Number of retained messages.
    pub fn retained_len(&self) -> usize {
        self.retained.len()
    }

    /// The retained message of `topic`.
    pub fn retained(&self, topic: &str) -> Option<&Retained> {
        self.retained.get(topic)
    }

    /// The retained and delayed messages that count for the quotas of this subject.
    pub fn retained_of(&self, owner: &str) -> OwnedRetained {
        let mut owned = self.owners.get(owner);
        self.delayed.add_usage(owner, &mut owned);
        owned
    }

    /// A PUBLISH with RETAIN replaces the topic's retained message; an empty payload removes it [MQTT-3.3.1-6].
    fn retain(&mut self, offset: u64, stamp: u64, record: &Record<'_>, changes: &mut Changes) {
        if record.payload.is_empty() {
            self.remove(record.topic, changes);
            return;
        }
        if let Some(old) = self.take(record.topic) {
            self.replacements.push(offset, old);
        }
        let row = RetainedRow::encode(offset, stamp, record);
        self.insert(record, RetainedRow::decode(&row).expect("just encoded"));
        changes.put_bytes(RetainedRow::key(record.topic), row);
    }

    fn insert(&mut self, record: &Record<'_>, row: RetainedRow<'_>) {
        let retained = Retained::new(record, row, self.memory.has_room(row.record.len()));
        if let Some(at) = retained.expires_at() {
            self.deadlines.insert((at, record.topic.into()));
        }
        self.owners.add(record);
        self.memory.add(retained.footprint(record.topic));
        self.retained.insert(record.topic.into(), retained);
    }

    fn remove(&mut self, topic: &str, changes: &mut Changes) {
        if self.take(topic).is_some() {
            changes.delete(RetainedRow::key(topic));
        }
    }

    fn take(&mut self, topic: &str) -> Option<RetainedVersion> {
        let old = self.retained.remove(topic)?;
        if let Some(header) = old.header() {
            self.owners.remove(&Record { topic, ..header });
        }
        self.memory.remove(old.footprint(topic));
        if let Some(at) = old.expires_at() {
            self.deadlines.remove(&(at, topic.into()));
        }
        Some(old.version())
    }
}
