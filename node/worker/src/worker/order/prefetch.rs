//! Brings records into the processor's cache before their turn. Sorted records lie all over many entries, and the processor
//! waits for several independent loads no longer than for one.

const LINE_BYTES: usize = 64;

/// Bytes of a small record.
pub(super) const RECORD_BYTES: usize = 3 * LINE_BYTES;

/// Loads the first `bytes_max` of some bytes.
#[inline]
pub(super) fn prefetch(bytes: &[u8], bytes_max: usize) {
    std::hint::black_box(
        bytes[..bytes.len().min(bytes_max)].iter().step_by(LINE_BYTES).fold(0, |sum, byte| sum ^ byte),
    );
}
