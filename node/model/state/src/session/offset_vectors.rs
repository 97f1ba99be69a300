//! Offset vectors of a session group. Records whose filters read many partitions share them.
//!
//! A record stores the number of a vector and its differences from it, so its positions stay exact. Reference counts
//! are not stored: loading counts them again.

use std::collections::BTreeMap;
use std::sync::Arc;

use prost::Message;

use super::key;
use super::positions::{Position, Positions, VectorReference};
use super::record::{PendingRetained, SessionRecord, Subscription, Window};
use crate::changes::Changes;

/// Number of positions that a record stores without a vector.
const UNSHARED_MAX: usize = 16;
/// Number of the newest vectors that new positions are compared with.
const CANDIDATES: usize = 4;
/// A vector gets no more references when their differences would have this many times its entries. Offsets move away
/// from it, and a new one is cheaper then.
const DIFFERENCES_FACTOR: usize = 16;

/// A part of a session record that has a row of its own, with positions in it.
pub(super) trait PositionRow: Message {
    /// The positions.
    fn positions(&mut self) -> &mut Positions;
}

impl PositionRow for Subscription {
    fn positions(&mut self) -> &mut Positions {
        &mut self.starts
    }
}

impl PositionRow for PendingRetained {
    fn positions(&mut self) -> &mut Positions {
        &mut self.below
    }
}

impl PositionRow for Window {
    fn positions(&mut self) -> &mut Positions {
        &mut self.next
    }
}

/// Writes a row. It names its offset vector by number.
pub(super) fn put_row(key: Vec<u8>, row: &mut impl PositionRow, changes: &mut Changes) {
    let stored = row.positions().to_row();
    let complete = std::mem::replace(row.positions(), stored);
    changes.put(key, row);
    *row.positions() = complete;
}

/// The offset vectors of one group, by number.
#[derive(Debug, Default)]
pub(super) struct OffsetVectors {
    vectors: BTreeMap<u64, OffsetVector>,
}

#[derive(Debug)]
struct OffsetVector {
    positions: Arc<[Position]>,
    references: usize,
}

impl OffsetVector {
    /// The differences of `positions` from this vector. `None`: they are too many or too large, or the partitions differ.
    fn differences(&self, positions: &Positions) -> Option<Box<[(u16, i16)]>> {
        if positions.len() != self.positions.len() {
            return None;
        }
        let mut differences = Vec::new();
        for (at, (position, base)) in positions.iter().zip(&*self.positions).enumerate() {
            if position.partition != base.partition {
                return None;
            }
            if position.next != base.next {
                let added = position.next.wrapping_sub(base.next).cast_signed();
                differences.push((u16::try_from(at).ok()?, i16::try_from(added).ok()?));
            }
        }
        (differences.len() * self.references <= DIFFERENCES_FACTOR * positions.len())
            .then(|| differences.into())
    }
}

impl OffsetVectors {
    /// Prepares positions that enter a record: if they are many, they refer to a vector from now on.
    pub(super) fn acquire(&mut self, positions: &mut Positions, changes: &mut Changes) {
        if positions.reference.is_some() {
            *positions = positions.iter().collect();
        }
        if positions.len() <= UNSHARED_MAX {
            return;
        }
        let newest = self.vectors.iter().rev().take(CANDIDATES);
        let near = newest.filter_map(|(number, vector)| Some((*number, vector.differences(positions)?)));
        let unused = self.vectors.last_key_value().map_or(1, |(last, _)| last + 1);
        let (number, differences) = near.min_by_key(|(_, all)| all.len()).unwrap_or((unused, Box::default()));
        let vector = self.vectors.entry(number).or_insert_with(|| {
            changes.put(key::offset_vector(number), positions);
            OffsetVector { positions: Arc::clone(&positions.base), references: 0 }
        });
        vector.references += 1;
        let reference = Some(Arc::new(VectorReference { number, differences }));
        *positions = Positions { base: Arc::clone(&vector.positions), reference };
    }

    /// Counts positions that leave a record. A vector is deleted with its last reference.
    pub(super) fn release(&mut self, positions: &Positions, changes: &mut Changes) {
        let Some(&VectorReference { number, .. }) = positions.reference.as_deref() else { return };
        let vector = self.vectors.get_mut(&number).expect("a vector stays while a record refers to it");
        vector.references -= 1;
        if vector.references == 0 {
            self.vectors.remove(&number);
            changes.delete(key::offset_vector(number));
        }
    }

    /// Releases all positions of a record.
    pub(super) fn release_record(&mut self, record: &SessionRecord, changes: &mut Changes) {
        record.subscriptions.iter().for_each(|subscription| self.release(&subscription.starts, changes));
        record.window.retained_replays.iter().for_each(|replay| self.release(&replay.below, changes));
        self.release(&record.window.next, changes);
    }

    /// Adds a stored vector. Its key comes before those of all records.
    pub(super) fn load(&mut self, number: u64, positions: Positions) {
        self.vectors.insert(number, OffsetVector { positions: positions.base, references: 0 });
    }

    /// Completes the positions of a loaded row. `None`: its vector does not exist.
    pub(super) fn resolve<R: PositionRow>(&mut self, mut row: R) -> Option<R> {
        let positions = row.positions();
        if let Some(reference) = &positions.reference {
            let vector = self.vectors.get_mut(&reference.number)?;
            vector.references += 1;
            positions.base = Arc::clone(&vector.positions);
        }
        Some(row)
    }
}
