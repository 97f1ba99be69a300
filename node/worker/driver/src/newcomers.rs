//! Connections that have no session yet: gives them their steps, and closes those whose clients have given up.

use holdfast_node_channel::ConnectionKey;
use holdfast_node_channel::waiting_room::Waiting;
use holdfast_node_transport::{Opening, Protocol};

use crate::Driver;
use crate::connect_queue::{Room, Stage};
use crate::hang_up::{LEFT_AFTER_MS, has_left};

/// Time between two searches for clients that have given up, ms.
const SWEEP_INTERVAL_MS: u64 = 500;

impl Driver {
    /// Whether a connection without CONNECT, which has input, may be read now. `is_queued` is kept with its socket.
    pub(crate) fn may_step(&mut self, key: ConnectionKey, is_queued: &mut bool) -> bool {
        self.set_now();
        // The end of this turn calls the next ones.
        self.note_work();
        let now = self.worker.now.monotonic;
        if !*is_queued {
            *is_queued = !self.connect_queue.enter(key, self.stage(key), self.room(), now);
        } else if let Some(since) = self.connect_queue.take_call(key) {
            *is_queued = false;
            let has_hung_up = now >= since + LEFT_AFTER_MS && self.has_hung_up(key);
            let conn = self.worker.conn(key).expect("its reader has seen it");
            conn.postpone_connect_timeout(((now - since) / 1_000) as u32);
            conn.peer.has_hung_up = has_hung_up;
        }
        !*is_queued
    }

    /// Schedules the connections that take a step in the next turn. Returns whether there are any.
    pub(crate) fn call_newcomers(&mut self) -> bool {
        if self.connect_queue.is_empty() {
            self.connect_queue.rest();
            return false;
        }
        let room = self.room();
        let now = self.worker.now.monotonic;
        let waits = |key| self.worker.conn(key).is_some_and(|conn| conn.awaits_connect());
        let called = self.connect_queue.next_turn(room, now, waits);
        called.map(|key| self.sockets.schedule(key)).count() > 0
    }

    fn room(&self) -> Room {
        let pool = &self.channels.verifiers.pool;
        let own_fast_checks = pool.fast_checks() / self.channels.peers.len();
        let connects = self.worker.connect_room().saturating_sub(own_fast_checks);
        Room { connects, allows_hello: pool.allows_handshake() }
    }

    /// How far a connection without CONNECT has come.
    pub(crate) fn stage(&self, key: ConnectionKey) -> Stage {
        match self.opening(key).map(|opening| opening.protocol) {
            None => Stage::Begun,
            Some(Protocol::Tls) => Stage::TlsHello,
            Some(Protocol::WebSocket | Protocol::Mqtt) => Stage::Plain,
        }
    }

    fn opening(&self, key: ConnectionKey) -> Option<Opening> {
        self.sockets.get(key)?.layers.as_ref().map_or(Some(Opening::MQTT), |layered| layered.layers.opening())
    }

    /// Closes a connection without CONNECT if its client has left, and nothing of it would be lost. Returns whether it has.
    pub(crate) fn close_if_left(&mut self, key: ConnectionKey) -> bool {
        let Some((socket, opening)) = self.sockets.get(key).zip(self.opening(key)) else { return false };
        // The socket would begin in the middle of the opening.
        let has_part = socket.layers.as_ref().is_some_and(|layered| !layered.layers.incomplete().is_empty())
            || self.worker.conn(key).is_none_or(|conn| !conn.input.is_empty());
        if has_part || !socket.has_hung_up || !has_left(&socket.stream, opening) {
            return false;
        }
        self.worker.close_abandoned(key);
        self.note_work();
        true
    }

    /// Twice a second: looks for clients that have given up, and reports how long the others have waited.
    pub(crate) fn sweep_newcomers(&mut self) {
        let now = self.worker.now.monotonic;
        if now < self.swept_at + SWEEP_INTERVAL_MS {
            return;
        }
        self.swept_at = now;
        let mut queue = std::mem::take(&mut self.connect_queue);
        let oldest = queue.sweep(|waiting| self.still_waits(waiting, now));
        self.connect_queue = queue;
        oldest.inspect(|since| self.worker.context().shared.connect_waits.note_waiting(*since));
        let has_waited = |since: u64| now.saturating_sub(since) >= LEFT_AFTER_MS;
        let unanswered =
            self.worker.unopened().filter(|(_, conn)| conn.awaits_connack_since().is_some_and(has_waited));
        for key in unanswered.map(|(key, _)| key).filter(|key| self.has_hung_up(*key)).collect::<Vec<_>>() {
            self.worker.conn(key).expect("just seen").peer.has_hung_up = true;
            // The read finds out whether a message has come behind the CONNECT.
            self.sockets.schedule(key);
        }
    }

    fn has_hung_up(&self, key: ConnectionKey) -> bool {
        self.sockets.get(key).is_some_and(|socket| socket.has_hung_up)
    }

    fn still_waits(&mut self, waiting: &Waiting<ConnectionKey>, now: u64) -> bool {
        if now >= waiting.since + LEFT_AFTER_MS && self.close_if_left(waiting.item) {
            self.worker.context().shared.connect_waits.note_left(waiting.since, now);
        }
        self.worker.conn(waiting.item).is_some_and(|conn| conn.awaits_connect())
    }
}
