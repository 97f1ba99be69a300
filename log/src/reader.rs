//! Reads a group's committed records, from any thread and at any offset.

use std::sync::Arc;

use bytes::Bytes;

use crate::entry::Entry;
use crate::id::{GroupId, Index, Offset, Stamp};
use crate::journal::{Journal, JournalError};
use crate::key::derived;
use crate::store::{Batch, HalfFigures, Range, Space, StoreError, Usage};

/// Handle to read committed records. Cheap to clone. A read runs beside the engine and never waits for its
/// disk.
#[derive(Clone)]
pub struct Reader {
    journal: Arc<Journal>,
}

/// Reason why nothing could be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// This node has no such group.
    #[error("unknown group {0}")]
    Unknown(GroupId),
    /// The offset is below the start of the log.
    #[error("the log starts at {first}")]
    Truncated {
        /// The first offset that can be read.
        first: Offset,
    },
    /// The offset is above the next one that will be committed.
    #[error("the log ends at {next}")]
    Beyond {
        /// The next offset.
        next: Offset,
    },
    /// The record exists, but not on this node: the copy of the group's history is not complete, or the group
    /// needs data from its peers.
    #[error("records below {first} are not on this node")]
    NotHeld {
        /// The first offset that is on this node.
        first: Offset,
    },
    /// No replica can read the entry with this record, or a recovery has skipped its offset.
    #[error("the records below {next} are lost: no replica has their entry")]
    Lost {
        /// The first offset after the lost records.
        next: Offset,
    },
    /// An entry is damaged. It is never returned. A later read finds it repaired, or [`ReadError::Lost`].
    #[error("{group} {index} is damaged: {detail}")]
    Damaged {
        /// The group.
        group: GroupId,
        /// Index of the entry.
        index: Index,
        /// Description of the damage.
        detail: String,
    },
    /// The store failed, or found damage.
    #[error("the store failed")]
    Store(#[from] StoreError),
}

impl Reader {
    pub(crate) fn new(journal: Arc<Journal>) -> Self {
        Self { journal }
    }

    /// Returns the entry with the record at `from` and following ones, about `bytes_max` bytes and at least
    /// one. Returns none if `from` is the next offset. Only applied entries with records are returned; the
    /// first one may begin below `from`.
    ///
    /// # Errors
    ///
    /// [`ReadError`] if the record is not here. [`ReadError::Truncated`] and [`ReadError::NotHeld`] name the
    /// first offset that can be read. The offset in [`ReadError::Truncated`] and [`ReadError::Lost`] is above `from`, so a
    /// reader that continues there advances.
    pub fn read(&self, group: GroupId, from: Offset, bytes_max: u64) -> Result<Vec<Arc<Entry>>, ReadError> {
        let tail = self.journal.find(group).ok_or(ReadError::Unknown(group))?;
        let (first, next) = (tail.first_offset(), tail.next);
        match tail.missing_below {
            Some(held) if from < held && from >= tail.start => {
                return Err(ReadError::NotHeld { first: held });
            }
            _ if from < first => return Err(ReadError::Truncated { first }),
            _ => {}
        }
        if from > next {
            return Err(ReadError::Beyond { next });
        }
        if from == next {
            return Ok(Vec::new());
        }
        if let Some(next) = tail.gaps.end_of(from) {
            return Err(ReadError::Lost { next });
        }
        // Only the disk can show that a record is lost.
        let begins_with_it = |found: &Vec<Arc<Entry>>| found.first().is_some_and(|entry| entry.base <= from);
        let mut found = match tail.read(from, bytes_max).filter(begins_with_it) {
            Some(found) => found,
            None => {
                let gaps = Arc::clone(&tail.gaps);
                drop(tail);
                let found = self.read_cold(group, from..next, bytes_max);
                if let Err(ReadError::Lost { next }) = found {
                    gaps.lost.insert(from..next);
                }
                found?
            }
        };
        // Offsets have no gaps, apart from those of a recovery and of entries that no replica can read. The answer
        // ends before one.
        let dense = found.windows(2).take_while(|pair| pair[0].end() == pair[1].base).count();
        found.truncate(dense + 1);
        Ok(found)
    }

