//! Counters of a worker. Each tick adds them to the metrics of the node.

use holdfast_codec::{PacketKind, Qos, ReasonCode};
use holdfast_node_base::metrics::{Closed, Connect, Counters, Dropped, Limited, NodeTotals};

use super::close::Close;

/// Counters of one worker.
pub struct WorkerCounters {
    counters: Counters,
}

impl WorkerCounters {
    /// All at zero.
    pub fn new(counters: Counters) -> Self {
        Self { counters }
    }

    /// A packet has come.
    #[inline]
    pub fn packet_in(&mut self, kind: PacketKind, bytes: usize) {
        let at = kind as usize;
        self.counters.packets_in[at] += 1;
        self.counters.bytes_in[at] += bytes as u64;
    }

    /// A packet was put into an output; `first` is its first byte.
    #[inline]
    pub fn packet_out(&mut self, first: u8, bytes: usize) {
        let at = usize::from(first >> 4);
        self.counters.packets_out[at] += 1;
        self.counters.bytes_out[at] += bytes as u64;
    }

    /// A client has published a message.
    #[inline]
    pub fn message_in(&mut self, qos: Qos) {
        self.counters.messages_in[usize::from(qos.get())] += 1;
    }

    /// A message of so many bytes was put into an output.
    #[inline]
    pub fn message_out(&mut self, qos: Qos, bytes: usize) {
        self.counters.messages_out[usize::from(qos.get())] += 1;
        self.packet_out(PacketKind::Publish as u8 * 16, bytes);
    }

    /// A message was dropped.
    pub fn dropped(&mut self, why: Dropped) {
        self.counters.drop_message(why);
    }

    /// So many messages were dropped.
    pub fn dropped_some(&mut self, why: Dropped, messages: u32) {
        self.counters.drop_messages(why, u64::from(messages));
    }

    /// A message from a client was refused, whether or not the client can be told.
    pub fn publish_refused(&mut self) {
        self.counters.publishes_refused += 1;
    }

    /// A limit has applied.
    pub fn limited(&mut self, limit: Limited) {
        self.counters.limit(limit);
    }

    /// Retention has deleted so many messages before a receiver got them.
    pub fn lost_to_retention(&mut self, messages: u64) {
        self.counters.drop_messages(Dropped::RetentionGap, messages);
    }

    /// A CONNECT has got its result.
    pub fn connect(&mut self, result: Connect) {
        self.counters.connect(result);
        if result == Connect::Accepted {
            self.counters.opened += 1;
        }
    }

    /// A CONNECT was refused with this code.
    pub fn refused(&mut self, reason: ReasonCode) {
        self.connect(match reason {
            ReasonCode::UnsupportedProtocolVersion => Connect::Version,
            ReasonCode::ClientIdentifierNotValid => Connect::ClientId,
            ReasonCode::ServerUnavailable | ReasonCode::ServerBusy => Connect::Unavailable,
            ReasonCode::BadAuthenticationMethod | ReasonCode::NotAuthorized => Connect::Unauthorized,
            ReasonCode::QuotaExceeded | ReasonCode::ConnectionRateExceeded => Connect::Quota,
            ReasonCode::MalformedPacket | ReasonCode::ProtocolError | ReasonCode::PacketTooLarge => {
                Connect::Malformed
            }
            _ => Connect::Other,
        });
    }

    /// A connection with a session has ended.
    pub fn closed(&mut self, close: Close) {
        self.counters.close(match close {
            Close::ByClient { .. } => Closed::Client,
            Close::Lost => Closed::Network,
            Close::Blocked { .. } => Closed::Admin,
            Close::ByBroker(reason) => match reason {
                ReasonCode::KeepAliveTimeout => Closed::KeepAlive,
                ReasonCode::SessionTakenOver => Closed::TakenOver,
                ReasonCode::ServerShuttingDown => Closed::Shutdown,
                ReasonCode::AdministrativeAction => Closed::Admin,
                ReasonCode::QuotaExceeded => Closed::Quota,
                _ => Closed::Protocol,
            },
        });
    }

    /// Adds the counts to the totals of the node and to the metrics.
    pub fn publish(&mut self, totals: &NodeTotals) {
        self.counters.add_to(totals);
        self.counters.publish();
    }
}
