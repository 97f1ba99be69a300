//! Encodes and decodes packets of MQTT 3.1, 3.1.1 and 5.0, without IO. Decoded packets borrow from the input.
//!
//! The codec checks single packets. It has no connection or session state, so it does not know when a packet is
//! allowed.
//!
//! Invariants: no input makes it panic, each length and count is limited by [`Limits`], and PUBLISH packets and
//! their acknowledgements are decoded without allocation.
//!
//! Decode packets from a buffer as they arrive, and append the answers to another one:
//!
//! ```
//! use holdfast_codec::{AckKind, Limits, Packet, ReasonCode, Side, Version, Violation, decode, encode_ack};
//!
//! // A PUBLISH with QoS 1 and Packet Identifier 7 from a client, and the first byte of the next packet.
//! let mut received: &[u8] = b"\x32\x09\x00\x03a/b\x00\x07hi\xc0";
//! let mut answers = Vec::new();
//! while let Some((packet, size)) = decode(received, Version::V4, Side::Server, &Limits::default())? {
//!     if let Packet::Publish(publish) = &packet {
//!         assert_eq!((publish.topic, publish.payload), ("a/b", &b"hi"[..]));
//!         if let Some(id) = publish.packet_id {
//!             encode_ack(&mut answers, Version::V4, AckKind::PubAck, id, ReasonCode::Success);
//!         }
//!     }
//!     received = &received[size..];
//! }
//! assert_eq!(answers, b"\x40\x02\x00\x07");
//! assert_eq!(received, b"\xc0", "incomplete, so it stays in the buffer");
//! # Ok::<(), Violation>(())
//! ```
//!
//! Modules are listed from the public interface down; each uses only those below it.

mod decode;
mod packet;

mod ack;
mod auth;
mod connack;
mod connect;
mod disconnect;
mod publish;
mod suback;
mod subscribe;
mod unsuback;
mod unsubscribe;

mod property;

mod read;
mod topic;
mod write;

mod fixed_header;
mod limits;
mod violation;

mod reason;

mod id;
mod kind;
mod qos;
mod version;

pub use ack::{Ack, AckKind, encode_ack};
pub use auth::Auth;
pub use connack::{ConnAck, ConnAckProperties};
pub use connect::{Connect, ConnectProperties, Will, connect_version};
pub use decode::decode;
pub use disconnect::Disconnect;
pub use fixed_header::{FixedHeader, decode_fixed_header};
pub use id::PacketId;
pub use kind::{PacketKind, Side};
pub use limits::Limits;
pub use packet::Packet;
pub use property::{Property, RawProperties};
pub use publish::{Publish, PublishHead, PublishLayout, PublishProperties, encode_publish, publish_len};
pub use qos::Qos;
pub use reason::ReasonCode;
pub use suback::SubAck;
pub use subscribe::{RetainHandling, Subscribe, SubscribeOptions};
pub use topic::{TopicFilter, topic_name_valid};
pub use unsuback::UnsubAck;
pub use unsubscribe::Unsubscribe;
pub use version::Version;
pub use violation::Violation;
