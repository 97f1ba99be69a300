//! Many connections on one thread. Reads and writes in batches, and passes whole packets to a [`Handler`].

use std::io::{self, Read, Write};
use std::time::Duration;

use holdfast_chaos_net::endpoint::Endpoint;
use holdfast_chaos_net::transport::Layer;
use holdfast_chaos_net::wire::{self, Connect, Level, Packet};
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};
use socket2::SockRef;

/// Size of one read, in bytes.
const READ_BYTES: usize = 256 * 1024;
/// Unwritten bytes of a connection, at most: about one full socket buffer.
const WRITE_BYTES_MAX: usize = 64 * 1024;

/// Receiver of packets and connection events.
pub(crate) trait Handler {
    /// Whether it opens a connection again that has ended or was refused. Otherwise a refusal is an error.
    const RECONNECTS: bool = false;

    /// Bytes were read. Their packets follow.
    fn on_read(&mut self) {}

    /// A packet arrived. Answers are appended to `out`.
    fn on_packet(&mut self, connection: usize, packet: Packet<'_>, out: &mut Vec<u8>);

    /// The broker closed the connection.
    fn on_closed(&mut self, connection: usize);
}

/// All connections, by number.
pub(crate) struct Connections {
    /// Nodes of the broker. Connections are spread over them.
    endpoints: Vec<Endpoint>,
    level: Level,
    poll: Poll,
    events: Events,
    by_number: Vec<Connection>,
    scratch: Vec<u8>,
}

#[derive(Default)]
struct Connection {
    stream: Option<TcpStream>,
    /// `None`: MQTT directly over TCP.
    layer: Option<Layer>,
    /// Packets that have not been encoded for the socket or, without a layer, not been written.
    out: Vec<u8>,
    /// Output of the layer that has not been written.
    encoded: Vec<u8>,
    /// Bytes at the start of `out` or `encoded` that the socket has taken.
    written: usize,
    /// First part of a packet that has not arrived completely.
    rest: Vec<u8>,
    writable: bool,
}

impl Connections {
    /// Creates an empty set. There must be at least one endpoint. `packet_bytes_max` is the size of the largest expected
    /// packet.
    pub(crate) fn new(
        endpoints: Vec<Endpoint>,
        level: Level,
        packet_bytes_max: usize,
    ) -> io::Result<Connections> {
        Ok(Connections {
            endpoints,
            level,
            poll: Poll::new()?,
            events: Events::with_capacity(1024),
            by_number: Vec::new(),
            scratch: vec![0; READ_BYTES + 2 * packet_bytes_max],
        })
    }

    pub(crate) fn len(&self) -> usize {
        self.by_number.len()
    }

    pub(crate) fn level(&self) -> Level {
        self.level
    }

    /// Opens a connection, queues CONNECT, and returns the connection number.
    pub(crate) fn open(&mut self, connect: &Connect<'_>) -> io::Result<usize> {
        self.by_number.push(Connection::default());
        let connection = self.by_number.len() - 1;
        self.reopen(connection, connect)?;
        Ok(connection)
    }

    /// Opens a connection again under the number of a closed one.
    pub(crate) fn reopen(&mut self, connection: usize, connect: &Connect<'_>) -> io::Result<()> {
        self.reopen_at(connection, connection % self.endpoints.len(), connect)
    }

    /// Adds the numbers of connections that are not open yet.
    pub(crate) fn add_closed(&mut self, count: usize) {
        self.by_number.resize_with(self.by_number.len() + count, Connection::default);
    }

    /// Like [`Connections::reopen`], to the node with this index.
    pub(crate) fn reopen_at(
        &mut self,
        connection: usize,
        node: usize,
        connect: &Connect<'_>,
    ) -> io::Result<()> {
        let endpoint = &self.endpoints[node];
        let mut stream = TcpStream::connect(endpoint.address)?;
        stream.set_nodelay(true)?;
        let interest = Interest::READABLE | Interest::WRITABLE;
        self.poll.registry().register(&mut stream, Token(connection), interest)?;
        let connection_state = &mut self.by_number[connection];
        let layer = endpoint.layer()?;
        *connection_state = Connection { stream: Some(stream), layer, ..Connection::default() };
        wire::connect_with(&mut connection_state.out, connect, None, endpoint.login());
        Ok(())
    }

    /// Closes a connection with a reset, so that its port does not stay in TIME_WAIT.
    pub(crate) fn close(&mut self, connection: usize) {
        if let Some(stream) = self.by_number[connection].stream.take() {
            // If this fails, the port only becomes free later.
            SockRef::from(&stream).set_linger(Some(Duration::ZERO)).ok();
        }
        self.by_number[connection] = Connection::default();
    }

    /// Sends DISCONNECT and closes the connection.
    pub(crate) fn disconnect(&mut self, connection: usize) -> io::Result<()> {
        wire::disconnect(&mut self.by_number[connection].out);
        self.flush(connection)?;
        self.by_number[connection] = Connection::default();
        Ok(())
    }

