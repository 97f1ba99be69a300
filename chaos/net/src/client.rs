//! A blocking client for work that is not measured: probes, reading retained messages, removing sessions.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use nix::libc::{MSG_DONTWAIT, MSG_NOSIGNAL};
use socket2::SockRef;

use crate::endpoint::Endpoint;
use crate::transport::Layer;
use crate::wire::{self, Connect, Level, Packet, Will};

/// Longest wait of one read from the socket, after which deadlines are checked.
const READ_TIMEOUT: Duration = Duration::from_millis(5);

/// A blocking connection that sends and returns whole packets.
pub struct Client {
    stream: TcpStream,
    /// `None`: MQTT directly over TCP.
    layer: Option<Layer>,
    /// Packets that the layer cannot send before it is open.
    unsent: Vec<u8>,
    /// Bytes that the socket has not taken. `None`: sending waits for the socket.
    unwritten: Option<VecDeque<u8>>,
    /// The broker's Receive Maximum.
    receive_maximum: u16,
    level: Level,
    buffer: Vec<u8>,
    last_read_at: Instant,
}

/// The answer of the broker to CONNECT.
#[derive(Clone, Copy, Debug)]
pub struct Connack {
    /// Session Present flag.
    pub session_present: bool,
    /// Return code or reason code; 0 is success.
    pub code: u8,
}

impl Client {
    /// Connects, sends CONNECT and waits for CONNACK.
    ///
    /// # Errors
    /// [`io::Error`] if there is no connection, or no CONNACK within `timeout`. The caller may try again.
    pub fn open(
        endpoint: &Endpoint,
        connect: &Connect<'_>,
        timeout: Duration,
    ) -> io::Result<(Client, Connack)> {
        Client::open_with(endpoint, connect, None, timeout)
    }

    /// Like [`Client::open`], with a will.
    pub fn open_with(
        endpoint: &Endpoint,
        connect: &Connect<'_>,
        will: Option<&Will<'_>>,
        timeout: Duration,
    ) -> io::Result<(Client, Connack)> {
        let mut out = Vec::new();
        wire::connect_with(&mut out, connect, will, endpoint.login());
        Client::open_encoded(endpoint, connect.level, &out, timeout)
    }

    /// Like [`Client::open`], with a CONNECT that the caller has encoded.
    pub fn open_encoded(
        endpoint: &Endpoint,
        level: Level,
        connect: &[u8],
        timeout: Duration,
    ) -> io::Result<(Client, Connack)> {
        let stream = TcpStream::connect_timeout(&endpoint.address, timeout)?;
        stream.set_nodelay(true)?;
        stream.set_write_timeout(Some(Duration::from_secs(5)))?;
        let mut client = Client {
            stream,
            layer: endpoint.layer()?,
            unsent: Vec::new(),
            unwritten: None,
            receive_maximum: u16::MAX,
            level,
            buffer: Vec::new(),
            last_read_at: Instant::now(),
        };
        client.send(connect)?;
        let deadline = Instant::now() + timeout;
        let mut connack = None;
        let mut announced_maximum = u16::MAX;
        while connack.is_none() {
            // One long wait, so that thousands of clients can wait for their CONNACK at little cost.
            let left = deadline.saturating_duration_since(Instant::now());
            client.stream.set_read_timeout(Some(left.max(READ_TIMEOUT)))?;
            client.read(|packet| {
                if let Packet::Connack { session_present, code, receive_maximum } = packet {
                    announced_maximum = receive_maximum;
                    connack = Some(Connack { session_present, code });
                }
                // Packets after the CONNACK are for the caller.
                connack.is_none()
            })?;
            if connack.is_none() && Instant::now() > deadline {
                return Err(io::ErrorKind::TimedOut.into());
            }
        }
        client.stream.set_read_timeout(Some(READ_TIMEOUT))?;
        client.receive_maximum = announced_maximum;
        Ok((client, connack.expect("the loop ends only with a CONNACK")))
    }

    /// Time since the broker last sent anything.
    pub fn idle_time(&self) -> Duration {
        self.last_read_at.elapsed()
    }

    /// The broker's Receive Maximum.
    pub fn receive_maximum(&self) -> u16 {
        self.receive_maximum
    }

    /// From now on [`Client::send`] does not wait: it keeps what the socket does not take, for its next call. So the client
    /// can read while the broker does not.
    pub fn buffer_output(&mut self) {
        self.unwritten.get_or_insert_default();
    }

