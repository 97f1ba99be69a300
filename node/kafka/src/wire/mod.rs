//! The Kafka protocol on the wire, in the versions of about Kafka 2.3. None of their requests has the flexible encoding.
//!
//! Invariant: no input makes the decoder panic, and it allocates only for what it has read.

mod request;
mod decoder;
mod encoder;
mod error;

pub(crate) use decoder::{Decoder, Topics};
pub(crate) use encoder::Encoder;
pub(crate) use error::ErrorCode;
pub(crate) use request::{
    CommittedOffset, FetchRequest, GroupRequest, JoinRequest, MemberId, Request, VERSIONS, decode,
};

/// Whether these bytes, without their length, are a request that a listener takes.
pub fn is_request(frame: &[u8]) -> bool {
    decode(frame).is_ok()
}
