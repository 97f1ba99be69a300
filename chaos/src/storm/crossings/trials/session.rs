//! One connection of the durable session of a trial. It subscribes at QoS 1.

use std::io;
use std::time::{Duration, Instant};

use holdfast_chaos_checkers::books::Receipt;
use holdfast_chaos_net::client::Client;
use holdfast_chaos_net::endpoint::Endpoint;
use holdfast_chaos_net::wire;
use holdfast_chaos_net::wire::{Ack, Connect, Level, Packet};

use super::super::super::side_client::{SESSION_EXPIRY, SILENCE_MAX};
use super::super::world::lock;
use super::target::SharedBooks;

/// The Maximum Packet Size of the client.
pub(super) const PACKET_BYTES_MAX: u32 = 512;
/// Its Receive Maximum. It is smaller than a backlog, so that some messages are in flight and others are not sent.
const RECEIVE_MAXIMUM: u16 = 4;
/// Time in which the broker closes a connection after a DISCONNECT.
const CLOSE_MAX: Duration = Duration::from_secs(2);

pub(super) struct Connection {
    client: Client,
    books: SharedBooks,
    /// Messages that it will still accept. It holds later ones without an acknowledgement, and the books do not have them.
    pub(super) accepts: usize,
    pub(super) held: usize,
    is_subscribed: bool,
}

impl Connection {
    pub(super) fn open(endpoint: &Endpoint, client_id: &str, books: &SharedBooks) -> io::Result<Self> {
        let connect = Connect {
            level: Level::V5,
            client_id,
            clean: false,
            keep_alive: 0,
            expiry: SESSION_EXPIRY,
            receive_maximum: RECEIVE_MAXIMUM,
        };
        let mut out = Vec::new();
        wire::connect_limited(&mut out, &connect, endpoint.login(), PACKET_BYTES_MAX);
        let (client, connack) = Client::open_encoded(endpoint, Level::V5, &out, SILENCE_MAX)?;
        if connack.code != 0 {
            return Err(io::Error::other(format!("{client_id} is refused with {:#x}", connack.code)));
        }
        Ok(Self {
            client,
            books: SharedBooks::clone(books),
            accepts: usize::MAX,
            held: 0,
            is_subscribed: false,
        })
    }

    pub(super) fn subscribe(&mut self, filters: &[String]) -> io::Result<()> {
        let filters: Vec<(&str, u8)> = filters.iter().map(|filter| (filter.as_str(), 1)).collect();
        let mut out = Vec::new();
        wire::subscribe(&mut out, Level::V5, 1, &filters);
        self.client.send(&out)?;
        self.read_until(|connection| connection.is_subscribed)
    }

    /// Fails if the connection is lost, or has been silent for too long.
    pub(super) fn read_until(&mut self, mut is_done: impl FnMut(&Self) -> bool) -> io::Result<()> {
        let began = Instant::now();
        while !is_done(self) {
            if began.elapsed().min(self.client.idle_time()) > SILENCE_MAX {
                return Err(io::ErrorKind::TimedOut.into());
            }
            self.read()?;
        }
        Ok(())
    }

    fn read(&mut self) -> io::Result<()> {
        let mut out = Vec::new();
        self.client.read(|packet| {
            match packet {
                Packet::Suback { codes, .. } => self.is_subscribed = codes.iter().all(|code| *code == 1),
                Packet::Publish { .. } if self.accepts == 0 => self.held += 1,
                Packet::Publish { packet_id, payload, .. } => {
                    self.accepts -= 1;
                    lock(&self.books).account.receive(payload, Receipt::Delivery);
                    wire::ack(&mut out, Ack::Puback, packet_id);
                }
                _ => {}
            }
            true
        })?;
        self.client.send(&out)
    }

    /// A socket that is closed with unread input is reset, and the broker might lose the last acknowledgements.
    pub(super) fn disconnect(mut self) {
        let mut out = Vec::new();
        wire::disconnect(&mut out);
        let deadline = Instant::now() + CLOSE_MAX;
        if self.client.send(&out).is_ok() {
            while self.client.read(|_| true).is_ok() && Instant::now() < deadline {}
        }
    }
}
