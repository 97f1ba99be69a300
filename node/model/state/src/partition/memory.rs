//! Memory of the retained messages of all partitions of a node. It decides what is cached, and never changes a row.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Largest record that is cached. Unit: bytes.
const CACHED_BYTES_MAX: usize = 4_096;

/// Unit: bytes.
#[derive(Debug, Default)]
pub struct RetainedMemory {
    index: AtomicU64,
    cache: AtomicU64,
    /// `None`: all messages are cached, whatever their size.
    cache_max: Option<AtomicU64>,
}

impl RetainedMemory {
    /// With room for this many bytes of small records.
    pub fn new(cache_max: u64) -> Self {
        Self { cache_max: Some(cache_max.into()), ..Self::default() }
    }

    /// Changes that room. The records that are cached already stay.
    pub fn set_cache_max(&self, bytes: u64) {
        self.cache_max.iter().for_each(|max| max.store(bytes, Ordering::Relaxed));
    }

    /// Memory of the indexes, without the cached records.
    pub fn index_bytes(&self) -> u64 {
        self.index.load(Ordering::Relaxed)
    }
}

/// Unit: bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Footprint {
    pub(super) index: u64,
    pub(super) cache: u64,
}

/// The part of one partition, which is free again when its state is dropped.
#[derive(Debug, Default)]
pub(super) struct MemoryShare {
    node: Arc<RetainedMemory>,
    own: Footprint,
}

impl MemoryShare {
    pub(super) fn of(node: Arc<RetainedMemory>) -> Self {
        Self { node, own: Footprint::default() }
    }

    pub(super) fn has_room(&self, record_bytes: usize) -> bool {
        let needed = self.node.cache.load(Ordering::Relaxed) + record_bytes as u64;
        self.node
            .cache_max
            .as_ref()
            .is_none_or(|max| record_bytes <= CACHED_BYTES_MAX && needed <= max.load(Ordering::Relaxed))
    }

    pub(super) fn add(&mut self, Footprint { index, cache }: Footprint) {
        self.own = Footprint { index: self.own.index + index, cache: self.own.cache + cache };
        self.node.index.fetch_add(index, Ordering::Relaxed);
        self.node.cache.fetch_add(cache, Ordering::Relaxed);
    }

    pub(super) fn remove(&mut self, Footprint { index, cache }: Footprint) {
        self.own = Footprint { index: self.own.index - index, cache: self.own.cache - cache };
        self.node.index.fetch_sub(index, Ordering::Relaxed);
        self.node.cache.fetch_sub(cache, Ordering::Relaxed);
    }
}

impl Drop for MemoryShare {
    fn drop(&mut self) {
        self.remove(self.own);
    }
}
