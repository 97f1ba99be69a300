//! Output of the parts of a bridge. They do no IO; the relay carries it out.

use holdfast_codec::{AckKind, PacketId, ReasonCode, Version, encode_ack};
use holdfast_node_integration::dead_letter::DeadLetter;
use holdfast_node_integration::failure::Failure;

/// Output that is not carried out yet.
#[derive(Debug, Default)]
pub(super) struct Effects {
    /// Packets for the target.
    pub(super) to_target: Vec<u8>,
    /// Packets of 5.0 for the local session.
    pub(super) to_session: Vec<u8>,
    /// Packet Identifiers of finished flights.
    pub(super) finished: Vec<u16>,
    /// Dead letters, each with the flight that ends when it is stored.
    pub(super) dead_letters: Vec<(DeadLetter, UnsentFlight)>,
    /// Failures for the status.
    pub(super) failures: Vec<Failure>,
    /// Numbers of messages by their result.
    pub(super) delivered: u64,
    pub(super) skipped: u64,
    pub(super) expired: u64,
    /// Those of the target that have become dead letters.
    pub(super) refused: u64,
}

/// A flight that ends without an acknowledgement of the target.
#[derive(Clone, Copy, Debug)]
pub(super) struct UnsentFlight {
    pub(super) packet_id: PacketId,
    /// The target may have got it at QoS 2 over an earlier connection, and then keeps its identifier until a PUBREL.
    pub(super) needs_release: bool,
}

impl Effects {
    /// Ends a flight that the target has not acknowledged.
    pub(super) fn end_flight(&mut self, flight: UnsentFlight) {
        if flight.needs_release {
            self.ack_to_session(AckKind::PubRec, flight.packet_id);
        } else {
            self.finished.push(flight.packet_id.get());
        }
    }

    pub(super) fn ack_to_session(&mut self, kind: AckKind, packet_id: PacketId) {
        encode_ack(&mut self.to_session, Version::V5, kind, packet_id, ReasonCode::Success);
    }

    /// A positive acknowledgement has the same bytes in all versions.
    pub(super) fn ack_to_target(&mut self, kind: AckKind, packet_id: PacketId) {
        encode_ack(&mut self.to_target, Version::V5, kind, packet_id, ReasonCode::Success);
    }
}
