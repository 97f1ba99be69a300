//! What a session group stores for the order of a connection's messages. From feature level 11 on.

use std::ops::Range;

/// Offsets above the cursor of a reader that it needs no more. Logs of different partitions may order two publishers
/// differently, so no single offset describes what a reader has got.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Ahead {
    /// Number of the partition.
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    /// For each range its distance from the one before, and its length.
    #[prost(uint64, repeated, tag = "2")]
    steps: Vec<u64>,
}

impl Ahead {
    /// `ranges` rise and do not overlap. `None`: there are none.
    pub fn new(partition: u16, ranges: impl IntoIterator<Item = Range<u64>>) -> Option<Self> {
        let mut end = 0;
        let step = |range: Range<u64>| {
            [range.start - std::mem::replace(&mut end, range.end), range.end - range.start]
        };
        let steps: Vec<u64> = ranges.into_iter().flat_map(step).collect();
        (!steps.is_empty()).then_some(Self { partition: partition.into(), steps })
    }

    /// The ranges, rising.
    pub fn ranges(&self) -> impl Iterator<Item = Range<u64>> {
        self.steps.as_chunks().0.iter().scan(0_u64, |end, &[distance, length]| {
            let start = end.checked_add(distance)?;
            *end = start.checked_add(length)?;
            Some(start..*end)
        })
    }
}

/// What lets a will follow the last messages of its connection.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct WillOrder {
    /// Owner epoch of the connection.
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    /// Encoded as in an entry.
    #[prost(bytes = "bytes", tag = "2")]
    pub dependencies: bytes::Bytes,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_stored_as_distances() {
        let ahead = Ahead::new(3, [1_000..1_002, 1_003..1_010]).unwrap();
        assert_eq!(ahead.steps, [1_000, 2, 1, 7]);
        assert!(ahead.ranges().eq([1_000..1_002, 1_003..1_010]));
        assert_eq!(Ahead::new(3, []), None);
    }
}