    /// Size of the buffer of [`Client::buffer_output`].
    pub fn unwritten_bytes(&self) -> usize {
        self.unwritten.as_ref().map_or(0, VecDeque::len)
    }

    /// Sends all of `bytes`.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(layer) = &mut self.layer else { return self.write(bytes) };
        self.unsent.extend_from_slice(bytes);
        let mut encoded = Vec::new();
        layer.encode(&mut self.unsent, &mut encoded)?;
        self.write(&encoded)
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(unwritten) = &mut self.unwritten else { return self.stream.write_all(bytes) };
        unwritten.extend(bytes);
        while !unwritten.is_empty() {
            let (first, _) = unwritten.as_slices();
            match SockRef::from(&self.stream).send_with_flags(first, MSG_DONTWAIT | MSG_NOSIGNAL) {
                Ok(written) => drop(unwritten.drain(..written)),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Calls `each` for the packets that are here or arrive within a few milliseconds, until it returns false.
    ///
    /// # Errors
    /// [`io::Error`] if the connection is closed, or the broker sends malformed packets. The caller must open a new
    /// connection.
    pub fn read(&mut self, mut each: impl FnMut(Packet<'_>) -> bool) -> io::Result<()> {
        let mut at = 0;
        let mut more = true;
        self.take_packets(&mut at, &mut more, &mut each)?;
        if at == 0 && more {
            self.fill()?;
            self.take_packets(&mut at, &mut more, &mut each)?;
        }
        self.buffer.drain(..at);
        Ok(())
    }

    fn take_packets(
        &mut self,
        at: &mut usize,
        more: &mut bool,
        each: &mut impl FnMut(Packet<'_>) -> bool,
    ) -> io::Result<()> {
        while *more {
            let Some((packet, used)) = wire::take(&self.buffer[*at..], self.level).map_err(invalid_data)?
            else {
                break;
            };
            *at += used;
            *more = each(packet);
        }
        Ok(())
    }

    fn fill(&mut self) -> io::Result<()> {
        let mut chunk = [0; 16 * 1024];
        match self.stream.read(&mut chunk) {
            Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(n) => {
                self.last_read_at = Instant::now();
                let Some(layer) = &mut self.layer else {
                    self.buffer.extend_from_slice(&chunk[..n]);
                    return Ok(());
                };
                layer.decode(&chunk[..n], &mut self.buffer)?;
                // The layer may have to answer, or be open now.
                self.send(&[])
            }
            Err(e) if matches!(e.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => Ok(()),
            Err(e) => Err(e),
        }
    }
}

/// Whether a clean client gets a successful CONNACK within `timeout`.
pub fn accepts_connections(endpoint: &Endpoint, timeout: Duration) -> bool {
    let connect = clean_connect("holdfast-chaos-probe");
    let Ok((mut client, connack)) = Client::open(endpoint, &connect, timeout) else { return false };
    // The answer is known already. If the broker fails now, the next probe finds it.
    client.send(&[0xE0, 0]).ok();
    connack.code == 0
}

/// CONNECT of a clean 3.1.1 client.
pub fn clean_connect(client_id: &str) -> Connect<'_> {
    Connect { level: Level::V4, client_id, clean: true, keep_alive: 60, expiry: 0, receive_maximum: 0 }
}

/// Reads the retained messages that match `filter`, as topic and payload, until nothing has come for `quiet`.
pub fn read_retained(
    endpoint: &Endpoint,
    filter: &str,
    quiet: Duration,
) -> io::Result<Vec<(String, Vec<u8>)>> {
    let (mut client, connack) =
        Client::open(endpoint, &clean_connect("holdfast-chaos-reader"), Duration::from_secs(10))?;
    if connack.code != 0 {
        return Err(io::Error::other(format!("CONNACK code {}", connack.code)));
    }
    let mut out = Vec::new();
    wire::subscribe(&mut out, Level::V4, 1, &[(filter, 0)]);
    client.send(&out)?;
    let mut found = Vec::new();
    let mut last = Instant::now();
    while last.elapsed() < quiet {
        client.read(|packet| {
            if let Packet::Publish { topic, payload, retain: true, .. } = packet {
                found.push((String::from_utf8_lossy(topic).into_owned(), payload.to_vec()));
            }
            last = Instant::now();
            true
        })?;
    }
    Ok(found)
}

fn invalid_data(error: wire::ProtocolError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
