//! A connection to one Kafka broker, with one request at a time.

use std::time::Duration;

use bytes::Bytes;
use holdfast_node_integration::connection::connector::{Stream, StreamIo};
use holdfast_node_integration::connection::server::Server;
use holdfast_node_integration::connection::tls::connection_failure;
use holdfast_node_integration::failure::Failure;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, ProduceRequest, RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, StrBytes};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;

use super::errors::check_code;
use super::layout::{VersionedRequest, skip};

/// Size of an answer, at most.
const ANSWER_BYTES_MAX: usize = 8 << 20;

/// An open connection. It must not be used after a call has failed or was dropped.
pub(super) struct Connection {
    stream: Box<dyn StreamIo>,
    pub(super) server: Server,
    client_id: StrBytes,
    timeout: Duration,
    offered: Vec<ApiVersion>,
    correlation_id: i32,
    pub(super) used_at: Instant,
}

impl Connection {
    pub(super) fn new(stream: Stream, server: Server, client_id: StrBytes, timeout: Duration) -> Self {
        Self {
            stream: stream.into_io(),
            server,
            client_id,
            timeout,
            offered: Vec::new(),
            correlation_id: 0,
            used_at: Instant::now(),
        }
    }

    /// Asks the broker for the versions of its requests.
    pub(super) async fn read_versions(&mut self) -> Result<(), Failure> {
        let answer = self.call_in(&ApiVersionsRequest::default(), 0).await?;
        check_code(answer.error_code, "its versions")?;
        self.offered = answer.api_keys;
        self.version_of::<ProduceRequest>().map(drop)
    }

    /// Sends a request and reads its answer.
    pub(super) async fn call<R: VersionedRequest>(&mut self, request: &R) -> Result<R::Response, Failure> {
        self.call_in(request, self.version_of::<R>()?).await
    }

    /// The highest version of a request that both sides have.
    fn version_of<R: VersionedRequest>(&self) -> Result<i16, Failure> {
        let offered = self.offered.iter().find(|api| api.api_key == R::KEY as i16);
        let common = offered.and_then(|api| {
            R::VERSIONS.filter(|own| (api.min_version..=api.max_version).contains(own)).max()
        });
        common.ok_or_else(|| {
            Failure::misconfigured(format!(
                "{} does not support the request {:?} of Kafka 2.1",
                self.server,
                R::KEY
            ))
        })
    }

    async fn call_in<R: VersionedRequest>(
        &mut self,
        request: &R,
        version: i16,
    ) -> Result<R::Response, Failure> {
        let (frame, timeout) = (self.encode(request, version)?, self.timeout);
        let answer = tokio::time::timeout(timeout, self.exchange(&frame)).await;
        let server = &self.server;
        let answer = answer
            .map_err(|_| Failure::unavailable(format!("timeout: {server} did not respond in {timeout:?}")))?
            .map_err(|error| self.broken(R::KEY, &error))?;
        self.used_at = Instant::now();
        let decoded = answer.and_then(|mut bytes| {
            let header = ResponseHeader::decode(&mut bytes, R::Response::header_version(version)).ok()?;
            skip(R::answer(version), &bytes).filter(|_| header.correlation_id == self.correlation_id)?;
            R::Response::decode(&mut bytes, version).ok()
        });
        decoded.ok_or_else(|| {
            Failure::misconfigured(format!(
                "the response from {server} is not in the Kafka protocol: check port and `tls`"
            ))
        })
    }

    /// A listener with SASL answers ApiVersions, and closes the connection at any other first request.
    fn broken(&self, request: ApiKey, error: &std::io::Error) -> Failure {
        let mut failure = connection_failure(&self.server, error);
        if request == ApiKey::Metadata && self.correlation_id == 2 {
            failure.reason += "; this listener may need `sasl`";
        }
        failure
    }

    fn encode<R: VersionedRequest>(&mut self, request: &R, version: i16) -> Result<Vec<u8>, Failure> {
        self.correlation_id = self.correlation_id.wrapping_add(1) & i32::MAX;
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY as i16)
            .with_request_api_version(version)
            .with_correlation_id(self.correlation_id)
            .with_client_id(Some(self.client_id.clone()));
        let mut frame = vec![0; 4];
        let encoded = header.encode(&mut frame, R::header_version(version)).and_then(|()| {
            frame.reserve(request.compute_size(version)?);
            request.encode(&mut frame, version)
        });
        encoded.map_err(|error| Failure::misconfigured(format!("cannot encode {:?}: {error}", R::KEY)))?;
        let length = (frame.len() - 4) as u32;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        Ok(frame)
    }

    /// `None`: the answer is too large.
    async fn exchange(&mut self, frame: &[u8]) -> std::io::Result<Option<Bytes>> {
        self.stream.write_all(frame).await?;
        self.stream.flush().await?;
        let length = self.stream.read_u32().await? as usize;
        if length > ANSWER_BYTES_MAX {
            return Ok(None);
        }
        let mut answer = vec![0; length];
        self.stream.read_exact(&mut answer).await?;
        Ok(Some(answer.into()))
    }
}
