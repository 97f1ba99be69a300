//! Clients that load the links between nodes, and bystanders that only ping.
//!
//! Each stays on its node and never leaves by itself, so each end of a connection is the broker's doing.

use std::collections::HashMap;
use std::io;
use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use holdfast_chaos_net::client::Client;
use holdfast_chaos_net::endpoint::Endpoint;
use holdfast_chaos_net::seed::Seed;
use holdfast_chaos_net::wire;
use holdfast_chaos_net::wire::{Ack, Connect, Level, Packet, Publish};

/// Time that the broker has to answer CONNECT.
const CONNACK_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause before the next connection.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Keep Alive of a bystander, in seconds. It gives up a connection on which a PINGRESP takes longer.
const BYSTANDER_KEEP_ALIVE: u16 = 10;
/// Keep Alive of a publisher, in seconds. Its PINGREQ may wait behind its own messages, so it never gives up.
const PUBLISHER_KEEP_ALIVE: u16 = 60;
/// Time between a PINGREQ and the next, at least.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// Bytes that the socket has not taken, from which a publisher adds no message.
const UNSENT_BYTES_MAX: usize = 1 << 20;

/// The messages of one client. They have QoS 1 and random payloads, which nothing can compress.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Messages {
    /// First level of the topics. The name of the client and a number follow.
    pub(crate) root: &'static str,
    /// Number of topics, which are used in turn.
    pub(crate) topics: u64,
    pub(crate) payload_bytes: usize,
    /// Time between two messages. `None`: as fast as the broker's Receive Maximum and the socket permit.
    pub(crate) interval: Option<Duration>,
    /// Number of messages. `None`: no end.
    pub(crate) count: Option<u64>,
}

/// A client of one node.
pub(crate) struct LinkClient {
    /// Client identifier.
    pub(crate) name: String,
    pub(crate) endpoint: Endpoint,
    /// `None` for a bystander.
    pub(crate) messages: Option<Messages>,
}

/// What a client has seen.
#[derive(Debug, Default)]
pub(crate) struct ClientReport {
    /// Why each of its connections ended, or could not be opened at first.
    pub(crate) closed: Vec<String>,
    /// Payload bytes with a successful PUBACK.
    pub(crate) acked_bytes: u64,
    pub(crate) last_ack: Option<Instant>,
    /// Number of PUBACKs with an error.
    pub(crate) refused: u64,
    /// Time from when each message was due to its PUBACK, or to the end of its connection.
    pub(crate) ack_waits: Vec<Duration>,
    pub(crate) ping_wait_max: Duration,
}

/// State that all clients of a load share.
#[derive(Default)]
pub(crate) struct LinkLoad {
    is_stopped: AtomicBool,
    acked_bytes: AtomicU64,
}

impl LinkLoad {
    /// Connects the clients, and runs them for as long as `work` takes. Returns their reports in their order.
    pub(crate) fn during<T>(
        clients: &[LinkClient],
        work: impl FnOnce(&LinkLoad) -> T,
    ) -> (Vec<ClientReport>, T) {
        let load = LinkLoad::default();
        let connected = Barrier::new(clients.len() + 1);
        thread::scope(|scope| {
            let mut threads = Vec::new();
            for client in clients {
                let (load, connected) = (&load, &connected);
                threads.push(scope.spawn(move || {
                    let first = client.connect();
                    connected.wait();
                    ClientRun::new(client, load).run(first)
                }));
            }
            connected.wait();
            let result = work(&load);
            load.is_stopped.store(true, Ordering::SeqCst);
            let reports = threads.into_iter().map(|thread| thread.join().expect("a client does not panic"));
            (reports.collect(), result)
        })
    }

    /// Payload bytes of all clients that were acknowledged so far.
    pub(crate) fn acked_bytes(&self) -> u64 {
        self.acked_bytes.load(Ordering::Relaxed)
    }

    fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::SeqCst)
    }
}

impl LinkClient {
    fn connect(&self) -> io::Result<Client> {
        let connect = Connect {
            level: Level::V5,
            client_id: &self.name,
            clean: true,
            keep_alive: if self.messages.is_some() { PUBLISHER_KEEP_ALIVE } else { BYSTANDER_KEEP_ALIVE },
            expiry: 0,
            receive_maximum: 0,
        };
        let (mut client, connack) = Client::open(&self.endpoint, &connect, CONNACK_TIMEOUT)?;
        if connack.code != 0 {
            return Err(io::Error::other(format!("CONNACK 0x{:02X}", connack.code)));
        }
        client.buffer_output();
        Ok(client)
    }
}

/// State of a running client.
struct ClientRun<'a> {
    client: &'a LinkClient,
    load: &'a LinkLoad,
    seed: Seed,
    /// Number of messages that were sent, without those that ended with their connection.
    sent: u64,
    next_due: Instant,
    /// Time at which each unacknowledged message was due, by packet identifier.
    in_flight: HashMap<u16, Instant>,
    last_packet_id: u16,
    last_ping: Instant,
    awaits_pingresp: bool,
    report: ClientReport,
}

