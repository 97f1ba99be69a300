//! The requests of the producer, their versions, and the layouts of their answers.
//!
//! `kafka_protocol` allocates an array by the count that the server names, and a failed allocation ends the process. So an
//! answer is decoded only after its layout has shown that all its items are there.

use kafka_protocol::messages::{
    self, ApiKey, ApiVersionsRequest, InitProducerIdRequest, MetadataRequest, ProduceRequest,
    SaslAuthenticateRequest, SaslHandshakeRequest,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion};

use Element::{Array, Data, Fixed, Text};

/// A part of an answer, in a version without tagged fields.
pub(super) enum Element {
    /// Numbers of so many bytes together.
    Fixed(usize),
    /// `STRING` or `NULLABLE_STRING`.
    Text,
    /// `BYTES`.
    Data,
    /// `ARRAY`, with the layout of an item.
    Array(&'static [Element]),
}

/// A request in the one version that the producer uses. Kafka has these versions from 2.1 on.
pub(super) trait VersionedRequest: Encodable + HeaderVersion {
    type Response: Decodable;
    const KEY: i16;
    const VERSION: i16;
    const ANSWER: &'static [Element];
}

impl VersionedRequest for ApiVersionsRequest {
    type Response = messages::ApiVersionsResponse;
    const KEY: i16 = ApiKey::ApiVersions as i16;
    const VERSION: i16 = 0;
    const ANSWER: &'static [Element] = &[Fixed(2), Array(&[Fixed(6)])];
}

impl VersionedRequest for SaslHandshakeRequest {
    type Response = messages::SaslHandshakeResponse;
    const KEY: i16 = ApiKey::SaslHandshake as i16;
    const VERSION: i16 = 1;
    const ANSWER: &'static [Element] = &[Fixed(2), Array(&[Text])];
}

impl VersionedRequest for SaslAuthenticateRequest {
    type Response = messages::SaslAuthenticateResponse;
    const KEY: i16 = ApiKey::SaslAuthenticate as i16;
    const VERSION: i16 = 0;
    const ANSWER: &'static [Element] = &[Fixed(2), Text, Data];
}

impl VersionedRequest for InitProducerIdRequest {
    type Response = messages::InitProducerIdResponse;
    const KEY: i16 = ApiKey::InitProducerId as i16;
    const VERSION: i16 = 1;
    const ANSWER: &'static [Element] = &[Fixed(16)];
}

impl VersionedRequest for MetadataRequest {
    type Response = messages::MetadataResponse;
    const KEY: i16 = ApiKey::Metadata as i16;
    const VERSION: i16 = 4;
    const ANSWER: &'static [Element] = {
        const BROKERS: Element = Array(&[Fixed(4), Text, Fixed(4), Text]);
        const PARTITIONS: Element = Array(&[Fixed(10), Array(&[Fixed(4)]), Array(&[Fixed(4)])]);
        &[Fixed(4), BROKERS, Text, Fixed(4), Array(&[Fixed(2), Text, Fixed(1), PARTITIONS])]
    };
}

impl VersionedRequest for ProduceRequest {
    type Response = messages::ProduceResponse;
    const KEY: i16 = ApiKey::Produce as i16;
    const VERSION: i16 = 7;
    const ANSWER: &'static [Element] = &[Array(&[Text, Array(&[Fixed(30)])]), Fixed(4)];
}

/// The bytes after the elements of a layout. `None`: some are missing.
pub(super) fn skip<'a>(layout: &[Element], bytes: &'a [u8]) -> Option<&'a [u8]> {
    layout.iter().try_fold(bytes, |bytes, element| match element {
        Fixed(length) => bytes.get(*length..),
        Text => {
            let (length, rest) = bytes.split_first_chunk()?;
            rest.get(i16::from_be_bytes(*length).max(0) as usize..)
        }
        Data => {
            let (length, rest) = bytes.split_first_chunk()?;
            rest.get(i32::from_be_bytes(*length).max(0) as usize..)
        }
        Array(item) => {
            let (count, rest) = bytes.split_first_chunk()?;
            (0..i32::from_be_bytes(*count)).try_fold(rest, |rest, _| skip(item, rest))
        }
    })
}
