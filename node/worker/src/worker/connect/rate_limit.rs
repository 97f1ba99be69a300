//! The limit on connects with one client id. Beyond it, a client that ends its connections with DISCONNECT waits for its CONNACK.
//! Any other is refused, because it probably shares its id with another client.

use holdfast_node_base::metrics::Limited;
use holdfast_node_channel::{ConnectionKey, Request};
use holdfast_node_context::environment::Environment;
use holdfast_node_state::session::op::Attach;

use crate::worker::connection::conn::{PendingConnack, Phase};
use crate::worker::connection::connections::Connections;
use crate::worker::connection::delivery_cutoff::DeliveryCutoff;

/// Counts the CONNECT of an authenticated client, and returns how long it has to wait, ms. `None`: it is refused.
pub(crate) fn reserve(env: &mut Environment, pending: &PendingConnack, attach: &Attach) -> Option<u64> {
    // An assigned id is new, unless the listener has replaced it by a name.
    let is_replaced = pending
        .access
        .as_ref()
        .is_some_and(|access| *access.sent_client_id() != access.principal().client_id);
    if pending.assigned && !is_replaced {
        return Some(0);
    }
    let limits = env.context.shared.limits();
    let subject = pending.access.as_ref().map(|access| access.subject());
    let is_orderly = limits.take_orderly_connect(subject.as_deref(), &attach.client_id);
    // The other half of the time is for authentication and commit.
    let wait_max = if is_orderly { env.settings.connect_timeout_ms / 2 } else { 0 };
    // Each user has a limit of its own, so that none can use up that of another.
    let name = format!("{}\0{}", attach.username, attach.client_id);
    let wait = limits.reserve_client_id(&name, env.now.monotonic, wait_max);
    if wait != Some(0) {
        env.counters.limited(Limited::ConnectsClientId);
    }
    wait
}

/// Notes the DISCONNECT of a client.
pub(crate) fn note_disconnect(conns: &mut Connections, key: ConnectionKey) {
    let session = conns.open_session(key);
    let subject = session.client.subject();
    let client_id = session.client_id.clone();
    conns.env.context.shared.limits().note_disconnect(subject.as_deref(), &client_id);
}

/// Accepted CONNECTs that the hub does not know yet. There is at most one for each connection.
#[derive(Debug, Default)]
pub(crate) struct DelayedConnects(Vec<DelayedConnect>);

#[derive(Debug)]
struct DelayedConnect {
    key: ConnectionKey,
    request: Request,
    /// Monotonic time, ms.
    due: u64,
}

impl DelayedConnects {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Gives the hub the request that commits a CONNECT, at once or after a wait.
    pub(crate) fn send_after(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        request: Request,
        wait_ms: u64,
    ) {
        if wait_ms == 0 {
            send(conns, key, request);
        } else {
            self.0.push(DelayedConnect { key, request, due: conns.env.now.monotonic + wait_ms });
        }
    }

    /// Sends the requests whose wait is over.
    pub(crate) fn send_due(&mut self, conns: &mut Connections) {
        let now = conns.env.now.monotonic;
        for delayed in self.0.extract_if(.., |delayed| delayed.due <= now) {
            send(conns, delayed.key, delayed.request);
        }
    }
}

fn send(conns: &mut Connections, key: ConnectionKey, request: Request) {
    let cutoff = DeliveryCutoff::now(conns.env.now);
    // A connection that was closed while it waited must take no session over.
    if let Some(conn) = conns.get(key).filter(|conn| matches!(conn.phase, Phase::Connecting(_))) {
        conn.qos0_cutoff = cutoff;
        conns.env.out.requests.push(request);
    }
}
