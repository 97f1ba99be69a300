//! Commits of the cursors and windows of durable sessions: in batches at an interval, and at the end of the turn where
//! a QoS 2 packet waits for one.
//!
//! A session that is caught up follows its worker's tail vector. Invariant: a tail vector is committed only after every
//! session that has received messages and not finished them has a window of its own committed, and before any session
//! returns to following it.

use super::connections::Connections;
use super::tags;
use super::tail::Tails;
use crate::channel::ConnectionKey;
use crate::routing::Cover;
use crate::session::Session;
use crate::state::session::op::{Kind, Tail, WindowOp};
use crate::state::session::record::Window;

/// Milliseconds between commits of windows that no packet waits for. A crash repeats at most that much QoS 1.
const WINDOW_INTERVAL: u64 = 100;
/// Milliseconds between commits of tail vectors.
const TAIL_INTERVAL: u64 = 500;

/// Commits of cursors and windows.
#[derive(Debug)]
pub(super) struct Cursors {
    /// Number of durable sessions here, by session group.
    durable_sessions: Vec<u32>,
    /// Monotonic time of the last commits of windows, ms.
    windows_committed_at: u64,
    /// Monotonic time of the last commits of tail vectors, ms.
    tails_committed_at: u64,
}

impl Cursors {
    pub(super) fn new(session_groups: u16) -> Self {
        let durable_sessions = vec![0; usize::from(session_groups)];
        Self { durable_sessions, windows_committed_at: 0, tails_committed_at: 0 }
    }

    /// A connection has got a session.
    pub(super) fn session_opened(&mut self, session: &Session) {
        self.durable_sessions[row(session)] += u32::from(session.durable());
    }

    /// The connection of a session ends.
    pub(super) fn session_closed(&mut self, session: &Session) {
        self.durable_sessions[row(session)] -= u32::from(session.durable());
    }

    /// End of turn: commits windows that a packet waits for.
    pub(super) fn commit_urgent(&self, conns: &mut Connections, tails: &Tails) {
        for key in conns.take_urgent_windows() {
            let Some(session) = conns.session(key) else { continue };
            if session.outbound.commit.urgent && !session.outbound.commit.restoring {
                commit_window(conns, tails, key, true);
                // A session that is caught up returns to the tail with the next interval, or its cursor would stand.
                let outbound = &mut conns.open_session(key).outbound;
                outbound.commit.changed = outbound.is_caught_up();
            }
        }
    }

    /// Commits changed windows and tail vectors if their interval has passed.
    pub(super) fn commit_due(&mut self, conns: &mut Connections, tails: &mut Tails) {
        let now = conns.env.now.monotonic;
        if now < self.windows_committed_at + WINDOW_INTERVAL {
            return;
        }
        self.windows_committed_at = now;
        let mut caught_up = Vec::new();
        for key in conns.take_changed_windows() {
            let Some(session) = conns.session(key) else { continue };
            session.outbound.commit.listed = false;
            if !session.outbound.commit.changed || session.outbound.commit.restoring {
                continue;
            }
            if session.outbound.is_caught_up() {
                caught_up.push(key);
            } else {
                commit_window(conns, tails, key, true);
            }
        }
        let all_tails = now >= self.tails_committed_at + TAIL_INTERVAL && tails.take_changed();
        if all_tails {
            self.tails_committed_at = now;
        }
        self.commit_tails(conns, tails, &caught_up, all_tails);
        for key in caught_up {
            let session = conns.open_session(key);
            if session.outbound.commit.follows_tail && !session.outbound.needs_reservation() {
                // It follows the tail as before. Messages that it has received and finished since need no record.
                session.outbound.commit.changed = false;
            } else {
                commit_window(conns, tails, key, false);
            }
        }
    }

    /// Commits tail vectors: with `all` for every group with durable sessions, else for those where a session returns
    /// to following it.
    fn commit_tails(&self, conns: &mut Connections, tails: &Tails, caught_up: &[ConnectionKey], all: bool) {
        let mut wanted: Vec<bool> = self.durable_sessions.iter().map(|count| all && *count > 0).collect();
        for key in caught_up {
            let session = conns.open_session(*key);
            if !session.outbound.commit.follows_tail {
                wanted[row(session)] = true;
            }
        }
        let env = &mut conns.env;
        let groups = env.context.route.all_session_groups();
        for (group, _) in groups.zip(wanted).filter(|(_, wanted)| *wanted) {
            let (node, worker) = (env.context.node, env.context.worker);
            env.send_unanswered_op(group, Kind::Tail(Tail { node, worker, next: tails.all_next() }));
        }
    }
}

