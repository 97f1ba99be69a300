//! The sockets that one turn writes. A write is a system call, so the outputs of thousands of receivers take several turns.

use std::collections::VecDeque;

use holdfast_codec::PacketKind;

use super::connections::Connections;

/// The slots whose output waits for a later turn. They stay listed for output meanwhile.
#[derive(Debug, Default)]
pub(crate) struct WriteTurns {
    /// Those whose output begins with a PUBLISH.
    receivers: VecDeque<u32>,
    /// The others, whose clients wait for an answer.
    answered: VecDeque<u32>,
}

impl WriteTurns {
    pub(crate) fn has_more(&self) -> bool {
        !self.receivers.is_empty() || !self.answered.is_empty()
    }

    /// Exchanges the slots with new output for those that this turn writes.
    pub(crate) fn limit(&mut self, conns: &mut Connections, slots: &mut Vec<u32>) {
        let most = conns.env.step.div_ceil(2);
        if !self.has_more() && slots.len() <= most {
            return;
        }
        for slot in slots.drain(..) {
            let first = conns.at(slot).and_then(|conn| conn.next_output().first().copied());
            let is_receiver = first.is_some_and(|first| first >> 4 == PacketKind::Publish as u8);
            if is_receiver { &mut self.receivers } else { &mut self.answered }.push_back(slot);
        }
        for queue in [&mut self.answered, &mut self.receivers] {
            slots.extend(queue.drain(..most.min(queue.len())));
        }
    }
}
