//! Reads the records of retained messages that are not in memory: from their rows, or from the log if they were replaced.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_log::{Entry, Offset, ReadError, Reader};
use holdfast_node_base::message::records;
use holdfast_node_channel::{IndexHit, RecordLocation, RetainedHit};
use holdfast_node_state::partition::RetainedRow;

/// Fills in the records. A replaced one that the log no longer has is left out. `None`: a row has gone since the scan.
///
/// # Errors
/// [`ReadError::Store`] if the store cannot be read.
pub(crate) fn read(reader: &Reader, found: &[IndexHit]) -> Result<Option<Vec<RetainedHit>>, ReadError> {
    let mut hits = Vec::with_capacity(found.len());
    for part in found.chunk_by(|one, next| one.hit.partition == next.hit.partition) {
        let keys: Vec<&[u8]> = part.iter().filter_map(row_key).collect();
        let mut rows = reader.state_get(part[0].hit.partition.group(), &keys)?.into_iter();
        let mut entry = None;
        for IndexHit { hit, location } in part {
            match location {
                RecordLocation::Cache => hits.push(hit.clone()),
                RecordLocation::Log => hits.extend(from_log(reader, hit, &mut entry)),
                RecordLocation::Row { is_checked, .. } => {
                    let stored = rows.next().flatten().and_then(|row| from_row(hit, &row));
                    let stored = stored.filter(|stored| stored.offset == hit.offset || !is_checked);
                    let Some(stored) = stored.or_else(|| from_log(reader, hit, &mut entry)) else {
                        return Ok(None);
                    };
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
    let entry = last.as_ref()?;
    let mut walk = records(&entry.payload);
    walk.skip_records(hit.offset - entry.base.get());
    from_row(hit, &RetainedRow::encode(hit.offset, entry.stamp.get(), &walk.next()?).into())
}
