//! The filters without wildcards: one hash table keyed by the whole filter, one probe for each publish.

use std::hash::Hash;
use std::ops::Deref;

use super::sharded::ShardedTable;
use super::values::Values;

/// One filter. Its hash is stored so that the table can grow without reading the strings again.
#[derive(Debug)]
struct Slot<T, F> {
    hash: u64,
    filter: F,
    values: Values<T>,
}

/// Filters without wildcards. Invariant: no slot is without a value.
#[derive(Debug)]
pub(super) struct Exact<T, F> {
    table: ShardedTable<Slot<T, F>>,
}

impl<T: Copy + Eq + Hash, F: Deref<Target = str>> Exact<T, F> {
    pub(super) fn new() -> Self {
        Self { table: ShardedTable::default() }
    }

    /// Adds `value` to `filter`, whose hash is `hash`; false if it was there.
    pub(super) fn insert(&mut self, hash: u64, filter: impl AsRef<str> + Into<F>, value: T) -> bool {
        if let Some(slot) = self.table.find_mut(hash, |slot| &*slot.filter == filter.as_ref()) {
            return slot.values.insert(value);
        }
        let slot = Slot { hash, filter: filter.into(), values: Values::One(value) };
        self.table.insert_unique(slot, |slot| slot.hash);
        true
    }

    /// Removes `value` from `filter`; false if it was not there.
    pub(super) fn remove(&mut self, hash: u64, filter: &str, value: &T) -> bool {
        let is_it = |slot: &Slot<T, F>| &*slot.filter == filter;
        let Some(slot) = self.table.find_mut(hash, is_it) else { return false };
        let removed = slot.values.remove(value);
        if slot.values.is_empty() {
            self.table.remove(hash, is_it);
        }
        removed
    }

    /// Appends the values of the filter that is equal to `topic`.
    #[inline]
    pub(super) fn matches(&self, hash: u64, topic: &str, out: &mut Vec<T>) {
        if let Some(slot) = self.table.find(hash, |slot| &*slot.filter == topic) {
            slot.values.append_to(out);
        }
    }

    /// Whether a filter has this hash.
    #[inline]
    pub(super) fn has_hash(&self, hash: u64) -> bool {
        self.table.find(hash, |slot| slot.hash == hash).is_some()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.table.len()
    }
}
