//! The large payloads that the connections of a node are writing. Each content is in memory once, whoever receives it.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use foldhash::fast::RandomState;
use holdfast_node_base::message::Record;

use crate::byte_count::{ByteCount, Charge};

/// All payloads that are in use.
#[derive(Debug, Default)]
pub struct SharedPayloads {
    table: Arc<Table>,
    hasher: RandomState,
}

/// By hash. No payload may be dropped under its lock.
#[derive(Debug, Default)]
struct Table(Mutex<HashMap<u64, Weak<SharedPayload>, RandomState>>);

/// The end of a PUBLISH, which is the same for all receivers: the forwarded properties and the payload.
#[derive(Debug)]
pub struct SharedPayload {
    bytes: Vec<u8>,
    payload_at: usize,
    hash: u64,
    table: Arc<Table>,
    _charge: Charge,
}

impl Table {
    fn lock(&self) -> MutexGuard<'_, HashMap<u64, Weak<SharedPayload>, RandomState>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SharedPayloads {
    /// The hash of a message's content.
    pub fn hash(&self, record: &Record<'_>) -> u64 {
        self.hasher.hash_one((record.properties, record.payload))
    }

    /// Whether a content with this hash is in use.
    pub fn contains(&self, hash: u64) -> bool {
        self.table.lock().contains_key(&hash)
    }

    /// The content of a message with this hash, if it is in use.
    pub fn find(&self, hash: u64, record: &Record<'_>) -> Option<Arc<SharedPayload>> {
        let found = self.table.lock().get(&hash).and_then(Weak::upgrade);
        found.filter(|found| found.is_of(record))
    }

    /// Copies the content of a message, which counts in `count` while it is in use.
    pub fn insert(&self, hash: u64, record: &Record<'_>, count: &ByteCount) -> Arc<SharedPayload> {
        let bytes = [record.properties, record.payload].concat();
        let _charge = count.charge(bytes.len());
        let table = Arc::clone(&self.table);
        let new =
            Arc::new(SharedPayload { bytes, payload_at: record.properties.len(), hash, table, _charge });
        // All workers get a broadcast at the same time, so another one may have been faster.
        let earlier = {
            let mut table = self.table.lock();
            let earlier = table.get(&hash).and_then(Weak::upgrade);
            if earlier.is_none() {
                table.insert(hash, Arc::downgrade(&new));
            }
            earlier
        };
        earlier.filter(|earlier| earlier.is_of(record)).unwrap_or(new)
    }
}

impl SharedPayload {
    /// The properties, and then the payload.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Index of the payload in [`SharedPayload::bytes`].
    pub fn payload_at(&self) -> usize {
        self.payload_at
    }

    fn is_of(&self, record: &Record<'_>) -> bool {
        self.bytes.split_at(self.payload_at) == (record.properties, record.payload)
    }
}

impl Drop for SharedPayload {
    fn drop(&mut self) {
        let mut table = self.table.lock();
        // Another payload may have this hash by now.
        if table.get(&self.hash).is_some_and(|listed| listed.strong_count() == 0) {
            table.remove(&self.hash);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_content_counts_once_and_another_one_with_its_hash_is_not_taken_for_it() {
        let payloads = SharedPayloads::default();
        let count = ByteCount::default();
        let image = Record::sample("a", b"image");
        let first = payloads.insert(7, &image, &count);
        let second = payloads.insert(7, &Record::sample("b", b"image"), &count);
        assert!(Arc::ptr_eq(&first, &second) && count.get() == 5);

        let other = Record::sample("a", b"other");
        assert!(payloads.find(7, &other).is_none());
        assert_eq!(payloads.insert(7, &other, &count).bytes(), b"other");
        assert!(payloads.find(7, &image).is_some());

        drop((first, second));
        assert!(!payloads.contains(7) && count.get() == 0);
    }
}
