//! The messages that members hold. Each message is added and removed once, so that costs a hash, and the rare walks sort.
//!
//! Invariant: no result depends on the order of the table, so a seed still decides a simulation.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use foldhash::fast::RandomState;
use holdfast_node_tail::origin::LogPosition;

use super::unfinished::HeldBy;

/// The held messages of one shared subscription.
#[derive(Debug, Default)]
pub(super) struct HeldMessages {
    /// By partition and offset.
    table: HashMap<(u16, u64), HeldBy, RandomState>,
}

impl HeldMessages {
    pub(super) fn len(&self) -> usize {
        self.table.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    pub(super) fn get(&self, position: LogPosition) -> Option<&HeldBy> {
        self.table.get(&key(position))
    }

    pub(super) fn get_mut(&mut self, position: LogPosition) -> Option<&mut HeldBy> {
        self.table.get_mut(&key(position))
    }

    #[inline]
    pub(super) fn insert(&mut self, position: LogPosition, by: HeldBy) {
        self.table.insert(key(position), by);
    }

    /// Removes one message, if it meets a condition.
    #[inline]
    pub(super) fn take_if(&mut self, position: LogPosition, is: impl Fn(&HeldBy) -> bool) -> Option<HeldBy> {
        match self.table.entry(key(position)) {
            Entry::Occupied(held) if is(held.get()) => Some(held.remove()),
            _ => None,
        }
    }

    /// Removes the messages that meet a condition, and returns them by position.
    pub(super) fn take_all(
        &mut self,
        is: impl Fn(LogPosition, &HeldBy) -> bool,
    ) -> Vec<(LogPosition, HeldBy)> {
        sorted(self.table.extract_if(|key, by| is(position(*key), by)).map(|(key, by)| (position(key), by)))
    }

    pub(super) fn any(&self, is: impl FnMut(&HeldBy) -> bool) -> bool {
        self.table.values().any(is)
    }

    pub(super) fn by_position(&self) -> Vec<(LogPosition, &HeldBy)> {
        sorted(self.table.iter().map(|(key, by)| (position(*key), by)))
    }

    pub(super) fn by_position_mut(&mut self) -> Vec<(LogPosition, &mut HeldBy)> {
        sorted(self.table.iter_mut().map(|(key, by)| (position(*key), by)))
    }

    /// Frees the room of a past burst. A walk takes as long as the table is large.
    pub(super) fn shrink(&mut self) {
        if self.table.len() < self.table.capacity() / 8 {
            self.table.shrink_to(2 * self.table.len());
        }
    }
}

fn key(position: LogPosition) -> (u16, u64) {
    (position.partition, position.offset)
}

fn position((partition, offset): (u16, u64)) -> LogPosition {
    LogPosition::new(partition, offset)
}

fn sorted<T>(messages: impl Iterator<Item = (LogPosition, T)>) -> Vec<(LogPosition, T)> {
    let mut all: Vec<_> = messages.collect();
    all.sort_unstable_by_key(|(position, _)| *position);
    all
}
