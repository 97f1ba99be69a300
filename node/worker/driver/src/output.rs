//! Writes the output of connections to their sockets.
//!
//! Connections with a shared payload take turns with a piece each, so that a fleet's download does not hold up other clients.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};

use holdfast_node_channel::ConnectionKey;
use holdfast_node_worker::worker::{Conn, List};
use socket2::SockRef;

use crate::layered::Sink;
use crate::{Driver, Socket, tcp_probes};

/// Connections with a shared payload that write in one turn, and the bytes after which one stops.
const TURN_DOWNLOADS: usize = 32;
const TURN_BYTES: usize = 128 << 10;
/// Bytes of a shared payload that are encoded at a time. The connection keeps those that its socket does not accept.
const ENCODED_BYTES: usize = 16 << 10;
/// Output below which the kernel gets the rest of a connection that closes. A client with more has stalled, and misses the end.
const LAST_BYTES_MAX: usize = 1 << 20;

/// Writes the connections in `dirty`, and some of `downloads`. Those that are left there need another turn.
pub(crate) fn write_all(driver: &Driver, dirty: &mut Vec<u32>, downloads: &mut VecDeque<ConnectionKey>) {
    for slot in dirty.drain(..) {
        let download = driver.worker.borrow_mut().conn_at(slot).and_then(|conn| {
            (conn.has_shared_output() && !conn.blocked)
                .then_some(ConnectionKey { slot, generation: conn.generation })
        });
        match download {
            Some(key) => downloads.push_back(key),
            None => downloads.extend(write(driver, slot)),
        }
    }
    for _ in 0..downloads.len().min(TURN_DOWNLOADS) {
        let Some(key) = downloads.pop_front() else { return };
        if driver.worker.borrow_mut().conn(key).is_some() {
            downloads.extend(write(driver, key.slot));
        }
    }
}

/// Writes the output of a connection, and closes the connection if that is due. Returns its key if its socket would accept more.
fn write(driver: &Driver, slot: u32) -> Option<ConnectionKey> {
    let mut worker = driver.worker.borrow_mut();
    let conn = worker.conn_at(slot)?;
    conn.listed.leave(List::Output);
    let sockets = driver.sockets.borrow();
    let at = driver.socket_of_slot.borrow().get(slot as usize).copied().flatten();
    let socket = sockets.get(at?)?;
    let key = socket.key;
    tcp_probes::follow_keep_alive(conn, socket.write.as_ref());
    let was_paused = conn.reads_paused();
    let was_blocked = socket.is_blocked();
    let before = conn.unwritten();
    let mut is_broken = write_to(driver, socket, conn, false).is_err();
    if conn.is_closing() && conn.blocked && !is_broken && conn.unwritten() < LAST_BYTES_MAX {
        is_broken = write_last(driver, socket, conn).is_err();
    }
    if (was_paused && !conn.reads_paused() || was_blocked && !socket.is_blocked())
        && let Some(waker) = &conn.waker
    {
        waker.wake_by_ref();
    }
    let is_done = conn.unwritten() == 0;
    let has_room = conn.unwritten() < before;
    let is_closing = conn.is_closing();
    let is_blocked = conn.blocked;
    let has_more = !is_blocked && (!is_done || socket.has_unsent());
    if has_more {
        conn.listed.enter(List::Output);
    }
    if is_done {
        worker.written(slot);
    } else if has_room {
        worker.compact(slot);
    }
    if has_room {
        worker.output_written(slot);
    }
    if is_closing && !is_broken && !is_blocked {
        socket.finish();
    }
    drop(sockets);
    if is_broken || is_closing {
        drop(worker);
        driver.remove(key);
        return None;
    }
    has_more.then_some(key)
}

/// Lifts the socket's bound on unsent bytes, so that a client that is a little behind still gets its last messages and the DISCONNECT.
#[cold]
fn write_last(driver: &Driver, socket: &Socket, conn: &mut Conn) -> io::Result<()> {
    // This fails for a Unix socket, which has no such bound. Zero is the default of the system.
    if SockRef::from(socket.write.as_ref()).set_tcp_notsent_lowat(0).is_err() {
        return Ok(());
    }
    conn.blocked = false;
    write_to(driver, socket, conn, true)
}

/// Writes until the socket is blocked, the output is empty, or a download has had its turn. `has_new_room`: the socket may
/// accept more although the kernel has not reported that.
fn write_to(driver: &Driver, socket: &Socket, conn: &mut Conn, has_new_room: bool) -> io::Result<()> {
    let is_download = conn.has_shared_output();
    // A connection that closes has no further turn.
    let mut left = if is_download && !conn.is_closing() { TURN_BYTES } else { usize::MAX };
    let piece_max = if is_download && socket.layers.is_some() { ENCODED_BYTES } else { usize::MAX };
    let sink = Sink { socket: &socket.write, asks_kernel: is_download || has_new_room };
    while !conn.blocked && left > 0 && (conn.unwritten() > 0 || socket.has_unsent()) {
        let next = conn.next_output();
        let piece = &next[..next.len().min(left).min(piece_max)];
        let written = match &socket.layers {
            None => sink.try_write(piece),
            Some(layers) => layers.borrow_mut().try_write(sink, piece, &mut driver.encoder.borrow_mut()),
        };
        match written {
            Ok(bytes) => {
                conn.advance_output(bytes);
                left -= bytes;
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                conn.blocked = true;
                if let Some(waker) = &conn.waker {
                    waker.wake_by_ref();
                }
            }
            // The client has gone, but what it has sent still counts. Its reader finds the end.
            Err(error) if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => {
                while conn.unwritten() > 0 {
                    conn.advance_output(conn.next_output().len());
                }
                socket.layers.iter().for_each(|layers| layers.borrow_mut().unsent.clear());
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
