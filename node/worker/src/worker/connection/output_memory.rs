//! What the output of a connection takes from the budgets of its node: a buffer beyond a small size, and shared payloads.
//!
//! The buffer has all bytes that are the connection's own. A shared payload is a part that is written between two of them.

use std::collections::VecDeque;
use std::sync::Arc;

use holdfast_node_channel::byte_count::Charge;
use holdfast_node_channel::shared_payloads::SharedPayload;
use holdfast_node_context::environment::Environment;

/// Bytes that each connection may have in its buffer, whatever the others use.
const OWN_BYTES: u32 = 16 << 10;

/// That of one connection.
#[derive(Debug)]
pub(crate) struct OutputMemory {
    /// With fewer unwritten bytes in the buffer there is room, which saves a look at `held`.
    room: u32,
    /// An idle connection pays for each byte.
    held: Option<Box<Held>>,
}

#[derive(Debug, Default)]
struct Held {
    /// The bytes that the buffer may have, if it has grown.
    grown: Option<(u32, Charge)>,
    parts: VecDeque<Part>,
    /// Unwritten bytes of the parts.
    shared_bytes: usize,
}

#[derive(Debug)]
struct Part {
    /// Index of the byte of the buffer before which it is written.
    at: usize,
    payload: Arc<SharedPayload>,
    /// Indices in the payload: of its first byte for this client, and of the next unwritten one.
    start: usize,
    next: usize,
}

impl Part {
    fn rest(&self) -> &[u8] {
        &self.payload.bytes()[self.next..]
    }
}

impl Default for OutputMemory {
    fn default() -> Self {
        Self { room: OWN_BYTES, held: None }
    }
}

impl OutputMemory {
    /// Unwritten bytes of shared payloads.
    #[inline]
    pub(crate) fn shared_bytes(&self) -> usize {
        self.held.as_ref().map_or(0, |held| held.shared_bytes)
    }

    /// Whether it has had a shared payload, or a part of the node's budget.
    #[inline]
    pub(crate) fn has_grown(&self) -> bool {
        self.held.is_some()
    }

    /// The payloads that are not written.
    pub(crate) fn payloads(&self) -> impl Iterator<Item = &SharedPayload> {
        self.parts().map(|part| &*part.payload)
    }

    /// Whether a further message has to wait, with so many unwritten bytes in the buffer. It lets the buffer grow if it may.
    #[inline(always)]
    pub(crate) fn is_full(&mut self, buffered: usize, env: &Environment) -> bool {
        buffered >= env.settings.out_bytes_max.min(self.room as usize) && !self.make_room(buffered, env)
    }

    #[cold]
    fn make_room(&mut self, buffered: usize, env: &Environment) -> bool {
        if buffered + self.shared_bytes() >= env.settings.out_bytes_max {
            return false;
        }
        if buffered < self.buffer_bytes() as usize {
            return true;
        }
        // The other half of the budget stays free for shared payloads, which cannot be sent in smaller pieces.
        let count = &env.context.shared.outputs;
        if count.get() >= env.settings.outputs_bytes_max / 2 {
            return false;
        }
        let bytes = (buffered + 1).next_power_of_two();
        let grown = (u32::try_from(bytes).unwrap_or(u32::MAX), count.charge(bytes));
        self.held.get_or_insert_default().grown = Some(grown);
        self.update_room();
        true
    }

    /// Adds a payload from its index `start` on, behind the `at` bytes that the buffer has.
    pub(crate) fn push(&mut self, at: usize, payload: Arc<SharedPayload>, start: usize) {
        let held = self.held.get_or_insert_default();
        let part = Part { at, payload, start, next: start };
        held.shared_bytes += part.rest().len();
        held.parts.push_back(part);
        self.update_room();
    }

    /// The bytes that the socket gets next, when it has `written` bytes of the buffer.
    #[inline]
    pub(crate) fn next<'a>(&'a self, buffer: &'a [u8], written: usize) -> &'a [u8] {
        match self.parts().find(|part| !part.rest().is_empty()) {
            Some(part) if part.at == written => part.rest(),
            Some(part) => &buffer[written..part.at],
            None => &buffer[written..],
        }
    }

    /// The socket has accepted some of [`OutputMemory::next`].
    #[inline]
    pub(crate) fn advance(&mut self, written: &mut usize, bytes: usize) {
        if let Some(held) = &mut self.held
            && let Some(part) = held.parts.iter_mut().find(|part| !part.rest().is_empty())
            && part.at == *written
        {
            part.next += bytes;
            held.shared_bytes -= bytes;
        } else {
            *written += bytes;
        }
    }

    /// So many written bytes have left the front of the buffer. Releases the payloads that are written.
    #[inline]
    pub(crate) fn consume(&mut self, bytes: usize) {
        let Some(held) = &mut self.held else { return };
        held.parts.retain(|part| !part.rest().is_empty());
        held.parts.iter_mut().for_each(|part| part.at -= bytes);
        self.update_room();
    }

    /// The output behind the first `from` bytes of the buffer, in one piece.
    pub(crate) fn joined(&self, buffer: &[u8], mut from: usize) -> Vec<u8> {
        let mut all = Vec::new();
        let first = from;
        for part in self.parts().filter(|part| part.at > first) {
            all.extend_from_slice(&buffer[from..part.at]);
            all.extend_from_slice(&part.payload.bytes()[part.start..]);
            from = part.at;
        }
        all.extend_from_slice(buffer.get(from..).unwrap_or_default());
        all
    }

    #[inline]
    fn parts(&self) -> impl Iterator<Item = &Part> {
        self.held.iter().flat_map(|held| &held.parts)
    }

    fn buffer_bytes(&self) -> u32 {
        self.held.as_ref().and_then(|held| held.grown.as_ref()).map_or(OWN_BYTES, |(bytes, _)| *bytes)
    }

    fn update_room(&mut self) {
        self.room = if self.shared_bytes() > 0 { 0 } else { self.buffer_bytes() };
    }
}
