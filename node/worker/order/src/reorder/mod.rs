//! Records that wait for their turn. The type is pure: it knows neither time nor sessions.
//!
//! A record leaves when
//! 1. it is complete, so that all earlier records of its connection have come;
//! 2. no earlier record of its publisher waits;
//! 3. if it is stored, no stored record of its topic waits that came before it.
//!
//! Where 2 and 3 form a cycle, 3 gives way. Between retained records, and between those of one publisher, 2 does: first between
//! the connections of a publisher, and only then within one.

#[cfg(test)]
mod tests;

use std::collections::{HashMap, VecDeque};
use std::hash::BuildHasher;
use std::iter::successors;

use foldhash::fast::{FixedState, RandomState};
use holdfast_node_base::message::{Order, Record};
use slab::Slab;

/// Counts the records of one [`Reorder`] as they come.
pub type Ticket = u64;

/// The ticket of no record.
const NONE: Ticket = u64::MAX;

/// Unused places that the collections keep.
const SPARE: usize = 4_096;

/// The place of a record among those of its publisher.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// 0: the record belongs to no connection, and follows those that came before it.
    epoch: u32,
    order: Order,
}

/// What the rules need of a record.
#[derive(Clone, Copy, Debug)]
pub struct Key {
    publisher: u64,
    rank: Rank,
    /// Hash of the topic.
    topic: u64,
    is_stored: bool,
    is_retained: bool,
}

impl Key {
    /// The key of a record. `is_stored`: it comes from a log, and not from a router.
    #[inline(always)]
    pub fn of(record: &Record<'_>, is_stored: bool) -> Self {
        let (rank, topic) =
            (Rank { epoch: record.epoch, order: record.order }, FixedState::default().hash_one(record.topic));
        Self { publisher: record.publisher, rank, topic, is_stored, is_retained: record.retain }
    }
}

/// The waiting records, each with a value.
#[derive(Debug)]
pub struct Reorder<T> {
    /// By ticket, from the oldest record that waits.
    places: VecDeque<Place<T>>,
    first: Ticket,
    queues: Slab<Queue>,
    queue_of: HashMap<u64, usize, RandomState>,
    /// The last stored record of each topic. It may have left.
    last_of_topic: HashMap<u64, Ticket, RandomState>,
    /// The first record that is not in `last_of_topic` yet, and lacks its [`Place::previous`].
    unlinked: Ticket,
    /// All queues. The first `unvisited` are still to be looked at in this pass.
    turns: VecDeque<usize>,
    unvisited: usize,
    pass: u64,
    /// Queues of which each waits for a record of the next one, and that record.
    chain: Vec<(usize, Ticket)>,
}

#[derive(Debug)]
struct Place<T> {
    key: Key,
    queue: usize,
    /// The stored record of its topic that came before it.
    previous: Ticket,
    /// `None`: the record has left.
    value: Option<T>,
}

/// The records of one publisher.
#[derive(Debug, Default)]
struct Queue {
    publisher: u64,
    records: VecDeque<(Rank, Ticket)>,
    highest: Rank,
    /// Number of the records that are in order, and the lowest of the others. `None`: all are in order.
    unsorted: Option<(usize, (Rank, Ticket))>,
    /// The last pass in which its first record could not leave.
    blocked_in: u64,
    is_in_chain: bool,
}

impl Queue {
    #[inline(always)]
    fn push(&mut self, rank: Rank, ticket: Ticket) {
        let rank = if rank.epoch == 0 { self.highest } else { rank };
        if rank < self.highest {
            let (_, lowest) = self.unsorted.get_or_insert((self.records.len(), (rank, ticket)));
            *lowest = (rank, ticket).min(*lowest);
        } else {
            self.highest = rank;
        }
        self.records.push_back((rank, ticket));
    }

    #[inline]
    fn first(&self) -> Option<Ticket> {
        let front = *self.records.front()?;
        Some(self.unsorted.map_or(front, |(_, lowest)| lowest.min(front)).1)
    }