    /// Reads from disk. `unread` goes from the wanted record to the end of the log.
    fn read_cold(
        &self,
        group: GroupId,
        unread: std::ops::Range<Offset>,
        bytes_max: u64,
    ) -> Result<Vec<Arc<Entry>>, ReadError> {
        let from = unread.start;
        let found = self.journal.read_cold(group, from, bytes_max).map_err(|error| {
            match self.read_error(group, from, error) {
                // The replica was closed during the read. Nothing is cut, and a reader must not go back.
                ReadError::Truncated { first } if first <= from => ReadError::NotHeld { first: unread.end },
                other => other,
            }
        })?;
        match found.first().map_or(unread.end, |entry| entry.base) {
            next if next > from => {
                // If the log was cut during the read, the record was truncated.
                let first = self.journal.find(group).map_or(from, |tail| tail.first_offset());
                Err(if from < first { ReadError::Truncated { first } } else { ReadError::Lost { next } })
            }
            _ => Ok(found),
        }
    }

    /// The offsets around this one that a recovery has skipped, without a read. A gap is known once [`Reader::read`] has
    /// answered [`ReadError::Lost`] for an offset in it.
    pub fn skipped_around(&self, group: GroupId, offset: Offset) -> Option<std::ops::Range<Offset>> {
        self.journal.find(group)?.gaps.skipped.around(offset)
    }

    /// The first offset that can be read, and the next one that will be committed. `None` for an unknown
    /// group.
    pub fn bounds(&self, group: GroupId) -> Option<(Offset, Offset)> {
        let tail = self.journal.find(group)?;
        Some((tail.first_offset(), tail.next))
    }

    /// Where a time is in the log, by its marks and without a read: offset and stamp of the last mark before it, and of
    /// the next one. Records between the two are on either side of the time. `None` for an unknown group.
    pub fn marks_around(&self, group: GroupId, stamp: Stamp) -> Option<[(Offset, Stamp); 2]> {
        Some(self.journal.find(group)?.marks_around(stamp))
    }

    /// A stamp that no record from `offset` on is older than, by the marks and without a read. `None` for an unknown
    /// group.
    pub fn stamp_before(&self, group: GroupId, offset: Offset) -> Option<Stamp> {
        Some(self.journal.find(group)?.stamp_before(offset))
    }

    /// Offsets and bytes of the log from each mark to the next, without a read. The first bytes may include records that are cut.
    pub fn spans(&self, group: GroupId) -> Vec<(std::ops::Range<u64>, u64)> {
        self.journal.find(group).map(|tail| tail.spans()).unwrap_or_default()
    }

    /// The first offset that the group has. Unlike the first of [`Reader::bounds`], it does not count a history that is still being copied
    /// here as cut. `None` for an unknown group.
    pub fn log_start(&self, group: GroupId) -> Option<Offset> {
        let tail = self.journal.find(group)?;
        Some(if tail.missing_below.is_some() { tail.start } else { tail.first_offset() })
    }

    /// The log start of the applied entries. A replica that gets no entries may have been cut beyond it.
    pub fn applied_start(&self, group: GroupId) -> Option<Offset> {
        Some(self.journal.find(group)?.applied_start)
    }

    /// Bytes of the log after an index, estimated by the marks and without a read. `None` for an unknown group.
    pub fn bytes_after(&self, group: GroupId, index: Index) -> Option<u64> {
        Some(self.journal.find(group)?.bytes_after(index))
    }

    /// The next offset as of an index that is applied here: the records of entries up to it are below that offset,
    /// all later ones are not.
    pub fn next_at(&self, group: GroupId, index: Index) -> Result<Offset, ReadError> {
        self.journal
            .next_at(group, index)
            .map_err(|error| self.read_error(group, Offset::new(u64::MAX), error))
    }

    /// Bytes of recent entries in memory, all groups together.
    pub fn cached_bytes(&self) -> u64 {
        self.journal.cached_bytes()
    }

