//! Reads frames from a QUIC stream.

use std::fmt;
use std::io;

use bytes::{Bytes, BytesMut};
use quinn::TransportErrorCode;
use rustls::AlertDescription;

use super::close_code::CloseCode;
use super::frame::{FrameError, LENGTH_BYTES};

/// Maximum number of bytes per read.
const CHUNK_BYTES: usize = 64 << 10;

/// Reasons why a connection cannot be used any more.
#[derive(Debug)]
pub(super) enum ConnectionFailure {
    /// The peer violated the protocol. This node closes the connection with the code.
    Rejected(CloseCode),
    /// The peer closed the connection with the code.
    ClosedByPeer(CloseCode),
    /// One end does not trust the certificate of the other. Anybody on the path can forge this, so it only explains.
    Untrusted(Refuser),
    /// The connection could not be opened, or was lost.
    Lost(String),
}

/// The end of a connection that has refused a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refuser {
    ThisNode,
    Peer,
}

impl ConnectionFailure {
    /// Whether neither end has refused the other.
    pub(super) fn is_lost(&self) -> bool {
        matches!(self, Self::Lost(_))
    }
}

impl fmt::Display for ConnectionFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rejected(code) => write!(f, "closed: {code}"),
            Self::ClosedByPeer(code) => write!(f, "closed by the other end: {code}"),
            Self::Untrusted(Refuser::ThisNode) => f.write_str("this node does not trust the other node"),
            Self::Untrusted(Refuser::Peer) => f.write_str("the other node does not trust this node"),
            Self::Lost(why) => f.write_str(why),
        }
    }
}

impl From<CloseCode> for ConnectionFailure {
    fn from(code: CloseCode) -> Self {
        Self::Rejected(code)
    }
}

impl From<FrameError> for ConnectionFailure {
    fn from(error: FrameError) -> Self {
        Self::Rejected(error.code())
    }
}

impl From<quinn::ConnectionError> for ConnectionFailure {
    fn from(error: quinn::ConnectionError) -> Self {
        match &error {
            quinn::ConnectionError::ApplicationClosed(close) => CloseCode::new(close.error_code.into_inner())
                .map_or(Self::Lost(error.to_string()), Self::ClosedByPeer),
            quinn::ConnectionError::TransportError(own) if is_distrust(own.code) => {
                Self::Untrusted(Refuser::ThisNode)
            }
            quinn::ConnectionError::ConnectionClosed(close) if is_distrust(close.error_code) => {
                Self::Untrusted(Refuser::Peer)
            }
            _ => Self::Lost(error.to_string()),
        }
    }
}

/// Whether the code is the TLS alert for an unknown issuer, or for a known name with another key (RFC 9001, 4.8).
fn is_distrust(code: TransportErrorCode) -> bool {
    let alerts = [AlertDescription::UnknownCA, AlertDescription::DecryptError];
    alerts.into_iter().any(|alert| code == TransportErrorCode::crypto(alert.into()))
}

impl From<quinn::ReadError> for ConnectionFailure {
    fn from(error: quinn::ReadError) -> Self {
        match error {
            quinn::ReadError::ConnectionLost(error) => error.into(),
            other => Self::Lost(other.to_string()),
        }
    }
}

impl From<quinn::WriteError> for ConnectionFailure {
    fn from(error: quinn::WriteError) -> Self {
        match error {
            quinn::WriteError::ConnectionLost(error) => error.into(),
            other => Self::Lost(other.to_string()),
        }
    }
}

impl From<quinn::ConnectError> for ConnectionFailure {
    fn from(error: quinn::ConnectError) -> Self {
        match error {
            quinn::ConnectError::EndpointStopping => Self::ClosedByPeer(CloseCode::Leaving),
            other => Self::Lost(other.to_string()),
        }
    }
}

impl From<io::Error> for ConnectionFailure {
    fn from(error: io::Error) -> Self {
        Self::Lost(error.to_string())
    }
}

/// Splits a stream into frames.
pub(super) struct FrameReader {
    stream: quinn::RecvStream,
    buffer: BytesMut,
    bytes_max: usize,
}

impl FrameReader {
    pub(super) fn new(stream: quinn::RecvStream, bytes_max: usize) -> Self {
        Self { stream, buffer: BytesMut::new(), bytes_max }
    }

    /// Sets the maximum frame size.
    pub(super) fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
    }

    /// Reads a single byte that precedes the frames.
    pub(super) async fn byte(&mut self) -> Result<u8, ConnectionFailure> {
        if !self.wait_for_bytes().await? {
            return Err(CloseCode::Truncated.into());
        }
        Ok(self.buffer.split_to(1)[0])
    }

    /// Waits until something has arrived that is not read yet. `false` at the end of the stream.
    pub(super) async fn wait_for_bytes(&mut self) -> Result<bool, ConnectionFailure> {
        while self.buffer.is_empty() {
            if !self.fill().await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Reads the next frame without its length field. `None` at the end of the stream.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, ConnectionFailure> {
        loop {
            if let Some(frame) = self.cut()? {
                return Ok(Some(frame));
            }
            if !self.fill().await? {
                return if self.buffer.is_empty() { Ok(None) } else { Err(CloseCode::Truncated.into()) };
            }
        }
    }

    fn cut(&mut self) -> Result<Option<Bytes>, ConnectionFailure> {
        let Some((length, rest)) = self.buffer.split_first_chunk::<LENGTH_BYTES>() else {
            return Ok(None);
        };
        let length = u32::from_le_bytes(*length) as usize;
        if length > self.bytes_max {
            return Err(CloseCode::TooLarge.into());
        }
        if rest.len() < length {
            return Ok(None);
        }
        // Copied, so that a frame which is kept does not keep its neighbours in memory.
        let frame = Bytes::copy_from_slice(&rest[..length]);
        let _cut = self.buffer.split_to(LENGTH_BYTES + length);
        Ok(Some(frame))
    }

    async fn fill(&mut self) -> Result<bool, ConnectionFailure> {
        match self.stream.read_chunk(CHUNK_BYTES, true).await? {
            Some(chunk) => self.buffer.extend_from_slice(&chunk.bytes),
            None => return Ok(false),
        }
        Ok(true)
    }
}
