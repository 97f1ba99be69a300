//! The transport layers of a connection, and encoded bytes that its socket has not accepted.

use holdfast_node_transport::{Buffers, ENCODED_BYTES_MAX, TransportLayers};

use std::io::{self, Write};
use std::net::SocketAddr;

use mio::net::TcpStream;

/// Maximum number of unsent encoded bytes. Beyond it, the connection is not read. Only answers of the layers, such as
/// pongs, can exceed one encoded piece.
const UNSENT_BYTES_MAX: usize = 2 * ENCODED_BYTES_MAX;

/// The layers of a connection, and their unsent bytes.
pub(crate) struct Layered {
    pub(crate) layers: TransportLayers,
    /// Encoded bytes that the socket has not accepted.
    pub(crate) unsent: Vec<u8>,
    /// Whether the client has ended the connection while packets before that end still wait.
    pub(crate) has_ended: bool,
}

impl Layered {
    pub(crate) fn new(layers: TransportLayers) -> Box<Self> {
        Box::new(Self { layers, unsent: Vec::new(), has_ended: false })
    }

    /// Address of the client, if it has ended the connection.
    pub(crate) fn end_of(&self) -> Option<SocketAddr> {
        self.has_ended.then(|| self.layers.peer())
    }

    pub(crate) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Whether the client does not read what is sent to it.
    pub(crate) fn is_blocked(&self) -> bool {
        self.unsent.len() > UNSENT_BYTES_MAX
    }

    /// Sends the unsent bytes, then the first bytes of `plain`. Returns how many bytes of `plain` were accepted.
    ///
    /// # Errors
    /// `WouldBlock` if the socket accepts nothing now. After any other error the caller must close the connection.
    pub(crate) fn try_write(
        &mut self,
        mut socket: &TcpStream,
        plain: &[u8],
        shared: &mut Encoder,
    ) -> io::Result<usize> {
        if self.has_unsent() {
            let sent = socket.write(&self.unsent)?;
            self.unsent.drain(..sent);
            if self.has_unsent() {
                return Ok(0);
            }
            self.unsent = Vec::new();
        }
        if plain.is_empty() {
            return Ok(0);
        }
        let Encoder { buffers, out } = shared;
        out.clear();
        let taken = self.layers.encode(plain, buffers, out).map_err(io::Error::other)?;
        let sent = match socket.write(out) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
            sent => sent?,
        };
        self.unsent.extend_from_slice(&out[sent..]);
        Ok(taken)
    }

    /// Ends all layers. Their last messages are sent if the socket accepts them at once.
    pub(crate) fn finish(&mut self, mut socket: &TcpStream) {
        self.layers.finish(&mut self.unsent);
        // The socket is closed next, so a client that does not read misses them.
        let _ = socket.write(&self.unsent);
    }
}

/// Buffers that the connections of a worker share to encode and decode.
#[derive(Default)]
pub(crate) struct Encoder {
    buffers: Buffers,
    out: Vec<u8>,
}
