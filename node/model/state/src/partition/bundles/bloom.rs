//! A Bloom filter of the levels of some topics. A Topic Filter can match one of them only if it has all literal levels of the filter.
//!
//! The bits are stored, so the hash and the number of probes never change.

use holdfast_node_base::routing::hash;

/// With these, about one level in 1,700 is a false positive.
const BYTES_PER_LEVEL: usize = 2;
const PROBES: u64 = 8;
/// A small filter has more false positives for its size.
const BYTES_MIN: usize = 16;
/// Every replica has all filters in memory, whatever topics a publisher chooses.
const BYTES_MAX: usize = 4_096;

/// The hash of each level of a topic or filter that is no wildcard, together with its depth.
pub fn level_hashes(topic: &str) -> impl Iterator<Item = u64> {
    let literal = (0_u64..).zip(topic.split('/')).filter(|(_, level)| !matches!(*level, "+" | "#"));
    literal.map(|(depth, level)| hash(&hash(level.as_bytes()).wrapping_add(depth).to_le_bytes()))
}

pub(super) fn build(mut levels: Vec<u64>) -> Vec<u8> {
    levels.sort_unstable();
    levels.dedup();
    let bytes = (levels.len() * BYTES_PER_LEVEL).clamp(BYTES_MIN, BYTES_MAX);
    let mut filter = vec![0; bytes];
    for bit in levels.into_iter().flat_map(|level| bits(level, bytes)) {
        filter[bit / 8] |= 1 << (bit % 8);
    }
    filter
}

pub(super) fn may_contain(filter: &[u8], level: u64) -> bool {
    filter.is_empty() || bits(level, filter.len()).all(|bit| filter[bit / 8] & 1 << (bit % 8) != 0)
}

/// Double hashing, after Kirsch and Mitzenmacher.
fn bits(level: u64, bytes: usize) -> impl Iterator<Item = usize> {
    let step = level.rotate_left(32);
    let probes = (0..PROBES).map(move |probe| level.wrapping_add(step.wrapping_mul(probe)) >> 32);
    probes.map(move |probe| ((probe * 8 * bytes as u64) >> 32) as usize)
}
