//! Bytes that the workers of a node hold together.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The sum of all [`Charge`]s that exist.
#[derive(Debug, Default)]
pub struct ByteCount(Arc<AtomicUsize>);

/// Bytes that count until this is dropped.
#[derive(Debug)]
pub struct Charge {
    count: Arc<AtomicUsize>,
    bytes: usize,
}

impl ByteCount {
    /// The sum.
    pub fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Adds bytes.
    pub fn charge(&self, bytes: usize) -> Charge {
        self.0.fetch_add(bytes, Ordering::Relaxed);
        Charge { count: Arc::clone(&self.0), bytes }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.count.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