impl<'a> ClientRun<'a> {
    fn new(client: &'a LinkClient, load: &'a LinkLoad) -> ClientRun<'a> {
        ClientRun {
            client,
            load,
            seed: Seed::new(crc32fast::hash(client.name.as_bytes()).into()),
            sent: 0,
            next_due: Instant::now(),
            in_flight: HashMap::new(),
            last_packet_id: 0,
            last_ping: Instant::now(),
            awaits_pingresp: false,
            report: ClientReport::default(),
        }
    }

    fn run(mut self, first: io::Result<Client>) -> ClientReport {
        let mut connection =
            first.map_err(|error| self.report.closed.push(format!("no connection: {error}")));
        while !self.load.is_stopped() {
            if let Ok(connection) = connection {
                let ended = self.exchange(connection);
                self.report.closed.extend(ended.err().map(|error| error.to_string()));
                self.sent -= self.in_flight.len() as u64;
                self.report.ack_waits.extend(self.in_flight.drain().map(|(_, due)| due.elapsed()));
                self.awaits_pingresp = false;
            }
            if self.load.is_stopped() {
                break;
            }
            thread::sleep(RETRY_DELAY);
            connection = self.client.connect().map_err(drop);
        }
        self.report
    }

    /// Works until the load is stopped. Returns an error if the connection ends before.
    fn exchange(&mut self, mut connection: Client) -> io::Result<()> {
        while !self.load.is_stopped() {
            if let Some(messages) = self.client.messages {
                self.publish_due(messages, &mut connection)?;
            }
            let mut out = Vec::new();
            self.ping_if_due(&mut out)?;
            connection.send(&out)?;
            let mut disconnect_code = None;
            connection.read(|packet| {
                match packet {
                    Packet::Ack { kind: Ack::Puback, packet_id, code } => self.on_puback(packet_id, code),
                    Packet::Disconnect { code } => disconnect_code = Some(code),
                    Packet::Other => self.awaits_pingresp = false,
                    _ => {}
                }
                true
            })?;
            if let Some(code) = disconnect_code {
                return Err(io::Error::other(format!("DISCONNECT 0x{code:02X}")));
            }
        }
        Ok(())
    }

    fn ping_if_due(&mut self, out: &mut Vec<u8>) -> io::Result<()> {
        let waited = self.last_ping.elapsed();
        if self.awaits_pingresp {
            self.report.ping_wait_max = self.report.ping_wait_max.max(waited);
            if self.client.messages.is_none() && waited.as_secs() >= BYSTANDER_KEEP_ALIVE.into() {
                return Err(io::Error::other(format!("no PINGRESP within {BYSTANDER_KEEP_ALIVE} s")));
            }
        } else if waited >= PING_INTERVAL {
            wire::ping(out);
            self.last_ping = Instant::now();
            self.awaits_pingresp = true;
        }
        Ok(())
    }

    fn publish_due(&mut self, messages: Messages, connection: &mut Client) -> io::Result<()> {
        let now = Instant::now();
        while self.next_due <= now
            && messages.count.is_none_or(|count| self.sent < count)
            && self.in_flight.len() < connection.receive_maximum().into()
            && connection.unwritten_bytes() < UNSENT_BYTES_MAX
        {
            let due = messages.interval.map_or(now, |_| self.next_due);
            self.next_due = due + messages.interval.unwrap_or_default();
            while self.last_packet_id == 0 || self.in_flight.contains_key(&self.last_packet_id) {
                self.last_packet_id = self.last_packet_id.wrapping_add(1);
            }
            let packet_id = self.last_packet_id;
            let topic = format!("{}/{}/{}", messages.root, self.client.name, self.sent % messages.topics);
            let payload = random_bytes(&mut self.seed, messages.payload_bytes);
            let publish =
                Publish { topic: &topic, payload: &payload, qos: 1, dup: false, retain: false, packet_id };
            let mut out = Vec::new();
            wire::publish(&mut out, Level::V5, &publish);
            self.in_flight.insert(packet_id, due);
            self.sent += 1;
            connection.send(&out)?;
        }
        Ok(())
    }

    fn on_puback(&mut self, packet_id: u16, code: u8) {
        let Some(due) = self.in_flight.remove(&packet_id) else { return };
        self.report.ack_waits.push(due.elapsed());
        if code >= 0x80 {
            self.report.refused += 1;
            return;
        }
        let bytes = self.client.messages.map_or(0, |messages| messages.payload_bytes as u64);
        self.report.acked_bytes += bytes;
        self.report.last_ack = Some(Instant::now());
        self.load.acked_bytes.fetch_add(bytes, Ordering::Relaxed);
    }
}

fn random_bytes(seed: &mut Seed, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length.next_multiple_of(8)];
    bytes.as_chunks_mut().0.fill_with(|| seed.bits().to_le_bytes());
    bytes.truncate(length);
    bytes
}
