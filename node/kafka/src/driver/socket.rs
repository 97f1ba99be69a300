//! The socket of one connection: PROXY header, TLS, the lengths of requests, and timeouts.

use std::rc::Rc;

use holdfast_node_access::RefusalCode;
use holdfast_node_channel::Accepted;
use holdfast_node_channel::sockets::Permit;
use holdfast_node_transport::{Buffers, TransportConfig, TransportError, TransportLayers};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::api::{Broker, Connection};
use crate::clients::{Client, ListenerConfig};
use crate::timers::unless;

const REQUEST_BYTES_MAX: usize = 1 << 20;
/// The same before authentication, and the size of one read.
const SMALL_BYTES: usize = 16 << 10;
/// Times after which a connection closes: without authentication, without a request, and when it takes no bytes. Unit: ms.
const LOGIN_TIMEOUT: u64 = 10_000;
const IDLE_TIMEOUT: u64 = 600_000;
const WRITE_TIMEOUT: u64 = 60_000;

/// Where a function returns `None`, the connection ends.
struct Socket {
    broker: Rc<Broker>,
    client: Rc<Client>,
    stream: TcpStream,
    layers: Option<TransportLayers>,
    input: Vec<u8>,
    /// What TLS has still to send.
    output: Vec<u8>,
}

/// The task of a connection. `None`: its socket has failed already.
pub(super) fn serve(
    broker: Rc<Broker>,
    listener: Rc<ListenerConfig>,
    transport: &TransportConfig,
    accepted: Accepted,
) -> Option<impl Future<Output = ()> + use<>> {
    let Accepted { stream, peer, mut permit, .. } = accepted;
    let (stream, layers) = (TcpStream::from_std(stream).ok()?, TransportLayers::new(transport, peer).ok()?);
    let mut connection = Connection::new(Rc::clone(&broker), listener, peer.ip());
    let client = Rc::clone(&connection.client);
    let mut socket =
        Socket { broker, client: Rc::clone(&client), stream, layers, input: Vec::new(), output: Vec::new() };
    Some(async move {
        // The end comes first, so that no further byte is written after it.
        unless(socket.run(&mut connection, &mut permit), client.ended.notified()).await;
        if let Some(layers) = socket.layers.as_mut().filter(|_| socket.output.is_empty()) {
            layers.finish(&mut socket.output);
            // The client may have gone.
            let _ = socket.stream.try_write(&socket.output);
        }
    })
}

impl Socket {
    async fn run(&mut self, connection: &mut Connection, permit: &mut Permit) -> Option<()> {
        let broker = Rc::clone(&self.broker);
        let timers = &broker.context.timers;
        unless(permit.evicted(), self.log_in(connection, timers.now() + LOGIN_TIMEOUT)).await??;
        permit.identified();
        loop {
            let length =
                unless(timers.sleep(IDLE_TIMEOUT), self.receive_request(REQUEST_BYTES_MAX)).await??;
            if length > REQUEST_BYTES_MAX {
                return connection.close_malformed(RefusalCode::Protocol, "a request is larger than 1 MiB");
            }
            self.exchange(connection, length).await?;
        }
    }

    /// Answers requests until the client is admitted.
    async fn log_in(&mut self, connection: &mut Connection, deadline: u64) -> Option<()> {
        let broker = Rc::clone(&self.broker);
        let timers = &broker.context.timers;
        while !self.client.is_admitted() {
            match unless(timers.sleep_until(deadline), self.receive_request(SMALL_BYTES))
                .await
                .filter(|_| timers.now() < deadline)
            {
                Some(None) => return None,
                Some(Some(length @ ..=SMALL_BYTES)) => self.exchange(connection, length).await?,
                // A client without SASL may only have asked for the versions so far.
                _ if connection.admit().await => {}
                Some(_) => {
                    let (code, reason) = oversize_reason(&self.input);
                    return connection.close_malformed(code, reason);
                }
                None => return None,
            }
        }
        Some(())
    }

