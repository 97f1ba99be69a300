//! Late wills: retained wills whose device has returned and has published a newer value, or whose node has died before that value.
//!
//! A late will is published without RETAIN, and the value is repeated behind it. So the will is not lost, and is not the last word.
//! The leader decides before it appends the will, and the log has only the result, so all replicas agree.
//!
//! The retry of a dead letter is late too, if the topic has a value from after that letter. It only loses RETAIN.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;
use holdfast_node_base::message::{EntryFlags, LetterTime, Record, WillMark, WillNote};
use holdfast_node_base::message::{append_dependencies, dependencies, records};

use super::{Admitted, PartitionState, RetainedRow};

/// Size of an entry from which on it gets no more repeats. With one more value of the largest size it still fits a frame.
const REPEATS_BYTES_MAX: usize = 6 << 20;
/// Size of an entry from which on only the last will of each topic gets a repeat.
const EARLY_REPEATS_BYTES_MAX: usize = 1 << 20;

/// The retained value of a topic.
#[derive(Clone)]
struct Value {
    /// Group time in milliseconds.
    stamp: u64,
    /// The encoded record.
    record: Bytes,
}

impl Value {
    /// The value that a retained record leaves in its topic.
    fn of(record: &Record<'_>, stamp: u64) -> Option<Self> {
        if record.payload.is_empty() {
            return None;
        }
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        Some(Self { stamp, record: bytes.into() })
    }

    /// Its place in time. A retry has that of its letter.
    fn time(&self) -> LetterTime {
        let retried_at = Record::decode(&self.record).and_then(|(record, _)| record.retried_at());
        retried_at.unwrap_or(LetterTime { stamp: self.stamp, offset: 0 })
    }

    /// Its record with the expiry that is left, if it makes a will late.
    fn newer_than(&self, will: &Record<'_>, mark: WillMark, now: u64) -> Option<Record<'_>> {
        let (record, _) = Record::decode(&self.record)?;
        let late_from = match WillNote::of(&record) {
            Some(WillNote::Will) => return None,
            // A connection with the same will is probably the device itself, which has returned.
            Some(WillNote::Birth(tag)) if tag == mark.tag => mark.heard_at,
            _ => mark.lost_at,
        };
        let age = u32::try_from(now.saturating_sub(self.stamp) / 1_000).unwrap_or(u32::MAX);
        let expiry = record.expiry.map(|seconds| seconds.saturating_sub(age));
        let is_newer = record.publisher != will.publisher && self.time().stamp > late_from;
        (is_newer && expiry != Some(0)).then_some(Record { expiry, ..record })
    }
}

/// The stateful entries that a leader has appended and not applied, with their stamps, oldest first. The log bounds their bytes.
///
/// They are read only when a marked will comes, so a retained message costs nothing here.
#[derive(Debug, Default)]
pub(super) struct PendingEntries(VecDeque<(u64, Bytes)>);

impl PendingEntries {
    pub(super) fn push(&mut self, stamp: u64, payload: &Bytes) {
        if EntryFlags::of(payload).stateful() {
            self.0.push_back((stamp, payload.clone()));
        }
    }

    pub(super) fn applied(&mut self, payload: &[u8]) {
        if EntryFlags::of(payload).stateful() {
            self.0.pop_front();
        }
    }

    /// Decides about the marked wills of a proposal with this stamp. Returns its records without marks, and with the repeats.
    pub(super) fn judge(
        &self,
        state: &PartitionState,
        stamp: u64,
        payload: &[u8],
        names_authors: bool,
        read_row: impl Fn(&[u8]) -> Option<Bytes>,
    ) -> Admitted {
        let wills = records(payload).enumerate().filter(|(_, record)| mark_of(record).is_some());
        let last_wills: HashMap<&str, usize> = wills.map(|(ordinal, will)| (will.topic, ordinal)).collect();
        let mut values = self.values_before(state, payload, read_row);
        let mut judged = vec![EntryFlags::of(payload).get() & !EntryFlags::MARKED_WILLS.get()];
        let mut count = 0;
        let mut block = Vec::new();
        for (ordinal, mut record) in records(payload).enumerate() {
            count += 1;
            if let Some(mark) = mark_of(&record) {
                let value = values[record.topic].as_ref();
                if let Some(newer) = value.and_then(|value| value.newer_than(&record, mark, stamp)) {
                    let will = Record { retain: false, extension: record.extension.names(), ..record };
                    will.encode(&mut judged);
                    let is_last = last_wills[will.topic] == ordinal;
                    if judged.len() < if is_last { REPEATS_BYTES_MAX } else { EARLY_REPEATS_BYTES_MAX } {
                        append_repeat(&will, &newer, names_authors, &mut judged);
                        count += 1;
                    }
                    continue;
                }
                record.extension = WillNote::Will.encode(record.extension.names(), &mut block);
            }
            if let Some(time) = record.retried_at() {
                record.retain &= values[record.topic].as_ref().is_none_or(|value| value.time() <= time);
            }
            if record.retain
                && let Some(value) = values.get_mut(record.topic)
            {
                *value = Value::of(&record, stamp);
            }
            record.encode(&mut judged);
        }
        append_dependencies(&mut judged, dependencies(payload));
        Admitted::Records { count, payload: judged.into() }
    }

    /// The values that the topics of the marked wills and of the retries have at the end of the log.
    fn values_before<'a>(
        &self,
        state: &PartitionState,
        payload: &'a [u8],
        read_row: impl Fn(&[u8]) -> Option<Bytes>,
    ) -> HashMap<&'a str, Option<Value>> {
        let mut values = HashMap::new();
        for record in records(payload) {
            let retried_from = record.retried_at().map(|time| time.stamp);
            let Some(late_from) =
                mark_of(&record).map(|mark| mark.heard_at.saturating_add(1)).or(retried_from)
            else {
                continue;
            };
            let value = values.entry(record.topic).or_default();
            // An older value makes nothing late, so it is not read.
            let stored = state.retained(record.topic).filter(|stored| stored.stamp >= late_from);
            if let Some(stored) = stored.filter(|_| Option::is_none(value)) {
                let on_disk = || {
                    let row = read_row(&RetainedRow::key(record.topic))?;
                    Some(row.slice_ref(RetainedRow::decode(&row)?.record))
                };
                let record = stored.cached().map(Bytes::copy_from_slice).or_else(on_disk);
                *value = record.map(|record| Value { stamp: stored.stamp, record });
            }
        }
        for (stamp, pending) in &self.0 {
            for record in records(pending).filter(|record| record.retain) {
                if let Some(value) = values.get_mut(record.topic) {
                    *value = Value::of(&record, *stamp);
                }
            }
        }
        values
    }
}

fn mark_of(record: &Record<'_>) -> Option<WillMark> {
    if let WillNote::Due(mark) = WillNote::of(record)? { Some(mark) } else { None }
}

/// Appends the repeat of the value that has made a will late.
fn append_repeat(will: &Record<'_>, newer: &Record<'_>, names_author: bool, entry: &mut Vec<u8>) {
    let note = WillNote::Repeat { author: names_author.then_some(newer.publisher) };
    let mut block = Vec::new();
    // With the QoS, publisher and order of the will, it reaches whoever gets the will, and never before it.
    let repeat = Record {
        token: None,
        expiry: newer.expiry,
        extension: note.encode(newer.extension.names(), &mut block),
        properties: newer.properties,
        payload: newer.payload,
        ..*will
    };
    repeat.encode(entry);
}
