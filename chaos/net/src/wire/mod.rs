//! Encoder and decoder for the MQTT packets that this crate needs, for 3.1, 3.1.1 and 5.0.
//!
//! It validates everything that it reads, but can encode only what the workloads send. It shares no code with the
//! broker's codec.

pub(crate) use decode::packet_len;
pub use decode::{Packet, ProtocolError, take};
pub use encode::subscribe_from;
pub use encode::{
    Connect, Login, Publish, Will, ack, connect, connect_limited, connect_with, disconnect, ping, publish,
    publish_expiring, subscribe,
};

mod decode;
mod encode;

/// Protocol version of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// MQTT 3.1, protocol level 3.
    V3,
    /// MQTT 3.1.1, protocol level 4.
    V4,
    /// MQTT 5.0, protocol level 5.
    V5,
}

impl Level {
    /// The level with this protocol level byte.
    pub fn from_byte(byte: u8) -> Option<Level> {
        match byte {
            4 => Some(Level::V4),
            5 => Some(Level::V5),
            _ => None,
        }
    }
}

/// The four acknowledgements, which have the same format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ack {
    /// Answers a QoS 1 PUBLISH.
    Puback,
    /// Answers a QoS 2 PUBLISH.
    Pubrec,
    /// Answers a PUBREC.
    Pubrel,
    /// Answers a PUBREL.
    Pubcomp,
}

#[cfg(test)]
mod tests;
