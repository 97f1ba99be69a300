//! Messages that are too large to be copied for each receiver. All connections write from one payload, which counts once against a
//! budget of the node. A message whose payload is not in memory yet waits for room there.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use holdfast_node_base::message::Record;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_channel::byte_count::{ByteCount, Charge};
use holdfast_node_channel::shared_payloads::SharedPayload;
use holdfast_node_context::environment::Environment;

use super::encoded::EncodedMessage;
use crate::worker::connection::conn::List;
use crate::worker::connection::connections::Connections;
use crate::worker::connection::open::OpenConnection;

/// A message with more bytes is large.
pub(super) const LARGE_BYTES: usize = 1 << 20;
/// A smaller one needs room for so many of its size. So the last bytes of the budget go to ever smaller messages.
const HEADROOM: usize = 4;
/// Time for which a socket may accept nothing while others wait. TCP shows the progress of a reader in steps of up to 128 KiB. Unit: ms.
const STALL_MAX: u64 = 30_000;
/// Time after which a reservation ends if its message has not come. Unit: ms.
const RESERVED_MAX: u64 = 5_000;
/// Time between two looks at all who wait or hold others up. Unit: ms.
const CHECK_INTERVAL: u64 = 500;
/// Sources whose payloads are found without a look at their bytes.
const RECENT_MAX: usize = 8;

/// The budget that a payload counts against. With one for all, a large message to a slow reader would hold up the small ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Budget {
    Outputs,
    Large,
}

impl Budget {
    fn of(bytes: usize) -> Self {
        if bytes > LARGE_BYTES { Self::Large } else { Self::Outputs }
    }

    fn used(self, env: &Environment) -> &ByteCount {
        match self {
            Self::Outputs => &env.context.shared.outputs,
            Self::Large => &env.context.shared.large_outputs,
        }
    }

    fn waiting(self, env: &Environment) -> &ByteCount {
        match self {
            Self::Outputs => &env.context.shared.outputs_waiting,
            Self::Large => &env.context.shared.large_waiting,
        }
    }

    fn has_room(self, env: &Environment, bytes: usize) -> bool {
        let used = self.used(env).get();
        match self {
            Self::Outputs => used + HEADROOM * bytes <= env.settings.outputs_bytes_max,
            // One message may be larger than the whole budget.
            Self::Large => used < env.settings.large_outputs_bytes_max,
        }
    }
}

/// Those of one worker. Times are monotonic, ms.
#[derive(Debug, Default)]
pub(super) struct LargeOutputs {
    /// The connections that have a payload to write, by slot.
    writers: BTreeMap<u32, Writer>,
    /// By [`Budget`].
    waiting: [VecDeque<WaitingMessage>; 2],
    /// By slot.
    reserved: BTreeMap<u32, Reservation>,
    recent: VecDeque<RecentSource>,
    checked_at: u64,
    /// Bytes of the messages that were looked up by their content so far. It measures that work.
    pub(super) compared_bytes: u64,
}

#[derive(Debug)]
struct Writer {
    /// Time at which its socket has last accepted bytes.
    written_at: u64,
    /// Whether the socket was tried at the last check. The kernel reports room only when a third of its buffer is free.
    was_tried: bool,
}

#[derive(Debug)]
struct WaitingMessage {
    key: ConnectionKey,
    bytes: usize,
    hash: u64,
    since: u64,
    _charge: Charge,
}

/// Room for messages that are still to come.
#[derive(Debug, Default)]
struct Reservation {
    /// For the message that has waited, and is read again.
    room: Option<Charge>,
    /// Of the flights that wait for a commit.
    payloads: Vec<Arc<SharedPayload>>,
    until: u64,
}

/// A stored message that was sent a moment ago.
#[derive(Debug)]
struct RecentSource {
    /// Address of its payload. No other message can lie there while `_source` exists.
    address: usize,
    _source: Bytes,
    payload: Weak<SharedPayload>,
}

/// The bytes of a message that can be many.
#[inline]
pub(super) fn content_bytes(record: &Record<'_>) -> usize {
    record.properties.len() + record.payload.len()
}

/// Whether the receivers of a message share its payload.
#[inline(always)]
pub(super) fn is_shared(record: &Record<'_>, env: &Environment) -> bool {
    content_bytes(record) >= env.settings.shared_payload_bytes_min
}

