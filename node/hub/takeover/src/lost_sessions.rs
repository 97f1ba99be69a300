//! Connections of this node that have lost their session.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_node_base::message::low_epoch;
use holdfast_node_state::session::op::{Detach, Kind, OwnerReleased};
use holdfast_node_state::session::record::{Owner, Window};

use super::context::{Action, Context, Route};
use crate::message::{MessageKind, SessionLost};

/// Time for which a release is remembered after the last notice of the leader.
const KEEP_RELEASED: Duration = Duration::from_secs(2);

/// Connections that have lost their session, until the leader knows of their end.
#[derive(Debug, Default)]
pub(super) struct LostSessions {
    connections: BTreeMap<Owner, LostSession>,
    dropped: BTreeSet<(u64, u32)>,
    next_cleanup: Duration,
}

#[derive(Debug)]
struct LostSession {
    /// The end of the connection. It has the window after the release.
    detach: Detach,
    is_released: bool,
    /// Way on which the last notice came.
    leader: Route,
    notified_at: Duration,
}

impl LostSessions {
    /// Publisher and epoch of the connections that lost their session under an earlier producer epoch. Their next owner
    /// may have been answered, so their records must not be proposed again.
    pub(super) fn dropped(&self) -> &BTreeSet<(u64, u32)> {
        &self.dropped
    }

    /// Handles the notice of a leader.
    pub(super) fn notified(&mut self, notice: SessionLost, leader: Route, cx: &mut Context<'_>) {
        let SessionLost { client_id, previous } = notice;
        let lost = self.connections.entry(previous.owner).or_insert_with(|| {
            cx.actions.push(Action::Close { owner: previous.owner, taken_over: !previous.by_operator });
            let detach = Detach { client_id, epoch: previous.epoch, ..Detach::default() };
            LostSession { detach, is_released: false, leader, notified_at: cx.now }
        });
        (lost.leader, lost.notified_at) = (leader, cx.now);
        if lost.is_released {
            lost.relay_release(cx);
        } else if previous.producer() < cx.own {
            self.dropped.insert(lost.publisher(cx));
        }
    }

    /// A connection has ended, and its publishes are settled.
    pub(super) fn released(&mut self, owner: Owner, window: Option<Window>, cx: &mut Context<'_>) {
        let Some(lost) = self.connections.get_mut(&owner).filter(|lost| !lost.is_released) else { return };
        (lost.is_released, lost.detach.window) = (true, window);
        self.dropped.remove(&lost.publisher(cx));
        // It follows the `Detach` of the worker. A connection that never had its session has none.
        let op = OwnerReleased { client_id: lost.detach.client_id.clone(), epoch: lost.detach.epoch };
        cx.propose(cx.route.session_group(&op.client_id), Kind::OwnerReleased(op));
        lost.relay_release(cx);
    }

    /// Forgets releases for which no leader asks.
    pub(super) fn tick(&mut self, now: Duration) {
        if now >= self.next_cleanup {
            self.next_cleanup = now + KEEP_RELEASED;
            self.connections.retain(|_, lost| !lost.is_released || now < lost.notified_at + KEEP_RELEASED);
        }
    }
}

impl LostSession {
    fn publisher(&self, cx: &Context<'_>) -> (u64, u32) {
        (cx.view.publisher(&self.detach.client_id), low_epoch(self.detach.epoch))
    }

    /// Sends the release to a leader that the proposals of this node do not reach.
    fn relay_release(&self, cx: &mut Context<'_>) {
        if !self.leader.is_direct() {
            cx.send(self.leader, MessageKind::Released(Box::new(self.detach.clone())));
        }
    }
}
