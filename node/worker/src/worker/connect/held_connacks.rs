//! The CONNACK of a resumed session waits until its subscriptions are in place and its dispatchers know it. So the session gets
//! every QoS 0 message that is published after the CONNACK.
//!
//! The packet is in the output already, and all else follows it as usual. Only the write to the socket is put off.

use std::collections::VecDeque;

use holdfast_node_channel::{ConnectionKey, Request};
use holdfast_node_state::session::Attached;

use crate::worker::connection::conn::{HeldConnack, List};
use crate::worker::connection::connections::Connections;
use crate::worker::delivery::Delivery;

/// Time after which a CONNACK is sent all the same, because a group may have no leader. With the next tick that is less than a
/// second. Unit: ms.
const HOLD_MAX: u64 = 900;

/// The connections whose CONNACK was held lately, each with its deadline in monotonic ms. The oldest is first.
#[derive(Debug, Default)]
pub(crate) struct HeldConnacks(VecDeque<(ConnectionKey, u64)>);

impl HeldConnacks {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Holds the output of a connection that has just got its session, if that is resumed by a client.
    pub(crate) fn hold(&mut self, conns: &mut Connections, key: ConnectionKey, attached: &Attached) {
        if !attached.session_present || conns.open_session(key).client.integration.is_some() {
            return;
        }
        let Some((conn, env)) = conns.get_with_env(key) else { return };
        conn.held_connack = Some(HeldConnack { has_event: has_waiting_event(attached) });
        self.0.push_back((key, env.now.monotonic + HOLD_MAX));
    }

    /// Takes the held connections out of the slots that are to be written.
    pub(crate) fn keep_back(&self, conns: &mut Connections, slots: &mut Vec<u32>) {
        if self.0.is_empty() {
            return;
        }
        slots.retain(|slot| {
            let Some(conn) = conns.at(*slot).filter(|conn| conn.held_connack.is_some()) else { return true };
            conn.listed.leave(List::Output);
            false
        });
    }

    /// Sends the CONNACKs that have waited too long, and forgets those before them that were sent.
    pub(crate) fn release_overdue(&mut self, conns: &mut Connections) {
        let now = conns.env.now.monotonic;
        while let Some((key, _)) =
            self.0.pop_front_if(|(key, deadline)| *deadline <= now || !is_held(conns, *key))
        {
            release(conns, key);
        }
        if self.0.is_empty() {
            self.0.shrink_to_fit();
        }
    }
}

fn is_held(conns: &mut Connections, key: ConnectionKey) -> bool {
    conns.get(key).is_some_and(|conn| conn.held_connack.is_some())
}

/// Whether the session group holds a `connected` event back until it gets [`Request::SessionResumed`].
pub(crate) fn has_waiting_event(attached: &Attached) -> bool {
    attached.session_present && attached.record.core.events.as_ref().is_some_and(|wanted| wanted.connected)
}

/// Sends a held CONNACK if its session gets all QoS 0 by now.
pub(crate) fn release_if_ready(conns: &mut Connections, delivery: &Delivery, key: ConnectionKey) {
    let Some(session) = conns.session(key) else { return };
    let is_restored = session.requests.restoring.is_none() && delivery.unconfirmed.of(key.slot).is_empty();
    if is_restored && session.requests.joining == 0 {
        release(conns, key);
    }
}

/// Sends the CONNACK of a connection, if it is held.
pub(crate) fn release(conns: &mut Connections, key: ConnectionKey) {
    let Some((conn, env)) = conns.get_with_env(key) else { return };
    let Some(held) = conn.held_connack.take() else { return };
    conn.qos0_cutoff.admit_from(env.now);
    // A client sends no PINGREQ before its CONNACK.
    conn.keep_alive.last_packet_at = env.second();
    if let Some(session) = conn.session().filter(|_| held.has_event) {
        let client_id = session.client_id.to_string();
        env.out.requests.push(Request::SessionResumed { client_id, epoch: session.epoch });
    }
    conns.mark_output(key.slot);
}
