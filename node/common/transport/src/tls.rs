//! TLS over rustls' connection without buffers: it reads from the worker's buffer, so an idle client costs none.

use std::sync::Arc;
use std::task::Poll;

use holdfast_node_access::ClientCertificate;
use rustls::ServerConfig;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{
    ConnectionState, EncodeError, EncodeTlsData, EncryptError, UnbufferedStatus, WriteTraffic,
};

use super::{TlsConfig, TransportError, client_hello};

/// Bytes of an incomplete record or handshake message that are kept. A client's certificates must fit in.
const INCOMPLETE_BYTES_MAX: usize = 32 * 1024;
/// Payload of one record, in bytes.
const RECORD_BYTES_MAX: usize = 16 * 1024;
/// Bytes that a record adds to its payload: header, nonce, type and tag.
const RECORD_OVERHEAD: usize = 5 + 8 + 1 + 16;

/// The server's side of one TLS connection.
pub(super) struct Tls {
    connection: UnbufferedServerConnection,
    config: Arc<TlsConfig>,
    /// Whether the certificate of the client was reported.
    has_reported_client: bool,
    /// Revision of the configuration with which the connection was opened.
    revision: u64,
    /// Received bytes of an incomplete record or handshake message. rustls decrypts in place and remembers positions, so
    /// it must see them again with each call.
    incomplete: Vec<u8>,
    /// Whether the connection has failed. rustls must not be called again, because the bytes that it expects are gone.
    has_failed: bool,
    /// Whether the ClientHello is incomplete. rustls has seen nothing until then.
    awaits_hello: bool,
}

impl Tls {
    /// # Errors
    /// [`TransportError::Tls`] if the configuration is unusable.
    pub(super) fn new(config: Arc<TlsConfig>) -> Result<Self, TransportError> {
        // Read first: a configuration that is replaced in between makes the certificate be checked once too often.
        let revision = config.changes();
        Ok(Self {
            connection: UnbufferedServerConnection::new(config.server())?,
            config,
            has_reported_client: false,
            revision,
            incomplete: Vec::new(),
            has_failed: false,
            awaits_hello: true,
        })
    }

    /// Whether the ClientHello is incomplete. Its answer costs a signature.
    pub(super) fn awaits_hello(&self) -> bool {
        self.awaits_hello
    }

    /// Whether the next bytes are part of the handshake.
    pub(super) fn is_handshaking(&self) -> bool {
        self.connection.is_handshaking()
    }

    /// The verified certificate of the client, once, when the handshake is complete.
    pub(super) fn take_client_certificate(&mut self) -> Option<ClientCertificate> {
        if self.has_reported_client || self.is_handshaking() {
            return None;
        }
        self.has_reported_client = true;
        self.config.current().clients?.describe(self.connection.peer_certificates()?)
    }

    /// Whether the certificate of the client, or one above it, was revoked after the connection was opened.
    pub(super) fn is_revoked(&self) -> bool {
        if self.config.changes() == self.revision {
            return false;
        }
        let Some(clients) = self.config.current().clients else { return false };
        match self.connection.peer_certificates() {
            Some(chain) => clients.is_revoked(chain),
            // The handshake would end by the old lists.
            None => clients.revoked.len() + clients.lists.len() > 0 && self.connection.is_handshaking(),
        }
    }

    /// Received bytes that must stand before the next ones.
    pub(super) fn incomplete(&self) -> &[u8] {
        &self.incomplete
    }

    /// Decrypts `received`, which begins with [`Tls::incomplete`]. Calls `plain` for the payload of each record, and
    /// appends what has to be sent to `out`.
    ///
    /// # Errors
    /// [`TransportError`] if the client closed the connection or broke the protocol. `out` then ends with an alert.
    pub(super) fn decode(
        &mut self,
        received: &mut [u8],
        mut plain: impl FnMut(&[u8]),
        out: &mut Vec<u8>,
    ) -> Result<(), TransportError> {
        if self.has_failed {
            return Err(TransportError::Closed);
        }
        if self.awaits_hello {
            let Poll::Ready(limit) = client_hello::record_bytes_max(received) else {
                return self.keep(received);
            };
            self.awaits_hello = false;
            if let Some(bytes) = limit {
                let mut config = ServerConfig::clone(&self.config.server());
                limit_records(&mut config, bytes);
                self.connection = UnbufferedServerConnection::new(Arc::new(config))?;
            }
        }
        let mut used = 0;
        loop {
            let UnbufferedStatus { mut discard, state } =
                self.connection.process_tls_records(&mut received[used..]);
            match state {
                Ok(ConnectionState::ReadTraffic(mut records)) => {
                    while let Some(record) = records.next_record() {
                        let record = record?;
                        discard += record.discard;
                        plain(record.payload);
                    }
                }
                Ok(ConnectionState::EncodeTlsData(message)) => append(message, out),
                // The caller sends all of `out`.
                Ok(ConnectionState::TransmitTlsData(sent)) => sent.done(),
                Ok(ConnectionState::BlockedHandshake | ConnectionState::WriteTraffic(_)) => {
                    used += discard;
                    break;
                }
                // Later bytes are ignored, as by rustls.
                Ok(ConnectionState::PeerClosed | ConnectionState::Closed) => {
                    return Err(TransportError::Closed);
                }
                // Early data is never accepted.
                Ok(_) => return Err(self.fail(TransportError::Closed)),
                Err(error) => {
                    self.take_alert(&mut received[used + discard..], out);
                    return Err(self.fail(error.into()));
                }
            }
            used += discard;
        }
        self.keep(&received[used..])
    }

