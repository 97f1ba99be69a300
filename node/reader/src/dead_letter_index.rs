//! Index of the dead letters in the log, so that a list costs the same behind any other traffic. It is local, and can always
//! be built again from the log.
//!
//! | key | value |
//! |---|---|
//! | `dn` partition u16 | the first offset that may not be indexed |
//! | `da` partition u16, hash of the owner u64, offset u64 | a dead letter: empty, or the time of its last retry |
//! | `do` partition u16, hash of the owner u64, offset u64 | empty: the dead letter was not retried |
//! | `ds` partition u16, sealed partition u16, offset u64 | the time of the last retry of a dead letter in that sealed partition |
//! | `dm` partition u16 | the offset of the last mark in `ds` |
//!
//! Big endian. The owner is an integration or a Share Name. A discarded letter counts as retried at the time 0.

use holdfast_log::{Entry, Offset, ReadError, Reader};
use holdfast_node_base::message::records;
use holdfast_node_base::routing::{Partition, hash};
use holdfast_node_base::topic::{SHARED_DEAD_LETTERS, dead_letter_source};
use holdfast_node_integration::dead_letter::{
    TOPIC_PREFIX, marked_offset, marked_sealed_letter, marked_time, sealed_letter_id,
};

use crate::advance::check_advance;
use crate::index::{Index, is_complete};
use crate::pauses::Pauses;

const NEXT: u8 = b'n';
const ALL: u8 = b'a';
const OPEN: u8 = b'o';
const SEALED: u8 = b's';
const LAST_SEALED_MARK: u8 = b'm';
/// Bytes of the log that are read at once.
const READ_BYTES: u64 = 256 * 1024;
/// Bytes of the log without a dead letter after which the progress is stored.
const STORE_BYTES: u64 = 64 << 20;

type Rows = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// The index of all partitions.
pub(crate) struct DeadLetterIndex {
    reader: Reader,
    /// `None` until it is read from the side table.
    progress: Vec<Option<Progress>>,
}

#[derive(Clone, Copy, Default)]
struct Progress {
    next: u64,
    /// Bytes that were read since `next` was stored.
    unstored_bytes: u64,
    /// The rows below this offset are deleted.
    kept: u64,
}

impl DeadLetterIndex {
    pub(crate) fn new(reader: Reader, partitions: u16) -> Self {
        Self { reader, progress: vec![None; usize::from(partitions)] }
    }

    /// Indexes the next entries of a partition, unless all below `end` are indexed. Returns whether there may be more.
    ///
    /// # Errors
    /// [`ReadError`] if the entries are damaged, or the store has failed.
    pub(crate) fn advance(
        &mut self,
        partition: Partition,
        end: u64,
        topics: &mut Index,
    ) -> Result<bool, ReadError> {
        let mut progress = self.prune(partition)?;
        let bounds = self.reader.bounds(partition.group()).filter(|_| is_complete(&self.reader, partition));
        let Some((first, next)) = bounds else { return Ok(false) };
        progress.next = progress.next.max(first.get());
        if progress.next >= end.min(next.get()) {
            return Ok(false);
        }
        topics.pauses.iter().for_each(Pauses::pause_if_due);
        let from = progress.next;
        let mut rows = Rows::new();
        let filters = [TOPIC_PREFIX, SHARED_DEAD_LETTERS].map(|prefix| format!("{prefix}#"));
        if let Some((offsets, segment_end)) = topics.lookup(partition, from, &filters)? {
            for offset in offsets {
                if offset >= progress.next {
                    progress.next = offset;
                    self.read(partition, 1, &mut progress, &mut rows)?;
                }
            }
            progress.next = progress.next.max(segment_end);
            progress.unstored_bytes += READ_BYTES;
        } else if !self.read(partition, READ_BYTES, &mut progress, &mut rows)? {
            return Ok(false);
        }
        check_advance(partition, from, progress.next)?;
        if !rows.is_empty() || progress.unstored_bytes >= STORE_BYTES {
            rows.push((prefix(NEXT, partition), Some(progress.next.to_be_bytes().into())));
            self.reader.side_write(rows)?;
            progress.unstored_bytes = 0;
        }
        self.progress[partition.index()] = Some(progress);
        Ok(true)
    }

    /// Adds the rows for the entry at the next offset and following ones. Returns whether there was one.
    fn read(
        &self,
        partition: Partition,
        bytes_max: u64,
        progress: &mut Progress,
        rows: &mut Rows,
    ) -> Result<bool, ReadError> {
        match self.reader.read(partition.group(), Offset::new(progress.next), bytes_max) {
            Ok(entries) if entries.is_empty() => return Ok(false),
            Ok(entries) => {
                for entry in entries {
                    add_rows(partition, &entry, progress.next, rows);
                    progress.next = entry.end().get();
                    progress.unstored_bytes += entry.bytes();
                }
            }
            Err(ReadError::Truncated { first: next } | ReadError::Lost { next }) => {
                progress.next = next.get()
            }
            Err(ReadError::Beyond { .. }) => return Ok(false),
            Err(error) => return Err(error),
        }
        Ok(true)
    }

