//! Settings and MQTT listeners of this node, as the HTTP server uses them.

use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, OnceLock};

use holdfast_codec::Limits;
use holdfast_node_channel::sockets::Permit;
use holdfast_node_config::{ClientCertificates, Config, NodeDescription, Sources};
use holdfast_node_ingress::MessageLimits;

use super::peer::Peer;
use super::problem::Problem;

/// Opens a connection to a worker for a client with this address. The error is a reason for the client.
pub type ConnectToWorker = Box<dyn Fn(SocketAddr) -> Result<WorkerConnection, &'static str> + Send + Sync>;

/// A node whose listeners are open.
pub struct LocalNode {
    /// Its settings.
    pub config: Config,
    /// Its settings and listeners for operators.
    pub description: NodeDescription,
    /// Opens a connection for a client of the HTTP port.
    pub connect: ConnectToWorker,
    /// Reads settings and their files, and describes each mistake with which a node would not start.
    pub find_mistakes: fn(&Sources) -> Vec<String>,
}

/// Holds the [`LocalNode`] from when its listeners are open. The HTTP server starts earlier.
#[derive(Clone, Default)]
pub struct LocalNodeCell(Arc<OnceLock<LocalNode>>);

impl LocalNodeCell {
    /// Stores the node. Only the first call counts.
    pub fn set(&self, node: LocalNode) {
        self.0.get_or_init(|| node);
    }

    /// The node.
    ///
    /// # Errors
    /// [`Problem`] with status 503 before its listeners are open.
    pub(crate) fn get(&self) -> Result<&LocalNode, Problem> {
        self.0.get().ok_or_else(|| Problem::unavailable("this node is not serving yet; try another node"))
    }
}

/// A connection to a worker, which expects MQTT over WebSocket on it.
pub struct WorkerConnection {
    /// The socket, which does not block.
    pub stream: UnixStream,
    /// Permits that count the connection and its sockets. Drop them after the sockets.
    pub permits: Vec<Permit>,
}

impl LocalNode {
    /// Whether some listener with the rules of the node accepts a client with this address and without a certificate.
    pub(crate) fn is_open_to(&self, peer: Peer) -> bool {
        self.config.listeners.mqtt.iter().any(|listener| {
            let clients = listener.tls.as_ref().map(|tls| &tls.clients);
            !matches!(clients, Some(ClientCertificates::Required { .. }))
                && listener.proxy_from.is_empty()
                && listener.socket.is_none()
                && !listener.kind.is_kafka()
                && listener.access.is_empty()
                && (peer.is_local() || !listener.address.ip().is_loopback())
        })
    }
}

/// The limits of a node with these settings for new messages.
pub fn message_limits(Config { mqtt, .. }: &Config) -> MessageLimits {
    let packet = Limits {
        packet_bytes_max: mqtt.packet_bytes_max,
        client_id_bytes_max: u16::try_from(mqtt.client_id_bytes_max).unwrap_or(u16::MAX),
        topic_levels_max: u16::try_from(mqtt.topic_levels_max).unwrap_or(u16::MAX),
        ..Limits::default()
    };
    MessageLimits {
        packet,
        payload_bytes_max: mqtt.payload_bytes_max,
        retained_available: mqtt.retained_available,
        allow_control_characters: mqtt.allow_control_characters,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_on_loopback_is_not_open_to_other_machines() {
        let is_open = |bound: &str, peer: &str| {
            let flags = vec![("--mqtt", bound.to_owned()), ("--allow-anonymous", "true".to_owned())];
            let config = Config::load(&Sources { flags, ..Sources::default() }).expect("valid settings");
            let connect = Box::new(|_| Err("not used"));
            let node = LocalNode {
                config,
                description: NodeDescription::default(),
                connect,
                find_mistakes: |_| Vec::new(),
            };
            node.is_open_to(Peer { address: peer.parse().expect("an address"), is_secure: true })
        };
        assert!(is_open("127.0.0.1:1883", "127.0.0.1:9"));
        assert!(is_open("0.0.0.0:1883", "192.0.2.1:9"));
        assert!(!is_open("127.0.0.1:1883", "192.0.2.1:9"));
    }
}
