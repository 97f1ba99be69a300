//! A PUBLISH waits while its client joins a shared subscription. Otherwise QoS 0 would reach the dispatcher before the member.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_node_channel::ConnectionKey;

use crate::worker::connection::connections::Connections;

/// Time after which the client publishes all the same: the group of the dispatcher may have no leader. Unit: ms.
const WAIT_MAX: u64 = 3_000;

/// What the publishes of a connection wait for.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Join {
    /// The answer to the SUBSCRIBE with this number.
    Subscribe(u64),
    /// The dispatcher of a shared subscription that a resumed session has.
    Resumed(Arc<str>),
}

/// The joins that hold up publishes, each with the monotonic time at which that ends, ms.
#[derive(Debug, Default)]
pub(crate) struct PendingJoins(BTreeMap<(ConnectionKey, Join), u64>);

impl PendingJoins {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn insert(&mut self, conns: &mut Connections, key: ConnectionKey, join: Join) {
        if self.0.insert((key, join), conns.env.now.monotonic + WAIT_MAX).is_none() {
            conns.open_session(key).requests.joining += 1;
        }
    }

    /// The subscriptions of a resumed session are in place, and it joins the shared ones again.
    pub(crate) fn insert_resumed(&mut self, conns: &mut Connections, key: ConnectionKey) {
        let Some(session) = conns.session(key) else { return };
        let shares: Vec<_> = session
            .subscriptions
            .iter()
            .flatten()
            .filter(|subscription| subscription.is_shared() && session.client.may_subscribe(subscription))
            .map(|subscription| Arc::clone(&subscription.filter))
            .collect();
        for share in shares {
            self.insert(conns, key, Join::Resumed(share));
        }
    }

    pub(super) fn remove(&mut self, conns: &mut Connections, key: ConnectionKey, join: Join) {
        if self.0.remove(&(key, join)).is_some() {
            resume_publishes(conns, key);
        }
    }

    /// Ends the waits that have taken too long, also those of connections that have ended.
    pub(crate) fn remove_overdue(&mut self, conns: &mut Connections) {
        let now = conns.env.now.monotonic;
        for ((key, _), _) in self.0.extract_if(.., |_, until| *until <= now) {
            resume_publishes(conns, key);
        }
    }
}

fn resume_publishes(conns: &mut Connections, key: ConnectionKey) {
    if let Some(session) = conns.session(key) {
        session.requests.joining -= 1;
        conns.resume_reading(key);
    }
}