fn hash_of(message: &mut EncodedMessage<'_>, env: &Environment) -> u64 {
    let record = message.record();
    *message.content().hash.get_or_insert_with(|| env.context.shared.payloads.hash(record))
}

impl LargeOutputs {
    pub(super) fn is_empty(&self) -> bool {
        self.writers.is_empty() && self.reserved.is_empty() && self.waiting.iter().all(VecDeque::is_empty)
    }

    /// Whether a message may go into the output of a connection. Otherwise [`LargeOutputs::take_admitted`] returns its slot later.
    /// `source` is the memory in which a stored message lies.
    #[cold]
    pub(super) fn admit(
        &mut self,
        open: &mut OpenConnection<'_>,
        message: &mut EncodedMessage<'_>,
        source: Option<&Bytes>,
    ) -> bool {
        let bytes = content_bytes(message.record());
        if bytes > open.session.client.packet_max as usize {
            // The message will be dropped.
            return true;
        }
        if open.listed.has(List::AwaitsRoom) {
            return false;
        }
        let budget = Budget::of(bytes);
        let is_reserved = self.reserved.get(&open.key.slot).is_some_and(|reserved| reserved.room.is_some());
        let is_next = budget == Budget::Outputs || self.waiting[budget as usize].is_empty();
        if is_reserved
            || is_next && budget.has_room(open.env, bytes)
            || self.find(open.env, message, source).is_some()
        {
            return true;
        }
        open.listed.enter(List::AwaitsRoom);
        let hash = hash_of(message, open.env);
        let _charge = budget.waiting(open.env).charge(bytes);
        self.waiting[budget as usize].push_back(WaitingMessage {
            key: open.key,
            bytes,
            hash,
            since: open.env.now.monotonic,
            _charge,
        });
        false
    }

    /// The payload of a message, if a connection of the node has it.
    fn find(
        &mut self,
        env: &Environment,
        message: &mut EncodedMessage<'_>,
        source: Option<&Bytes>,
    ) -> Option<Arc<SharedPayload>> {
        let record = message.record();
        let address = record.payload.as_ptr().addr();
        let recent =
            || self.recent.iter().filter(|one| one.address == address).find_map(|one| one.payload.upgrade());
        if let Some(known) = message.content().payload.clone().or_else(recent) {
            return Some(known);
        }
        self.compared_bytes += content_bytes(record) as u64;
        let found = env.context.shared.payloads.find(hash_of(message, env), record)?;
        self.remember(message, source, &found);
        Some(found)
    }

    fn remember(
        &mut self,
        message: &mut EncodedMessage<'_>,
        source: Option<&Bytes>,
        payload: &Arc<SharedPayload>,
    ) {
        message.content().payload = Some(Arc::clone(payload));
        let start = message.record().payload.as_ptr();
        // A smaller payload is hashed quickly. An empty one does not lie within its source.
        let is_worthwhile = content_bytes(message.record()) > LARGE_BYTES / 8;
        if let Some(source) = source.filter(|source| is_worthwhile && source.as_ptr_range().contains(&start))
        {
            self.recent.truncate(RECENT_MAX - 1);
            let payload = Arc::downgrade(payload);
            self.recent.push_front(RecentSource { address: start.addr(), _source: source.clone(), payload });
        }
    }

    /// The payload of a message that was admitted. It takes the place of its reservation.
    #[cold]
    pub(super) fn payload(
        &mut self,
        open: &OpenConnection<'_>,
        message: &mut EncodedMessage<'_>,
        source: Option<&Bytes>,
    ) -> Arc<SharedPayload> {
        let env = &*open.env;
        let payload = self.find(env, message, source).unwrap_or_else(|| {
            let used = Budget::of(content_bytes(message.record())).used(env);
            let new = env.context.shared.payloads.insert(hash_of(message, env), message.record(), used);
            self.remember(message, source, &new);
            new
        });
        if let Some(reserved) = self.reserved.get_mut(&open.key.slot) {
            reserved.room = None;
            reserved.payloads.retain(|kept| !Arc::ptr_eq(kept, &payload));
        }
        payload
    }

    /// Keeps the payload of a flight that waits for a commit.
    pub(super) fn reserve(&mut self, open: &OpenConnection<'_>, payload: Arc<SharedPayload>) {
        let reserved = self.reserved.entry(open.key.slot).or_default();
        reserved.payloads.push(payload);
        reserved.until = open.env.now.monotonic + RESERVED_MAX;
    }

