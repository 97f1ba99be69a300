//! An inverted index in memory from the keys of topics to their offsets, for 32 segments of a partition.
//!
//! A posting has the key in its upper 31 bits, then a flag, then 32 bits. With the flag these are an offset. Without it they have
//! a bit for each segment with further offsets of the key, all below those that the same run lists. So a key that comes again and
//! again takes no further memory.

/// Segments of one index, at most.
pub(crate) const SEGMENTS_MAX: u64 = u32::BITS as u64;
/// The newest offsets of a key that a run lists.
pub(crate) const LISTED_MAX: usize = 3;
const IS_OFFSET: u64 = 1 << 32;
const KEY_SHIFT: u32 = 33;

/// The posting of an offset. All offsets of this module count from the start of the first segment.
pub(crate) fn posting(key: u32, offset: u64) -> u64 {
    u64::from(key) << KEY_SHIFT | IS_OFFSET | offset
}

fn value_of(posting: u64) -> u64 {
    posting & (IS_OFFSET - 1)
}

/// Sorted runs of postings, the oldest offsets first. Each is more than twice as long as the next, so there are few.
#[derive(Debug)]
pub(crate) struct Postings {
    segment_bits: u8,
    runs: Vec<Box<[u64]>>,
}

impl Postings {
    pub(crate) fn new(segment_bits: u8) -> Self {
        Self { segment_bits, runs: Vec::new() }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.runs.iter().map(|run| size_of_val(&**run)).sum()
    }

    /// Adds postings whose offsets are above all earlier ones. `is_last`: no more will come, so all runs become one.
    pub(crate) fn append(&mut self, mut added: Vec<u64>, is_last: bool) {
        added.sort_unstable();
        let mut run = self.thinned(added);
        while let Some(older) = self.runs.pop_if(|older| is_last || older.len() <= 2 * run.len()) {
            let mut both = older.into_vec();
            both.reserve_exact(run.len());
            both.append(&mut run);
            // The stable sort finds the two runs, and merges them.
            both.sort();
            run = self.thinned(both);
        }
        if !run.is_empty() {
            self.runs.push(run.into());
        }
    }

    /// Replaces all but the newest offsets of each key by the bits of their segments.
    fn thinned(&self, mut run: Vec<u64>) -> Vec<u64> {
        let mut kept = 0;
        let mut start = 0;
        while start < run.len() {
            let key = run[start] >> KEY_SHIFT;
            let count = run[start..].iter().take_while(|posting| **posting >> KEY_SHIFT == key).count();
            let listed = start + count.saturating_sub(LISTED_MAX)..start + count;
            if listed.start > start {
                let bits = run[start..listed.start].iter().map(|posting| self.segments_of(*posting));
                run[kept] = bits.fold(key << KEY_SHIFT, |all, bits| all | bits);
                kept += 1;
            }
            start = listed.end;
            for at in listed {
                run[kept] = run[at];
                kept += 1;
            }
        }
        run.truncate(kept);
        run
    }

    fn segments_of(&self, posting: u64) -> u64 {
        let value = value_of(posting);
        if posting & IS_OFFSET == 0 { value } else { 1 << (value >> self.segment_bits) }
    }

    /// Reports the listed offsets of a key from `from` on. Returns the first offset from which on the key may have others.
    pub(crate) fn find(&self, key: u32, from: u64, mut report: impl FnMut(u64)) -> Option<u64> {
        let key = u64::from(key) << KEY_SHIFT;
        let segment = from >> self.segment_bits;
        let mut unlisted_from = None;
        for run in &self.runs {
            let rest = &run[run.partition_point(|posting| *posting < key)..];
            let mut segments = 0;
            for &posting in rest.iter().take_while(|posting| (**posting ^ key) >> KEY_SHIFT == 0) {
                let value = value_of(posting);
                if posting & IS_OFFSET == 0 {
                    segments = value >> segment;
                    continue;
                }
                if value <= from {
                    // The offsets that are not listed lie below this one.
                    segments = 0;
                }
                if value >= from {
                    report(value);
                }
            }
            if segments != 0 && unlisted_from.is_none() {
                let first = segment + u64::from(segments.trailing_zeros());
                unlisted_from = Some(from.max(first << self.segment_bits));
            }
        }
        unlisted_from
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frequent_key_keeps_its_newest_offsets_and_the_segments_of_the_others() {
        let mut postings = Postings::new(4);
        for offset in [1, 2, 40, 41, 100, 101, 511] {
            postings.append(vec![posting(7, offset)], offset == 511);
        }
        assert_eq!(postings.bytes(), 32);
        let find = |key, from| {
            let mut listed = Vec::new();
            (postings.find(key, from, |offset| listed.push(offset)), listed)
        };
        assert_eq!(find(7, 2), (Some(2), vec![100, 101, 511]));
        assert_eq!(find(7, 16), (Some(32), vec![100, 101, 511]));
        assert_eq!(find(7, 48), (None, vec![100, 101, 511]));
        assert_eq!(find(7, 101), (None, vec![101, 511]));
        assert_eq!(find(8, 0), (None, vec![]));
    }
}
