//! Routed QoS 0 messages that shared subscriptions without a key get later than at their arrival.
//!
//! These subscriptions get stored records as they arrive, and keep the QoS 0 of a topic in order. A message that has left its
//! publisher before an earlier retained one was committed would pass that one. So they get it before the next stored record of
//! its publisher and topic, or when its turn has come. Later routed messages of the topic stay behind it.

use std::collections::{HashMap, VecDeque};
use std::hash::BuildHasher;
use std::rc::Rc;

use foldhash::fast::{FixedState, RandomState};
use holdfast_node_base::message::{Order, Record};
use holdfast_node_order::Ticket;

/// The postponed records of one worker. Each also waits in its [`crate::LiveOrder`], which bounds their bytes.
#[derive(Debug, Default)]
pub(crate) struct Postponed {
    /// By publisher and hash of the topic. Each queue is sorted by rank, and none is empty.
    queues: HashMap<(u64, u64), VecDeque<PostponedRecord>, RandomState>,
}

#[derive(Debug)]
pub(crate) struct PostponedRecord {
    rank: (u32, Order),
    pub(crate) ticket: Ticket,
    /// The sorted indices of the shared subscriptions.
    pub(crate) shares: Option<Rc<[u32]>>,
}

fn key_of(record: &Record<'_>) -> (u64, u64) {
    (record.publisher, FixedState::default().hash_one(record.topic))
}

fn rank_of(record: &Record<'_>) -> (u32, Order) {
    (record.epoch, record.order)
}

impl Postponed {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Whether a record of the same publisher and topic is postponed.
    #[inline]
    pub(crate) fn has_topic_of(&self, record: &Record<'_>) -> bool {
        !self.is_empty() && self.queues.contains_key(&key_of(record))
    }

    pub(crate) fn push(&mut self, record: &Record<'_>, ticket: Ticket, shares: Option<Rc<[u32]>>) {
        let (queue, rank) = (self.queues.entry(key_of(record)).or_default(), rank_of(record));
        queue.insert(
            queue.partition_point(|other| other.rank <= rank),
            PostponedRecord { rank, ticket, shares },
        );
    }

    /// Removes the first record of the same publisher and topic, unless it is later than `record`.
    pub(crate) fn pop_through(&mut self, record: &Record<'_>) -> Option<PostponedRecord> {
        let key = key_of(record);
        let queue = self.queues.get_mut(&key)?;
        let first = queue.pop_front_if(|first| first.rank <= rank_of(record));
        if queue.is_empty() {
            self.queues.remove(&key);
        }
        first
    }

    /// Frees the memory of a burst that is over.
    pub(crate) fn free_memory(&mut self) {
        if self.is_empty() {
            self.queues.shrink_to_fit();
        }
    }
}