    /// Output buffer of a connection; `None` if enough bytes wait to be written.
    pub(crate) fn write_buffer(&mut self, connection: usize) -> Option<&mut Vec<u8>> {
        let connection_state = &mut self.by_number[connection];
        let waiting = connection_state.out.len() + connection_state.encoded.len() - connection_state.written;
        (connection_state.writable && waiting < WRITE_BYTES_MAX).then_some(&mut connection_state.out)
    }

    /// Output buffer of a connection whose owner limits its output by itself.
    pub(crate) fn output(&mut self, connection: usize) -> &mut Vec<u8> {
        &mut self.by_number[connection].out
    }

    /// Writes to the socket. Returns whether everything was written.
    pub(crate) fn flush(&mut self, connection: usize) -> io::Result<bool> {
        flush(&mut self.by_number[connection])
    }

    /// Waits up to `timeout` for events, and handles all that have arrived.
    pub(crate) fn poll_events<H: Handler>(&mut self, timeout: Duration, handler: &mut H) -> io::Result<()> {
        match self.poll.poll(&mut self.events, Some(timeout)) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(()),
            other => other?,
        }
        for event in &self.events {
            let index = event.token().0;
            let connection = &mut self.by_number[index];
            if event.is_writable() {
                connection.writable = true;
            }
            let mut open = connection.stream.is_some();
            if open && (event.is_readable() || event.is_read_closed() || event.is_error()) {
                let receive = if connection.layer.is_some() { receive_layered } else { receive };
                open = match receive(connection, &mut self.scratch, (index, self.level), handler) {
                    // The end of a connection may come with its last bytes, and has no further event then.
                    Ok(is_open) if H::RECONNECTS => is_open && !event.is_read_closed(),
                    Err(error) if H::RECONNECTS && error.kind() == io::ErrorKind::ConnectionRefused => false,
                    other => other?,
                };
            }
            // A failed write to a connection that the broker has just closed counts as its end.
            if open && flush(connection).is_err() {
                open = false;
            }
            if !open && connection.stream.is_some() {
                handler.on_closed(index);
            }
        }
        Ok(())
    }
}

/// Reads until the socket is empty. Returns false if the broker has closed the connection.
fn receive<H: Handler>(
    connection: &mut Connection,
    scratch: &mut [u8],
    (index, level): (usize, Level),
    handler: &mut H,
) -> io::Result<bool> {
    let Some(stream) = &mut connection.stream else { return Ok(false) };
    loop {
        let kept = connection.rest.len();
        let room = scratch.len() - kept;
        assert!(room > 0, "the scratch buffer is larger than any packet");
        match stream.read(&mut scratch[kept..]) {
            Ok(0) => return Ok(false),
            Ok(n) => {
                scratch[..kept].copy_from_slice(&connection.rest);
                connection.rest.clear();
                let end = kept + n;
                let used = take_all(&scratch[..end], (index, level), handler, &mut connection.out)?;
                connection.rest.extend_from_slice(&scratch[used..end]);
                if n < room {
                    return Ok(true);
                }
            }
            Err(error) => return closed(error),
        }
    }
}

/// Like [`receive`], through TLS or WebSocket. Their last bytes come together with the end of the connection, so it reads on
/// also after a short read.
fn receive_layered<H: Handler>(
    connection: &mut Connection,
    scratch: &mut [u8],
    (index, level): (usize, Level),
    handler: &mut H,
) -> io::Result<bool> {
    let Connection { stream: Some(stream), layer: Some(layer), rest, out, .. } = connection else {
        return Ok(false);
    };
    loop {
        match stream.read(scratch) {
            Ok(0) => return Ok(false),
            Ok(n) => {
                layer.decode(&scratch[..n], rest)?;
                let used = take_all(rest, (index, level), handler, out)?;
                rest.drain(..used);
            }
            Err(error) => return closed(error),
        }
    }
}

/// Passes the whole packets of `bytes` on. Returns their length.
fn take_all(
    bytes: &[u8],
    (index, level): (usize, Level),
    handler: &mut impl Handler,
    out: &mut Vec<u8>,
) -> io::Result<usize> {
    handler.on_read();
    let mut at = 0;
    while let Some((packet, used)) = wire::take(&bytes[at..], level).map_err(io::Error::other)? {
        handler.on_packet(index, packet, out);
        at += used;
    }
    Ok(at)
}

/// What a failed read means: the socket is open (true) or closed (false), or nobody listens there.
fn closed(error: io::Error) -> io::Result<bool> {
    match error.kind() {
        io::ErrorKind::WouldBlock => Ok(true),
        io::ErrorKind::ConnectionRefused => Err(error),
        _ => Ok(false),
    }
}

fn flush(connection: &mut Connection) -> io::Result<bool> {
    let Some(stream) = &mut connection.stream else { return Ok(true) };
    let waiting = match &mut connection.layer {
        None => &mut connection.out,
        Some(layer) => {
            layer.encode(&mut connection.out, &mut connection.encoded)?;
            &mut connection.encoded
        }
    };
    while connection.writable && connection.written < waiting.len() {
        match stream.write(&waiting[connection.written..]) {
            Ok(n) => connection.written += n,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => connection.writable = false,
            Err(error) => return Err(error),
        }
    }
    let done = connection.written == waiting.len();
    if done {
        waiting.clear();
        connection.written = 0;
    }
    Ok(done)
}
