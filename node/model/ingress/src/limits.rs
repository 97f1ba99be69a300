//! The settings of a node that limit new messages.

use holdfast_codec::Limits;

/// Limits of one message. [`crate::Entrance`] says which of them apply.
#[derive(Clone, Copy, Debug)]
pub struct MessageLimits {
    /// Those of packets and topics.
    pub packet: Limits,
    /// `mqtt.payload_bytes_max`.
    pub payload_bytes_max: usize,
    /// `mqtt.retained_available`.
    pub retained_available: bool,
    /// `mqtt.allow_control_characters`.
    pub allow_control_characters: bool,
}

impl Default for MessageLimits {
    fn default() -> Self {
        Self {
            packet: Limits::default(),
            payload_bytes_max: usize::MAX,
            retained_available: true,
            allow_control_characters: false,
        }
    }
}
