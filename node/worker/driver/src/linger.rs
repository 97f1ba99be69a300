//! Discards the remaining input of closed connections for a moment.
//!
//! If such a socket were closed at once, TCP could reset the connection before the client has received the last packet.

use std::io::{ErrorKind, Read};
use std::net::Shutdown;
use std::time::Duration;

use holdfast_node_channel::sockets::Permit;
use mio::net::TcpStream;
use slab::Slab;

use crate::evictions::Evictions;
use crate::poller::{Poller, Source};

const LINGER: Duration = Duration::from_secs(1);

/// The sockets whose clients have not closed them yet. Times are monotonic.
#[derive(Default)]
pub(crate) struct Lingering {
    sockets: Slab<Closed>,
}

struct Closed {
    stream: TcpStream,
    /// It counts the stream, so it is dropped after it.
    permit: Permit,
    until: Duration,
}

impl Lingering {
    /// Ends the output of a socket.
    pub(crate) fn add(
        &mut self,
        mut stream: TcpStream,
        permit: Permit,
        now: Duration,
        poller: &Poller,
        evictions: &Evictions,
    ) {
        let source = Source::Lingering(self.sockets.vacant_key());
        if stream.shutdown(Shutdown::Write).and_then(|()| poller.watch_input(&mut stream, source)).is_err() {
            return drop(stream);
        }
        let at = self.sockets.insert(Closed { stream, permit, until: now + LINGER });
        self.close_if_evicted(at, evictions);
    }

    /// Reads once, and closes the socket at the end of its input.
    pub(crate) fn discard_input(&mut self, at: usize, poller: &Poller, buffer: &mut [u8]) {
        let Some(Closed { stream, .. }) = self.sockets.get_mut(at) else { return };
        let stays_open = match stream.read(buffer) {
            Ok(0) => false,
            // The rest comes with the next turn, so a flood holds up nobody.
            Ok(_) => poller.watch_input(stream, Source::Lingering(at)).is_ok(),
            Err(error) => error.kind() == ErrorKind::WouldBlock,
        };
        if !stays_open {
            self.sockets.remove(at);
        }
    }

    pub(crate) fn close_if_evicted(&mut self, at: usize, evictions: &Evictions) {
        let is_evicted =
            |closed: &mut Closed| evictions.is_evicted(&mut closed.permit, Source::Lingering(at));
        if self.sockets.get_mut(at).is_some_and(is_evicted) {
            self.sockets.remove(at);
        }
    }

    pub(crate) fn close_overdue(&mut self, now: Duration) {
        self.sockets.retain(|_, closed| now < closed.until);
        if self.sockets.is_empty() {
            // The memory of a burst is released.
            self.sockets = Slab::new();
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sockets.is_empty()
    }
}
