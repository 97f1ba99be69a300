//! Connections that have ended, until their publishes are settled.
//!
//! The session group is told of the end only then. So a will is published after the messages of its client, and they
//! cannot overtake the next owner of the session.

use std::collections::HashMap;

use foldhash::fast::RandomState;
use holdfast_node_base::message::PathMasks;
use holdfast_node_channel::{ConnectionKey, DrainId, Released, Request};
use holdfast_node_context::environment::Environment;
use holdfast_node_state::session::op::{Detach, Kind, WindowOp};
use holdfast_node_state::session::record::Window;

use super::connection::connections::Connections;

/// Milliseconds for which waiting packets of a connection may hold up the next owner of its session.
const DRAIN_MAX: u64 = 500;

/// Connections that have ended, and requests to read others to their end.
#[derive(Debug, Default)]
pub(crate) struct ClosingConnections {
    connections: HashMap<ConnectionKey, ClosingConnection, RandomState>,
    drains: Vec<PendingDrain>,
}

/// A connection that has ended, and whose publishes are not settled.
#[derive(Debug)]
struct ClosingConnection {
    /// Number of publishes that are not settled.
    unsettled: usize,
    detach: Detach,
    /// Whether another owner waits until this one has released the session.
    owner_waits: bool,
    /// Requests that are answered when the end is recorded.
    drains: Vec<DrainId>,
    /// The paths that its will depends on.
    paths: PathMasks,
}

/// The end of a connection, and the paths that its will depends on.
#[derive(Debug)]
pub(crate) struct Ending {
    pub(crate) detach: Detach,
    pub(crate) paths: PathMasks,
}

impl From<Detach> for Ending {
    fn from(detach: Detach) -> Self {
        Self { detach, paths: PathMasks::default() }
    }
}

/// A request to read a connection to its end, while packets of it wait.
#[derive(Clone, Copy, Debug)]
struct PendingDrain {
    key: ConnectionKey,
    by: DrainId,
    /// Monotonic time, ms.
    deadline: u64,
}

impl ClosingConnections {
    /// Whether a connection is ending, or is drained for a takeover.
    pub(crate) fn has_open_work(&self) -> bool {
        !self.is_empty() || !self.drains.is_empty()
    }

    /// Whether there is no connection whose publishes are not settled.
    pub(crate) fn is_empty(&self) -> bool {
        self.connections.is_empty()
    }

    /// The node serves under another boot epoch: the end of the boot releases all sessions.
    pub(crate) fn clear(&mut self) {
        self.connections.clear();
    }

    /// A connection with this many unsettled publishes has ended.
    pub(crate) fn begin(
        &mut self,
        env: &mut Environment,
        key: ConnectionKey,
        detach: impl Into<Ending>,
        unsettled: usize,
    ) {
        let Ending { detach, paths } = detach.into();
        if unsettled > 0
            && let Some(window) = detach.window.clone()
        {
            // The session gets no more messages, so it must not follow the tail until then.
            let (client_id, epoch) = (detach.client_id.clone(), detach.epoch);
            let group = env.context.route.session_group(&client_id);
            env.send_unanswered_op(group, Kind::Window(WindowOp { client_id, epoch, window }));
        }
        let closing = ClosingConnection { unsettled, detach, owner_waits: false, paths, drains: Vec::new() };
        if unsettled == 0 {
            finish(env, key, closing);
        } else {
            self.connections.insert(key, closing);
        }
    }

    /// A publish of a connection that has ended is settled.
    pub(crate) fn publish_settled(&mut self, env: &mut Environment, key: ConnectionKey) {
        let Some(closing) = self.connections.get_mut(&key) else { return };
        closing.unsettled -= 1;
        if closing.unsettled == 0
            && let Some(closing) = self.connections.remove(&key)
        {
            finish(env, key, closing);
        }
    }

    /// Another owner waits for the session of a connection that has ended; `window` is its last one. The owner is told
    /// when the publishes of the connection are settled.
    pub(crate) fn release(&mut self, env: &mut Environment, key: ConnectionKey, window: Option<Window>) {
        match self.connections.get_mut(&key) {
            Some(closing) => closing.owner_waits = true,
            None => send_released(env, key, window),
        }
    }

    /// Another connection will own the session, and asks whether all packets of this one were handled.
    pub(crate) fn drain_input(&mut self, conns: &mut Connections, key: ConnectionKey, by: DrainId) {
        if conns.get(key).is_some_and(|conn| conn.has_deferred_input()) {
            // A DISCONNECT may wait for a SUBSCRIBE that has not taken effect.
            let deadline = conns.env.now.monotonic + DRAIN_MAX;
            self.drains.push(PendingDrain { key, by, deadline });
        } else {
            self.input_drained(conns, key, by);
        }
    }

    fn input_drained(&mut self, conns: &mut Connections, key: ConnectionKey, by: DrainId) {
        if let Some(closing) = self.connections.get_mut(&key) {
            closing.drains.push(by);
            return;
        }
        let open = conns.get(key).is_some_and(|conn| !conn.is_closing());
        conns.env.out.requests.push(Request::InputDrained { by, open });
    }

    /// End of turn: answers requests for connections whose packets no longer wait.
    pub(crate) fn answer_drains(&mut self, conns: &mut Connections) {
        for drain in std::mem::take(&mut self.drains) {
            let PendingDrain { key, by, deadline } = drain;
            let in_time = conns.env.now.monotonic < deadline;
            if in_time && conns.get(key).is_some_and(|conn| conn.has_deferred_input()) {
                self.drains.push(drain);
            } else {
                self.input_drained(conns, key, by);
            }
        }
    }
}

fn finish(env: &mut Environment, key: ConnectionKey, closing: ClosingConnection) {
    let ClosingConnection { detach, paths, owner_waits, drains, .. } = closing;
    let window = owner_waits.then(|| detach.window.clone());
    let group = env.context.route.session_group(&detach.client_id);
    if paths.is_empty() {
        env.send_unanswered_op(group, Kind::Detach(detach));
    } else {
        env.out.requests.push(Request::OrderedDetach(Box::new(detach), paths));
    }
    env.out.requests.extend(drains.into_iter().map(|by| Request::InputDrained { by, open: false }));
    if let Some(window) = window {
        send_released(env, key, window);
    }
}

fn send_released(env: &mut Environment, key: ConnectionKey, window: Option<Window>) {
    let owner = env.owner(key);
    env.out.requests.push(Request::Released(Box::new(Released { owner, window })));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_session_group_and_the_next_owner_are_told_when_the_last_publish_is_settled() {
        let mut conns = Connections::sample();
        let mut closing = ClosingConnections::default();
        let key = ConnectionKey { slot: 0, generation: 1 };
        let detach = Detach { client_id: "diver".into(), epoch: 3, ..Detach::default() };
        closing.begin(&mut conns.env, key, detach, 2);
        closing.release(&mut conns.env, key, None);
        closing.drain_input(&mut conns, key, DrainId { node: 2, number: 7 });
        closing.publish_settled(&mut conns.env, key);
        assert!(conns.env.out.requests.is_empty() && !closing.is_empty());
        closing.publish_settled(&mut conns.env, key);
        let requests = std::mem::take(&mut conns.env.out.requests);
        let [Request::UnansweredSessionOp { op, .. }, Request::InputDrained { open, .. }, last] =
            &requests[..]
        else {
            panic!("{requests:?}")
        };
        assert!(matches!(**op, Kind::Detach(_)) && !open && matches!(last, Request::Released(_)));
        assert!(closing.is_empty());
    }
}