    /// Sorts only now, because more records come while a queue is blocked.
    #[inline]
    fn remove(&mut self, ticket: Ticket) {
        if let Some((sorted, (lowest, _))) = self.unsorted {
            self.sort(sorted, lowest);
        }
        if self.records.pop_front_if(|(_, first)| *first == ticket).is_none() {
            self.records.retain(|(_, other)| *other != ticket);
        }
    }

    #[inline(never)]
    fn sort(&mut self, sorted: usize, lowest: Rank) {
        self.unsorted = None;
        let all = self.records.make_contiguous();
        let from = all[..sorted].partition_point(|(rank, _)| *rank <= lowest);
        if !place_by_number(&mut all[from..], lowest, self.highest) {
            all[from..].sort_by_key(|(rank, _)| *rank);
        }
    }
}

/// Sorts records without comparing them, if they are of one connection and their numbers are distinct and dense.
fn place_by_number(records: &mut [(Rank, Ticket)], lowest: Rank, highest: Rank) -> bool {
    let distance = |rank: Rank| rank.order.number().wrapping_sub(lowest.order.number()) as usize;
    if records.len() < 8 || lowest.epoch != highest.epoch || distance(highest) > 8 * records.len() {
        return false;
    }
    let mut places = vec![(lowest, NONE); distance(highest) + 1];
    if records.iter().any(|record| std::mem::replace(&mut places[distance(record.0)], *record).1 != NONE) {
        return false;
    }
    for (record, placed) in records.iter_mut().zip(places.into_iter().filter(|(_, ticket)| *ticket != NONE)) {
        *record = placed;
    }
    true
}

impl<T> Default for Reorder<T> {
    fn default() -> Self {
        let (places, queues, queue_of, last_of_topic, turns, chain) = Default::default();
        Self {
            places,
            first: 0,
            unlinked: 0,
            queues,
            queue_of,
            last_of_topic,
            turns,
            unvisited: 0,
            pass: 0,
            chain,
        }
    }
}

impl<T> Reorder<T> {
    /// Whether no record waits.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    /// From the ticket of the oldest record that waits to that of the next one that comes.
    #[inline]
    pub fn tickets(&self) -> std::ops::Range<Ticket> {
        self.first..self.first + self.places.len() as u64
    }

    /// Bytes that the records take here, without what their values own.
    pub fn bytes(&self) -> usize {
        self.places.len() * size_of::<(Place<T>, Rank, Ticket)>()
    }

    /// Number of the publishers that a pass looks at.
    pub fn publishers(&self) -> usize {
        self.turns.len()
    }

    #[inline]
    fn place(&self, ticket: Ticket) -> Option<&Place<T>> {
        self.places.get(ticket.wrapping_sub(self.first) as usize)
    }

    #[inline]
    fn known(&self, ticket: Ticket) -> &Place<T> {
        &self.places[(ticket - self.first) as usize]
    }

    /// The value of a record that still waits.
    #[inline]
    pub fn get(&self, ticket: Ticket) -> Option<&T> {
        self.place(ticket)?.value.as_ref()
    }

    /// The waiting records, as they came.
    pub fn iter(&self) -> impl Iterator<Item = (Key, &T)> {
        self.places.iter().filter_map(|place| Some((place.key, place.value.as_ref()?)))
    }

    /// The last record of a topic that waits, from this one back.
    #[inline]
    fn waiting_from(&self, mut ticket: Ticket) -> Option<Ticket> {
        loop {
            let place = self.place(ticket)?;
            if place.value.is_some() {
                return Some(ticket);
            }
            ticket = place.previous;
        }
    }

    /// Whether a record of this publisher waits.
    #[inline]
    pub fn has_publisher(&self, publisher: u64) -> bool {
        !self.is_empty()
            && self.queue_of.get(&publisher).is_some_and(|at| !self.queues[*at].records.is_empty())
    }

    /// Whether an earlier record of the same publisher waits.
    #[inline]
    pub fn has_earlier(&self, key: &Key) -> bool {
        let Some(queue) = self.queue_of.get(&key.publisher).map(|at| &self.queues[*at]) else { return false };
        queue.records.front().is_some_and(|(rank, _)| *rank < key.rank)
            || queue.unsorted.is_some_and(|(_, (lowest, _))| lowest < key.rank)
    }

