//! The unfinished messages of a session, in the order in which they were sent, and found by Packet Identifier.
//!
//! A session has a queue only while it has flights, or has lately had many. A device that gets one message at a time borrows the
//! queue from its thread, where another session has just used it. So it allocates nothing, and finds it in the CPU's cache.

use std::cell::RefCell;
use std::collections::{HashMap, VecDeque};

use prefetch_index::prefetch_index;

use super::Flight;

/// Packet Identifiers that there are: 1 to 65535.
const IDS: u32 = 65_535;

/// Places of finished flights that may stay behind an unfinished one, besides one for each unfinished flight.
const HOLES_MAX: usize = 256;

/// Places by which both ends of the queue are prefetched. A full window does not stay in the processor's cache.
const LOOKAHEAD: usize = 8;

/// Places of a queue that is given back with its last flight. A larger one belongs to a busy session, which would grow it again.
const SMALL_PLACES: usize = 4;

/// Empty queues that a thread keeps. Further ones are freed.
const SPARE_QUEUES_MAX: usize = 1_024;

thread_local! {
    #[expect(clippy::vec_box, reason = "it keeps the boxes for their next use")]
    static SPARE_QUEUES: RefCell<Vec<Box<Queue>>> = const { RefCell::new(Vec::new()) };
}

/// Flights in order. Each has a number, which counts on from the first of the session.
///
/// Identifiers are given in order, so the place of a flight follows from its identifier. Only after one was skipped, because an
/// old message is still unfinished, a map is needed until all are finished.
#[derive(Debug, Default)]
pub(super) struct Flights {
    /// Number of the first place of `queue`.
    base: u64,
    queue: Option<Box<Queue>>,
}

#[derive(Debug, Default)]
struct Queue {
    /// Invariant: the first one is not finished.
    places: VecDeque<Option<Flight>>,
    /// Flights that are not finished.
    open: u32,
    /// Bytes of their records.
    bytes: usize,
    /// Identifier of the newest one.
    newest: u16,
    /// Numbers by identifier, if identifiers were skipped.
    by_id: Option<Box<NumbersById>>,
}

/// It is boxed, so that a queue fits one cache line.
type NumbersById = HashMap<u16, u64, foldhash::fast::RandomState>;

impl Queue {
    #[inline(never)]
    fn borrow_spare() -> Box<Self> {
        // A broadcast gives each session one flight, and a new deque would make room for four.
        let new = || Box::new(Self { places: VecDeque::with_capacity(1), ..Self::default() });
        SPARE_QUEUES.with_borrow_mut(Vec::pop).unwrap_or_else(new)
    }

    fn is_small(&self) -> bool {
        self.places.capacity() <= SMALL_PLACES
    }
}

