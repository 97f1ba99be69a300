//! The sockets of a worker, by the slots of their connections, and the order in which they are read.
//!
//! The poller reports input only when it arrives. A socket therefore remembers it until a read finds no more, so that a
//! connection can pause for any time.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read};

use holdfast_node_channel::ConnectionKey;
use holdfast_node_channel::intake::Place;
use holdfast_node_channel::sockets::Permit;
use holdfast_node_transport::TransportLayers;
use mio::net::TcpStream;

use crate::layered::Layered;
use crate::poller::Readiness;

/// The socket of a connection.
pub(crate) struct Socket {
    pub(crate) stream: TcpStream,
    /// It counts the stream, so it is dropped after it.
    pub(crate) permit: Permit,
    pub(crate) key: ConnectionKey,
    /// Number of the listener.
    pub(crate) listener: u16,
    /// `None`: MQTT directly over TCP.
    pub(crate) layers: Option<Box<Layered>>,
    /// `None`: its CONNECT has been read.
    pub(crate) newcomer: Option<Box<Newcomer>>,
    /// Whether a read may find input.
    pub(crate) is_readable: bool,
    /// Whether the client will send nothing more, or the connection is broken.
    pub(crate) has_hung_up: bool,
    is_scheduled: bool,
}

/// What a connection has until its CONNECT is read.
pub(crate) struct Newcomer {
    /// Whether it waits in the [`ConnectQueue`](crate::connect_queue::ConnectQueue).
    pub(crate) is_queued: bool,
    pub(crate) place: Option<Place>,
}

impl Socket {
    pub(crate) fn new(
        key: ConnectionKey,
        stream: TcpStream,
        permit: Permit,
        listener: u16,
        layers: Option<TransportLayers>,
        place: Option<Place>,
    ) -> Self {
        Self {
            stream,
            permit,
            key,
            listener,
            layers: layers.map(Layered::new),
            newcomer: Some(Box::new(Newcomer { is_queued: false, place })),
            is_readable: false,
            has_hung_up: false,
            is_scheduled: false,
        }
    }

    /// Reads once. Returns the number of bytes, which is 0 at the end of the input.
    pub(crate) fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.stream.read(into);
        self.is_readable = match &read {
            // A short read has emptied the socket. The end of the input is reported only once, so it needs a further read.
            Ok(bytes) => *bytes == into.len() || self.has_hung_up,
            Err(error) => error.kind() != ErrorKind::WouldBlock,
        };
        read
    }

    pub(crate) fn is_queued(&self) -> bool {
        self.newcomer.as_ref().is_some_and(|newcomer| newcomer.is_queued)
    }

    pub(crate) fn has_unsent(&self) -> bool {
        self.layers.as_ref().is_some_and(|layers| layers.has_unsent())
    }

    /// Whether the client does not read the answers of its layers.
    pub(crate) fn is_blocked(&self) -> bool {
        self.layers.as_ref().is_some_and(|layers| layers.is_blocked())
    }

    pub(crate) fn is_revoked(&self) -> bool {
        self.layers.as_ref().is_some_and(|layers| layers.layers.is_revoked())
    }
}

/// All sockets of a worker.
#[derive(Default)]
pub(crate) struct Sockets {
    by_slot: Vec<Option<Socket>>,
    len: usize,
    /// Connections that the next turn reads, or whose waiting packets it handles.
    scheduled: VecDeque<ConnectionKey>,
}

impl Sockets {
    pub(crate) fn insert(&mut self, socket: Socket) {
        let slot = socket.key.slot as usize;
        if self.by_slot.len() <= slot {
            self.by_slot.resize_with(slot + 1, || None);
        }
        let former = self.by_slot[slot].replace(socket);
        debug_assert!(former.is_none(), "a slot is freed together with its socket");
        self.len += 1;
    }

