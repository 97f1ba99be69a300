//! The messages that the cursor of a shared subscription has passed and that are not finished. Each is held by a member, or free.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::Arc;

use foldhash::fast::RandomState;
use holdfast_log::Entry;
use holdfast_node_base::message::Record;
use holdfast_node_tail::origin::LogPosition;

use super::failures::Failure;
use super::members::BoundSession;

/// Free messages at which a dispatcher stops taking new ones. Each commit of its window lists all of them.
const FREE_MAX: usize = 8_192;
/// Bytes of fixed header, lengths, Packet Identifier, Message Expiry Interval and Subscription Identifier.
const PUBLISH_OVERHEAD_MAX: usize = 23;

/// What a dispatcher knows of one unfinished message.
#[derive(Clone, Debug, Default)]
pub(super) struct Unfinished {
    /// Its place in the order in which the messages were read.
    pub(super) number: u64,
    /// Group time at which it was stored, ms. An estimate until this dispatcher has seen its record.
    pub(super) stamp: u64,
    /// Hash of its ordering key. `None`: the strategy has no key, or this dispatcher has not seen the record.
    pub(super) key: Option<u64>,
    /// See [`packet_bytes`]. 0 until this dispatcher has seen its record.
    pub(super) packet_bytes: u32,
    pub(super) entry: Option<Arc<Entry>>,
    pub(super) failure: Option<Box<Failure>>,
}

/// The size of the PUBLISH of a record, at most.
#[inline]
pub(super) fn packet_bytes(record: &Record<'_>) -> u32 {
    let bytes = PUBLISH_OVERHEAD_MAX + record.topic.len() + record.properties.len() + record.payload.len();
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

impl Unfinished {
    /// Whether it only waits until its dead letter is stored.
    pub(super) fn is_given_up(&self) -> bool {
        self.failure.as_ref().is_some_and(|failure| failure.committed.is_given_up)
    }
}

/// A message that a member has not finished.
#[derive(Clone, Debug)]
pub(super) struct HeldBy {
    pub(super) session: BoundSession,
    /// Whether it is of QoS 2, so that no other session may get it.
    pub(super) bound: bool,
    pub(super) message: Unfinished,
}

/// A message that no member holds.
#[derive(Debug)]
pub(super) struct FreeMessage {
    pub(super) position: LogPosition,
    /// The only session that may get it.
    pub(super) to: Option<BoundSession>,
    pub(super) message: Unfinished,
}

/// The free messages, in the order of their numbers.
#[derive(Debug, Default)]
pub(super) struct FreeMessages {
    queue: BTreeMap<u64, FreeMessage>,
    numbers: BTreeMap<LogPosition, u64>,
    /// The version of the members at the last pass over them. `None`: a message has come back since, or one had no key.
    pub(super) checked_for: Option<u64>,
    /// The keys of the messages that wait since that pass. New messages of these keys stay behind them.
    pub(super) waiting_keys: HashSet<u64, RandomState>,
    /// Whether one of them had failed at that pass.
    pub(super) has_failures: bool,
    /// Monotonic time before which another pass is not worth its cost, ms.
    pub(super) next_pass_at: u64,
}

impl FreeMessages {
    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.len() >= FREE_MAX
    }

    /// Adds a message that was assigned before.
    pub(super) fn insert(&mut self, position: LogPosition, to: Option<BoundSession>, message: Unfinished) {
        self.checked_for = None;
        self.add(FreeMessage { position, to, message });
    }

    /// Adds a new message whose key has to wait.
    pub(super) fn set_aside(&mut self, position: LogPosition, message: Unfinished) {
        self.waiting_keys.extend(message.key);
        self.add(FreeMessage { position, to: None, message });
    }

    fn add(&mut self, free: FreeMessage) {
        if let Some(replaced) = self.numbers.insert(free.position, free.message.number) {
            self.queue.remove(&replaced);
        }
        self.queue.insert(free.message.number, free);
    }

    pub(super) fn contains(&self, position: LogPosition) -> bool {
        self.numbers.contains_key(&position)
    }

    pub(super) fn get_mut(&mut self, position: LogPosition) -> Option<&mut FreeMessage> {
        self.queue.get_mut(self.numbers.get(&position)?)
    }

    pub(super) fn remove(&mut self, position: LogPosition) -> Option<FreeMessage> {
        self.queue.remove(&self.numbers.remove(&position)?)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &FreeMessage> {
        self.queue.values()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut FreeMessage> {
        self.queue.values_mut()
    }

    /// Visits them in order.
    pub(super) fn retain(&mut self, mut stays: impl FnMut(&mut FreeMessage) -> bool) {
        self.queue.retain(|_, free| {
            let is_kept = stays(free);
            if !is_kept {
                self.numbers.remove(&free.position);
            }
            is_kept
        });
    }
}

/// QoS 0 messages behind free messages of their publishers.
#[derive(Debug, Default)]
pub(super) struct WaitingQos0 {
    pub(super) queue: VecDeque<Qos0Message>,
    pub(super) bytes: usize,
}

#[derive(Debug)]
pub(super) struct Qos0Message {
    /// The number of the last stored message before it.
    pub(super) after: u64,
    pub(super) key: u64,
    /// Monotonic time at which it stops waiting, ms.
    pub(super) until: u64,
    pub(super) stamp: u64,
    pub(super) record: Vec<u8>,
}

impl Qos0Message {
    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>() + self.record.len()
    }
}
