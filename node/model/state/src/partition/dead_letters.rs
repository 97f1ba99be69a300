//! The dead letters of a partition that are owed. Each has a small row; the letter itself is in the log or in a bundle.
//!
//! Invariant: retention keeps each letter of this index, because log cleaning takes them as claims.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use holdfast_node_base::message::Record;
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
}

#[derive(Message)]
struct LetterRow {
    #[prost(string, tag = "1")]
    source: String,
    #[prost(uint64, tag = "2")]
    bytes: u64,
}

#[derive(Debug)]
struct OwedLetter {
    source: Arc<str>,
    bytes: u64,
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

    /// Adds a record, if it is a dead letter.
    pub(super) fn store(&mut self, offset: u64, record: &Record<'_>, changes: &mut Changes) {
        let Some(source) = record.dead_letter_source() else { return };
        let bytes = (record.topic.len() + record.properties.len() + record.payload.len()) as u64;
        let row = LetterRow { source: source.to_owned(), bytes: bytes.max(LETTER_BYTES_MIN) };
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

    fn insert(&mut self, offset: u64, LetterRow { source, bytes }: LetterRow) {
        let entry = self.counts.entry(source.into());
        self.by_offset.insert(offset, OwedLetter { source: Arc::clone(entry.key()), bytes });
        let count = entry.or_default();
        count.letters += 1;
        count.bytes += bytes;
    }

    fn remove(&mut self, offset: u64, changes: &mut Changes) {
        let Some(OwedLetter { source, bytes }) = self.by_offset.remove(&offset) else { return };
        changes.delete(key(offset));
        let count = self.counts.get_mut(&source).expect("each letter is counted");
        count.letters -= 1;
        count.bytes -= bytes;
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
        assert_eq!(index.counts().next(), Some(("$dead_letter/a", LetterCount { letters: 1, bytes: 2_014 })));
        let mut loaded = OwedLetters::default();
        for (key, value) in BTreeMap::from_iter(changes.rows) {
            value.inspect(|value| loaded.load(&key[1..], value).unwrap());
        }
        assert!(loaded.iter().eq(index.iter()) && loaded.counts().eq(index.counts()));
    }
}
