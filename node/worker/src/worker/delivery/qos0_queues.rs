//! QoS 0 messages that wait behind the full output of a connection, or for retained messages. All queues share a budget of the node.
//!
//! A worker keeps each message once, and encodes it when its turn comes. The reader whose first message has waited longest gives way
//! first. Invariant: a queue is overtaken only by the replays that it waits for, and by the log before their barriers.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use holdfast_node_backlog::receiver::Receiver;
use holdfast_node_base::metrics::Dropped;
use holdfast_node_channel::byte_count::Charge;
use holdfast_node_context::environment::Now;
use holdfast_node_session::Session;
use holdfast_node_tail::origin::Origin;

use super::copies::copies_for;
use super::encoded::{EncodedMessage, SharedRecord};
use crate::worker::connection::conn::List;
use crate::worker::connection::connections::Connections;
use crate::worker::connection::open::OpenConnection;
use crate::worker::reports::client_events::message_dropped;

/// Limits of one queue. Further messages are dropped, so that a reader that is always too slow does not get ever older ones.
const MESSAGES_MAX: usize = 10_000;
const BYTES_MAX: usize = 16 << 20;
/// Time after which a queue yields: to other queues if half of the budget is used, and to the QoS 1 and 2 of its session. Unit: ms.
const YIELD_AFTER: u64 = 2_000;

/// Time after which a message passes the retained ones that it waits for. Unit: ms.
const PASS_AFTER: u64 = 3_000;

/// The queues of one worker. None is empty.
#[derive(Debug, Default)]
pub(super) struct Qos0Queues {
    /// By slot.
    queues: BTreeMap<u32, Queue>,
    /// Messages for subscriptions that have not started. They join the queue behind the retained ones.
    early: BTreeMap<u32, Queue>,
    /// Slots whose output may have room again.
    pub(super) ready: Vec<u32>,
    /// No message was queued before this monotonic time, ms.
    oldest: u64,
}

#[derive(Debug, Default)]
struct Queue {
    messages: VecDeque<QueuedMessage>,
    bytes: usize,
    began_at: u64,
    /// Messages at the front that no longer wait for a replay.
    passing: usize,
    /// Monotonic time since which they pass; with none, from which on the next ones may. Unit: ms.
    passing_from: u64,
}

#[derive(Debug)]
pub(super) struct QueuedMessage {
    pub(super) record: Rc<SharedRecord>,
    pub(super) retain: bool,
    pub(super) ids: Box<[u32]>,
    /// Group time from which its expiry counts, ms.
    pub(super) stamp: u64,
    /// Monotonic time, ms.
    queued_at: u64,
    /// Whether the rate limits have counted it.
    pub(super) is_charged: bool,
    /// Number of the last replay that comes before it.
    pub(super) after_replay: u64,
    _charge: Charge,
}

impl QueuedMessage {
    /// Whether a replay that began before it is not finished.
    pub(super) fn follows_replay(&self, session: &Session) -> bool {
        session.holding_replay().is_some_and(|replay| replay.number <= self.after_replay)
    }
}

impl Queue {
    fn push(&mut self, message: QueuedMessage) {
        self.bytes += message.record.len();
        self.messages.push_back(message);
    }

    fn memory(&self) -> usize {
        self.bytes + self.messages.len() * size_of::<QueuedMessage>()
    }
}

