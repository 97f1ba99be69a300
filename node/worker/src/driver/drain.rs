//! Reads the remaining input of a connection before another one takes over its session.

use std::mem::MaybeUninit;
use std::rc::Rc;

use holdfast_node_channel::{ConnectionKey, DrainId, Event};
use socket2::SockRef;

use super::Driver;
use crate::task::{self, Name};

/// Maximum number of turns to wait for the reader of the connection, because a client may send without end.
const TURNS_MAX: usize = 16;

impl Driver {
    /// Passes the request to the worker after the reader of the connection has emptied its socket.
    pub(super) fn drain_input(self: &Rc<Self>, connection: ConnectionKey, by: DrainId) {
        let driver = Rc::clone(self);
        task::spawn_local(Name::DrainInput, async move {
            for _ in 0..TURNS_MAX {
                if !driver.will_read(connection) {
                    break;
                }
                // The runtime polls all sockets, and wakes their readers, before it resumes this task.
                tokio::task::yield_now().await;
            }
            driver.worker.borrow_mut().event(Event::DrainInput { connection, by });
            driver.end_turn_soon();
        });
    }

    /// Whether the socket has unread input that the reader may take.
    fn will_read(&self, key: ConnectionKey) -> bool {
        let mut worker = self.worker.borrow_mut();
        let saturated = worker.must_pause_publishers();
        worker.conn(key).is_some_and(|conn| !saturated && !conn.reads_paused()) && self.has_unread(key)
    }

    /// Whether the socket has unread input, or has ended. Input of a client that does not read its answers does not count.
    pub(super) fn has_unread(&self, key: ConnectionKey) -> bool {
        let sockets = self.sockets.borrow();
        let at = self.socket_of_slot.borrow().get(key.slot as usize).copied().flatten();
        let Some(socket) =
            at.and_then(|at| sockets.get(at)).filter(|socket| socket.key == key && !socket.is_blocked())
        else {
            return false;
        };
        let stream: &tokio::net::TcpStream = socket.write.as_ref();
        let waits = |error: std::io::Error| error.kind() == std::io::ErrorKind::WouldBlock;
        !SockRef::from(stream).peek(&mut [MaybeUninit::uninit()]).is_err_and(waits)
    }
}
