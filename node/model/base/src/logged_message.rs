//! A message of the log, and its place in the history of all partitions.

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use holdfast_cluster::time::stamp_of;
use serde::{Deserialize, Serialize};

use crate::clock::parse_rfc_3339;
use crate::message::Record;
use crate::routing::Partition;
use crate::units::duration;

/// Place of a message in the history of all partitions. Its text is `TIME.PARTITION.OFFSET`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HistoryPosition {
    /// Group time of the message, ms since 1970.
    pub time: u64,
    /// Number of the partition.
    pub partition: u16,
    /// Offset in the partition.
    pub offset: u64,
}

impl HistoryPosition {
    /// The place right before all messages of this time.
    pub fn before(time: u64) -> Self {
        match time.checked_sub(1) {
            Some(time) => Self { time, partition: u16::MAX, offset: u64::MAX },
            None => Self::default(),
        }
    }

    /// The place right before this one.
    pub fn previous(self) -> Self {
        match (self.offset.checked_sub(1), self.partition.checked_sub(1)) {
            (Some(offset), _) => Self { offset, ..self },
            (None, Some(partition)) => Self { partition, offset: u64::MAX, ..self },
            (None, None) => Self::before(self.time),
        }
    }

    /// Parses the place after which a reader begins: `first`, a time before now such as `-1h`, a time as in RFC 3339, or
    /// the position of the last message that it knows. `now` is in ms since 1970.
    pub fn parse_start(text: &str, now: u64) -> Option<Self> {
        if text == "first" {
            return Some(Self::default());
        }
        text.parse().ok().or_else(|| parse_time(text, now).map(Self::before))
    }
}

/// Parses a time before now such as `-1h`, or a time as in RFC 3339. `now` and the result are group time, ms since 1970.
pub fn parse_time(text: &str, now: u64) -> Option<u64> {
    if let Some(ago) = text.strip_prefix('-') {
        let ago = u64::try_from(duration(ago)?.as_millis()).ok()?;
        return Some(now.saturating_sub(ago));
    }
    parse_rfc_3339(text).map(stamp_of)
}

impl fmt::Display for HistoryPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.time, self.partition, self.offset)
    }
}

/// The text is no position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this is not a valid message position")]
pub struct NoPosition;

impl FromStr for HistoryPosition {
    type Err = NoPosition;

    fn from_str(text: &str) -> Result<Self, NoPosition> {
        let mut parts = text.split('.');
        let mut next = || {
            let digits = parts.next().filter(|part| part.bytes().all(|byte| byte.is_ascii_digit()))?;
            digits.parse::<u64>().ok()
        };
        let (time, partition, offset) = (next(), next(), next());
        let partition = partition.and_then(|number| u16::try_from(number).ok());
        match (time, partition, offset, parts.next()) {
            (Some(time), Some(partition), Some(offset), None) => Ok(Self { time, partition, offset }),
            _ => Err(NoPosition),
        }
    }
}

/// A message of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoggedMessage {
    /// Its partition.
    pub partition: Partition,
    /// Its offset.
    pub offset: u64,
    /// Group time at which it was stored, ms since 1970.
    pub stamp: u64,
    /// The encoded record.
    #[serde(with = "base64_record")]
    pub record: Bytes,
}

impl LoggedMessage {
    /// Its place in the history.
    pub fn position(&self) -> HistoryPosition {
        HistoryPosition { time: self.stamp, partition: self.partition.get(), offset: self.offset }
    }

    /// The decoded record.
    pub fn record(&self) -> Record<'_> {
        Record::decode(&self.record).expect("it was copied from the log").0
    }
}

/// An encoded record, as base64. A damaged one is refused.
mod base64_record {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use bytes::Bytes;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    use crate::message::Record;

    pub(crate) fn serialize<S: Serializer>(record: &Bytes, out: S) -> Result<S::Ok, S::Error> {
        out.serialize_str(&STANDARD.encode(record))
    }

    pub(crate) fn deserialize<'a, D: Deserializer<'a>>(input: D) -> Result<Bytes, D::Error> {
        let bytes = STANDARD.decode(<&str>::deserialize(input)?).ok();
        let bytes = bytes.filter(|bytes| Record::decode(bytes).is_some());
        bytes.map(Bytes::from).ok_or_else(|| Error::custom("a damaged record"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;

    #[test]
    fn a_start_is_a_time_a_position_or_the_first_message() {
        let now = 1_766_400_000_000;
        let start = |text| HistoryPosition::parse_start(text, now);
        assert_eq!(start("first"), Some(HistoryPosition::default()));
        assert_eq!(start("-1h"), Some(HistoryPosition::before(now - HOUR)));
        assert_eq!(start("2025-12-22T11:40:00+01:00"), Some(HistoryPosition::before(now)));
        assert_eq!(start("5.2.7"), Some(HistoryPosition { time: 5, partition: 2, offset: 7 }));
        for wrong in
            ["", "last", "1h", "-1", "-h", "5.2", "5.2.7.1", "5.+2.7", "5.70000.7", "2025-12-22", "7:5"]
        {
            assert_eq!(start(wrong), None, "{wrong}");
        }
    }
}
