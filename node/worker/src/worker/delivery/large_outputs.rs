//! Output buffers with a large message share a budget of the node, because each receiver has a copy of its own.

use std::collections::{BTreeMap, VecDeque};

use holdfast_node_base::message::Record;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_channel::byte_count::Charge;
use holdfast_node_context::environment::Environment;

use crate::worker::connection::conn::List;
use crate::worker::connection::connections::Connections;
use crate::worker::connection::open::OpenConnection;

/// A message with more bytes is large.
pub(super) const LARGE_BYTES: usize = 1 << 20;
/// Time for which a socket may accept nothing while others wait. Unit: ms.
const STALL_MAX: u64 = 5_000;

/// Those of one worker.
#[derive(Debug, Default)]
pub(super) struct LargeOutputs {
    /// By slot.
    buffers: BTreeMap<u32, LargeOutput>,
    waiting: VecDeque<WaitingMessage>,
}

#[derive(Debug)]
struct WaitingMessage {
    key: ConnectionKey,
    bytes: usize,
    _charge: Charge,
}

#[derive(Debug)]
struct LargeOutput {
    _charge: Charge,
    /// Monotonic time at which its socket has last accepted bytes, ms.
    written_at: u64,
    /// Whether its message is still to come: from the log, or after a commit.
    is_reserved: bool,
}

fn has_room(env: &Environment) -> bool {
    env.context.shared.large_outputs.get() < env.settings.large_outputs_bytes_max
}

/// The bytes of a message that can be many.
#[inline]
pub(super) fn content_bytes(record: &Record<'_>) -> usize {
    record.properties.len() + record.payload.len()
}

impl LargeOutputs {
    /// Whether a message may go into the output of a connection. Otherwise [`LargeOutputs::take_admitted`] returns it later.
    #[inline(always)]
    pub(super) fn admit(&mut self, open: &mut OpenConnection<'_>, bytes: usize) -> bool {
        bytes <= LARGE_BYTES || self.admit_large(&mut open.reborrow(), bytes)
    }

    #[cold]
    fn admit_large(&mut self, open: &mut OpenConnection<'_>, bytes: usize) -> bool {
        if bytes > open.session.packet_max as usize {
            // The message will be dropped.
            return true;
        }
        let is_reserved = self.buffers.get(&open.key.slot).is_some_and(|buffer| buffer.is_reserved);
        let has_room = is_reserved || self.waiting.is_empty() && has_room(open.env);
        if has_room {
            self.count(open, bytes);
        } else if open.listed.enter(List::AwaitsRoom) {
            let _charge = open.env.context.shared.large_waiting.charge(bytes);
            self.waiting.push_back(WaitingMessage { key: open.key, bytes, _charge });
        }
        has_room
    }

    /// Counts the output of a connection, also beyond the budget. `reserved` are the bytes of a message that is not in it yet.
    #[cold]
    pub(super) fn count(&mut self, open: &mut OpenConnection<'_>, reserved: usize) {
        let bytes = open.output.unwritten() + reserved;
        open.listed.enter(List::LargeOutput);
        // Its pings and acknowledgements are still read.
        *open.output.bytes_max = bytes.max(*open.output.bytes_max);
        let _charge = open.env.context.shared.large_outputs.charge(bytes);
        self.buffers.insert(
            open.key.slot,
            LargeOutput { _charge, is_reserved: reserved > 0, written_at: open.env.now.monotonic },
        );
    }

    /// The socket has accepted bytes.
    pub(super) fn written(&mut self, conns: &mut Connections, slot: u32) {
        if let Some(buffer) = self.buffers.get_mut(&slot).filter(|buffer| !buffer.is_reserved) {
            buffer.written_at = conns.env.now.monotonic;
            self.release_if_small(conns, slot);
        }
    }

    /// Ends a reservation, and stops counting an output that is small again. Returns whether it is.
    pub(super) fn release_if_small(&mut self, conns: &mut Connections, slot: u32) -> bool {
        let bytes_max = conns.env.settings.out_bytes_max;
        let (Some(conn), Some(buffer)) = (conns.at(slot), self.buffers.get_mut(&slot)) else { return true };
        buffer.is_reserved = false;
        let is_small = conn.unwritten() < bytes_max.min(LARGE_BYTES);
        if is_small {
            conn.output.shrink_to_fit();
            conn.output_max = 2 * bytes_max;
            conn.listed.leave(List::LargeOutput);
            self.remove(slot);
        }
        is_small
    }

    pub(super) fn remove(&mut self, slot: u32) {
        self.buffers.remove(&slot);
    }

    /// Reserves room for the next waiting connection, and returns its slot.
    pub(super) fn take_admitted(&mut self, conns: &mut Connections) -> Option<u32> {
        loop {
            let WaitingMessage { key, bytes, .. } = self
                .waiting
                .pop_front_if(|first| has_room(&conns.env) || conns.session(first.key).is_none())?;
            if let Some(mut open) = conns.open_at(key.slot).filter(|open| open.key == key) {
                open.listed.leave(List::AwaitsRoom);
                self.count(&mut open, bytes);
                return Some(key.slot);
            }
        }
    }

    /// The connections that have to give way. A reservation ends if its message has not come.
    pub(super) fn stalled(&mut self, conns: &mut Connections) -> Vec<ConnectionKey> {
        let old =
            self.buffers.iter().filter(|(_, buffer)| conns.env.now.monotonic > buffer.written_at + STALL_MAX);
        let mut slots: Vec<u32> = old.map(|(slot, _)| *slot).collect();
        slots.retain(|slot| {
            !self.release_if_small(conns, *slot) && conns.env.context.shared.large_waiting.get() > 0
        });
        slots.into_iter().map(|slot| conns.key_at(slot)).collect()
    }
}