impl Flights {
    /// Flights that are not finished.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.queue.as_ref().map_or(0, |queue| queue.open as usize)
    }

    /// Whether all are finished.
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Bytes of the records of all flights.
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.queue.as_ref().map_or(0, |queue| queue.bytes)
    }

    /// Number of the next flight.
    #[inline]
    pub(super) fn next_number(&self) -> u64 {
        self.base + self.queue.as_ref().map_or(0, |queue| queue.places.len() as u64)
    }

    /// Adds a flight, whose identifier must be free. Returns its number.
    #[inline(always)]
    pub(super) fn push(&mut self, flight: Flight) -> u64 {
        let queue = &mut **self.queue.get_or_insert_with(Queue::borrow_spare);
        let id = flight.packet_id;
        let number = self.base + queue.places.len() as u64;
        if queue.by_id.is_none() && !queue.places.is_empty() && steps(queue.newest, id) != 1 {
            queue.by_id = Some(numbers_by_id(self.base, &queue.places));
        }
        if let Some(by_id) = &mut queue.by_id {
            by_id.insert(id, number);
        }
        queue.newest = id;
        queue.open += 1;
        queue.bytes += flight.bytes as usize;
        queue.places.push_back(Some(flight));
        let (front, back) = queue.places.as_slices();
        let newest = if back.is_empty() { front } else { back };
        // A place that is still unused. A prefetch may name any address.
        prefetch_index(newest, newest.len() + LOOKAHEAD);
        number
    }

    /// Number of the flight with this identifier; `None`: it is free.
    #[inline]
    pub(super) fn number(&self, packet_id: u16) -> Option<u64> {
        let queue = self.queue.as_ref()?;
        if let Some(by_id) = &queue.by_id {
            return by_id.get(&packet_id).copied();
        }
        let at = queue.places.len().checked_sub(1 + steps(packet_id, queue.newest))?;
        queue.places[at].is_some().then_some(self.base + at as u64)
    }

    /// The flight with this number.
    #[inline]
    pub(super) fn get(&mut self, number: u64) -> Option<&mut Flight> {
        let at = usize::try_from(number.checked_sub(self.base)?).ok()?;
        self.queue.as_mut()?.places.get_mut(at)?.as_mut()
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
        let queue = self.queue.as_deref_mut()?;
        let place = queue.places.get_mut(usize::try_from(number.checked_sub(self.base)?).ok()?)?;
        let &Flight { packet_id, bytes, .. } = place.as_ref()?;
        let removed = empty(place);
        queue.open -= 1;
        queue.bytes -= bytes as usize;
        if let Some(by_id) = &mut queue.by_id {
            by_id.remove(&packet_id);
        }
        prefetch_index(queue.places.as_slices().0, LOOKAHEAD);
        while let Some(None) = queue.places.front() {
            queue.places.pop_front();
            self.base += 1;
        }
        if queue.places.is_empty() {
            queue.by_id = None;
            self.give_back_small_queue();
        }
        Some(removed)
    }

    #[inline(never)]
    fn give_back_small_queue(&mut self) {
        let Some(queue) = self.queue.take_if(|queue| queue.is_small()) else { return };
        debug_assert!(queue.open == 0 && queue.bytes == 0, "the next session gets nothing of this one");
        SPARE_QUEUES.with_borrow_mut(|spare| {
            if spare.len() < SPARE_QUEUES_MAX {
                spare.push(queue);
            }
        });
    }

    /// Sets the length of the record of a flight. Unit: bytes.
    pub(super) fn set_bytes(&mut self, packet_id: u16, bytes: u32) {
        let Some(flight) = self.number(packet_id).and_then(|number| self.get(number)) else { return };
        let old = std::mem::replace(&mut flight.bytes, bytes);
        let queue = self.queue.as_mut().expect("it has this flight");
        queue.bytes = queue.bytes + bytes as usize - old as usize;
    }

    /// Frees the places of finished flights behind an old one, if they are many. The flights get other numbers.
    #[inline]
    pub(super) fn compact(&mut self) {
        if self.queue.as_ref().is_some_and(|queue| queue.places.len() >= 2 * self.len() + HOLES_MAX) {
            self.remove_holes();
        }
    }

    #[cold]
    fn remove_holes(&mut self) {
        self.base = self.next_number() - self.len() as u64;
        let Some(queue) = &mut self.queue else { return };
        queue.places.retain(Option::is_some);
        queue.by_id = Some(numbers_by_id(self.base, &queue.places));
    }

    /// Places in memory, also those of finished flights.
    #[cfg(test)]
    pub(super) fn places(&self) -> usize {
        self.queue.as_ref().map_or(0, |queue| queue.places.capacity())
    }

    /// The flight that was added last, if it is not finished.
    #[inline]
    pub(super) fn last(&self) -> Option<&Flight> {
        self.queue.as_ref()?.places.back()?.as_ref()
    }

    /// All flights in the order in which they were sent.
    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &Flight> {
        self.queue.as_ref().map(|queue| queue.places.iter()).unwrap_or_default().flatten()
    }

    /// As [`Flights::iter`], to change them.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Flight> {
        self.queue.as_mut().map(|queue| queue.places.iter_mut()).unwrap_or_default().flatten()
    }

    /// Whether it has a queue that stays until [`Flights::free_memory`].
    #[inline]
    pub(super) fn has_large_queue(&self) -> bool {
        self.queue.as_ref().is_some_and(|queue| !queue.is_small())
    }

    /// Frees the queue if all flights are finished.
    pub(super) fn free_memory(&mut self) {
        if self.is_empty() {
            self.queue = None;
        }
    }
}

/// The numbers of the flights in some places, of which the first has the number `base`.
#[cold]
fn numbers_by_id(base: u64, places: &VecDeque<Option<Flight>>) -> Box<NumbersById> {
    let numbered = (base..).zip(places);
    Box::new(numbered.filter_map(|(number, place)| Some((place.as_ref()?.packet_id, number))).collect())
}

/// Number of identifiers from one to another, around the last one.
#[inline]
fn steps(from: u16, to: u16) -> usize {
    let (from, to) = (u32::from(from), u32::from(to));
    (if to >= from { to - from } else { to + IDS - from }) as usize
}
