//! Brings records into the processor's cache before their turn: sorted records lie all over many entries.

use prefetch_index::prefetch_index;

const LINE_BYTES: usize = 64;

/// Bytes of the cache lines that a small record touches.
pub(super) const RECORD_BYTES: usize = 4 * LINE_BYTES;

/// Begins to load the first `bytes_max` of some bytes.
#[inline(always)]
pub(super) fn prefetch(bytes: &[u8], bytes_max: usize) {
    (0..bytes_max.min(bytes.len()).div_ceil(LINE_BYTES))
        .for_each(|line| prefetch_index(bytes, line * LINE_BYTES));
}

/// Begins to load both ends of a value.
#[inline(always)]
pub(super) fn prefetch_value<T>(value: &T) {
    (0..2).for_each(|at| prefetch_index(std::slice::from_ref(value), at));
}
