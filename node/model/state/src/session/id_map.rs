//! A map by client id that is both ordered and hashed.
//!
//! Walks and lists need the order. But a search in a tree of strings misses the CPU's cache at most comparisons, and a CONNECT
//! looks its session up a dozen times.

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::ops::Bound;
use std::sync::Arc;

use foldhash::fast::RandomState;
use holdfast_node_base::topic::ShardedTable;
use slab::Slab;

/// Names an item without a search. After its removal it may name another one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Handle(u32);

/// A value with its key.
pub(super) struct Item<T> {
    pub(super) id: Arc<str>,
    pub(super) handle: Handle,
    pub(super) value: T,
}

/// Invariant: both indexes name the same items. Nothing visible depends on hashes or handles, which differ between replicas.
#[derive(Default)]
pub(super) struct IdMap<T> {
    /// Boxed, so that growth copies little and a removal frees memory.
    items: Slab<Box<Item<T>>>,
    ordered: BTreeMap<Arc<str>, Handle>,
    /// Each handle has its hash beside it, so the table grows without reading an id.
    hashed: ShardedTable<(ShortHash, Handle)>,
    hasher: RandomState,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct ShortHash(u32);

impl ShortHash {
    /// Spreads it over 64 bits, by Fibonacci hashing.
    fn widen(self) -> u64 {
        u64::from(self.0).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }
}

impl<T> IdMap<T> {
    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    fn hash(&self, id: &str) -> ShortHash {
        ShortHash(self.hasher.hash_one(id) as u32)
    }

    fn at(&self, handle: Handle) -> &Item<T> {
        &self.items[handle.0 as usize]
    }

    pub(super) fn at_mut(&mut self, handle: Handle) -> Option<&mut Item<T>> {
        self.items.get_mut(handle.0 as usize).map(Box::as_mut)
    }

    pub(super) fn get(&self, id: &str) -> Option<&Item<T>> {
        let wanted = self.hash(id);
        let found =
            self.hashed.find(wanted.widen(), |&(hash, handle)| hash == wanted && *self.at(handle).id == *id);
        found.map(|&(_, handle)| self.at(handle))
    }

    pub(super) fn get_mut(&mut self, id: &str) -> Option<&mut Item<T>> {
        self.at_mut(self.get(id)?.handle)
    }

    /// Adds a value, in the place of an earlier one with this id.
    pub(super) fn insert(&mut self, id: Arc<str>, value: T) -> Handle {
        self.remove(&id);
        let handle = Handle(u32::try_from(self.items.vacant_key()).expect("memory holds fewer sessions"));
        self.hashed.insert_unique((self.hash(&id), handle), |(hash, _)| hash.widen());
        self.ordered.insert(Arc::clone(&id), handle);
        self.items.insert(Box::new(Item { id, handle, value }));
        handle
    }

    pub(super) fn remove(&mut self, id: &str) -> Option<T> {
        let removed = self.get(id)?.handle;
        self.hashed.remove(self.hash(id).widen(), |&(_, handle)| handle == removed);
        self.ordered.remove(id);
        Some(self.items.remove(removed.0 as usize).value)
    }

    /// The items from a client id on, in order.
    pub(super) fn iter_from<'a>(
        &'a self,
        from: Bound<&str>,
    ) -> impl Iterator<Item = &'a Item<T>> + use<'a, T> {
        self.ordered.range::<str, _>((from, Bound::Unbounded)).map(|(_, handle)| self.at(*handle))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_agrees_with_a_tree_through_growth_replacement_and_removal() {
        let mut map = IdMap::default();
        let mut tree = BTreeMap::new();
        for step in 0..100_000_u64 {
            let id = format!("device-{}", step * 7_919 % 30_011);
            assert_eq!(map.get(&id).map(|item| &item.value), tree.get(&id));
            if step % 3 == 0 {
                assert_eq!(map.remove(&id), tree.remove(&id));
            } else {
                map.insert(id.as_str().into(), step);
                tree.insert(id, step);
            }
        }
        assert_eq!(map.len(), tree.len());
        assert!(map.iter_from(Bound::Unbounded).map(|item| (item.id.to_string(), item.value)).eq(tree));
    }
}