    /// A payload was put into the output of a connection.
    pub(super) fn began(&mut self, open: &mut OpenConnection<'_>) {
        if open.listed.enter(List::LargeOutput) {
            self.writers
                .insert(open.key.slot, Writer { written_at: open.env.now.monotonic, was_tried: false });
        }
    }

    /// The socket has accepted bytes.
    pub(super) fn written(&mut self, conns: &mut Connections, slot: u32) {
        let now = conns.env.now.monotonic;
        let (Some(conn), Some(writer)) = (conns.at(slot), self.writers.get_mut(&slot)) else { return };
        writer.written_at = now;
        if !conn.has_shared_output() {
            conn.listed.leave(List::LargeOutput);
            self.writers.remove(&slot);
        }
    }

    /// The time since which the oldest message waits for room.
    pub(super) fn waits_since(&self) -> Option<u64> {
        self.waiting.iter().filter_map(VecDeque::front).map(|first| first.since).min()
    }

    /// The connection ends.
    pub(super) fn remove(&mut self, slot: u32) {
        self.writers.remove(&slot);
        self.reserved.remove(&slot);
    }

    /// Reserves room for the next waiting connection, and returns its slot.
    pub(super) fn take_admitted(&mut self, conns: &mut Connections) -> Option<u32> {
        for budget in [Budget::Outputs, Budget::Large] {
            while let Some(WaitingMessage { key, bytes, .. }) =
                self.waiting[budget as usize].pop_front_if(|first| budget.has_room(&conns.env, first.bytes))
            {
                if end_wait(conns, key) {
                    let reserved = self.reserved.entry(key.slot).or_default();
                    reserved.room = Some(budget.used(&conns.env).charge(bytes));
                    reserved.until = conns.env.now.monotonic + RESERVED_MAX;
                    return Some(key.slot);
                }
            }
        }
        None
    }

    /// Whether it is time for [`LargeOutputs::take_found`] and [`LargeOutputs::stalled`]. Drops what was kept too long.
    pub(super) fn begin_check(&mut self, now: u64) -> bool {
        if now < self.checked_at + CHECK_INTERVAL {
            return false;
        }
        self.checked_at = now;
        self.recent.clear();
        self.reserved.retain(|_, reserved| now < reserved.until);
        true
    }

    /// The slots of the waiting connections that need no room any more, because another one has their payload.
    pub(super) fn take_found(&mut self, conns: &mut Connections) -> Vec<u32> {
        let mut slots = Vec::new();
        for queue in &mut self.waiting {
            queue.retain(|waiting| {
                let is_found = conns.env.context.shared.payloads.contains(waiting.hash);
                slots.extend((is_found && end_wait(conns, waiting.key)).then_some(waiting.key.slot));
                !is_found && conns.session(waiting.key).is_some()
            });
        }
        slots
    }

    /// The connections that read nothing, and have to give way. The other silent ones try their sockets again.
    pub(super) fn stalled(&mut self, conns: &mut Connections) -> Vec<ConnectionKey> {
        let is_wanted = [Budget::Outputs, Budget::Large].map(|budget| budget.waiting(&conns.env).get() > 0);
        let now = conns.env.now.monotonic;
        let mut stalled = Vec::new();
        for (slot, writer) in &mut self.writers {
            let was_tried = std::mem::take(&mut writer.was_tried);
            let Some(conn) = conns.at(*slot).filter(|_| is_wanted.contains(&true)) else { continue };
            if !conn.memory.payloads().any(|payload| is_wanted[Budget::of(payload.bytes().len()) as usize]) {
                continue;
            }
            if was_tried && now > writer.written_at + STALL_MAX {
                stalled.push(conn.key(*slot));
            } else if now > writer.written_at + CHECK_INTERVAL {
                writer.was_tried = true;
                conn.blocked = false;
                conns.mark_output(*slot);
            }
        }
        stalled
    }
}

/// Returns false if the connection has ended.
fn end_wait(conns: &mut Connections, key: ConnectionKey) -> bool {
    let open = conns.open_at(key.slot).filter(|open| open.key == key);
    open.map(|open| open.listed.leave(List::AwaitsRoom)).is_some()
}
