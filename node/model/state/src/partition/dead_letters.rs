//! The dead letters of a partition that are owed. Each has a small row; the letter itself is in the log or in a bundle.
//!
//! Invariant: retention keeps each letter of this index, because log cleaning takes them as claims.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use holdfast_node_base::message::{LetterNote, Record};
use prost::Message;

use super::bundles::BundleIndex;
use crate::changes::Changes;

pub(super) const DEAD_LETTERS: u8 = b'l';
/// A smaller letter counts as this many bytes, so the room for letters also bounds the memory of this index.
const LETTER_BYTES_MIN: u64 = 1_024;

/// Ends the debt of dead letters, because they were retried, discarded or taken. They stay in the log as history.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ReleaseLetters {
    /// Their offsets. One that is not owed is ignored.
    #[prost(uint64, repeated, tag = "1")]
    pub offsets: Vec<u64>,
    /// Also all letters of this source.
    #[prost(string, optional, tag = "2")]
    pub source: Option<String>,
}

/// The owed dead letters of one source.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LetterCount {
    /// Their number.
    #[prost(uint64, tag = "1")]
    pub letters: u64,
    /// The room that they take.
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    /// The part of that which letters take that any client can cause. From feature level 19 on.
    #[prost(uint64, tag = "3")]
    pub bounded_bytes: u64,
}

impl LetterCount {
    /// The room of the other letters.
    pub fn unbounded_bytes(self) -> u64 {
        self.bytes - self.bounded_bytes
    }
}

#[derive(Message)]
struct LetterRow {
    #[prost(string, tag = "1")]
    source: String,
    #[prost(uint64, tag = "2")]
    bytes: u64,
    #[prost(bool, tag = "3")]
    is_bounded: bool,
}

#[derive(Debug)]
struct OwedLetter {
    source: Arc<str>,
    bytes: u64,
    /// Its bytes if any client can cause it, and otherwise 0.
    bounded_bytes: u64,
}

/// The index.
#[derive(Debug, Default)]
pub struct OwedLetters {
    by_offset: BTreeMap<u64, OwedLetter>,
    counts: BTreeMap<Arc<str>, LetterCount>,
}

impl OwedLetters {
    /// Whether the letter at an offset is owed.
    pub fn contains(&self, offset: u64) -> bool {
        self.by_offset.contains_key(&offset)
    }

    /// Offset and source of each letter, the oldest first.
    pub fn iter(&self) -> impl Iterator<Item = (u64, &str)> {
        self.by_offset.iter().map(|(offset, letter)| (*offset, &*letter.source))
    }

    /// The sources that have letters here.
    pub fn counts(&self) -> impl Iterator<Item = (&str, LetterCount)> {
        self.counts.iter().map(|(source, count)| (&**source, *count))
    }

    /// The oldest bounded letters, without which each source has at most the bounded bytes that `bytes_max` gives for its present ones.
    pub fn surplus(&self, bytes_max: impl Fn(&str, u64) -> u64) -> Vec<u64> {
        let excess = |(source, count): (_, LetterCount)| {
            (source, count.bounded_bytes.saturating_sub(bytes_max(source, count.bounded_bytes)))
        };
        let mut excesses: BTreeMap<&str, u64> = self.counts().map(excess).collect();
        let mut offsets = Vec::new();
        for (offset, letter) in self.by_offset.iter().filter(|(_, letter)| letter.bounded_bytes > 0) {
            if let Some(excess) = excesses.get_mut(&*letter.source).filter(|excess| **excess > 0) {
                *excess = excess.saturating_sub(letter.bounded_bytes);
                offsets.push(*offset);
            }
        }
        offsets
    }

    /// Adds a record, if it is a dead letter.
    pub(super) fn store(&mut self, offset: u64, record: &Record<'_>, changes: &mut Changes) {
        let Some(source) = record.dead_letter_source() else { return };
        let sender =
            if let Some(LetterNote::Bounded { sender }) = LetterNote::of(record) { sender } else { &[] };
        let bytes =
            (record.topic.len() + record.properties.len() + record.payload.len() + sender.len()) as u64;
        let row = LetterRow {
            source: source.to_owned(),
            bytes: bytes.max(LETTER_BYTES_MIN),
            is_bounded: record.is_bounded_letter(),
        };
        changes.put(key(offset), &row);
        self.insert(offset, row);
    }

    pub(super) fn release(
        &mut self,
        ReleaseLetters { mut offsets, source }: ReleaseLetters,
        changes: &mut Changes,
    ) {
        if let Some(source) = source.filter(|source| self.counts.contains_key(&**source)) {
            offsets.extend(self.iter().filter(|(_, own)| *own == source).map(|(offset, _)| offset));
        }
        offsets.into_iter().for_each(|offset| self.remove(offset, changes));
    }

