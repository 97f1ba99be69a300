//! A hash table that splits itself when it is large, so that no insertion moves millions of entries.

use hashbrown::HashTable;

/// Entries from which on there are [`SHARDS`] tables.
const SPLIT_AT: usize = 14_000;
const SHARDS: usize = 256;

/// Entries by their hashes, which the caller computes.
#[derive(Debug)]
pub struct ShardedTable<T> {
    /// All entries, as long as there are no shards.
    small: HashTable<T>,
    shards: Box<[HashTable<T>]>,
    len: usize,
}

impl<T> Default for ShardedTable<T> {
    fn default() -> Self {
        Self { small: HashTable::new(), shards: Box::default(), len: 0 }
    }
}

/// A table uses the lowest and the highest bits of a hash, so the shard takes others.
fn shard_of(hash: u64) -> usize {
    (hash >> 40) as usize % SHARDS
}

impl<T> ShardedTable<T> {
    /// Number of entries.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there is no entry.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    fn table_mut(&mut self, hash: u64) -> &mut HashTable<T> {
        self.shards.get_mut(shard_of(hash)).unwrap_or(&mut self.small)
    }

    /// The entry with this hash that `is_it` accepts.
    #[inline]
    pub fn find(&self, hash: u64, is_it: impl FnMut(&T) -> bool) -> Option<&T> {
        self.shards.get(shard_of(hash)).unwrap_or(&self.small).find(hash, is_it)
    }

    /// All entries with this hash, and perhaps others.
    #[inline]
    pub fn candidates(&self, hash: u64) -> impl Iterator<Item = &T> {
        self.shards.get(shard_of(hash)).unwrap_or(&self.small).iter_hash(hash)
    }

    /// Removes entries from one part of the table, and frees its spare memory. Successive steps reach all parts in turn.
    pub fn retain_step(
        &mut self,
        step: usize,
        mut stays: impl FnMut(&T) -> bool,
        hash_of: impl Fn(&T) -> u64,
    ) {
        let table = self.shards.get_mut(step % SHARDS).unwrap_or(&mut self.small);
        let before = table.len();
        table.retain(|entry| stays(entry));
        self.len -= before - table.len();
        table.shrink_to(2 * table.len(), hash_of);
    }

    /// As [`ShardedTable::find`], to change it.
    pub fn find_mut(&mut self, hash: u64, is_it: impl FnMut(&T) -> bool) -> Option<&mut T> {
        self.table_mut(hash).find_mut(hash, is_it)
    }

    /// As [`ShardedTable::find`], and removes it.
    pub fn remove(&mut self, hash: u64, is_it: impl FnMut(&T) -> bool) -> Option<T> {
        let (entry, _) = self.table_mut(hash).find_entry(hash, is_it).ok()?.remove();
        self.len -= 1;
        Some(entry)
    }

    /// Adds an entry that the table does not have.
    pub fn insert_unique(&mut self, entry: T, hash_of: impl Fn(&T) -> u64) {
        let mut moved = HashTable::new();
        if self.small.len() == SPLIT_AT {
            self.shards = (0..SHARDS).map(|_| HashTable::new()).collect();
            moved = std::mem::take(&mut self.small);
        }
        for entry in moved.into_iter().chain([entry]) {
            let hash = hash_of(&entry);
            self.table_mut(hash).insert_unique(hash, entry, &hash_of);
        }
        self.len += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_from_before_and_after_the_split_are_found() {
        let hash = |number: &u64| number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let (mut table, numbers) = (ShardedTable::default(), 0..2 * SPLIT_AT as u64);
        numbers.clone().for_each(|number| table.insert_unique(number, hash));
        assert!(table.small.is_empty() && table.shards.iter().all(|shard| shard.len() < SPLIT_AT / 32));
        for number in numbers {
            assert_eq!(table.find(hash(&number), |one| *one == number), Some(&number));
            assert_eq!(table.remove(hash(&number), |one| *one == number), Some(number));
        }
        assert!(table.is_empty());
    }
}