fn row(session: &Session) -> usize {
    session.group.get() as usize - 1
}

/// Commits the window of a session; see [`window`].
fn commit_window(conns: &mut Connections, tails: &Tails, key: ConnectionKey, own: bool) {
    let window = window(conns, tails, key, own);
    let session = conns.open_session(key);
    let tag = tags::WINDOW | session.outbound.commit.start(&window);
    let (client_id, epoch, group) = (session.client_id.to_string(), session.epoch, session.group);
    conns.env.send_session_op(key, tag, group, Kind::Window(WindowOp { client_id, epoch, window }));
}

/// Cursor and window of a session as they are now. With `own` they hold positions even if the session is caught up.
fn window(conns: &mut Connections, tails: &Tails, key: ConnectionKey, own: bool) -> Window {
    let route = conns.env.context.route;
    let session = conns.open_session(key);
    let mut read = Vec::new();
    for subscription in session.plain_subscriptions() {
        match route.covers(subscription.plain()) {
            Cover::None => {}
            Cover::All => {
                read = (0..route.partitions()).collect();
                break;
            }
            Cover::One(partition) => read.push(partition.get()),
        }
    }
    read.sort_unstable();
    read.dedup();
    session.outbound.record(read.into_iter(), |partition| tails.next(partition), own)
}

/// The last window of a durable session whose connection ends, with positions of its own. `None` for other sessions,
/// and while the subscriptions of a resumed session are not in place: its committed window is still right.
pub(super) fn last_window(conns: &mut Connections, tails: &Tails, key: ConnectionKey) -> Option<Window> {
    let session = conns.session(key).filter(|session| session.durable())?;
    if session.outbound.commit.restoring {
        return None;
    }
    Some(window(conns, tails, key, true))
}

#[cfg(test)]
mod tests {
    use holdfast_codec::Version;

    use super::*;
    use crate::channel::Request;

    /// Operations that were sent to session groups since the last call.
    fn ops(conns: &mut Connections) -> Vec<Kind> {
        let requests = std::mem::take(&mut conns.env.out.requests).into_iter();
        let ops = requests.filter_map(|request| match request {
            Request::SessionOp { op, .. } | Request::UnansweredSessionOp { op, .. } => Some(*op),
            _ => None,
        });
        ops.collect()
    }

    #[test]
    fn a_tail_vector_is_committed_before_a_session_returns_to_following_it() {
        let (mut conns, mut tails, mut cursors) =
            (Connections::sample(), Tails::new(4, u64::MAX), Cursors::new(1));
        let lagging = conns.add_client("lagging", Version::V5, 60);
        let caught_up = conns.add_client("caught up", Version::V5, 60);
        cursors.session_opened(conns.open_session(lagging));
        cursors.session_opened(conns.open_session(caught_up));
        conns.window_changed(caught_up.slot);
        conns.start_lag(lagging.slot, 0, 0);
        cursors.commit_due(&mut conns, &mut tails);
        let ops = ops(&mut conns);
        let [Kind::Window(first), Kind::Tail(_), Kind::Window(last)] = &ops[..] else { panic!("{ops:?}") };
        assert_eq!((&*first.client_id, first.window.follows_tail), ("lagging", false));
        assert_eq!((&*last.client_id, last.window.follows_tail), ("caught up", true));
    }

    #[test]
    fn a_session_that_still_follows_the_tail_is_not_committed_again() {
        let (mut conns, mut tails, mut cursors) =
            (Connections::sample(), Tails::new(4, u64::MAX), Cursors::new(1));
        let key = conns.add_client("diver", Version::V5, 60);
        for expected in [2, 0] {
            conns.window_changed(key.slot);
            conns.env.now.monotonic += WINDOW_INTERVAL;
            cursors.commit_due(&mut conns, &mut tails);
            assert_eq!(ops(&mut conns).len(), expected);
        }
    }
}
