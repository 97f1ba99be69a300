//! Members whose clients have lost the permission for their shared subscription.
//!
//! Such a member takes no more messages, and gives back each one that it has not sent. Its dispatcher keeps it, as one that has
//! unsubscribed, until it holds nothing. So a message that is under way to it is not assigned a second time.
//!
//! Invariant: a message of QoS 2 is given back only when no committed window has its flight. Otherwise the next owner of the
//! session would send what another member has got.

use std::sync::Arc;

use holdfast_node_base::metrics::Dropped;
use holdfast_node_channel::{Assign, ConnectionKey, Departure, ShareHeld, ShareMemberGone};
use holdfast_node_context::awaited::Awaited;
use holdfast_node_context::environment::Environment;
use holdfast_node_session::{Flight, Session, Step};
use holdfast_node_state::session::op::{Kind, WindowOp};
use holdfast_node_state::session::record::Window;

use super::member_side::{ClosedMember, MemberSide, held, is_at_most_once, unsent};
use crate::worker::connection::connections::Connections;
use crate::worker::connection::open::OpenConnection;

/// Time for which the departure of a closed member waits for its last window. Its keys wait as long. Unit: ms.
const COMMIT_WAIT_MAX: u64 = 3_000;

impl MemberSide {
    /// The client of a member has lost the permission, and stays connected. It keeps only its flights of QoS 2.
    pub(crate) fn deny(&self, conns: &mut Connections, key: ConnectionKey, subscription: &Arc<str>) {
        let Some(session) = conns.session(key) else { return };
        for share in self.shards_in_use(key, session, subscription) {
            self.deny_in_shard(conns, key, &share);
        }
    }

    pub(super) fn deny_in_shard(&self, conns: &mut Connections, key: ConnectionKey, share: &Arc<str>) {
        let Some(mut open) = conns.open_at(key.slot) else { return };
        let assigned = std::mem::take(&mut open.session.outbound.waiting_mut().assigned);
        let mut unsent = Vec::new();
        for assign in assigned {
            if assign.share == *share {
                unsent.extend(self.unsent_or_dropped(open.env, &assign));
            } else {
                open.session.outbound.waiting_mut().assigned.push_back(assign);
            }
        }
        unsent.extend(flights_of(open.session, share).filter(|flight| !flight.exactly_once).map(held));
        self.give_back(&mut open, share, unsent);
    }

    /// A message has come for a member that has lost the permission.
    pub(crate) fn give_back_assignment(&self, open: &mut OpenConnection<'_>, assign: &Assign) {
        if let Some(unsent) = self.unsent_or_dropped(open.env, assign) {
            self.give_back(open, &assign.share, vec![unsent]);
        }
    }

    /// Takes a flight out of its session, so that another member gets the message. The member takes no more messages.
    pub(crate) fn give_back_flight(&self, open: &mut OpenConnection<'_>, packet_id: u16) -> Option<Arc<str>> {
        let flight = open.session.outbound.withdraw(packet_id)?;
        let share = flight.share.clone()?;
        self.give_back(open, &share, vec![held(&flight)]);
        open.window_changed();
        open.schedule_catch_up();
        Some(share)
    }

    /// A window without this flight is committed.
    pub(crate) fn return_committed(&mut self, conns: &mut Connections, key: ConnectionKey, packet_id: u16) {
        let Some(mut open) = conns.open_at(key.slot) else { return };
        let Some(share) = self.give_back_flight(&mut open, packet_id) else { return };
        // The permission may be back by now.
        if open.session.may_read_share(&share) {
            self.register_in_shard(conns, key, &share);
        }
    }

    /// An assignment as it is given back. `None`: it is dropped, as QoS 0 may be.
    fn unsent_or_dropped(&self, env: &mut Environment, assign: &Assign) -> Option<ShareHeld> {
        if !is_at_most_once(assign) {
            return unsent(&assign.body);
        }
        // Its key has moved on, and a new dispatcher may have assigned it again.
        let may_return = !assign.is_keyed && self.is_of_known_dispatcher(assign);
        let Some(unsent) = unsent(&assign.body).filter(|_| may_return) else {
            env.counters.dropped(Dropped::NotAuthorized);
            return None;
        };
        Some(ShareHeld { is_at_most_once: true, ..unsent })
    }

