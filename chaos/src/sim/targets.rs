//! The servers that the integrations of all simulated nodes call: listeners and connections in memory.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};

use holdfast_node_integration::connection::server::Server;
use holdfast_node_runner::outbound::SimulatedTargets;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};

/// Bytes that each direction of a connection holds.
const BUFFER_BYTES: usize = 64 << 10;

/// The connections that wait to be accepted, by the host that listens. Any other host refuses them.
#[derive(Debug, Default)]
pub struct Targets(Mutex<BTreeMap<String, VecDeque<DuplexStream>>>);

impl Targets {
    /// Lets a host listen on all its ports.
    pub fn listen(&self, host: &str) {
        self.lock().entry(host.to_owned()).or_default();
    }

    /// Lets a host refuse new connections.
    pub fn refuse(&self, host: &str) {
        self.lock().remove(host);
    }

    /// The oldest connection to a host that waits.
    pub fn accept(&self, host: &str) -> Option<TargetConnection> {
        let stream = self.lock().get_mut(host)?.pop_front()?;
        Some(TargetConnection { stream, input: Vec::new(), output: Vec::new(), has_ended: false })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, VecDeque<DuplexStream>>> {
        self.0.lock().expect("no panic under the lock")
    }
}

impl SimulatedTargets for Targets {
    fn connect(&self, server: &Server) -> io::Result<DuplexStream> {
        let (near, far) = tokio::io::duplex(BUFFER_BYTES);
        self.lock().get_mut(&server.host).ok_or(io::ErrorKind::ConnectionRefused)?.push_back(far);
        Ok(near)
    }
}

/// The target's end of a connection. Dropping it closes the connection.
pub struct TargetConnection {
    stream: DuplexStream,
    /// Bytes that have arrived.
    pub input: Vec<u8>,
    /// Bytes to send.
    pub output: Vec<u8>,
    /// Whether the node has closed the connection.
    pub has_ended: bool,
}

impl TargetConnection {
    /// Writes and reads as much as it can.
    pub fn transfer(&mut self) {
        let context = &mut Context::from_waker(Waker::noop());
        if !self.output.is_empty()
            && let Poll::Ready(written) = Pin::new(&mut self.stream).poll_write(context, &self.output)
        {
            // After an error nobody reads the rest.
            self.output.drain(..written.unwrap_or(self.output.len()));
        }
        let mut bytes = [0; 2_048];
        while !self.has_ended {
            let mut read = ReadBuf::new(&mut bytes);
            if Pin::new(&mut self.stream).poll_read(context, &mut read).is_pending() {
                break;
            }
            self.has_ended = read.filled().is_empty();
            self.input.extend_from_slice(read.filled());
        }
    }
}
