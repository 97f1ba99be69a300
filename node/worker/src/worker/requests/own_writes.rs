//! A client that publishes a retained message and subscribes at once gets that message, as from a broker without a disk.

use holdfast_node_channel::{ConnectionKey, Request};

use crate::worker::connection::connections::Connections;

/// Time after which a SUBSCRIBE goes on all the same: the publish may wait for a partition without a leader. Unit: ms.
const WAIT_MAX: u64 = 1_000;

/// Requests for barriers that wait for earlier publishes of their connections, in order.
#[derive(Debug, Default)]
pub(crate) struct HeldBarriers(Vec<HeldBarrier>);

#[derive(Debug)]
struct HeldBarrier {
    connection: ConnectionKey,
    /// Monotonic, ms.
    until: u64,
    request: Request,
}

impl HeldBarriers {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Sends a request to the hub, now or later.
    pub(super) fn request(&mut self, conns: &mut Connections, connection: ConnectionKey, request: Request) {
        let session = conns.open_session(connection);
        if session.inbound.is_retaining() || session.requests.unstarted > 1 && !self.0.is_empty() {
            self.0.push(HeldBarrier { connection, until: conns.env.now.monotonic + WAIT_MAX, request });
        } else {
            conns.env.out.requests.push(request);
        }
    }

    /// End of turn: sends those that wait no longer.
    pub(crate) fn send_due(&mut self, conns: &mut Connections) {
        for held in std::mem::take(&mut self.0) {
            match conns.session(held.connection).map(|session| session.inbound.is_retaining()) {
                Some(true) if conns.env.now.monotonic < held.until => self.0.push(held),
                Some(_) => conns.env.out.requests.push(held.request),
                None => {}
            }
        }
    }
}