    /// Rows of a group's derived state. `keys` are in ascending order; those that lie close together share one scan.
    pub fn state_get(&self, group: GroupId, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, StoreError> {
        let (store, mut rows) = (self.journal.store(), Vec::with_capacity(keys.len()));
        if let [first, _, .., last] = keys {
            let (from, to) = (derived::key(group, first), derived::key(group, &[*last, &[0]].concat()));
            let mut skipped = 0;
            store.scan(Range { space: Space::State, from: &from, to: &to }, &mut |key, value| {
                let key = derived::rest_of(key);
                skipped += key.len() + value.len();
                while let Some(wanted) = keys.get(rows.len()).filter(|wanted| **wanted <= key) {
                    rows.push((*wanted == key).then(|| Bytes::copy_from_slice(value)));
                    skipped = 0;
                }
                rows.len() < keys.len() && skipped < SKIPPED_BYTES_MAX
            })?;
        }
        for key in &keys[rows.len()..] {
            rows.push(store.get(Space::State, &derived::key(group, key))?);
        }
        Ok(rows)
    }

    /// The value of a key of the side table.
    pub fn side_get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.journal.store().get(Space::Side, key)
    }

    /// Up to `limit` keys of the side table that begin with `prefix`, from `prefix` + `from` on, in order.
    pub fn side_scan(&self, prefix: &[u8], from: &[u8], limit: usize) -> Result<SideRows, StoreError> {
        let (first, end) = ([prefix, from].concat(), after_prefix(prefix));
        let mut rows = SideRows::new();
        if limit == 0 {
            return Ok(rows);
        }
        let range = Range { space: Space::Side, from: &first, to: &end };
        self.journal.store().scan(range, &mut |key, value| {
            rows.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            rows.len() < limit
        })?;
        Ok(rows)
    }

    /// Sets and removes keys of the side table. A crash loses what was written after the last flush.
    pub fn side_write(&self, changes: Vec<(Vec<u8>, Option<Vec<u8>>)>) -> Result<(), StoreError> {
        let mut batch = Batch::default();
        for (key, value) in changes {
            match value {
                Some(value) => batch.put(Space::Side, &key, value),
                None => batch.delete(Space::Side, &key),
            }
        }
        self.journal.store().write_state(&batch)
    }

    /// Removes the keys `from..to` of the side table.
    pub fn side_delete_range(&self, from: &[u8], to: &[u8]) -> Result<(), StoreError> {
        let mut batch = Batch::default();
        batch.delete_range(Space::Side, from, to);
        self.journal.store().write_state(&batch)
    }

    /// Disk usage of the node.
    pub fn usage(&self) -> Result<Usage, StoreError> {
        self.journal.store().usage()
    }

    /// Figures of the two halves of the store, the log first.
    pub fn figures(&self) -> Result<[HalfFigures; 2], StoreError> {
        self.journal.store().figures()
    }

    /// Converts an error of the journal. If the log was cut during the read, the record was truncated, not
    /// damaged.
    fn read_error(&self, group: GroupId, from: Offset, error: JournalError) -> ReadError {
        let Some(first) = self.journal.find(group).map(|tail| tail.first_offset()) else {
            return ReadError::Unknown(group);
        };
        match error {
            _ if from < first => ReadError::Truncated { first },
            JournalError::Compacted => ReadError::Truncated { first },
            JournalError::Damaged(index, detail) => ReadError::Damaged { group, index, detail },
            JournalError::DamagedEntries(indices, detail) => {
                let index = indices.first().copied().unwrap_or_default();
                ReadError::Damaged { group, index, detail }
            }
            JournalError::Store(error) => ReadError::Store(error),
        }
    }
}

/// The first key after all that begin with `prefix`.
fn after_prefix(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return end;
        }
    }
    vec![u8::MAX; SIDE_KEY_MAX]
}

/// Keys of the side table, with their values, in order.
pub type SideRows = Vec<(Bytes, Bytes)>;

/// Bytes of the longest key of the side table: a scan of everything ends there.
const SIDE_KEY_MAX: usize = 4096;

/// Bytes between two wanted rows from which on a read of each is cheaper than a scan.
const SKIPPED_BYTES_MAX: usize = 8 * 1024;
