//! A connection to one Kafka broker, with one request at a time.

use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::messages::{
    ApiVersionsRequest, InitProducerIdRequest, MetadataRequest, ProduceRequest, RequestHeader,
};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::errors::check_code;
use super::layout::{VersionedRequest, skip};
use crate::integration::failure::Failure;
use crate::integration::outbound::{Server, Stream, StreamIo, connection_failure};

/// Size of an answer, at most.
const ANSWER_BYTES_MAX: usize = 8 << 20;

/// An open connection. It must not be used after a call has failed or was dropped.
pub(super) struct Connection {
    stream: Box<dyn StreamIo>,
    pub(super) server: Server,
    client_id: StrBytes,
    timeout: Duration,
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
            correlation_id: 0,
            used_at: Instant::now(),
        }
    }

    /// Checks that the broker has the versions that the producer uses.
    pub(super) async fn check_versions(&mut self) -> Result<(), Failure> {
        fn needed<R: VersionedRequest>() -> (i16, i16) {
            (R::KEY, R::VERSION)
        }
        let answer = self.call(&ApiVersionsRequest::default()).await?;
        check_code(answer.error_code, "its versions")?;
        for (key, version) in
            [needed::<ProduceRequest>(), needed::<MetadataRequest>(), needed::<InitProducerIdRequest>()]
        {
            let mut offered = answer.api_keys.iter().filter(|api| api.api_key == key);
            if !offered.any(|api| (api.min_version..=api.max_version).contains(&version)) {
                let reason = format!("{} lacks version {version} of request {key} of Kafka 2.1", self.server);
                return Err(Failure::misconfigured(reason));
            }
        }
        Ok(())
    }

    /// Sends a request and reads its answer.
    pub(super) async fn call<R: VersionedRequest>(&mut self, request: &R) -> Result<R::Response, Failure> {
        let (frame, timeout) = (self.encode(request)?, self.timeout);
        let answer = tokio::time::timeout(timeout, self.exchange(&frame)).await;
        let server = &self.server;
        let answer = answer
            .map_err(|_| Failure::unavailable(format!("timeout: {server} did not answer in {timeout:?}")))?
            .map_err(|error| connection_failure(server, &error))?;
        self.used_at = Instant::now();
        let body = answer
            .filter(|all| all.starts_with(&self.correlation_id.to_be_bytes()))
            .map(|all| all.slice(4..));
        let whole = body.filter(|body| skip(R::ANSWER, body).is_some());
        whole.and_then(|mut body| R::Response::decode(&mut body, R::VERSION).ok()).ok_or_else(|| {
            Failure::misconfigured(format!(
                "the answer of {server} is not Kafka's protocol: check port and `tls`"
            ))
        })
    }

    fn encode<R: VersionedRequest>(&mut self, request: &R) -> Result<Vec<u8>, Failure> {
        self.correlation_id = self.correlation_id.wrapping_add(1) & i32::MAX;
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(R::VERSION)
            .with_correlation_id(self.correlation_id)
            .with_client_id(Some(self.client_id.clone()));
        let mut frame = vec![0; 4];
        let encoded = header.encode(&mut frame, R::header_version(R::VERSION)).and_then(|()| {
            frame.reserve(request.compute_size(R::VERSION)?);
            request.encode(&mut frame, R::VERSION)
        });
        encoded
            .map_err(|error| Failure::misconfigured(format!("cannot encode request {}: {error}", R::KEY)))?;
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