    /// Whether a complete record may have to wait. Otherwise it need not be pushed.
    #[inline]
    pub fn concerns(&mut self, key: &Key) -> bool {
        if self.has_publisher(key.publisher) {
            return true;
        }
        self.link_topics();
        key.is_stored
            && self.last_of_topic.get(&key.topic).is_some_and(|last| self.waiting_from(*last).is_some())
    }

    /// Gives the new records their predecessors. In one loop the processor waits for several look-ups at once.
    fn link_topics(&mut self) {
        let (start, end) = (self.unlinked, self.tickets().end);
        for (ticket, place) in (start..).zip(self.places.range_mut((start - self.first) as usize..)) {
            if place.key.is_stored {
                place.previous =
                    std::mem::replace(self.last_of_topic.entry(place.key.topic).or_insert(NONE), ticket);
            }
        }
        self.unlinked = end;
    }

    /// Adds a record. The caller begins a new pass before it takes the next one.
    #[inline(always)]
    pub fn push(&mut self, key: Key, value: T) -> Ticket {
        let ticket = self.tickets().end;
        let queue = match self
            .places
            .back()
            .filter(|last| last.key.publisher == key.publisher && last.value.is_some())
        {
            Some(last) => last.queue,
            None => *self.queue_of.entry(key.publisher).or_insert_with(|| {
                self.turns.push_back(self.queues.vacant_key());
                self.queues.insert(Queue { publisher: key.publisher, ..Queue::default() })
            }),
        };
        self.queues[queue].push(key.rank, ticket);
        self.places.push_back(Place { key, queue, previous: NONE, value: Some(value) });
        ticket
    }

    /// Begins to look at all records anew.
    pub fn begin_pass(&mut self) {
        self.link_topics();
        self.cut_chain(0);
        (self.pass, self.unvisited) = (self.pass + 1, self.turns.len());
        if self.last_of_topic.len() > 2 * self.places.len() + SPARE {
            self.last_of_topic.retain(|_, last| *last >= self.first);
        }
    }

    /// Frees the memory of a burst that is over.
    pub fn free_memory(&mut self) {
        if self.is_empty() && self.places.capacity() > SPARE {
            *self = Self { first: self.first, unlinked: self.first, ..Self::default() };
        }
    }

    /// The next record of this pass that may leave. It stays until it is removed.
    #[inline]
    pub fn next(&mut self, is_complete: impl Fn(&Key, &T) -> bool) -> Option<Ticket> {
        debug_assert_eq!(self.unlinked, self.tickets().end, "a pass has begun since the last record came");
        loop {
            let Some(&(queue, awaited)) = self.chain.last() else {
                let queue = self.next_queue()?;
                self.extend_chain(queue, NONE);
                continue;
            };
            let is_needed = awaited == NONE || self.get(awaited).is_some();
            let Some(ticket) = self.queues[queue].first().filter(|_| is_needed) else {
                self.cut_chain(self.chain.len() - 1);
                continue;
            };
            let Place { key, previous, value, .. } = self.known(ticket);
            let is_ready =
                |key, value: &Option<T>| value.as_ref().is_some_and(|value| is_complete(key, value));
            if self.queues[queue].blocked_in != self.pass && is_ready(key, value) {
                let Some(earlier) = self.waiting_from(*previous) else { return Some(ticket) };
                let other = self.known(earlier).queue;
                if !self.queues[other].is_in_chain {
                    self.extend_chain(other, earlier);
                    continue;
                }
                let chosen = self.break_cycle(other, ticket);
                let Place { key, value, queue: of_chosen, .. } = self.known(chosen);
                if is_ready(key, value) {
                    if *of_chosen != queue {
                        self.cut_chain(0);
                    }
                    return Some(chosen);
                }
            }
            self.chain.iter().for_each(|(queue, _)| self.queues[*queue].blocked_in = self.pass);
            self.cut_chain(0);
        }
    }

