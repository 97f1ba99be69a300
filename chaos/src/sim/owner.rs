//! Owners of the client ids, as the nodes see them. Each node serves one connection per client id. A connection that
//! has lost its session to another node must end with the lease of its node at the latest, also if the node does not
//! hear of the takeover.

use std::collections::BTreeMap;
use std::time::Duration;

use super::recorder::Recorder;
use holdfast_chaos_checkers::history::EventKind;

/// Additional time after the lease, in microseconds, because threads have to be scheduled.
const GRACE_MICROS: u64 = 3_000_000;

/// A connection that is served.
#[derive(Clone, Copy)]
pub(super) struct Owner {
    pub(super) host: usize,
    pub(super) connection: u64,
    /// Epoch of the session; each new owner has a higher one.
    pub(super) epoch: u64,
}

#[derive(Default)]
pub(super) struct Owners {
    owners: BTreeMap<String, Owner>,
    /// Connections that have lost their session to another node: index of their node, and time of the loss.
    stale: BTreeMap<u64, (usize, u64)>,
}

impl Owners {
    /// A node began to serve a connection.
    pub(super) fn opened(&mut self, client: &str, new: Owner, to: &mut Recorder) {
        let client = client.to_owned();
        match self.owners.get(&client).filter(|owner| owner.host != new.host) {
            // The new connection has lost its session already, to a node that has applied more than its own.
            Some(owner) if owner.epoch > new.epoch => {
                self.stale.insert(new.connection, (new.host, to.now()));
                return;
            }
            Some(older) => {
                self.stale.insert(older.connection, (older.host, to.now()));
                to.record(EventKind::Closed { client: client.clone(), connection: older.connection });
            }
            None => {}
        }
        self.owners.insert(client.clone(), new);
        to.record(EventKind::Opened { client, connection: new.connection });
    }

    /// A node no longer serves a connection.
    pub(super) fn closed(&mut self, client: &str, connection: u64, to: &mut Recorder) {
        if self.stale.remove(&connection).is_none() {
            self.owners.retain(|name, owner| name != client || owner.connection != connection);
            to.record(EventKind::Closed { client: client.to_owned(), connection });
        }
    }

    /// A node was frozen: the time of its connections begins again.
    pub(super) fn extend(&mut self, host: usize, now: u64) {
        self.stale.values_mut().filter(|(at, _)| *at == host).for_each(|(_, since)| *since = now);
    }

    /// Records connections that should have ended, once each. Nodes that are down or frozen are left out.
    pub(super) fn record_overdue(
        &mut self,
        is_running: impl Fn(usize) -> bool,
        lease_micros: u64,
        to: &mut Recorder,
    ) {
        let now = to.now();
        let late = |host: usize, since: u64| now > since + lease_micros + GRACE_MICROS && is_running(host);
        let overdue = self.stale.extract_if(.., |_, (host, since)| late(*host, *since));
        for (connection, (host, since)) in overdue {
            let since = Duration::from_micros(since);
            to.record(EventKind::Overdue { connection, node: host as u16, since });
        }
    }
}
