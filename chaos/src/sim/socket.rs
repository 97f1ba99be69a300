//! A simulated socket between a client and a worker, with the bytes on their way in both directions.

use std::net::{IpAddr, Ipv4Addr};

use holdfast_node_channel::ConnectionKey;

/// Size of the buffer to the client, in bytes.
const TO_CLIENT_BYTES_MAX: usize = 4_096;

/// A socket.
pub(super) struct Socket {
    /// Index of the client.
    pub(super) client: usize,
    /// Client identifier in its CONNECT.
    pub(super) client_id: String,
    /// Index of the node.
    pub(super) host: usize,
    pub(super) worker: usize,
    /// Number of its listener.
    pub(super) listener: u16,
    /// Address of the client.
    pub(super) address: IpAddr,
    /// Key of the connection at the worker, while the worker has it.
    pub(super) key: Option<ConnectionKey>,
    /// Bytes to the worker.
    pub(super) to_worker: Vec<u8>,
    /// Bytes to the client.
    pub(super) to_client: Vec<u8>,
    /// Whether the worker has accepted the connection.
    pub(super) accepted: bool,
    /// Whether the client has left the connection.
    pub(super) abandoned: bool,
    /// Whether the worker reads the end of the stream after `to_worker`.
    pub(super) ended: bool,
    /// Whether the worker served the connection at the last look.
    pub(super) open: bool,
}

impl Socket {
    pub(super) fn new(client: usize, client_id: &str, (host, worker): (usize, usize)) -> Socket {
        let client_id = client_id.to_owned();
        let (to_worker, to_client) = (Vec::new(), Vec::new());
        Socket {
            client,
            client_id,
            host,
            worker,
            listener: 0,
            address: Ipv4Addr::LOCALHOST.into(),
            key: None,
            to_worker,
            to_client,
            accepted: false,
            abandoned: false,
            ended: false,
            open: false,
        }
    }

    /// Free space in the buffer to the client. Nobody reads that of an abandoned socket, so it fills up.
    pub(super) fn room(&self) -> usize {
        TO_CLIENT_BYTES_MAX.saturating_sub(self.to_client.len())
    }

    /// Whether the worker has removed the connection and the client has read everything.
    pub(super) fn is_finished(&self) -> bool {
        self.accepted && self.key.is_none() && self.to_client.is_empty()
    }
}
