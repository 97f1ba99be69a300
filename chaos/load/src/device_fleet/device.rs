//! One durable device: its connection, and the publishes that it keeps until they are acknowledged.

use std::collections::VecDeque;

use crate::ack_wait::AckWait;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Presence {
    #[default]
    Offline,
    /// It has sent CONNECT at this time, in microseconds.
    Connecting(u64),
    Subscribing,
    Online,
}

pub(super) struct OpenPublish {
    /// Its number in the ledger.
    pub(super) message: usize,
    pub(super) packet_id: u16,
    /// Whether any connection has sent it.
    pub(super) was_sent: bool,
}

#[derive(Default)]
pub(super) struct Device {
    pub(super) presence: Presence,
    /// Counts its connections. A timer of an earlier one does nothing.
    pub(super) connection: u32,
    pub(super) has_session: bool,
    /// Oldest first. The present connection has sent the first `in_flight` of them.
    open: VecDeque<OpenPublish>,
    in_flight: usize,
    pub(super) in_flight_max: usize,
    last_packet_id: u16,
    pub(super) ack_wait: AckWait,
    /// Time of its last PUBACK, in microseconds. PUBACKs keep their order [MQTT-4.6.0-2].
    pub(super) acks_at: u64,
}

impl Device {
    pub(super) fn is_connected(&self) -> bool {
        matches!(self.presence, Presence::Subscribing | Presence::Online)
    }

    pub(super) fn go_offline(&mut self) {
        self.presence = Presence::Offline;
        self.connection += 1;
        self.in_flight = 0;
        self.acks_at = 0;
    }

    pub(super) fn queue(&mut self, message: usize, now: u64) {
        // The identifier 1 is that of SUBSCRIBE.
        self.last_packet_id = self.last_packet_id.wrapping_add(1).max(2);
        self.open.push_back(OpenPublish { message, packet_id: self.last_packet_id, was_sent: false });
        self.ack_wait.on_publish(now);
    }

    /// The next publish that the connection may send. It is in flight from now on.
    pub(super) fn next_to_send(&mut self) -> Option<&mut OpenPublish> {
        if !self.is_connected() || self.in_flight >= self.in_flight_max {
            return None;
        }
        let publish = self.open.get_mut(self.in_flight)?;
        self.in_flight += 1;
        Some(publish)
    }

    /// Returns the number of the message. `None`: no such publish is in flight.
    pub(super) fn remove_acked(&mut self, packet_id: u16) -> Option<usize> {
        let at = self.open.iter().take(self.in_flight).position(|publish| publish.packet_id == packet_id)?;
        self.in_flight -= 1;
        self.open.remove(at).map(|publish| publish.message)
    }

    pub(super) fn has_open(&self) -> bool {
        !self.open.is_empty()
    }
}
