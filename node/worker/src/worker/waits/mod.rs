//! Measures how long the clients of a worker wait for answers, whatever the cause. The health names the longest waits.
//!
//! Invariants: a figure is never above the true wait by more than a look. The rate limits of the operator do not count, nor does a
//! client that does not read. The work follows the open requests, not the number of connections.

mod publishers;
mod reads;

#[cfg(test)]
mod tests;

use holdfast_node_channel::ConnectionKey;
use holdfast_node_channel::delays::WaitKind;

use super::connection::conn::Conn;
use super::connection::connections::Connections;
use super::delivery::Delivery;
use super::requests::Requests;
use publishers::PublisherWaits;
use reads::ReadWaits;

/// Seconds for which a wait is reported after its end. So a finding lasts while clients give up and try again.
const RECENT_SECONDS: usize = 10;

/// The input of clients that the driver has not passed to the worker.
pub struct UnreadInput<'a> {
    /// Bytes in the socket of a connection. `None`: they do not count, as when its client does not read.
    pub bytes: &'a dyn Fn(ConnectionKey) -> Option<u32>,
    /// Monotonic time since which the oldest large packet has waited for memory, ms.
    pub large_packet_waits_since: Option<u64>,
}

impl UnreadInput<'_> {
    /// For a driver without sockets.
    pub const NONE: Self = Self { bytes: &|_| None, large_packet_waits_since: None };
}

/// The waits of one worker.
#[derive(Debug, Default)]
pub(crate) struct ClientWaits {
    pub(crate) publishers: PublisherWaits,
    pub(crate) reads: ReadWaits,
    /// The longest waits of each recent second by [`WaitKind`], ms. The first is that of `second`.
    longest: [[u64; WaitKind::ALL.len()]; RECENT_SECONDS],
    second: u32,
}

impl ClientWaits {
    /// Looks at the publishers that are due, and once a second at the other requests. Then it tells the hub.
    pub(crate) fn measure(
        &mut self,
        conns: &mut Connections,
        requests: &Requests,
        delivery: &Delivery,
        input: &UnreadInput<'_>,
    ) {
        let now = conns.env.now.monotonic;
        let oldest_publish = self.publishers.look(conns, input.bytes);
        self.note(WaitKind::Publish, oldest_publish, now);
        if conns.env.second() == self.second {
            return;
        }
        // A batch outlasts the connection of a publisher that has given up.
        self.note(WaitKind::Publish, conns.env.settle_times.oldest(), now);
        self.note(WaitKind::Publish, input.large_packet_waits_since, now);
        self.note(WaitKind::Subscribe, requests.oldest(), now);
        let oldest_read = self.reads.oldest(conns, delivery);
        self.note(WaitKind::Read, oldest_read, now);
        self.note(
            WaitKind::Connect,
            conns.unopened().filter_map(|(_, conn)| conn.awaits_connack_since()).min(),
            now,
        );
        self.note(WaitKind::Connect, conns.env.context.shared.connect_waits.take_earliest(), now);
        self.report(conns);
    }

    /// Notes the wait of a connection that is closed at `mqtt.connect_timeout`. The next look would miss it.
    pub(crate) fn note_connect(&mut self, conn: &Conn, now: u64) {
        self.note(WaitKind::Connect, conn.awaits_connack_since(), now);
    }

    fn note(&mut self, kind: WaitKind, since: Option<u64>, now: u64) {
        let longest = &mut self.longest[0][kind as usize];
        *longest = since.map_or(0, |since| now.saturating_sub(since)).max(*longest);
    }

    /// Publishes the longest recent waits, and begins the next second.
    fn report(&mut self, conns: &Connections) {
        let context = &conns.env.context;
        for kind in WaitKind::ALL {
            let longest = self.longest.iter().map(|second| second[kind as usize]).max().unwrap_or(0);
            context.shared.client_waits(kind).set_length(context.worker, longest);
        }
        self.longest.rotate_right(1);
        self.longest[0] = Default::default();
        self.second = conns.env.second();
    }
}