    fn give_back(&self, open: &mut OpenConnection<'_>, share: &str, unsent: Vec<ShareHeld>) {
        let gone = ShareMemberGone { unsent, ..denied(open, share, Departure::Unsubscribed) };
        self.send_gone(open.env, gone);
    }

    /// A connection is closed for its permissions. Its client may never return, so its session keeps only what was sent.
    pub(super) fn leave_denied(&mut self, conns: &mut Connections, key: ConnectionKey, share: &Arc<str>) {
        self.deny_in_shard(conns, key, share);
        let Some(open) = conns.open_at(key.slot) else { return };
        let flights = || flights_of(open.session, share);
        let gone = ShareMemberGone {
            unsent: flights().filter(|flight| is_returning(flight)).map(held).collect(),
            kept: flights().filter(|flight| !is_returning(flight)).map(held).collect(),
            ..denied(&open, share, Departure::Released)
        };
        if gone.unsent.is_empty() {
            return self.send_gone(open.env, gone);
        }
        let until = open.env.now.monotonic + COMMIT_WAIT_MAX;
        self.closed
            .entry(key)
            .or_insert(ClosedMember { departures: Vec::new(), until })
            .departures
            .push(gone);
    }

    /// The wait for the last window of a closed member is over. Unless that is committed, the session may still have all flights.
    pub(crate) fn finish_departure(&mut self, env: &mut Environment, key: ConnectionKey, is_committed: bool) {
        let Some(closed) = self.closed.remove(&key) else { return };
        for mut gone in closed.departures {
            if !is_committed {
                gone.kept.append(&mut gone.unsent);
            }
            self.send_gone(env, gone);
        }
    }

    /// Whether a departure waits for the last window of its member.
    pub(crate) fn has_departures(&self) -> bool {
        !self.closed.is_empty()
    }

    /// Ends the waits that have taken too long: the group of a session may have no leader.
    pub(crate) fn finish_overdue_departures(&mut self, env: &mut Environment) {
        let overdue = self.closed.iter().filter(|(_, closed)| closed.until <= env.now.monotonic);
        for key in overdue.map(|(key, _)| *key).collect::<Vec<_>>() {
            self.finish_departure(env, key, false);
        }
    }
}

/// A connection is closed for its permissions: its last window will lack the shared flights of QoS 2 that it has not written.
pub(crate) fn return_unwritten(session: &mut Session) {
    let commit = session.outbound.commit.next();
    for flight in session.outbound.flights_mut() {
        if flight.share.is_some() && flight.exactly_once && matches!(flight.step, Step::Committing(_)) {
            flight.step = Step::Returning(commit);
        }
    }
}

/// Commits the last window of such a connection, if messages wait for that. The end of a connection itself gets no answer.
pub(crate) fn commit_last_window(conns: &mut Connections, key: ConnectionKey, window: &Window) {
    let session = conns.open_session(key);
    if session.outbound.flights().any(is_returning) {
        let op = WindowOp {
            client_id: session.client_id.to_string(),
            epoch: session.epoch,
            window: window.clone(),
        };
        let group = session.group;
        conns.env.send_session_op(key, Awaited::LastWindow, group, Kind::Window(op));
    }
}

fn is_returning(flight: &Flight) -> bool {
    matches!(flight.step, Step::Returning(_))
}

fn flights_of<'a>(session: &'a Session, share: &'a str) -> impl Iterator<Item = &'a Flight> {
    session.outbound.flights().filter(move |flight| flight.share.as_deref() == Some(share))
}

fn denied(open: &OpenConnection<'_>, share: &str, departure: Departure) -> ShareMemberGone {
    ShareMemberGone {
        share: share.to_owned(),
        client_id: open.session.client_id.to_string(),
        owner: open.env.owner(open.key),
        departure: departure.into(),
        is_denied: true,
        ..ShareMemberGone::default()
    }
}
