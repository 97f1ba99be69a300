//! Writes the output of connections to their sockets.
//!
//! Connections with a shared payload take turns with a piece each, so that a fleet's download does not hold up other clients.

use std::io::{self, ErrorKind, Write};

use holdfast_node_channel::ConnectionKey;
use holdfast_node_worker::worker::{Conn, List};
use socket2::SockRef;

use crate::layered::Encoder;
use crate::sockets::Socket;
use crate::{Driver, tcp_probes};

/// Connections with a shared payload that write in one turn, and the bytes after which one stops.
const TURN_DOWNLOADS: usize = 32;
const TURN_BYTES: usize = 128 << 10;
/// Bytes of a shared payload that are encoded at a time. The connection keeps those that its socket does not accept.
const ENCODED_BYTES: usize = 16 << 10;
/// Output below which the kernel gets the rest of a connection that closes. A client with more has stalled, and misses the end.
const LAST_BYTES_MAX: usize = 1 << 20;

impl Driver {
    /// Writes the connections with output, and some of the downloads. Those that are left need another turn.
    pub(crate) fn write_all(&mut self) {
        let mut dirty = std::mem::take(&mut self.buffers.dirty);
        self.worker.take_dirty(&mut dirty);
        for slot in dirty.drain(..) {
            match self.worker.conn_at(slot).filter(|conn| conn.has_shared_output() && !conn.blocked) {
                Some(conn) => self.downloads.push_back(ConnectionKey { slot, generation: conn.generation }),
                None => self.write(slot),
            }
        }
        self.buffers.dirty = dirty;
        for _ in 0..self.downloads.len().min(TURN_DOWNLOADS) {
            let Some(key) = self.downloads.pop_front() else { return };
            if self.worker.conn(key).is_some() {
                self.write(key.slot);
            }
        }
    }

    /// Writes the output of a connection, and closes the connection if that is due. It joins the downloads if its socket would accept more.
    fn write(&mut self, slot: u32) {
        let Some(conn) = self.worker.conn_at(slot) else { return };
        conn.listed.leave(List::Output);
        let Some(socket) = self.sockets.at_mut(slot) else { return };
        let key = socket.key;
        tcp_probes::follow_keep_alive(conn, &socket.stream);
        let was_paused = conn.reads_paused();
        let was_blocked = socket.is_blocked();
        let before = conn.unwritten();
        let encoder = &mut self.buffers.encoder;
        let mut is_broken = write_to(socket, conn, encoder).is_err();
        if conn.is_closing() && conn.blocked && !is_broken && conn.unwritten() < LAST_BYTES_MAX {
            is_broken = write_last(socket, conn, encoder).is_err();
        }
        let may_read_again = was_paused && !conn.reads_paused() || was_blocked && !socket.is_blocked();
        let is_done = conn.unwritten() == 0;
        let has_room = conn.unwritten() < before;
        let is_closing = conn.is_closing();
        let is_blocked = conn.blocked;
        let has_more = !is_blocked && (!is_done || socket.has_unsent());
        if has_more {
            conn.listed.enter(List::Output);
        }
        if is_done {
            self.worker.written(slot);
        } else if has_room {
            self.worker.compact(slot);
        }
        if has_room {
            self.worker.output_written(slot);
        }
        if is_closing && !is_broken && !is_blocked {
            socket.layers.iter_mut().for_each(|layers| layers.finish(&socket.stream));
        }
        if is_broken || is_closing {
            return self.remove_and_linger(key);
        }
        if may_read_again {
            self.sockets.schedule(key);
        }
        if has_more {
            self.downloads.push_back(key);
        }
    }
}

/// Lifts the socket's bound on unsent bytes, so that a client that is a little behind still gets its last messages and the DISCONNECT.
#[cold]
fn write_last(socket: &mut Socket, conn: &mut Conn, encoder: &mut Encoder) -> io::Result<()> {
    // This fails for a Unix socket, which has no such bound. Zero is the default of the system.
    if SockRef::from(&socket.stream).set_tcp_notsent_lowat(0).is_err() {
        return Ok(());
    }
    conn.blocked = false;
    write_to(socket, conn, encoder)
}

/// Writes until the socket is blocked, the output is empty, or a download has had its turn.
fn write_to(socket: &mut Socket, conn: &mut Conn, encoder: &mut Encoder) -> io::Result<()> {
    let is_download = conn.has_shared_output();
    // A connection that closes has no further turn.
    let mut left = if is_download && !conn.is_closing() { TURN_BYTES } else { usize::MAX };
    let piece_max = if is_download && socket.layers.is_some() { ENCODED_BYTES } else { usize::MAX };
    while !conn.blocked && left > 0 && (conn.unwritten() > 0 || socket.has_unsent()) {
        let next = conn.next_output();
        let piece = &next[..next.len().min(left).min(piece_max)];
        let written = match &mut socket.layers {
            None => socket.stream.write(piece),
            Some(layers) => layers.try_write(&socket.stream, piece, encoder),
        };
        match written {
            Ok(bytes) => {
                conn.advance_output(bytes);
                left -= bytes;
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => conn.blocked = true,
            // The client has gone, but what it has sent still counts. A read finds the end.
            Err(error) if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => {
                while conn.unwritten() > 0 {
                    conn.advance_output(conn.next_output().len());
                }
                socket.layers.iter_mut().for_each(|layers| layers.unsent.clear());
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