    /// Waits for a request, and returns its length. One above the limit is not waited for.
    async fn receive_request(&mut self, bytes_max: usize) -> Option<usize> {
        loop {
            let length = self.input.first_chunk().map(|length| u32::from_be_bytes(*length) as usize);
            if length.is_some_and(|length| length > bytes_max || self.input.len() >= 4 + length) {
                return length;
            }
            self.receive().await?;
        }
    }

    /// Answers the first request of the input.
    async fn exchange(&mut self, connection: &mut Connection, length: usize) -> Option<()> {
        let rest = self.input.split_off(4 + length);
        let request = std::mem::replace(&mut self.input, rest);
        let answer = unless(self.closed(), connection.answer(&request[4..])).await??;
        if self.layers.as_ref().is_some_and(TransportLayers::is_revoked) {
            return None;
        }
        let (broker, mut unsent) = (Rc::clone(&self.broker), &*answer);
        let _memory = broker.memory.reserve(answer.len() as u64);
        while !unsent.is_empty() {
            let sent = match &mut self.layers {
                Some(layers) => layers.encode(unsent, &mut Buffers::default(), &mut self.output).ok()?,
                None => write(&broker, &mut self.stream, unsent).await?,
            };
            unsent = &unsent[sent..];
            self.flush().await?;
        }
        (!connection.is_refused).then_some(())
    }

    /// Ends when the client closes the connection during a request, and has sent no further one.
    async fn closed(&mut self) {
        while self.input.is_empty() {
            if self.receive().await.is_none() {
                return;
            }
        }
        std::future::pending().await
    }

    async fn receive(&mut self) -> Option<()> {
        self.flush().await?;
        self.stream.readable().await.ok()?;
        let mut received =
            self.layers.as_ref().map(|layers| layers.incomplete().to_vec()).unwrap_or_default();
        received.reserve_exact(SMALL_BYTES);
        self.stream.read_buf(&mut received).await.ok().filter(|count| *count > 0)?;
        let Some(layers) = &mut self.layers else {
            self.input.extend(received);
            return Some(());
        };
        let decoded = layers.decode(&mut received, &mut self.input, &mut self.output);
        self.client.address.set(layers.peer().ip().to_canonical());
        if let Some(certificate) = layers.take_client_certificate() {
            self.client.certificate.get_or_init(|| certificate.into());
        }
        if let Err(error) = &decoded
            && !matches!(error, TransportError::Closed)
        {
            let code = if matches!(error, TransportError::Tls(_)) {
                RefusalCode::Tls
            } else {
                RefusalCode::WrongListener
            };
            self.client.report(code, error.to_string());
            self.flush().await?;
        }
        decoded.ok()
    }

    async fn flush(&mut self) -> Option<()> {
        while !self.output.is_empty() {
            let sent = write(&self.broker, &mut self.stream, &self.output).await?;
            self.output.drain(..sent);
        }
        Some(())
    }
}

async fn write(broker: &Broker, stream: &mut TcpStream, bytes: &[u8]) -> Option<usize> {
    unless(broker.context.timers.sleep(WRITE_TIMEOUT), stream.write(bytes))
        .await?
        .ok()
        .filter(|sent| *sent > 0)
}

/// Other protocols look like a very long request.
fn oversize_reason(input: &[u8]) -> (RefusalCode, &'static str) {
    let reason = match input {
        [22, 3, ..] => "it speaks TLS, and the listener does not (listeners.kafkas)",
        [0x10, ..] => "it speaks MQTT, and the listener is for Kafka clients",
        _ if input.starts_with(b"PROXY ") || input.starts_with(b"\r\n\r\n\0") => {
            "it sends a PROXY header (listener.*.proxy_from)"
        }
        _ => return (RefusalCode::Protocol, "a request before authentication is larger than 16 KiB"),
    };
    (RefusalCode::WrongListener, reason)
}
