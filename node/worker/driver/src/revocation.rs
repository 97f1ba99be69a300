//! Which connections are open with a client certificate that has been revoked since.

use holdfast_node_channel::ConnectionKey;
use holdfast_node_transport::TransportConfig;

use crate::sockets::Sockets;

/// Connections that are looked at in one step, which takes up to two milliseconds.
const CONNECTIONS_MAX: usize = 1_024;

/// Walks over all connections after certificates have changed.
#[derive(Default)]
pub(crate) struct RevocationCheck {
    /// Changes of the certificates of all listeners up to the last walk.
    changes: u64,
    /// Where the walk goes on. `None`: it is over.
    next: Option<usize>,
}

impl RevocationCheck {
    /// Looks at the next connections, and returns those that have to be closed.
    pub(crate) fn step(&mut self, transports: &[TransportConfig], sockets: &Sockets) -> Vec<ConnectionKey> {
        let changes = transports.iter().filter_map(|transport| Some(transport.tls.as_ref()?.changes())).sum();
        if changes != self.changes {
            (self.changes, self.next) = (changes, Some(0));
        }
        let Some(start) = self.next else { return Vec::new() };
        let end = start + CONNECTIONS_MAX;
        self.next = (end < sockets.slot_bound()).then_some(end);
        let some = (start..end).filter_map(|slot| sockets.at(slot as u32));
        some.filter(|socket| socket.is_revoked()).map(|socket| socket.key).collect()
    }
}
