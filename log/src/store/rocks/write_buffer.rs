//! Buffer for small writes to [`Space::State`].
//!
//! Each applied entry overwrites the applied index of its group, and a short session puts and deletes its record. A
//! memtable keeps every version. The buffer passes only the last change of a key on, and many changes in one write.
//!
//! It holds whole batches and is written as one. So the state on disk still ends with a whole batch after a crash.
//! The side table is not buffered: threads of low priority read it, and the hub must not wait for their lock.

use std::ops::Range;

use crate::store::{Batch, Op, Space};

/// Bytes of keys and values from which the buffer is full.
const BYTES_MAX: usize = 2 << 20;
/// Bytes from which a batch is not worth a copy.
const BATCH_BYTES_MAX: usize = 256 * 1024;

/// Puts and deletes that RocksDB does not have yet.
#[derive(Debug)]
pub(super) struct WriteBuffer {
    /// Changes from which the buffer is full.
    changes_max: usize,
    /// Keys and values, in the order of their changes.
    bytes: Vec<u8>,
    changes: Vec<Change>,
}

/// A put or delete. The ranges are in [`WriteBuffer::bytes`].
#[derive(Debug)]
struct Change {
    key: Range<usize>,
    /// `None`: the key is deleted.
    value: Option<Range<usize>>,
}

impl WriteBuffer {
    pub(super) fn new(changes_max: usize) -> Self {
        Self { changes_max, bytes: Vec::new(), changes: Vec::new() }
    }

    /// Adds a batch. Returns `false` and adds nothing if the batch is large, deletes a range, or changes another space.
    pub(super) fn try_add(&mut self, batch: &Batch) -> bool {
        if batch.ops().len() >= self.changes_max
            || batch.bytes() >= BATCH_BYTES_MAX as u64
            || batch.ops().iter().any(|op| op.space() != Space::State || matches!(op, Op::DeleteRange(..)))
        {
            return false;
        }
        for op in batch.ops() {
            let (key, value) = match op {
                Op::Put(_, key, value) => (self.append(key), Some(self.append(value))),
                Op::Delete(_, key) => (self.append(key), None),
                Op::DeleteRange(..) => unreachable!("such a batch was refused"),
            };
            self.changes.push(Change { key, value });
        }
        true
    }

    fn append(&mut self, part: &[u8]) -> Range<usize> {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(part);
        start..self.bytes.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.changes.len() >= self.changes_max || self.bytes.len() >= BYTES_MAX
    }

    /// The last change of each key, by key. A value of `None` deletes the key.
    pub(super) fn last_changes(&mut self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        let bytes = &self.bytes;
        let key = move |change: &Change| &bytes[change.key.clone()];
        // The sort is stable, so the changes of one key keep their order.
        self.changes.sort_by_key(key);
        self.changes
            .chunk_by(move |one, next| key(one) == key(next))
            .filter_map(<[Change]>::last)
            .map(move |last| (key(last), last.value.clone().map(|value| &bytes[value])))
    }

    /// Removes all changes and keeps their memory.
    pub(super) fn clear(&mut self) {
        self.bytes.clear();
        self.changes.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_change_of_a_key_is_written() {
        let (mut buffer, mut first, mut second) = (WriteBuffer::new(10), Batch::default(), Batch::default());
        first.put(Space::State, b"c", "once");
        first.put(Space::State, b"b", "old");
        first.delete(Space::State, b"a");
        second.delete(Space::State, b"b");
        second.put(Space::State, b"a", "");
        assert!(buffer.try_add(&first) && buffer.try_add(&second));
        let mut last = buffer.last_changes();
        assert_eq!(last.next(), Some((&b"a"[..], Some(&b""[..]))));
        assert_eq!(last.next(), Some((&b"b"[..], None)));
        assert_eq!(last.next(), Some((&b"c"[..], Some(&b"once"[..]))));
        assert_eq!(last.next(), None);
    }

    #[test]
    fn a_batch_is_added_whole_or_not_at_all() {
        let (mut buffer, mut range, mut large) = (WriteBuffer::new(10), Batch::default(), Batch::default());
        range.put(Space::State, b"a", "v");
        range.delete_range(Space::State, b"a", b"z");
        large.put(Space::State, b"a", vec![0; BATCH_BYTES_MAX]);
        let mut side = Batch::default();
        side.put(Space::Side, b"a", "v");
        assert!([range, large, side].iter().all(|batch| !buffer.try_add(batch)) && buffer.is_empty());
    }
}
