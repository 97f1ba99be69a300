//! The requests of the producer, their versions, and the layouts of their answers.
//!
//! `kafka_protocol` allocates an array by the count that the server names, and a failed allocation ends the process. So an
//! answer is decoded only after its layout has shown that all its items are there.

use std::ops::RangeInclusive;

use Element::{Array, Data, Fixed, Text};
use kafka_protocol::messages::{
    self, ApiKey, ApiVersionsRequest, InitProducerIdRequest, MetadataRequest, ProduceRequest,
    SaslAuthenticateRequest, SaslHandshakeRequest,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion};

/// A part of an answer.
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

/// A request with the versions that the producer may use. Kafka has one of them from 2.1 on.
pub(super) trait VersionedRequest: Encodable + HeaderVersion {
    type Response: Decodable + HeaderVersion;
    const KEY: ApiKey;
    const VERSIONS: RangeInclusive<i16>;
    const ANSWER: &'static [Element];

    /// The layout in one of the versions.
    fn answer(_version: i16) -> &'static [Element] {
        Self::ANSWER
    }
}

impl VersionedRequest for ApiVersionsRequest {
    type Response = messages::ApiVersionsResponse;
    const KEY: ApiKey = ApiKey::ApiVersions;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ANSWER: &'static [Element] = &[Fixed(2), Array(&[Fixed(6)])];
}

impl VersionedRequest for SaslHandshakeRequest {
    type Response = messages::SaslHandshakeResponse;
    const KEY: ApiKey = ApiKey::SaslHandshake;
    const VERSIONS: RangeInclusive<i16> = 1..=1;
    const ANSWER: &'static [Element] = &[Fixed(2), Array(&[Text])];
}

impl VersionedRequest for SaslAuthenticateRequest {
    type Response = messages::SaslAuthenticateResponse;
    const KEY: ApiKey = ApiKey::SaslAuthenticate;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ANSWER: &'static [Element] = &[Fixed(2), Text, Data];
}

impl VersionedRequest for InitProducerIdRequest {
    type Response = messages::InitProducerIdResponse;
    const KEY: ApiKey = ApiKey::InitProducerId;
    // Tansu offers the versions below 3 and fails them. No version has an array.
    const VERSIONS: RangeInclusive<i16> = 0..=3;
    const ANSWER: &'static [Element] = &[Fixed(16)];
}

impl VersionedRequest for MetadataRequest {
    type Response = messages::MetadataResponse;
    const KEY: ApiKey = ApiKey::Metadata;
    const VERSIONS: RangeInclusive<i16> = 4..=4;
    const ANSWER: &'static [Element] = {
        const BROKERS: Element = Array(&[Fixed(4), Text, Fixed(4), Text]);
        const PARTITIONS: Element = Array(&[Fixed(10), Array(&[Fixed(4)]), Array(&[Fixed(4)])]);
        &[Fixed(4), BROKERS, Text, Fixed(4), Array(&[Fixed(2), Text, Fixed(1), PARTITIONS])]
    };
}

impl VersionedRequest for ProduceRequest {
    type Response = messages::ProduceResponse;
    const KEY: ApiKey = ApiKey::Produce;
    const VERSIONS: RangeInclusive<i16> = 7..=8;
    const ANSWER: &'static [Element] = &[Array(&[Text, Array(&[Fixed(30)])]), Fixed(4)];

    /// Version 8 adds the reasons for refused records (KIP-467).
    fn answer(version: i16) -> &'static [Element] {
        const WITH_REASONS: &[Element] =
            &[Array(&[Text, Array(&[Fixed(30), Array(&[Fixed(4), Text]), Text])]), Fixed(4)];
        if version < 8 { Self::ANSWER } else { WITH_REASONS }
    }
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