    /// Keeps bytes until the rest of their record or message has come.
    fn keep(&mut self, rest: &[u8]) -> Result<(), TransportError> {
        if rest.len() > INCOMPLETE_BYTES_MAX {
            return Err(self.fail(TransportError::TooLong));
        }
        self.incomplete = rest.to_vec();
        Ok(())
    }

    /// Appends the alert that tells the client what went wrong.
    fn take_alert(&mut self, rest: &mut [u8], out: &mut Vec<u8>) {
        while self.connection.wants_write()
            && let Ok(ConnectionState::EncodeTlsData(message)) =
                self.connection.process_tls_records(rest).state
        {
            append(message, out);
        }
    }

    fn fail(&mut self, error: TransportError) -> TransportError {
        self.has_failed = true;
        self.incomplete = Vec::new();
        error
    }

    /// Encrypts `plain`, and appends it to `out`.
    ///
    /// # Errors
    /// [`TransportError::Tls`] if the connection cannot send any more.
    pub(super) fn encode(&mut self, plain: &[u8], out: &mut Vec<u8>) -> Result<(), TransportError> {
        let records = plain.len().div_ceil(RECORD_BYTES_MAX);
        let room = plain.len() + records * RECORD_OVERHEAD;
        self.write(room, out, |traffic, out| traffic.encrypt(plain, out))
    }

    /// Appends the message after which nothing is sent any more.
    pub(super) fn finish(&mut self, out: &mut Vec<u8>) {
        // Before the end of the handshake the client could not read it.
        let _ = self.write(RECORD_OVERHEAD + 2, out, |traffic, out| traffic.queue_close_notify(out));
    }

    fn write(
        &mut self,
        mut room: usize,
        out: &mut Vec<u8>,
        write: impl Fn(&mut WriteTraffic<'_, ServerSide>, &mut [u8]) -> Result<usize, EncryptError>,
    ) -> Result<(), TransportError> {
        if self.has_failed || self.awaits_hello {
            return Err(TransportError::Closed);
        }
        loop {
            match self.connection.process_tls_records(&mut self.incomplete).state? {
                ConnectionState::WriteTraffic(mut traffic) => {
                    let start = out.len();
                    loop {
                        out.resize(start + room, 0);
                        match write(&mut traffic, &mut out[start..]) {
                            Ok(written) => {
                                out.truncate(start + written);
                                return Ok(());
                            }
                            // Other messages wait to be sent as well, such as a change of keys.
                            Err(EncryptError::InsufficientSize(more)) => room = more.required_size,
                            Err(EncryptError::EncryptExhausted) => {
                                out.truncate(start);
                                return Err(TransportError::Closed);
                            }
                        }
                    }
                }
                ConnectionState::EncodeTlsData(message) => append(message, out),
                ConnectionState::TransmitTlsData(sent) => sent.done(),
                _ => return Err(TransportError::Closed),
            }
        }
    }
}

/// Lets no record have more than `bytes`, of 64 to 16,384, with its header and its encryption.
pub fn limit_records(config: &mut ServerConfig, bytes: usize) {
    // rustls counts only the five bytes of the header.
    let size = bytes - RECORD_OVERHEAD + 5;
    config.max_fragment_size = Some(config.max_fragment_size.map_or(size, |other| other.min(size)));
}

type ServerSide = rustls::server::ServerConnectionData;

fn append(mut message: EncodeTlsData<'_, ServerSide>, out: &mut Vec<u8>) {
    let start = out.len();
    if let Err(EncodeError::InsufficientSize(needed)) = message.encode(&mut []) {
        out.resize(start + needed.required_size, 0);
        // The buffer has the size that rustls requested.
        let _ = message.encode(&mut out[start..]);
    }
}
