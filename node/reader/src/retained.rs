//! Reads the records of retained messages that are not in memory: from their rows, or from the log if they were replaced.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_log::{Entry, Offset, ReadError, Reader};
use holdfast_node_base::message::records;
use holdfast_node_channel::{IndexHit, RecordLocation, RetainedHit};
use holdfast_node_state::partition::RetainedRow;

/// Bytes of a record from which on it is kept, and bytes of all that are kept besides the newest.
const KEPT_FROM: usize = 16 << 10;
const KEPT_BYTES_MAX: usize = 8 << 20;

/// The large rows that were read last. A fleet that subscribes to one firmware image shares one read and one copy.
#[derive(Debug, Default)]
pub(crate) struct RecentRows {
    /// By key. The newest is last.
    rows: VecDeque<(Vec<u8>, RetainedHit)>,
    bytes: usize,
}

impl RecentRows {
    fn get(&self, found: &IndexHit) -> Option<&RetainedHit> {
        let key = row_key(found)?;
        let is_same =
            |hit: &RetainedHit| hit.offset == found.hit.offset && hit.partition == found.hit.partition;
        self.rows.iter().find(|(kept, hit)| is_same(hit) && kept == key).map(|(_, hit)| hit)
    }

    fn keep(&mut self, key: &[u8], hit: &RetainedHit) {
        if hit.record.len() < KEPT_FROM {
            return;
        }
        while let Some((_, old)) = self.rows.pop_front_if(|_| self.bytes > KEPT_BYTES_MAX) {
            self.bytes -= old.record.len();
        }
        self.bytes += hit.record.len();
        self.rows.push_back((key.to_vec(), hit.clone()));
    }
}

/// Fills in the records. A replaced one that the log no longer has is left out. `None`: a row has gone since the scan.
///
/// # Errors
/// [`ReadError::Store`] if the store cannot be read.
pub(crate) fn read(
    reader: &Reader,
    recent: &mut RecentRows,
    found: &[IndexHit],
) -> Result<Option<Vec<RetainedHit>>, ReadError> {
    let mut hits = Vec::with_capacity(found.len());
    for part in found.chunk_by(|one, next| one.hit.partition == next.hit.partition) {
        let kept: Vec<_> = part.iter().map(|found| recent.get(found).cloned()).collect();
        let missing = part.iter().zip(&kept).filter(|(_, kept)| kept.is_none());
        let keys: Vec<&[u8]> = missing.filter_map(|(found, _)| row_key(found)).collect();
        let mut rows = reader.state_get(part[0].hit.partition.group(), &keys)?.into_iter();
        let mut entry = None;
        for (IndexHit { hit, location }, kept) in part.iter().zip(kept) {
            match location {
                _ if kept.is_some() => hits.extend(kept),
                RecordLocation::Cache => hits.push(hit.clone()),
                RecordLocation::Log => hits.extend(from_log(reader, hit, &mut entry)),
                RecordLocation::Row { key, is_checked } => {
                    let stored = rows.next().flatten().and_then(|row| from_row(hit, &row));
                    let stored = stored.filter(|stored| stored.offset == hit.offset || !is_checked);
                    let Some(stored) = stored.or_else(|| from_log(reader, hit, &mut entry)) else {
                        return Ok(None);
                    };
                    recent.keep(key, &stored);
                    hits.push(RetainedHit { offset: hit.offset, ..stored });
                }
            }
        }
    }
    Ok(Some(hits))
}

fn row_key(found: &IndexHit) -> Option<&[u8]> {
    if let RecordLocation::Row { key, .. } = &found.location { Some(key) } else { None }
}

fn from_row(hit: &RetainedHit, row: &Bytes) -> Option<RetainedHit> {
    let RetainedRow { offset, stamp, record } = RetainedRow::decode(row)?;
    Some(RetainedHit { partition: hit.partition, offset, stamp, record: row.slice_ref(record) })
}

/// `last` is the entry of the hit before, which often has this one too.
fn from_log(reader: &Reader, hit: &RetainedHit, last: &mut Option<Arc<Entry>>) -> Option<RetainedHit> {
    let offset = Offset::new(hit.offset);
    if last.as_ref().is_none_or(|entry| !(entry.base..entry.end()).contains(&offset)) {
        *last = reader.read(hit.partition.group(), offset, 1).ok()?.into_iter().next();
    }
    // The offset of a message that a reshape has moved lies in a gap of the log.
    let entry = last.as_ref().filter(|entry| entry.base <= offset)?;
    let mut walk = records(&entry.payload);
    walk.skip_records(hit.offset - entry.base.get());
    from_row(hit, &RetainedRow::encode(hit.offset, entry.stamp.get(), &walk.next()?).into())
}