impl Qos0Queues {
    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty() && self.early.is_empty()
    }

    /// Queues a message, or counts it as dropped.
    pub(super) fn push(
        &mut self,
        conns: &mut Connections,
        receiver: &Receiver,
        message: &mut EncodedMessage<'_>,
        origin: Origin<'_>,
    ) {
        let slot = receiver.slot;
        let record = message.record();
        if receiver.has_copies
            && let Some(open) = conns.open_at(slot)
        {
            let copies = copies_for(&open, receiver, record, origin.position());
            return copies.iter().for_each(|copy| self.push(conns, copy, message, origin));
        }
        let is_early = origin.position().is_none()
            && conns.session_at(slot).is_some_and(|session| receiver.is_unstarted(session, record.topic));
        let has_room = if is_early {
            self.early.get(&slot).is_none_or(|early| early.memory() < conns.env.settings.out_bytes_max)
        } else {
            self.make_room(conns, slot)
        };
        if !has_room {
            return message_dropped(conns, slot, Dropped::OutgoingFull, record.topic);
        }
        let Some(mut open) = conns.open_at(slot) else { return };
        // A message that waits for a replay is charged when it leaves, or it would starve the replay.
        let is_charged = !(is_early || open.session.is_held());
        if is_charged {
            open.charge_rate_limits();
        }
        let count = &conns.env.context.shared.queued_qos0;
        let queued = QueuedMessage {
            record: message.shared_record(count),
            retain: receiver.retain_as_published && record.retain,
            ids: receiver.ids[..].into(),
            stamp: origin.stamp(),
            queued_at: conns.env.now.monotonic,
            after_replay: 0,
            is_charged,
            _charge: count.charge(size_of::<QueuedMessage>() + size_of_val(&receiver.ids[..])),
        };
        if is_early {
            self.early.entry(slot).or_default().push(queued);
        } else {
            self.append(conns, slot, queued);
        }
    }

    fn append(&mut self, conns: &mut Connections, slot: u32, mut message: QueuedMessage) {
        let Some(conn) = conns.at(slot) else { return };
        conn.listed.enter(List::Queued);
        message.after_replay = conn.session().map_or(0, |session| session.outbound.last_replay);
        self.queues
            .entry(slot)
            .or_insert(Queue { began_at: message.queued_at, ..Queue::default() })
            .push(message);
    }

    /// Queues the early messages whose subscriptions have started.
    pub(super) fn admit_early(&mut self, conns: &mut Connections, slot: u32) {
        for message in self.early.remove(&slot).unwrap_or_default().messages {
            if conns
                .session_at(slot)
                .is_some_and(|session| session.matches_only_unstarted(message.record.decode().topic))
            {
                self.early.entry(slot).or_default().push(message);
            } else {
                self.append(conns, slot, message);
            }
        }
    }

    /// The connection ends.
    pub(super) fn remove(&mut self, conns: &mut Connections, slot: u32) {
        self.early.remove(&slot);
        self.drop_of(conns, slot, u64::MAX);
    }

    /// The first message, unless it waits for a replay.
    pub(super) fn first_due(&self, open: &OpenConnection<'_>) -> Option<&QueuedMessage> {
        let queue = self.queues.get(&open.key.slot)?;
        queue.messages.front().filter(|first| queue.passing > 0 || !first.follows_replay(open.session))
    }

    /// Lets the messages of a session pass its replays if they have waited too long.
    pub(super) fn release_overdue(&mut self, slot: u32, now: Now) {
        let Some(queue) = self.queues.get_mut(&slot) else { return };
        if queue.passing == 0 && now.monotonic >= queue.passing_from {
            // The stamp includes a wait for the backlog. The local clock bounds the wait if a stamp is in the future.
            let is_overdue = |message: &&QueuedMessage| {
                now.group >= message.stamp.saturating_add(PASS_AFTER)
                    || now.monotonic >= message.queued_at + PASS_AFTER
            };
            queue.passing = queue.messages.iter().take_while(is_overdue).count();
            queue.passing_from = now.monotonic;
        }
        if queue.passing > 0 {
            self.ready.push(slot);
        }
    }

    /// Whether another message may be queued.
    pub(super) fn make_room(&mut self, conns: &mut Connections, slot: u32) -> bool {
        let (now, bytes_max) = (conns.env.now.monotonic, conns.env.settings.out_bytes_max);
        let is_held = conns.session_at(slot).is_some_and(|session| session.is_held());
        if conns.env.settings.queued_qos0_bytes_max == 0 {
            // There are queues only for the time of a replay.
            let is_draining = self.queues.contains_key(&slot)
                && conns.at(slot).is_some_and(|conn| conn.unwritten() < bytes_max);
            return (is_held || is_draining)
                && self.queues.get(&slot).is_none_or(|queue| queue.memory() < bytes_max);
        }
        if is_held {
            self.queues.entry(slot).and_modify(|queue| queue.began_at = now);
        }
        if let Some(queue) = self.queues.get(&slot)
            && (queue.messages.len() >= MESSAGES_MAX
                || queue.bytes >= BYTES_MAX
                || now > queue.began_at + YIELD_AFTER
                    && conns.session_at(slot).is_some_and(|session| session.outbound.has_waiting()))
        {
            return false;
        }
        let waits_since = self.first(slot).map_or(now, |first| first.queued_at);
        while conns.env.context.shared.queued_qos0.get() >= conns.env.settings.queued_qos0_bytes_max {
            if self.oldest >= waits_since {
                return false;
            }
            self.drop_before(conns, self.oldest + 1);
        }
        true
    }

    pub(super) fn first(&self, slot: u32) -> Option<&QueuedMessage> {
        self.queues.get(&slot)?.messages.front()
    }

    pub(super) fn pop(&mut self, conns: &mut Connections, slot: u32) -> Option<QueuedMessage> {
        let queue = self.queues.get_mut(&slot)?;
        let message = queue.messages.pop_front()?;
        queue.bytes -= message.record.len();
        if queue.passing == 1 {
            // The replay gets as much time as the passing messages took, or a flood of them would starve it.
            let now = conns.env.now.monotonic;
            queue.passing_from = now + now.saturating_sub(queue.passing_from);
        }
        queue.passing = queue.passing.saturating_sub(1);
        if queue.messages.is_empty() {
            self.queues.remove(&slot);
            conns.at(slot)?.listed.leave(List::Queued);
            conns.schedule_catch_up(slot);
        } else if queue.messages.len() < queue.messages.capacity() / 4 {
            queue.messages.shrink_to_fit();
        }
        Some(message)
    }

    /// Keeps half of the budget for bursts, also for those on other workers.
    pub(super) fn drop_old(&mut self, conns: &mut Connections) {
        let time = conns.env.now.monotonic.saturating_sub(YIELD_AFTER);
        if self.oldest < time
            && conns.env.settings.queued_qos0_bytes_max > 0
            && conns.env.context.shared.queued_qos0.get() > conns.env.settings.queued_qos0_bytes_max / 2
        {
            self.drop_before(conns, time);
        }
    }

    fn drop_before(&mut self, conns: &mut Connections, time: u64) {
        self.oldest = conns.env.now.monotonic;
        for slot in self.queues.keys().copied().collect::<Vec<_>>() {
            self.drop_of(conns, slot, time);
            self.oldest = self.first(slot).map_or(self.oldest, |first| first.queued_at.min(self.oldest));
        }
    }

    /// Drops the messages of one queue that were queued before `time`.
    fn drop_of(&mut self, conns: &mut Connections, slot: u32, time: u64) {
        while self.first(slot).is_some_and(|first| first.queued_at < time)
            && let Some(message) = self.pop(conns, slot)
        {
            message_dropped(conns, slot, Dropped::OutgoingFull, message.record.decode().topic);
        }
    }
}
