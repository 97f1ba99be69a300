//! Reads the remaining input of a connection before another one takes over its session.

use std::time::Duration;

use holdfast_node_channel::{ConnectionKey, DrainId, Event};
use holdfast_node_worker::worker::List;

use crate::Driver;

/// Maximum number of turns in which the connection is read, because a client may send without end.
const TURNS_MAX: usize = 16;
/// Time for which back pressure may pause the connection, ms. The worker may wait for half a second more, and the next owner
/// waits for a second.
const PAUSED_MS_MAX: u64 = 300;
/// The longest wait of a worker meanwhile.
pub(crate) const PAUSED_INTERVAL: Duration = Duration::from_millis(5);

/// A request that the worker gets when the socket is empty.
pub(crate) struct Drain {
    connection: ConnectionKey,
    by: DrainId,
    turns: usize,
    /// Time for which it has been paused, and the monotonic time of the last look, ms.
    paused_ms: u64,
    looked_at: u64,
}

impl Driver {
    pub(crate) fn begin_drain(&mut self, connection: ConnectionKey, by: DrainId) {
        let looked_at = self.worker.now.monotonic;
        self.drains.push(Drain { connection, by, turns: 0, paused_ms: 0, looked_at });
    }

    /// Passes the requests whose connections have nothing more to read to the worker.
    pub(crate) fn continue_drains(&mut self) {
        for mut drain in std::mem::take(&mut self.drains) {
            if self.must_wait(&mut drain) {
                self.drains.push(drain);
            } else {
                self.worker.event(Event::DrainInput { connection: drain.connection, by: drain.by });
                self.note_work();
            }
        }
    }

    /// Schedules the connection if it has input that may be read.
    fn must_wait(&mut self, drain: &mut Drain) -> bool {
        let now = self.worker.now.monotonic;
        let elapsed_ms = now - std::mem::replace(&mut drain.looked_at, now);
        let Some(conn) = self.worker.conn(drain.connection) else { return false };
        if conn.listed.has(List::Paused) {
            // A long turn is no pause of this connection.
            drain.paused_ms += elapsed_ms.min(PAUSED_INTERVAL.as_millis() as u64);
            return drain.paused_ms < PAUSED_MS_MAX;
        }
        if drain.turns == TURNS_MAX || conn.reads_paused() || !self.sockets.has_unread(drain.connection) {
            return false;
        }
        let socket = self.sockets.get_mut(drain.connection).expect("it has input");
        // Its event may be behind those of many others.
        socket.is_readable = true;
        self.sockets.schedule(drain.connection);
        drain.turns += 1;
        true
    }
}
