//! Reads a connection from its socket into the buffer of the worker. An idle connection has neither a buffer nor a timer.

use std::io::ErrorKind;
use std::net::SocketAddr;

use holdfast_node_base::clock::thread_cpu_time;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_context::close::Close;
use holdfast_node_transport::TransportError;

use crate::connect_queue::Stage;
use crate::layered::Layered;
use crate::{Driver, READ_BYTES, reasons};

/// Maximum number of reads from a connection before others are read.
const READS_MAX: usize = 4;
/// Bytes of one read from which on the connection counts as a bulk transfer.
const BULK_BYTES: usize = 8 * 1024;

/// Why a connection is not read again in this turn.
enum Stop {
    /// An event of its socket or of the worker schedules it again.
    Waits,
    Ended,
}

impl Driver {
    /// Handles the packets of a connection that wait, and then reads it.
    pub(crate) fn read_connection(&mut self, key: ConnectionKey) {
        let read = (0..READS_MAX).try_for_each(|_| {
            self.prepare_read(key)?;
            self.read_in_turn(key)
        });
        match read {
            Ok(()) => self.sockets.schedule(key),
            Err(Stop::Waits) => {}
            Err(Stop::Ended) => drop(self.remove(key)),
        }
    }

    /// Succeeds if the connection may be read.
    fn prepare_read(&mut self, key: ConnectionKey) -> Result<(), Stop> {
        let (socket, conn) = self.sockets.get_mut(key).zip(self.worker.conn(key)).ok_or(Stop::Ended)?;
        conn.reports_resume = true;
        if socket.permit.is_evictable() && conn.has_connected() {
            socket.permit.identified();
        }
        if conn.reads_paused() {
            // The end of its input ends the connection. A packet before that end waits for the CONNACK, and keeps it open.
            let seeks_end = conn.peer.has_hung_up && conn.input.is_empty() && !conn.is_closing();
            return if seeks_end { Ok(()) } else { Err(Stop::Waits) };
        }
        // A called connection has to take its step, because the next ones wait for that.
        let is_queued = socket.is_queued();
        if !is_queued && socket.is_blocked() {
            return Err(Stop::Waits);
        }
        let ended_peer = socket.layers.as_ref().and_then(|layers| layers.end_of());
        if conn.input_waits {
            let waiting = std::mem::take(&mut conn.input);
            self.input(key, &waiting);
            // Some of it may wait again. More is read only when all of it is handled.
            if self.worker.conn(key).is_some_and(|conn| conn.reads_paused()) {
                return Err(Stop::Waits);
            }
        }
        if let Some(peer) = ended_peer {
            self.end(key, peer, &TransportError::Closed);
            return Err(Stop::Waits);
        }
        if is_queued || self.is_within_budget(key) { Ok(()) } else { Err(Stop::Waits) }
    }

    /// Whether the worker has room for more of an unfinished packet. Otherwise a later turn schedules the connection.
    fn is_within_budget(&mut self, key: ConnectionKey) -> bool {
        let now = self.worker.now.monotonic;
        let unfinished =
            self.worker.conn(key).and_then(|conn| Some((conn.input.len(), conn.awaited_packet_bytes()?)));
        unfinished.is_none_or(|(received, bytes)| self.input_budget.may_read(key, received, bytes, now))
    }

    /// Reads once, if it has a session or it is its turn.
    fn read_in_turn(&mut self, key: ConnectionKey) -> Result<(), Stop> {
        let socket = self.sockets.get_mut(key).ok_or(Stop::Ended)?;
        if !self.worker.conn(key).is_some_and(|conn| conn.awaits_connect()) {
            socket.newcomer = None;
            return self.read(key);
        }
        let mut is_queued = socket.is_queued();
        let is_silent = !is_queued && !socket.is_readable;
        let may_step = !is_silent && self.may_step(key, &mut is_queued);
        if let Some(newcomer) = self.sockets.get_mut(key).and_then(|socket| socket.newcomer.as_mut()) {
            newcomer.is_queued = is_queued;
            newcomer.place.iter_mut().for_each(|place| place.set_waiting(is_queued));
        }
        if may_step { self.step(key) } else { Err(Stop::Waits) }
    }

    /// Reads a connection without CONNECT, and counts the CPU time of that.
    fn step(&mut self, key: ConnectionKey) -> Result<(), Stop> {
        let is_hello = self.stage(key) == Stage::TlsHello;
        // Unlike a script with a CONNECT, a client that has hung up can never use its answer.
        if is_hello && self.close_if_left(key) {
            return Err(Stop::Ended);
        }
        let cpu_before = thread_cpu_time();
        let result = self.read(key);
        let cpu = thread_cpu_time().saturating_sub(cpu_before);
        self.connect_queue.stepped(cpu);
        if let Some(place) = self.sockets.get(key).and_then(|socket| socket.newcomer.as_ref()?.place.as_ref())
        {
            place.stepped();
        }
        if is_hello {
            self.channels.verifiers.pool.charge_handshake(cpu);
        }
        result
    }

