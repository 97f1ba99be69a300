//! The unfinished messages of a session, in the order in which they were sent, and found by Packet Identifier.

use std::collections::{HashMap, VecDeque};

use prefetch_index::prefetch_index;

use super::Flight;

/// Packet Identifiers that there are: 1 to 65535.
const IDS: u32 = 65_535;

/// Places of finished flights that may stay behind an unfinished one, besides one for each unfinished flight.
const HOLES_MAX: usize = 256;

/// Places by which both ends of the queue are prefetched. A full window does not stay in the processor's cache.
const LOOKAHEAD: usize = 8;

/// Queue of flights. Each has a number, which counts on from the first of the session.
///
/// Identifiers are given in order, so the place of a flight follows from its identifier. Only after one was skipped, because an
/// old message is still unfinished, a map is needed until all are finished.
#[derive(Debug, Default)]
pub(super) struct Flights {
    queue: VecDeque<Option<Flight>>,
    /// Number of the first in `queue`.
    base: u64,
    /// Flights that are not finished.
    open: u32,
    /// Bytes of their records.
    bytes: usize,
    /// Identifier of the newest one.
    newest: u16,
    /// Numbers by identifier, if identifiers were skipped.
    by_id: Option<Box<NumbersById>>,
}

/// It is boxed, because an idle session pays for each byte.
type NumbersById = HashMap<u16, u64, foldhash::fast::RandomState>;

impl Flights {
    /// Flights that are not finished.
    pub(super) fn len(&self) -> usize {
        self.open as usize
    }

    /// Whether all are finished.
    pub(super) fn is_empty(&self) -> bool {
        self.open == 0
    }

    /// Bytes of the records of all flights.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Number of the next flight.
    pub(super) fn next_number(&self) -> u64 {
        self.base + self.queue.len() as u64
    }

    /// Adds a flight, whose identifier must be free. Returns its number.
    #[inline(always)]
    pub(super) fn push(&mut self, flight: Flight) -> u64 {
        let (id, number) = (flight.packet_id, self.next_number());
        if self.by_id.is_none() && !self.queue.is_empty() && steps(self.newest, id) != 1 {
            let open = (self.base..).zip(&self.queue);
            self.by_id =
                Some(Box::new(open.filter_map(|(at, one)| Some((one.as_ref()?.packet_id, at))).collect()));
        }
        if let Some(by_id) = &mut self.by_id {
            by_id.insert(id, number);
        }
        self.newest = id;
        self.open += 1;
        self.bytes += flight.bytes as usize;
        if self.queue.capacity() == 0 {
            // A broadcast gives each session one flight, and a queue would make room for four.
            self.queue.reserve_exact(1);
        }
        self.queue.push_back(Some(flight));
        let (front, back) = self.queue.as_slices();
        let newest = if back.is_empty() { front } else { back };
        // A place that is still unused. A prefetch may name any address.
        prefetch_index(newest, newest.len() + LOOKAHEAD);
        number
    }

    /// Number of the flight with this identifier; `None`: it is free.
    #[inline]
    pub(super) fn number(&self, packet_id: u16) -> Option<u64> {
        if let Some(by_id) = &self.by_id {
            return by_id.get(&packet_id).copied();
        }
        let at = self.queue.len().checked_sub(1 + steps(packet_id, self.newest))?;
        self.queue[at].is_some().then_some(self.base + at as u64)
    }

    /// The flight with this number.
    #[inline]
    pub(super) fn get(&mut self, number: u64) -> Option<&mut Flight> {
        let at = usize::try_from(number.checked_sub(self.base)?).ok()?;
        self.queue.get_mut(at)?.as_mut()
    }

    /// Removes the flight with this number.
    #[inline(always)]
    pub(super) fn remove(&mut self, number: u64) -> Option<Flight> {
        self.remove_with(number, Option::take)?
    }

    /// As [`Flights::remove`], without the copy of the flight.
    #[inline(always)]
    pub(super) fn discard(&mut self, number: u64) {
        self.remove_with(number, |place| *place = None);
    }

    #[inline(always)]
    fn remove_with<T>(&mut self, number: u64, empty: impl FnOnce(&mut Option<Flight>) -> T) -> Option<T> {
        let place = self.queue.get_mut(usize::try_from(number.checked_sub(self.base)?).ok()?)?;
        let &Flight { packet_id, bytes, .. } = place.as_ref()?;
        let removed = empty(place);
        self.open -= 1;
        self.bytes -= bytes as usize;
        if let Some(by_id) = &mut self.by_id {
            by_id.remove(&packet_id);
        }
        prefetch_index(self.queue.as_slices().0, LOOKAHEAD);
        while let Some(None) = self.queue.front() {
            self.queue.pop_front();
            self.base += 1;
        }
        if self.queue.is_empty() {
            self.by_id = None;
        }
        Some(removed)
    }

    /// Sets the length of the record of a flight. Unit: bytes.
    pub(super) fn set_bytes(&mut self, packet_id: u16, bytes: u32) {
        let Some(flight) = self.number(packet_id).and_then(|number| self.get(number)) else { return };
        let old = std::mem::replace(&mut flight.bytes, bytes);
        self.bytes = self.bytes + bytes as usize - old as usize;
    }

    /// Frees the places of finished flights behind an old one, if they are many. The flights get other numbers.
    #[inline]
    pub(super) fn compact(&mut self) {
        if self.queue.len() >= 2 * self.len() + HOLES_MAX {
            self.remove_holes();
        }
    }

    #[cold]
    fn remove_holes(&mut self) {
        self.base = self.next_number() - u64::from(self.open);
        self.queue.retain(Option::is_some);
        self.by_id = Some(Box::new(self.iter().map(|flight| flight.packet_id).zip(self.base..).collect()));
    }

    /// Places in memory, also those of finished flights.
    #[cfg(test)]
    pub(super) fn places(&self) -> usize {
        self.queue.capacity()
    }

    /// The flight that was added last, if it is not finished.
    pub(super) fn last(&self) -> Option<&Flight> {
        self.queue.back()?.as_ref()
    }

    /// All flights in the order in which they were sent.
    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &Flight> {
        self.queue.iter().flatten()
    }

    /// As [`Flights::iter`], to change them.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Flight> {
        self.queue.iter_mut().flatten()
    }

    /// Frees the memory of the flights once all are finished. Returns whether some are not.
    pub(super) fn free_memory(&mut self) -> bool {
        if self.open == 0 {
            self.queue = VecDeque::new();
        }
        self.open > 0
    }
}

/// Number of identifiers from one to another, around the last one.
#[inline]
fn steps(from: u16, to: u16) -> usize {
    let (from, to) = (u32::from(from), u32::from(to));
    (if to >= from { to - from } else { to + IDS - from }) as usize
}
