//! Opens the connections of a worker, and closes them for reasons that only their sockets show.

use std::time::Duration;

use holdfast_codec::ReasonCode;
use holdfast_node_access::logins::ProviderReason;
use holdfast_node_channel::{Accepted, ConnectionKey};
use holdfast_node_context::close::Close;
use holdfast_node_transport::TransportLayers;
use mio::net::TcpStream;

use crate::poller::Source;
use crate::sockets::Socket;
use crate::{Driver, reasons};

impl Driver {
    pub(crate) fn accept(&mut self, accepted: Accepted) {
        let Accepted { stream, peer, permit, listener, place } = accepted;
        let transport = &self.channels.transports[usize::from(listener)];
        let layers = match TransportLayers::new(transport, peer) {
            Ok(layers) => layers,
            Err(error) => return tracing::debug!(%peer, %error, "a connection failed before it was served"),
        };
        let key = self.worker.accept(peer);
        tracing::trace!(%peer, listener, "accepted a connection");
        if let Some(conn) = self.worker.conn(key) {
            conn.peer.set_listener(listener, transport.clients.clone());
        }
        let mut stream = TcpStream::from_std(stream);
        if let Err(error) = self.poller.watch(&mut stream, Source::Connection(key.slot)) {
            tracing::debug!(%peer, %error, "a connection failed before it was served");
            return self.worker.remove(key);
        }
        self.sockets.insert(Socket::new(key, stream, permit, listener, layers, place));
        self.listeners[usize::from(listener)].increment(1.0);
        self.close_if_evicted(key);
    }

    /// Removes a connection. Returns its socket, which closes when it is dropped.
    pub(crate) fn remove(&mut self, key: ConnectionKey) -> Option<Socket> {
        self.worker.remove(key);
        self.input_budget.release(key);
        self.note_work();
        let socket = self.sockets.remove(key)?;
        self.listeners[usize::from(socket.listener)].decrement(1.0);
        Some(socket)
    }

    /// Removes a connection whose client may still be sending.
    pub(crate) fn remove_and_linger(&mut self, key: ConnectionKey) {
        let Some(Socket { stream, permit, .. }) = self.remove(key) else { return };
        let now = Duration::from_millis(self.worker.now.monotonic);
        self.lingering.add(stream, permit, now, &self.poller, &self.evictions);
    }

    /// Closes the sockets without CONNECT whose place newer ones need.
    pub(crate) fn close_evicted(&mut self) {
        for source in self.evictions.take_notices() {
            match source {
                Source::Connection(slot) => {
                    self.sockets.key_at(slot).into_iter().for_each(|key| self.close_if_evicted(key));
                }
                Source::Lingering(at) => self.lingering.close_if_evicted(at, &self.evictions),
            }
        }
    }

    fn close_if_evicted(&mut self, key: ConnectionKey) {
        let Some(socket) = self.sockets.get_mut(key) else { return };
        if self.worker.conn(key).is_some_and(|conn| conn.has_connected()) {
            socket.permit.identified();
        } else if self.evictions.is_evicted(&mut socket.permit, Source::Connection(key.slot)) {
            self.worker.count_evicted(key);
            self.remove(key);
        }
    }

    pub(crate) fn resume_large_packets(&mut self) {
        // It follows the memory limit.
        self.input_budget.set_bytes(self.worker.settings().unfinished_bytes_max);
        for key in self.worker.resumed() {
            self.input_budget.release(*key);
        }
        while let Some(key) = self.input_budget.next_admitted(self.worker.now.monotonic) {
            self.sockets.schedule(key);
        }
    }

    /// Closes connections whose unfinished packet holds up those of others, unless this node is the slow one.
    pub(crate) fn close_stalled_senders(&mut self) {
        for key in self.input_budget.stalled(self.worker.now.monotonic) {
            let Some(conn) = self.worker.conn(key) else { continue };
            if conn.output_blocked() || conn.awaits_rest() && !self.sockets.has_unread(key) {
                let reason = "it sends a large packet too slowly, and other clients need the buffer space (mqtt.incoming_node_bytes)";
                let close = Close::ByBroker(ReasonCode::QuotaExceeded);
                self.worker.close_because(
                    key,
                    close,
                    ProviderReason::limit("mqtt.incoming_node_bytes", reason),
                );
            }
        }
    }

    /// Closes connections whose client certificate has been revoked since they were opened.
    pub(crate) fn close_revoked(&mut self) {
        for key in self.revocation.step(&self.channels.transports, &self.sockets) {
            let reason = reasons::revoked();
            self.worker.close_because(key, Close::ByBroker(ReasonCode::NotAuthorized), reason);
        }
    }
}