    /// The next queue of this pass that has records and is not known to be blocked.
    fn next_queue(&mut self) -> Option<usize> {
        while self.unvisited > 0 {
            let at = self.turns[0];
            if self.queues[at].records.is_empty() {
                self.queue_of.remove(&self.queues.remove(at).publisher);
                self.turns.pop_front();
            } else if self.queues[at].blocked_in == self.pass {
                self.turns.rotate_left(1);
            } else {
                return Some(at);
            }
            self.unvisited -= 1;
        }
        None
    }

    fn extend_chain(&mut self, queue: usize, awaited: Ticket) {
        self.queues[queue].is_in_chain = true;
        self.chain.push((queue, awaited));
    }

    fn cut_chain(&mut self, length: usize) {
        self.chain.drain(length..).for_each(|(queue, _)| self.queues[queue].is_in_chain = false);
    }

    /// The record that leaves although the queues of the chain from `start` on wait for each other. `last` is the first record
    /// of the last queue.
    #[cold]
    fn break_cycle(&self, start: usize, last: Ticket) -> Ticket {
        let queues = self.chain.iter().rev().map(|(queue, _)| *queue);
        let cycle = queues.take_while(|queue| *queue != start).chain([start]);
        let mut firsts = cycle.filter_map(|queue| self.queues[queue].first());
        if let Some(free) = firsts.find(|first| self.oldest_binding(*first).is_none()) {
            return free;
        }
        // Only the promised orders count from here on. They may have no cycle, if a client has reconnected.
        let mut visited = Vec::new();
        let mut first = last;
        while let Some(binding) = self.oldest_binding(first) {
            if visited.contains(&first) {
                return self.passing_its_connection(binding);
            }
            visited.push(first);
            first = self.first_of_connection(binding);
        }
        first
    }

    /// The oldest record of its topic that a record may never pass: one of its publisher, or a retained one if it is retained too.
    fn oldest_binding(&self, ticket: Ticket) -> Option<Ticket> {
        let Place { key, queue, previous, .. } = self.known(ticket);
        let earlier =
            successors(self.waiting_from(*previous), |later| self.waiting_from(self.known(*later).previous));
        let binds = |other: &Place<T>| other.queue == *queue || key.is_retained && other.key.is_retained;
        earlier.filter(|other| binds(self.known(*other))).last()
    }

    /// The first waiting record of the connection that has sent this one.
    fn first_of_connection(&self, ticket: Ticket) -> Ticket {
        let records = &self.queues[self.known(ticket).queue].records;
        let epoch = records.iter().find(|(_, other)| *other == ticket).map(|(rank, _)| rank.epoch);
        let of_connection = records.iter().filter(|(rank, _)| Some(rank.epoch) == epoch);
        of_connection.min().map_or(ticket, |(_, first)| *first)
    }

    /// What leaves first if a record has to pass the others of its connection. It passes nothing of its own topic.
    fn passing_its_connection(&self, ticket: Ticket) -> Ticket {
        let oldest = successors(Some(ticket), |later| self.oldest_binding(*later)).last().unwrap_or(ticket);
        let Place { key, queue, .. } = self.known(oldest);
        let is_earlier_qos0 =
            |other: &Key| !other.is_stored && other.topic == key.topic && other.rank < key.rank;
        let records = self.queues[*queue].records.iter();
        let earlier_qos0 = records.filter(|(_, other)| is_earlier_qos0(&self.known(*other).key));
        earlier_qos0.min().map_or(oldest, |(_, ticket)| *ticket)
    }

    /// Lets the record leave that [`Reorder::next`] has named.
    #[inline(always)]
    pub fn remove(&mut self, ticket: Ticket) -> T {
        let previous = self.waiting_from(self.known(ticket).previous).unwrap_or(NONE);
        let place = &mut self.places[(ticket - self.first) as usize];
        place.previous = previous;
        let (value, queue) =
            (place.value.take().expect("a record leaves once"), &mut self.queues[place.queue]);
        queue.remove(ticket);
        while self.places.pop_front_if(|place| place.value.is_none()).is_some() {
            self.first += 1;
        }
        value
    }
}