    /// Deletes the rows of the letters that the replica no longer has, and returns the progress.
    ///
    /// # Errors
    /// [`ReadError`] if the store has failed.
    fn prune(&mut self, partition: Partition) -> Result<Progress, ReadError> {
        let mut progress = match self.progress[partition.index()] {
            Some(progress) => progress,
            None => {
                Progress { next: self.number(&prefix(NEXT, partition))?.unwrap_or(0), ..Progress::default() }
            }
        };
        let first = self.reader.bounds(partition.group()).map(|(first, _)| first.get());
        // A replica that is retired may come back, and the start of one that is being copied moves backwards.
        let first = first.filter(|_| is_complete(&self.reader, partition)).unwrap_or(u64::MAX);
        if progress.next > 0 && first > progress.kept {
            if first == u64::MAX {
                self.reader.side_write(vec![(prefix(NEXT, partition), None)])?;
            }
            self.delete_below(partition, first)?;
            progress =
                if first == u64::MAX { Progress::default() } else { Progress { kept: first, ..progress } };
        }
        Ok(*self.progress[partition.index()].insert(progress))
    }

    fn delete_below(&self, partition: Partition, first: u64) -> Result<(), ReadError> {
        let last_mark = prefix(LAST_SEALED_MARK, partition);
        if self.number(&last_mark)?.is_some_and(|offset| offset < first) {
            let marks = prefix(SEALED, partition);
            self.reader.side_delete_range(&marks, &[&marks[..], &[u8::MAX]].concat())?;
            self.reader.side_write(vec![(last_mark, None)])?;
        }
        let mut next_owner = Some(0_u64);
        while let Some(from) = next_owner
            && let Some((oldest, _)) =
                self.reader.side_scan(&prefix(ALL, partition), &from.to_be_bytes(), 1)?.pop()
        {
            let [owner, offset] = [&oldest[4..12], &oldest[12..]].map(number);
            for table in [ALL, OPEN].into_iter().filter(|_| offset < first) {
                self.reader.side_delete_range(
                    &key(table, partition, owner, 0),
                    &key(table, partition, owner, first),
                )?;
            }
            next_owner = owner.checked_add(1);
        }
        Ok(())
    }

    /// The first offsets from `from` on at which an owner may have dead letters.
    ///
    /// # Errors
    /// [`ReadError`] if the store has failed.
    pub(crate) fn offsets(
        &self,
        partition: Partition,
        owner: &str,
        skips_retried: bool,
        from: u64,
        limit: usize,
    ) -> Result<Vec<u64>, ReadError> {
        let first = key(if skips_retried { OPEN } else { ALL }, partition, hash(owner.as_bytes()), from);
        let (prefix, from) = first.split_at(12);
        Ok(self.reader.side_scan(prefix, from, limit)?.iter().map(|(key, _)| number(&key[12..])).collect())
    }

    /// The time of the last retry of a dead letter.
    ///
    /// # Errors
    /// [`ReadError`] if the store has failed.
    pub(crate) fn retried_at(
        &self,
        partition: Partition,
        owner: &str,
        offset: u64,
    ) -> Result<Option<u64>, ReadError> {
        self.number(&key(ALL, partition, hash(owner.as_bytes()), offset))
    }

    /// The same for a letter of a sealed partition, if `partition` has its mark.
    ///
    /// # Errors
    /// [`ReadError`] if the store has failed.
    pub(crate) fn sealed_retried_at(
        &self,
        partition: Partition,
        sealed: u16,
        offset: u64,
    ) -> Result<Option<u64>, ReadError> {
        self.number(&[prefix(SEALED, partition), sealed_letter_id(sealed, offset)].concat())
    }

    fn number(&self, key: &[u8]) -> Result<Option<u64>, ReadError> {
        Ok(self.reader.side_get(key)?.filter(|value| !value.is_empty()).map(|value| number(&value)))
    }
}

/// Adds the changes for the records of an entry from an offset on.
fn add_rows(partition: Partition, entry: &Entry, from: u64, rows: &mut Rows) {
    for (offset, record) in (entry.base.get()..).zip(records(&entry.payload)) {
        let Some(owner) = dead_letter_source(record.topic).filter(|_| offset >= from) else { continue };
        let owner = hash(owner.as_bytes());
        let marked_at = || Some(marked_time(&record, entry.stamp.get()).to_be_bytes().into());
        if let Some(letter) = marked_offset(&record) {
            rows.push((key(ALL, partition, owner, letter), marked_at()));
            rows.push((key(OPEN, partition, owner, letter), None));
        } else if let Some(letter) = marked_sealed_letter(&record) {
            let key = [&prefix(SEALED, partition), letter].concat();
            rows.push((key, marked_at()));
            rows.push((prefix(LAST_SEALED_MARK, partition), Some(offset.to_be_bytes().into())));
        } else if !record.is_copy() {
            rows.extend([ALL, OPEN].map(|table| (key(table, partition, owner, offset), Some(Vec::new()))));
        }
    }
}

fn prefix(table: u8, partition: Partition) -> Vec<u8> {
    [[b'd', table], partition.get().to_be_bytes()].concat()
}

fn key(table: u8, partition: Partition, owner: u64, offset: u64) -> Vec<u8> {
    [&prefix(table, partition)[..], &owner.to_be_bytes(), &offset.to_be_bytes()].concat()
}

fn number(bytes: &[u8]) -> u64 {
    bytes.try_into().map_or(0, u64::from_be_bytes)
}
