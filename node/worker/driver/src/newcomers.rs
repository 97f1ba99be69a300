//! Connections that have no session yet: gives them their steps, and closes those whose clients have given up.

use holdfast_node_channel::ConnectionKey;
use holdfast_node_channel::waiting_room::Waiting;
use holdfast_node_transport::{Opening, Protocol};
use holdfast_node_worker::worker::Worker;

use crate::Driver;
use crate::connect_queue::{Room, Stage};
use crate::hang_up::{LEFT_AFTER_MS, has_hung_up, has_left};

/// Time between two searches for clients that have given up, ms.
const SWEEP_INTERVAL_MS: u64 = 500;

impl Driver {
    /// Whether a connection without CONNECT, which has input, may be read now. `is_queued` is kept by its reader.
    pub(crate) fn may_step(&self, key: ConnectionKey, is_queued: &mut bool) -> bool {
        self.set_now();
        // That turn calls the next ones.
        self.end_turn_soon();
        let stage = self.stage(key);
        let mut worker = self.worker.borrow_mut();
        let now = worker.now.monotonic;
        let mut queue = self.connect_queue.borrow_mut();
        if !*is_queued {
            *is_queued = !queue.enter(key, stage, self.room(&worker), now);
        } else if let Some(since) = queue.take_call(key) {
            *is_queued = false;
            let conn = worker.conn(key).expect("its reader has seen it");
            conn.postpone_connect_timeout(((now - since) / 1_000) as u32);
            conn.peer.has_hung_up = now >= since + LEFT_AFTER_MS && self.has_hung_up(key);
        }
        !*is_queued
    }

    /// Wakes the connections that take a step in the next turn. Returns whether there are any.
    pub(crate) fn call_newcomers(&self) -> bool {
        let mut queue = self.connect_queue.borrow_mut();
        if queue.is_empty() {
            queue.rest();
            return false;
        }
        let mut worker = self.worker.borrow_mut();
        let (room, now) = (self.room(&worker), worker.now.monotonic);
        let waits = |key| worker.conn(key).is_some_and(|conn| conn.awaits_connect());
        let called: Vec<_> = queue.next_turn(room, now, waits).collect();
        for key in &called {
            worker.conn(*key).and_then(|conn| conn.waker.as_ref()).inspect(|waker| waker.wake_by_ref());
        }
        !called.is_empty()
    }

    fn room(&self, worker: &Worker) -> Room {
        let pool = &self.channels.verifiers.pool;
        let own_fast_checks = pool.fast_checks() / self.channels.peers.len();
        let connects = worker.connect_room().saturating_sub(own_fast_checks);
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
        self.socket(key)?
            .layers
            .as_ref()
            .map_or(Some(Opening::MQTT), |layers| layers.borrow().layers.opening())
    }

    /// Closes a connection without CONNECT if its client has left, and nothing of it would be lost. Returns whether it has.
    pub(crate) fn close_if_left(&self, key: ConnectionKey) -> bool {
        let Some((socket, opening)) = self.socket(key).zip(self.opening(key)) else { return false };
        // The socket would begin in the middle of the opening.
        let has_part =
            socket.layers.as_ref().is_some_and(|layers| !layers.borrow().layers.incomplete().is_empty())
                || self.worker.borrow_mut().conn(key).is_none_or(|conn| !conn.input.is_empty());
        if has_part || !has_left(socket.write.as_ref(), opening) {
            return false;
        }
        drop(socket);
        self.worker.borrow_mut().close_abandoned(key);
        self.end_turn_soon();
        true
    }

    /// Twice a second: looks for clients that have given up, and reports how long the others have waited.
    pub(crate) fn sweep_newcomers(&self) {
        let now = self.worker.borrow().now.monotonic;
        if now < self.swept_at.get() + SWEEP_INTERVAL_MS {
            return;
        }
        self.swept_at.set(now);
        let oldest = self.connect_queue.borrow_mut().sweep(|waiting| self.still_waits(waiting, now));
        let mut worker = self.worker.borrow_mut();
        oldest.inspect(|since| worker.context().shared.connect_waits.note_waiting(*since));
        let has_waited = |since: u64| now.saturating_sub(since) >= LEFT_AFTER_MS;
        let unanswered =
            worker.unopened().filter(|(_, conn)| conn.awaits_connack_since().is_some_and(has_waited));
        for key in unanswered.map(|(key, _)| key).filter(|key| self.has_hung_up(*key)).collect::<Vec<_>>() {
            let conn = worker.conn(key).expect("just seen");
            // Its reader finds out whether a message has come behind the CONNECT.
            conn.peer.has_hung_up = true;
            conn.waker.as_ref().inspect(|waker| waker.wake_by_ref());
        }
    }

    fn has_hung_up(&self, key: ConnectionKey) -> bool {
        self.socket(key).is_some_and(|socket| has_hung_up(socket.write.as_ref()))
    }

    fn still_waits(&self, waiting: &Waiting<ConnectionKey>, now: u64) -> bool {
        if now >= waiting.since + LEFT_AFTER_MS && self.close_if_left(waiting.item) {
            self.worker.borrow().context().shared.connect_waits.note_left(waiting.since, now);
        }
        self.worker.borrow_mut().conn(waiting.item).is_some_and(|conn| conn.awaits_connect())
    }
}
