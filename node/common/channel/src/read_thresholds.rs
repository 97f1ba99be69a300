//! The sizes at which the readers of the log change their ways. Tests draw tiny ones, so that a short log crosses each.

/// Sizes for all readers of a node. No answer depends on them, and they may differ between nodes and between starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadThresholds {
    /// A segment of the topic index has two to the power of this many offsets. At most 16: offsets in a segment are `u16`.
    pub segment_bits: u8,
    /// Bytes after which a block of the topic index ends.
    pub block_bytes: usize,
    /// Bytes of the log that are read at once to build a topic index.
    pub indexing_bytes: u64,
    /// Bytes of entries in one answer to a session that lags, and in one read of the history.
    pub answer_bytes: u64,
    /// Rows of the index of dead letters that are read at once.
    pub dead_letter_rows: usize,
    /// Retained topics after which a search of a survey pauses, and an answer ends. No search brings more messages.
    pub survey_topics: usize,
}

impl Default for ReadThresholds {
    fn default() -> Self {
        Self {
            segment_bits: 16,
            block_bytes: 2_048,
            indexing_bytes: 1 << 20,
            answer_bytes: 256 << 10,
            dead_letter_rows: 128,
            survey_topics: 2_048,
        }
    }
}

impl ReadThresholds {
    /// Tiny sizes, which the bits of `seed` choose. A segment has 4 to 512 offsets.
    pub fn tiny(seed: u64) -> Self {
        let [segment, block, indexing, answer, rows, ..] =
            seed.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes();
        Self {
            segment_bits: 2 + segment % 8,
            block_bytes: 1 << (block % 8),
            indexing_bytes: 64 << (indexing % 8),
            answer_bytes: 256 << (answer % 8),
            dead_letter_rows: 1 << (rows % 4),
            survey_topics: 1 << (rows / 4 % 4),
        }
    }

    /// Number of offsets in a segment.
    pub fn segment_offsets(self) -> u64 {
        1 << self.segment_bits
    }

    /// Number of the segment of an offset.
    pub fn segment_of(self, offset: u64) -> u64 {
        offset >> self.segment_bits
    }

    /// The first offset of a segment.
    pub fn segment_start(self, segment: u64) -> u64 {
        segment << self.segment_bits
    }
}