    pub(crate) fn remove(&mut self, key: ConnectionKey) -> Option<Socket> {
        let socket = self.by_slot.get_mut(key.slot as usize)?.take_if(|socket| socket.key == key)?;
        self.len -= 1;
        Some(socket)
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// A number above all slots in use.
    pub(crate) fn slot_bound(&self) -> usize {
        self.by_slot.len()
    }

    #[inline]
    pub(crate) fn at(&self, slot: u32) -> Option<&Socket> {
        self.by_slot.get(slot as usize)?.as_ref()
    }

    #[inline]
    pub(crate) fn at_mut(&mut self, slot: u32) -> Option<&mut Socket> {
        self.by_slot.get_mut(slot as usize)?.as_mut()
    }

    pub(crate) fn key_at(&self, slot: u32) -> Option<ConnectionKey> {
        self.at(slot).map(|socket| socket.key)
    }

    pub(crate) fn get(&self, key: ConnectionKey) -> Option<&Socket> {
        self.at(key.slot).filter(|socket| socket.key == key)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, key: ConnectionKey) -> Option<&mut Socket> {
        self.at_mut(key.slot).filter(|socket| socket.key == key)
    }

    /// Notes an event of the poller, and schedules the connection if it has input. Returns its key.
    pub(crate) fn note_input(&mut self, slot: u32, readiness: Readiness) -> Option<ConnectionKey> {
        let socket = self.at_mut(slot)?;
        socket.is_readable |= readiness.is_readable;
        socket.has_hung_up |= readiness.has_hung_up;
        let key = socket.key;
        // The first event of a silent newcomer frees its place at the accept thread.
        if readiness.is_readable || socket.newcomer.is_some() {
            self.schedule(key);
        }
        Some(key)
    }

    pub(crate) fn schedule(&mut self, key: ConnectionKey) {
        if let Some(socket) = self.get_mut(key).filter(|socket| !socket.is_scheduled) {
            socket.is_scheduled = true;
            self.scheduled.push_back(key);
        }
    }

    /// The number of scheduled connections. Some may have ended.
    pub(crate) fn scheduled(&self) -> usize {
        self.scheduled.len()
    }

    /// Takes the first of them. `None`: it has ended.
    pub(crate) fn next_scheduled(&mut self) -> Option<ConnectionKey> {
        let key = self.scheduled.pop_front()?;
        self.get_mut(key)?.is_scheduled = false;
        Some(key)
    }

    /// Whether the socket has unread input, or has ended. Input of a client that does not read its answers does not count.
    pub(crate) fn has_unread(&self, key: ConnectionKey) -> bool {
        let Some(socket) = self.get(key).filter(|socket| !socket.is_blocked()) else { return false };
        !socket.stream.peek(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }

    /// Bytes in the socket that are not read. `None`: the client does not read its answers.
    pub(crate) fn unread_bytes(&self, key: ConnectionKey) -> Option<u32> {
        // A bridge has no socket.
        let Some(socket) = self.get(key) else { return Some(0) };
        let bytes = || rustix::io::ioctl_fionread(&socket.stream).map_or(0, |bytes| bytes as u32);
        (!socket.is_blocked()).then(bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::TcpListener;
    use std::time::Duration;

    use holdfast_node_channel::sockets;

    use super::*;
    use crate::poller::{Poller, Source};
    use crate::wakeup::Wakeup;

    const KEY: ConnectionKey = ConnectionKey { slot: 3, generation: 1 };

    /// A client, and its socket in a table.
    fn connected(poller: &Poller) -> (std::net::TcpStream, Sockets) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (stream, _) = listener.accept().unwrap();
        stream.set_nonblocking(true).unwrap();
        let mut stream = TcpStream::from_std(stream);
        poller.watch(&mut stream, Source::Connection(KEY.slot)).unwrap();
        let permit = sockets::Sockets::new(1, 1).try_admit().unwrap();
        let mut table = Sockets::default();
        table.insert(Socket::new(KEY, stream, permit, 0, None, None));
        (client, table)
    }

    fn poll_until(poller: &mut Poller, table: &mut Sockets, is_reached: fn(&Socket) -> bool) {
        while !is_reached(table.get(KEY).unwrap()) {
            poller.wait(Duration::ZERO, Duration::from_secs(60)).unwrap();
            while let Some((_, readiness)) = poller.next_event() {
                table.note_input(KEY.slot, readiness);
            }
        }
    }

    #[test]
    fn input_is_remembered_until_a_short_read_and_the_end_until_it_is_read() {
        let mut poller = Poller::new(Wakeup::default()).unwrap();
        let (mut client, mut table) = connected(&poller);
        let read = |table: &mut Sockets| {
            let socket = table.get_mut(KEY).unwrap();
            (socket.read(&mut [0; 4]).unwrap(), socket.is_readable)
        };
        client.write_all(b"kelpie").unwrap();
        poll_until(&mut poller, &mut table, |socket| socket.is_readable);
        assert_eq!([read(&mut table), read(&mut table)], [(4, true), (2, false)]);
        client.write_all(b"end").unwrap();
        drop(client);
        poll_until(&mut poller, &mut table, |socket| socket.has_hung_up);
        assert_eq!([read(&mut table), read(&mut table)], [(3, true), (0, true)]);
        assert_eq!((table.scheduled(), table.next_scheduled()), (1, Some(KEY)));
    }

    #[test]
    fn a_socket_takes_few_bytes() {
        // With debug assertions, a stream of mio has 12 more.
        assert!(size_of::<Option<Socket>>() <= 80);
    }
}
