//! Brings records into the processor's cache before their turn. Sorted records lie all over many entries, and the processor
//! waits for several independent loads no longer than for one.

const LINE_BYTES: usize = 64;

/// Bytes of a small record.
pub(super) const RECORD_BYTES: usize = 3 * LINE_BYTES;

/// Loads the first `bytes_max` of some bytes.
#[inline]
pub(super) fn prefetch(bytes: &[u8], bytes_max: usize) {
    let lines = (0..bytes_max / LINE_BYTES).map_while(|line| bytes.get(line * LINE_BYTES));
    std::hint::black_box(lines.fold(0, |sum, byte| sum ^ byte));
}