    /// The log begins at `start` from now on. Forgets the letters that are lost with that, as by `retention.hard_bytes`.
    pub fn log_cut(&mut self, start: u64, bundles: &BundleIndex, changes: &mut Changes) {
        let gaps = bundles.ranges_from(0).filter(|range| range.bundle.is_none()).map(|gap| gap.from..gap.to);
        for Range { start: from, end } in gaps.chain(std::iter::once(bundles.end()..start)) {
            let lost: Vec<u64> =
                self.by_offset.range(from.min(start)..end.min(start)).map(|(offset, _)| *offset).collect();
            lost.into_iter().for_each(|offset| self.remove(offset, changes));
        }
    }

    /// Adds a stored row, by its key without the first byte. `None`: it cannot be decoded.
    pub(super) fn load(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        self.insert(u64::from_be_bytes(key.try_into().ok()?), LetterRow::decode(value).ok()?);
        Some(())
    }

    fn insert(&mut self, offset: u64, LetterRow { source, bytes, is_bounded }: LetterRow) {
        let bounded_bytes = if is_bounded { bytes } else { 0 };
        let entry = self.counts.entry(source.into());
        self.by_offset.insert(offset, OwedLetter { source: Arc::clone(entry.key()), bytes, bounded_bytes });
        let count = entry.or_default();
        count.letters += 1;
        count.bytes += bytes;
        count.bounded_bytes += bounded_bytes;
    }

    fn remove(&mut self, offset: u64, changes: &mut Changes) {
        let Some(OwedLetter { source, bytes, bounded_bytes }) = self.by_offset.remove(&offset) else {
            return;
        };
        changes.delete(key(offset));
        let count = self.counts.get_mut(&source).expect("each letter is counted");
        count.letters -= 1;
        count.bytes -= bytes;
        count.bounded_bytes -= bounded_bytes;
        if count.letters == 0 {
            self.counts.remove(&source);
        }
    }
}

fn key(offset: u64) -> Vec<u8> {
    [&[DEAD_LETTERS][..], &offset.to_be_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_letter_is_owed_until_it_is_released_or_lost_and_its_row_follows() {
        let (mut index, mut changes) = (OwedLetters::default(), Changes::default());
        let topics = [
            "$dead_letter/a",
            "a",
            "$dead_letter/a",
            "$dead_letter/b",
            "$dead_letter_shared/a/t",
            "$dead_letter/a",
        ];
        for (offset, topic) in (0..).zip(topics) {
            index.store(offset, &Record::sample(topic, &[0; 2_000]), &mut changes);
        }
        index.store(6, &Record::sample("$dead_letter/a", b"mark").silent_deletion(), &mut changes);
        index.release(
            ReleaseLetters { offsets: vec![1, 2], source: Some("$dead_letter/b".into()) },
            &mut changes,
        );
        index.log_cut(1, &BundleIndex::default(), &mut changes);
        assert_eq!(Vec::from_iter(index.iter()), [(4, "$dead_letter_shared/a"), (5, "$dead_letter/a")]);
        assert_eq!(
            index.counts().next(),
            Some(("$dead_letter/a", LetterCount { letters: 1, bytes: 2_014, bounded_bytes: 0 }))
        );
        let mut loaded = OwedLetters::default();
        for (key, value) in BTreeMap::from_iter(changes.rows) {
            value.inspect(|value| loaded.load(&key[1..], value).unwrap());
        }
        assert!(loaded.iter().eq(index.iter()) && loaded.counts().eq(index.counts()));
    }

    #[test]
    fn the_surplus_has_only_the_oldest_bounded_letters_of_a_source() {
        let (mut index, mut block) = (OwedLetters::default(), Vec::new());
        let note = LetterNote::Bounded { sender: &[] }.encode(Default::default(), &mut block);
        for (offset, (name, is_bounded)) in
            (0..).zip([("a", false), ("b", true), ("a", true), ("a", true), ("a", true)])
        {
            let topic = format!("$dead_letter_shared/{name}/t");
            let extension = if is_bounded { note } else { Default::default() };
            index.store(
                offset,
                &Record { extension, ..Record::sample(&topic, b"x") },
                &mut Changes::default(),
            );
        }
        assert_eq!(index.surplus(|_, _| LETTER_BYTES_MIN + 1), [2, 3]);
        assert_eq!(index.surplus(|_, _| 0), [1, 2, 3, 4]);
    }
}