    /// Reads once from the socket, behind the unfinished bytes of the last read.
    fn read(&mut self, key: ConnectionKey) -> Result<(), Stop> {
        let bytes_max = self.worker.read_bytes_max(key);
        let (socket, conn) = self.sockets.get_mut(key).zip(self.worker.conn(key)).ok_or(Stop::Ended)?;
        if !socket.is_readable {
            return Err(Stop::Waits);
        }
        let kept = match &socket.layers {
            Some(layered) => layered.layers.incomplete().len(),
            None if conn.awaits_rest() => 0,
            None => conn.input.len(),
        };
        let buffer = &mut self.buffers.received;
        if buffer.len() < kept + READ_BYTES {
            buffer.resize(kept + READ_BYTES, 0);
        }
        let free = &mut buffer[kept..];
        let limit = free.len().min(bytes_max);
        let fresh = match socket.read(&mut free[..limit]) {
            Ok(fresh @ 1..) => fresh,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Err(Stop::Waits),
            Ok(0) | Err(_) => return Err(Stop::Ended),
        };
        conn.count_received(fresh);
        if fresh >= BULK_BYTES {
            self.pace.note_bulk();
        }
        let mut buffer = std::mem::take(buffer);
        let received = &mut buffer[..kept + fresh];
        if let Some(mut layered) = socket.layers.take() {
            received[..kept].copy_from_slice(layered.layers.incomplete());
            self.decode(key, &mut layered, received);
            // From then on, MQTT is read and written directly.
            let is_finished = layered.layers.is_finished() && !layered.has_unsent();
            self.sockets.get_mut(key).expect("input removes none").layers = (!is_finished).then_some(layered);
        } else {
            if kept > 0 {
                received[..kept].copy_from_slice(&std::mem::take(&mut conn.input));
            }
            self.receive(key, received);
        }
        self.buffers.received = if buffer.len() > 16 * READ_BYTES { vec![0; READ_BYTES] } else { buffer };
        Ok(())
    }

    /// Removes the transport layers from new bytes, and handles what is inside.
    fn decode(&mut self, key: ConnectionKey, layered: &mut Layered, received: &mut [u8]) {
        let Layered { layers, unsent, has_ended } = layered;
        let Some(conn) = self.worker.conn(key) else { return };
        let mut plain = std::mem::take(&mut self.buffers.plain);
        plain.clear();
        let awaits_rest = conn.awaits_rest();
        if !awaits_rest {
            plain.append(&mut conn.input);
        }
        let before = plain.len();
        let result = layers.decode(received, &mut plain, unsent);
        conn.peer.set_address(layers.peer());
        conn.peer.is_foreign_page = layers.is_foreign_page();
        if let Some(certificate) = layers.take_client_certificate() {
            conn.peer.set_certificate(certificate);
        }
        if plain.len() > before {
            self.receive(key, &plain);
        } else if !awaits_rest {
            conn.input.clone_from(&plain);
        }
        self.buffers.plain = plain;
        if let Err(error) = result {
            // What came before the end may have to wait. `prepare_read` ends the connection then.
            *has_ended = matches!(error, TransportError::Closed)
                && self.worker.conn(key).is_some_and(|conn| conn.input_waits);
            if !*has_ended {
                self.end(key, layers.peer(), &error);
            }
        } else if !unsent.is_empty() {
            self.worker.writable(key);
        }
        self.note_work();
    }

    /// Handles new bytes of the connection. A large packet is looked at again only when it is complete.
    fn receive(&mut self, key: ConnectionKey, bytes: &[u8]) {
        let Some(conn) = self.worker.conn(key).filter(|conn| conn.awaits_rest()) else {
            return self.input(key, bytes);
        };
        conn.input.extend_from_slice(bytes);
        let whole = if conn.awaits_rest() { Vec::new() } else { std::mem::take(&mut conn.input) };
        self.input(key, &whole);
    }

    fn input(&mut self, key: ConnectionKey, bytes: &[u8]) {
        self.set_now();
        let used = self.worker.input(key, bytes);
        if used > 0 {
            self.input_budget.release(key);
        }
        if used < bytes.len()
            && let Some(conn) = self.worker.conn(key)
        {
            conn.input = bytes[used..].to_vec();
        }
        self.note_work();
    }

    fn end(&mut self, key: ConnectionKey, peer: SocketAddr, error: &TransportError) {
        self.note_work();
        let Some(reason) = reasons::of_transport(error) else { return self.worker.close(key, Close::Lost) };
        tracing::debug!(%peer, %error, "closing");
        self.worker.count_transport_failure(key);
        self.worker.close_because(key, Close::Lost, reason);
    }
}
