//! Marks: a sparse index from offsets to positions in a group's log, one for each `Config::mark_bytes`, or sooner if it grows slowly.
//!
//! | key | value |
//! | --- | --- |
//! | `2 group index` | version u8 = 1, base offset u64, stamp u64, bytes of the log before it u64 |
//!
//! A mark is written and deleted together with its entry.

use super::record_reader::RecordReader;
use super::{MARK, RecordError, number_of, numbered_key};
use crate::id::{GroupId, Index, Offset, Stamp};

/// Least time after which an entry gets a mark because of its stamp, ms.
const INTERVAL_MIN_MS: u64 = 10_000;
/// The interval is this part of the age of a log. So it has few marks however long it is kept, and retention by age is as exact.
const INTERVAL_DIVISOR: u64 = 256;

/// Position of one entry in the sparse index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mark {
    /// Index of the entry.
    pub(crate) index: Index,
    /// Base offset of the entry.
    pub(crate) base: Offset,
    /// Stamp of the entry.
    pub(crate) stamp: Stamp,
    /// Bytes of all entries that the group ever had before this one.
    pub(crate) before: u64,
}

/// The key of a mark.
pub(crate) fn key(group: GroupId, index: Index) -> [u8; 13] {
    numbered_key(MARK, group, index.get())
}

impl Mark {
    /// Whether an entry with this stamp gets the next mark, however few bytes lie between. `first` is the first mark of the log.
    pub(crate) fn is_outdated_at(&self, stamp: Stamp, first: &Self) -> bool {
        let log_age = self.stamp.get().saturating_sub(first.stamp.get());
        stamp.get().saturating_sub(self.stamp.get()) >= (log_age / INTERVAL_DIVISOR).max(INTERVAL_MIN_MS)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        for field in [self.base.get(), self.stamp.get(), self.before] {
            out.extend_from_slice(&field.to_le_bytes());
        }
        out
    }

    pub(crate) fn decode(key: &[u8], value: &[u8]) -> Result<Self, RecordError> {
        let index = number_of(key).ok_or(RecordError::Short(RECORD))?;
        let mut reader = RecordReader::new(RECORD, VERSION, value)?;
        let mark = Self {
            index: Index::new(index),
            base: Offset::new(reader.u64()?),
            stamp: Stamp::new(reader.u64()?),
            before: reader.u64()?,
        };
        reader.end()?;
        Ok(mark)
    }
}

const RECORD: &str = "mark";
const VERSION: u8 = 1;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_round_trips() {
        let mark = Mark { index: Index::new(5), base: Offset::new(6), stamp: Stamp::new(7), before: 8 };
        assert_eq!(Mark::decode(&key(GroupId::new(1), mark.index), &mark.encode()), Ok(mark));
    }

    #[test]
    fn a_year_of_one_entry_in_five_seconds_has_few_marks_and_none_far_from_the_next() {
        let first = Mark { index: Index::new(1), base: Offset::new(0), stamp: Stamp::new(0), before: 0 };
        let mut stamps = vec![0];
        for stamp in (0..365 * 86_400_000).step_by(5_000) {
            let last = Mark { stamp: Stamp::new(stamps[stamps.len() - 1]), ..first };
            stamps.extend(last.is_outdated_at(Stamp::new(stamp), &first).then_some(stamp));
        }
        assert!(stamps.len() < 3_000, "{}", stamps.len());
        assert!(stamps.windows(2).all(|pair| pair[1] - pair[0] <= 15_000 + pair[0] / 256));
    }

    #[test]
    fn a_mark_of_another_version_or_length_is_refused() {
        let key = key(GroupId::new(1), Index::new(5));
        let mark = Mark { index: Index::new(5), base: Offset::new(6), stamp: Stamp::new(7), before: 8 };
        let value = mark.encode();
        assert!(matches!(Mark::decode(&key, &value[..24]), Err(RecordError::Short(_))));
        assert!(matches!(Mark::decode(&key, &[&value[..], &[0]].concat()), Err(RecordError::Long(_))));
        assert!(matches!(Mark::decode(&key, &[2; 25]), Err(RecordError::Version { version: 2, .. })));
    }
}
