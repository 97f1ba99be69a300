//! Output buffers with a large message share a budget of the node, because each receiver has a copy of its own.

use std::collections::{BTreeMap, VecDeque};

use holdfast_node_channel::ConnectionKey;
use holdfast_node_channel::byte_count::Charge;

use crate::worker::conn::List;
use crate::worker::connections::Connections;

/// A payload with more bytes is large.
pub(super) const LARGE_BYTES: usize = 1 << 20;
/// Time for which a socket may accept nothing while the budget is used up. Unit: ms.
const STALL_MAX: u64 = 5_000;

/// Those of one worker.
#[derive(Debug, Default)]
pub(super) struct LargeOutputs {
    /// By slot.
    buffers: BTreeMap<u32, LargeOutput>,
    /// Each with the bytes of its message.
    waiting: VecDeque<(ConnectionKey, usize)>,
}

#[derive(Debug)]
struct LargeOutput {
    _charge: Charge,
    /// Monotonic time at which its socket has last accepted bytes, ms.
    written_at: u64,
}

fn room(conns: &Connections) -> usize {
    conns.env.settings.large_outputs_bytes_max.saturating_sub(conns.env.context.shared.large_outputs.get())
}

impl LargeOutputs {
    /// Whether a payload may go into the output of a connection. Otherwise [`LargeOutputs::take_admitted`] returns it later.
    #[inline]
    pub(super) fn admit(&mut self, conns: &mut Connections, slot: u32, bytes: usize) -> bool {
        if bytes <= LARGE_BYTES {
            return true;
        }
        let has_room = room(conns) > 0;
        if has_room {
            self.count(conns, slot, bytes);
        } else if conns.at(slot).is_some_and(|conn| conn.listed.enter(List::AwaitsRoom)) {
            self.waiting.push_back((conns.key_at(slot), bytes));
        }
        has_room
    }

    /// Counts the output of a connection with `more` bytes, also beyond the budget.
    #[cold]
    pub(super) fn count(&mut self, conns: &mut Connections, slot: u32, more: usize) {
        let Some(conn) = conns.at(slot) else { return };
        let bytes = conn.unwritten() + more;
        conn.listed.enter(List::LargeOutput);
        // Its pings and acknowledgements are still read.
        conn.output_max = conn.output_max.max(bytes);
        let _charge = conns.env.context.shared.large_outputs.charge(bytes);
        self.buffers.insert(slot, LargeOutput { _charge, written_at: conns.env.now.monotonic });
    }

    /// The socket has accepted bytes.
    pub(super) fn written(&mut self, conns: &mut Connections, slot: u32) {
        let (bytes_max, now) = (conns.env.settings.out_bytes_max, conns.env.now.monotonic);
        let (Some(conn), Some(buffer)) = (conns.at(slot), self.buffers.get_mut(&slot)) else { return };
        buffer.written_at = now;
        if conn.unwritten() < bytes_max.min(LARGE_BYTES) {
            conn.output.shrink_to_fit();
            conn.output_max = 2 * bytes_max;
            conn.listed.leave(List::LargeOutput);
            self.remove(slot);
        }
    }

    pub(super) fn remove(&mut self, slot: u32) {
        self.buffers.remove(&slot);
    }

    /// The slots of the waiting connections for which there is room now.
    pub(super) fn take_admitted(&mut self, conns: &mut Connections) -> Vec<u32> {
        let (mut room, mut slots) = (room(conns), Vec::new());
        while room > 0
            && let Some((key, bytes)) = self.waiting.pop_front()
        {
            let Some(conn) = conns.get(key) else { continue };
            conn.listed.leave(List::AwaitsRoom);
            room = room.saturating_sub(bytes);
            slots.push(key.slot);
        }
        slots
    }

    /// The connections that have to give way.
    pub(super) fn stalled(&mut self, conns: &mut Connections) -> Vec<ConnectionKey> {
        let old =
            self.buffers.iter().filter(|(_, buffer)| conns.env.now.monotonic > buffer.written_at + STALL_MAX);
        let mut stalled = Vec::new();
        for slot in old.map(|(slot, _)| *slot).collect::<Vec<_>>() {
            if conns.at(slot).is_some_and(|conn| conn.unwritten() == 0) {
                // The admitted message has not come, for example because it has expired.
                self.written(conns, slot);
            } else if room(conns) == 0 {
                stalled.push(conns.key_at(slot));
            }
        }
        stalled
    }
}
