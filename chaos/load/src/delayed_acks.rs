//! Acknowledgements of subscribers that are far away.

use holdfast_chaos_net::wire::{self, Ack};

use std::collections::VecDeque;
use std::io;

use crate::connections::Connections;

/// Times are in nanoseconds since the start of the load.
#[derive(Default)]
pub(crate) struct DelayedAcks {
    pub(crate) delay: u64,
    waiting: VecDeque<DelayedAck>,
}

struct DelayedAck {
    due_at: u64,
    connection: usize,
    kind: Ack,
    packet_id: u16,
}

impl DelayedAcks {
    pub(crate) fn push(&mut self, now: u64, connection: usize, kind: Ack, packet_id: u16) {
        self.waiting.push_back(DelayedAck { due_at: now + self.delay, connection, kind, packet_id });
    }

    pub(crate) fn send_due(&mut self, now: u64, connections: &mut Connections) -> io::Result<()> {
        let mut written = Vec::new();
        while let Some(ack) = self.waiting.front().filter(|ack| ack.due_at <= now)
            && let Some(out) = connections.write_buffer(ack.connection)
        {
            wire::ack(out, ack.kind, ack.packet_id);
            written.push(ack.connection);
            self.waiting.pop_front();
        }
        written.into_iter().try_for_each(|connection| connections.flush(connection).map(drop))
    }
}
