//! An overload of connects: how many the hub can take, and clients that give up before their CONNACK.
//!
//! Nothing more is spent on those, and the operator is told what they have waited for.

use holdfast_node_access::logins::ProviderReason;
use holdfast_node_api::answer::ScarceResource;
use holdfast_node_base::metrics::Connect;
use holdfast_node_channel::ConnectionKey;

use super::reports::refusals;
use super::{Close, Conn, Phase, Worker};

impl Worker {
    /// Number of further CONNECTs that the hub can take now.
    pub fn connect_room(&self) -> usize {
        self.connect_window.room(self.now.monotonic)
    }

    /// Lets the window of CONNECTs follow what this node is short of.
    pub(super) fn follow_bottlenecks(&mut self) {
        let bottlenecks = self.context().shared.bottlenecks();
        self.connect_window.is_disk_slow = bottlenecks.iter().any(|one| one.resource == ScarceResource::Disk);
    }

    /// The connections that have no session yet.
    pub fn unopened(&self) -> impl Iterator<Item = (ConnectionKey, &Conn)> {
        self.conns.unopened()
    }

    /// Closes a connection whose client has left before anything of it was read.
    pub fn close_abandoned(&mut self, key: ConnectionKey) {
        if self.conns.get(key).is_some_and(|conn| conn.awaits_connect()) {
            self.count_abandoned(key, "it gave up before this node had time to answer it");
            self.close(key, Close::Lost);
        }
    }

    /// Takes back the CONNECT of a client that has hung up, and has sent nothing behind it.
    pub(super) fn withdraw_if_hung_up(&mut self, key: ConnectionKey) {
        let Some(conn) = self.conns.get(key).filter(|conn| conn.peer.has_hung_up) else { return };
        let Some(since) = conn.awaits_connack_since().filter(|_| conn.input.is_empty()) else { return };
        let reason = if matches!(conn.phase, Phase::Connecting(_)) {
            self.closing.release(&mut self.conns.env, key, None);
            "it gave up while the cluster stored its session"
        } else {
            "it gave up while it waited for its authentication"
        };
        self.conns.env.context.shared.connect_waits.note_left(since, self.now.monotonic);
        self.count_abandoned(key, reason);
    }

    fn count_abandoned(&mut self, key: ConnectionKey, reason: &str) {
        self.conns.env.counters.connect(Connect::Abandoned);
        refusals::report(&mut self.conns, key, None, vec![ProviderReason::busy(reason)]);
    }
}
