//! Reads the remaining input of a connection before another one takes over its session.

use std::cell::Ref;
use std::mem::MaybeUninit;
use std::rc::Rc;
use std::time::Duration;

use holdfast_node_channel::{ConnectionKey, DrainId, Event};
use holdfast_node_worker::worker::List;
use socket2::SockRef;

use crate::task::{self, Name};
use crate::{Driver, Socket};

/// Maximum number of turns to wait for the reader of the connection, because a client may send without end.
const TURNS_MAX: usize = 16;
/// While back pressure pauses the connection, it is looked at so often, at this interval. The worker may wait for half a second
/// more, and the next owner waits for a second.
const PAUSED_LOOKS_MAX: usize = 60;
const PAUSED_INTERVAL: Duration = Duration::from_millis(5);

impl Driver {
    /// Passes the request to the worker after the reader of the connection has emptied its socket.
    pub(crate) fn drain_input(self: &Rc<Self>, connection: ConnectionKey, by: DrainId) {
        let driver = Rc::clone(self);
        task::spawn_local(Name::DrainInput, async move {
            let mut turns = 0;
            let mut paused_looks = 0;
            while turns < TURNS_MAX && paused_looks < PAUSED_LOOKS_MAX {
                if driver.is_paused(connection) {
                    paused_looks += 1;
                    tokio::time::sleep(PAUSED_INTERVAL).await;
                } else if driver.will_read(connection) {
                    turns += 1;
                    // The runtime polls all sockets, and wakes their readers, before it resumes this task.
                    tokio::task::yield_now().await;
                } else {
                    break;
                }
            }
            driver.set_now();
            driver.worker.borrow_mut().event(Event::DrainInput { connection, by });
            driver.end_turn_soon();
        });
    }

    /// Whether the socket has unread input that the reader may take.
    fn will_read(&self, key: ConnectionKey) -> bool {
        self.worker.borrow_mut().conn(key).is_some_and(|conn| !conn.reads_paused()) && self.has_unread(key)
    }

    fn is_paused(&self, key: ConnectionKey) -> bool {
        self.worker.borrow_mut().conn(key).is_some_and(|conn| conn.listed.has(List::Paused))
    }

    /// Whether the socket has unread input, or has ended. Input of a client that does not read its answers does not count.
    pub(crate) fn has_unread(&self, key: ConnectionKey) -> bool {
        let Some(socket) = self.socket(key).filter(|socket| !socket.is_blocked()) else { return false };
        let stream: &tokio::net::TcpStream = socket.write.as_ref();
        let waits = |error: std::io::Error| error.kind() == std::io::ErrorKind::WouldBlock;
        !SockRef::from(stream).peek(&mut [MaybeUninit::uninit()]).is_err_and(waits)
    }

    /// Bytes in the socket that are not read. `None`: the client does not read its answers.
    pub(crate) fn unread_bytes(&self, key: ConnectionKey) -> Option<u32> {
        // A bridge has no socket.
        let Some(socket) = self.socket(key) else { return Some(0) };
        let stream: &tokio::net::TcpStream = socket.write.as_ref();
        (!socket.is_blocked()).then(|| rustix::io::ioctl_fionread(stream).map_or(0, |bytes| bytes as u32))
    }

    pub(crate) fn socket(&self, key: ConnectionKey) -> Option<Ref<'_, Socket>> {
        let at = self.socket_of_slot.borrow().get(key.slot as usize).copied().flatten()?;
        Ref::filter_map(self.sockets.borrow(), |sockets| sockets.get(at).filter(|socket| socket.key == key))
            .ok()
    }
}
