//! Packets of clients: decoding, and passing each one to the part that handles it.

use std::sync::atomic::Ordering;

use holdfast_codec::{
    ConnAck, Connect, Disconnect, Packet, Publish, ReasonCode, Side, Unsubscribe, Version, Violation, decode,
};
use holdfast_node_channel::{ConnectionKey, FeedEvent, Request};
use holdfast_node_context::awaited::Awaited;
use holdfast_node_state::session::op::Kind;

use super::connect::authentication::ConnectStep;
use super::connect::{handshake, rate_limit};
use super::connection::conn::{AcceptedConnect, List};
use super::delivery::{broadcasts, take_direct_pubacks};
use super::publish::back_pressure::{Allowance, NextPublish, is_logged};
use super::publish::client_topics::{checked_filters, with_filters};
use super::publish::publisher::Publisher;
use super::publish::{qos2_inbound, retained_limits};
use super::reports::{client_events, client_log, refusals};
use super::walks;
use super::{Close, Phase, Worker, integration};

/// Bytes of a read while the paused connections of a worker hold much input.
const SHORT_READ_BYTES: usize = 2 * 1024;

impl Worker {
    /// Handles the packets at the front of `bytes`. Returns the number of bytes that were used. The rest is a part of a
    /// packet, or must wait because reading is paused.
    pub fn input(&mut self, key: ConnectionKey, bytes: &[u8]) -> usize {
        self.follow_clock();
        if self.walks.boot_change.is_some() {
            walks::close_if_of_boot(self, key);
        }
        broadcasts::deliver_pending(&mut self.conns, &mut self.delivery, key.slot);
        self.conns.env.update_demand();
        let used = self.handle_input(key, bytes);
        self.conns.input_handled(key);
        self.waits.publishers.note_input(&mut self.conns, key);
        used
    }

    /// Handles the packets that bridges have sent.
    pub(crate) fn read_bridges(&mut self) {
        for key in self.integrations.with_input(&mut self.conns) {
            self.handle_buffered_input(key);
        }
    }

    /// End of turn: paused connections publish in turn, as far as there is room.
    pub(crate) fn resume_publishers(&mut self) {
        for _ in 0..self.conns.env.step {
            let is_above_bound = self.must_pause_publishers();
            let Publisher { back_pressure, budget, .. } = &mut self.publisher;
            let Some(key) = back_pressure.next_turn(budget, &mut self.conns, is_above_bound) else { return };
            let used = self.handle_buffered_input(key);
            if used > 0 {
                self.publisher.back_pressure.resumed.push(key);
            }
            if self.conns.get(key).is_some_and(|conn| !conn.listed.has(List::Paused)) {
                self.conns.resume_reading(key);
            }
        }
    }

    /// The paused connections of which [`Worker::end_turn`] has handled packets.
    pub fn resumed(&self) -> &[ConnectionKey] {
        &self.publisher.back_pressure.resumed
    }

    /// Takes the connections with [`Conn::reports_resume`](super::Conn::reports_resume) that may be read again.
    pub fn take_resumed_readers(&mut self) -> impl Iterator<Item = ConnectionKey> {
        self.conns.take_resumed_readers()
    }

    /// Bytes that the next read of a socket should take at most, so that many paused connections need little memory.
    pub fn read_bytes_max(&mut self, key: ConnectionKey) -> usize {
        if self.publisher.back_pressure.buffered_bytes() <= self.conns.env.settings.outstanding_bytes_max {
            return usize::MAX;
        }
        let missing =
            self.conns.get(key).and_then(|conn| Some(conn.awaited_packet_bytes()? - conn.input.len()));
        missing.unwrap_or(0).max(SHORT_READ_BYTES)
    }

    /// Handles the packets that wait in the input of a connection. Returns the number of bytes that were used.
    fn handle_buffered_input(&mut self, key: ConnectionKey) -> usize {
        let bytes = self.conns.get(key).map(|conn| std::mem::take(&mut conn.input)).unwrap_or_default();
        let used = self.input(key, &bytes);
        if let Some(conn) = self.conns.get(key) {
            // A copy of the rest frees the memory of a large packet.
            conn.input = if used == 0 { bytes } else { bytes[used..].to_vec() };
        }
        if used > 0 {
            integration::notify(&mut self.conns, key, FeedEvent::Handled(used));
        }
        used
    }

    /// Bytes have come: restarts Keep Alive, and refills the rate limits.
    #[inline]
    fn note_activity(&mut self, key: ConnectionKey) {
        let now = self.now.monotonic;
        let second = self.conns.env.second();
        if let Some(conn) = self.conns.get(key) {
            // Any byte proves that the client is alive: a large packet may take longer than Keep Alive.
            conn.keep_alive.last_packet_at = second;
            // Input that has waited, as for a rate limit, was heard when it was read.
            if !conn.input_waits
                && let Some(will) = &mut conn.retained_will
            {
                will.heard_at = self.stalls.sent_at(self.now).max(will.heard_at);
            }
            if let Some(limiter) = conn.session().and_then(|session| session.client.limiter.as_mut()) {
                limiter.refill(now);
            }
        }
    }

    fn handle_input(&mut self, key: ConnectionKey, bytes: &[u8]) -> usize {
        let limits = self.conns.env.settings.limits;
        let connect_bytes_max = self.conns.env.settings.connect_bytes_max;
        self.note_activity(key);
        let mut used = self.conns.get(key).map_or(0, |conn| conn.discard(bytes.len()));
        let mut allowance = Allowance::default();
        let is_recording = self.conns.env.context.shared.captures.is_recording();
        loop {
            let Some(conn) = self.conns.get(key) else { return bytes.len() };
            if conn.reads_paused() || bytes.get(used).is_some_and(|first| conn.defers(*first)) {
                conn.input_waits = used < bytes.len();
                let closing = conn.is_closing();
                self.conns.wait_for_limit(key.slot);
                return if closing { bytes.len() } else { used };
            }
            conn.input_waits = false;
            let may_capture = is_recording && (conn.tap.is_some() || conn.awaits_connect());
            let mut limits = limits;
            let (version, limited) = match &conn.phase {
                Phase::Open(session) => (session.version, session.client.limiter.is_some()),
                _ => {
                    limits.packet_bytes_max = connect_bytes_max;
                    (Version::V5, false)
                }
            };
            let rest = &bytes[used..];
            if rest.is_empty() {
                return used;
            }
            // The packet is large, so it is not moved.
            match decode(rest, version, Side::Server, &limits) {
                Ok(None) => return used,
                Ok(Some((ref packet, taken))) => {
                    if let Packet::Publish(publish) = packet
                        && !self
                            .admit(NextPublish { key, publish, bytes: taken, input: rest }, &mut allowance)
                    {
                        return used;
                    }
                    used += taken;
                    if may_capture {
                        self.conns.capture_input(key, rest, version);
                    }
                    if limited && let Some(limiter) = &mut self.conns.open_session(key).client.limiter {
                        limiter.received(rest[0], taken);
                    }
                    self.conns.env.counters.packet_in(packet.kind(), taken);
                    // Most packets are publishes, so they take a fast path.
                    let handled = match packet {
                        Packet::Publish(publish) => self.publish(key, publish),
                        packet => self.handle_packet(key, packet, version),
                    };
                    if let Err(close) = handled {
                        self.close(key, close);
                    } else if matches!(packet, Packet::PubAck(_)) && !may_capture {
                        used += take_direct_pubacks(&mut self.conns, key, &bytes[used..]);
                    }
                }
                Err(violation) => match self.refuse_beyond_limits(key, rest, violation) {
                    Some(0) => return used,
                    Some(taken) => used += taken,
                    None => {
                        if may_capture {
                            self.conns.capture_input(key, rest, version);
                        }
                        self.close_for_violation(key, violation, rest);
                        return bytes.len();
                    }
                },
            }
        }
    }

    /// Whether a PUBLISH may be handled now. Otherwise its connection waits: for the hub, the budget, or the total of the cluster.
    #[inline(always)]
    pub(super) fn admit(&mut self, next: NextPublish<'_>, allowance: &mut Allowance) -> bool {
        let NextPublish { key, publish, bytes, input } = next;
        if retained_limits::concern(publish) && retained_limits::must_wait(&mut self.conns, key, publish) {
            return false;
        }
        let allowed_bytes = allowance.of(publish);
        let Some(left) = allowed_bytes.checked_sub(bytes) else {
            return self.admit_by_budget(next, allowed_bytes);
        };
        *allowed_bytes = left;
        self.conns.may_publish(key, input[0])
    }

    #[inline(never)]
    fn admit_by_budget(&mut self, next: NextPublish<'_>, allowed_bytes: &mut usize) -> bool {
        let free_bytes = self.free_publish_bytes(is_logged(next.publish));
        let Publisher { back_pressure, budget, .. } = &mut self.publisher;
        let Some(following) = back_pressure.admit(budget, &mut self.conns, next, free_bytes) else {
            return false;
        };
        *allowed_bytes = following;
        let may_publish = self.conns.may_publish(next.key, next.input[0]);
        if may_publish && let Some(conn) = self.conns.get(next.key) {
            conn.listed.leave(List::HasTurn);
        }
        may_publish
    }

    #[inline]
    fn publish(&mut self, key: ConnectionKey, publish: &Publish<'_>) -> Result<(), Close> {
        if self.conns.session(key).is_none() {
            // No other packet may come before CONNECT [MQTT-3.1.0-1].
            return Err(Close::Lost);
        }
        let (publisher, conns, mut qos0) = self.publishing();
        publisher.publish(conns, &mut qos0, key, publish)?;
        if retained_limits::concern(publish) {
            retained_limits::finish(conns, key);
        }
        Ok(())
    }

    /// Handles one packet that is no PUBLISH.
    ///
    /// # Errors
    /// The reason to close the connection.
    fn handle_packet(
        &mut self,
        key: ConnectionKey,
        packet: &Packet<'_>,
        version: Version,
    ) -> Result<(), Close> {
        let open = self.conns.session(key).is_some();
        let awaits_connect = !open && self.awaits_connect(key);
        let (conns, delivery) = (&mut self.conns, &mut self.delivery);
        match packet {
            Packet::Connect(connect) if awaits_connect => return self.connect(key, connect),
            Packet::Auth(auth) if !open => {
                let step = self.authentication.challenge_answered(conns, key, auth);
                return self.continue_connect(key, step);
            }
            Packet::Auth(auth) => return self.authentication.renewals.receive(conns, key, auth),
            // While a client authenticates, it sends only AUTH.
            Packet::Connect(_) if !open => return Err(Close::Lost),
            // A second CONNECT [MQTT-3.1.0-2].
            Packet::Connect(_) => return Err(Close::ByBroker(ReasonCode::ProtocolError)),
            // No other packet may come before CONNECT [MQTT-3.1.0-1].
            _ if !open => return Err(Close::Lost),
            Packet::Publish(publish) => return self.publish(key, publish),
            Packet::PubAck(ack) => return delivery.puback(conns, key, ack),
            Packet::PubRec(ack) => return delivery.pubrec(conns, key, ack),
            Packet::PubRel(ack) => qos2_inbound::pubrel(conns, key, ack),
            Packet::PubComp(ack) => delivery.pubcomp(conns, key, ack),
            Packet::Subscribe(subscribe) => {
                let written = subscribe
                    .filters
                    .iter()
                    .map(|(filter, _)| filter.map_or_else(|text| text, |filter| filter.as_str()));
                let texts = checked_filters(conns, key, written)?;
                let resolved =
                    texts.as_ref().map(|texts| with_filters(subscribe, texts, &conns.env.settings.limits));
                self.requests.subscribe(conns, delivery, key, resolved.as_ref().unwrap_or(subscribe).into());
            }
            Packet::Unsubscribe(unsubscribe) => {
                let texts = checked_filters(conns, key, unsubscribe.filters.iter().copied())?;
                let resolved = texts.as_ref().map(|texts| Unsubscribe {
                    filters: texts.iter().map(|text| &**text).collect(),
                    ..(**unsubscribe).clone()
                });
                self.requests.unsubscribe(
                    conns,
                    delivery,
                    key,
                    resolved.as_ref().unwrap_or(unsubscribe).into(),
                );
            }
            Packet::PingReq => conns.write(key, |out| Packet::PingResp.encode(version, out)),
            Packet::Disconnect(disconnect) => return Err(self.disconnect(key, disconnect)),
            Packet::ConnAck(_) | Packet::SubAck(_) | Packet::UnsubAck(_) | Packet::PingResp => {
                return Err(Close::ByBroker(ReasonCode::ProtocolError));
            }
        }
        Ok(())
    }

    fn awaits_connect(&mut self, key: ConnectionKey) -> bool {
        self.conns.get(key).is_some_and(|conn| conn.awaits_connect())
    }

    /// Handles a CONNECT. The session group commits it before it is answered.
    fn connect(&mut self, key: ConnectionKey, connect: &Connect<'_>) -> Result<(), Close> {
        client_log::connect_received(&mut self.conns, key, connect.client_id);
        let (policy, env) = (self.conns.policy(key), &self.conns.env);
        let unavailable = self.walks.stopping || env.context.boot == 0 || self.walks.boot_change.is_some();
        let checked = if unavailable {
            Err(ReasonCode::ServerUnavailable)
        } else if env.now.monotonic < env.context.shared.refuses_clients_until.load(Ordering::Relaxed) {
            Err(ReasonCode::UseAnotherServer)
        } else {
            handshake::check(env, policy, connect)
        };
        if let Err(reason) = checked {
            refusals::unacceptable_connect(&mut self.conns, key, reason, connect.username);
            return self.refuse_connect(key, connect.version, reason);
        }
        let Some(conn) = self.conns.get(key) else { return Ok(()) };
        // A client that asks for no Keep Alive may get one of 18 hours. Only the probes notice earlier that it is gone.
        conn.peer.must_postpone_probes = connect.keep_alive > 0;
        let peer = conn.peer.address();
        if !self.conns.env.admits_address(peer.ip()) {
            refusals::connect_by_code(
                &mut self.conns,
                key,
                ReasonCode::ConnectionRateExceeded,
                connect.username,
            );
            return self.refuse_connect(key, connect.version, ReasonCode::ConnectionRateExceeded);
        }
        let accepted = handshake::attach(&mut self.conns.env, key, peer, connect);
        let step = self.authentication.begin(&mut self.conns, key, connect, accepted);
        self.continue_connect(key, step)
    }

    /// Accepts or refuses a client, once that is decided.
    pub(crate) fn continue_connect(&mut self, key: ConnectionKey, step: ConnectStep) -> Result<(), Close> {
        let AcceptedConnect { mut pending, mut attach } = match step {
            ConnectStep::Attach(connect) => *connect,
            ConnectStep::Wait => return Ok(()),
            ConnectStep::Refuse(version, reason) => return self.refuse_connect(key, version, reason),
            ConnectStep::End(close) => return Err(close),
        };
        // Only after authentication: strangers could use up the limits of others.
        let Some(wait_ms) = rate_limit::reserve(&mut self.conns.env, &pending, &attach) else {
            let user = pending.access.as_ref().and_then(|access| access.principal().user.as_deref());
            refusals::connect_by_code(&mut self.conns, key, ReasonCode::ConnectionRateExceeded, user);
            return self.refuse_connect(key, pending.version, ReasonCode::ConnectionRateExceeded);
        };
        pending.waits_since += wait_ms;
        // One that a rate limit delays says nothing about the hub.
        pending.sent_at = (wait_ms == 0).then_some(self.now.monotonic);
        pending.sent_at.inspect(|now| self.connect_window.sent(*now));
        let listener_has_room = self.conns.get(key).is_some_and(|conn| conn.peer.admit());
        let env = &mut self.conns.env;
        let user = pending.access.as_ref().and_then(|access| access.principal().user.as_deref());
        attach.events = client_events::of_attach(env, user);
        let connected = env.context.connected_clients.fetch_add(1, Ordering::Relaxed);
        let group = env.context.route.session_group(&attach.client_id);
        let request = if listener_has_room && connected < env.settings.connections_max {
            Request::SessionOp {
                from: env.reply_to(key, Awaited::Connect.tag()),
                group,
                op: Box::new(Kind::Attach(attach)),
            }
        } else {
            Request::Reconnect(Box::new(attach))
        };
        if let Some(conn) = self.conns.get(key) {
            conn.phase = Phase::Connecting(Box::new(pending));
        }
        self.delayed_connects.send_after(&mut self.conns, key, request, wait_ms);
        Ok(())
    }

    pub(crate) fn refuse_connect(
        &mut self,
        key: ConnectionKey,
        version: Version,
        reason: ReasonCode,
    ) -> Result<(), Close> {
        self.conns.env.counters.refused(reason);
        refusals::connect_by_code(&mut self.conns, key, reason, None);
        // Before 5.0 a malformed CONNECT gets no CONNACK [MQTT-3.1.4-1 of 3.1.1].
        if version == Version::V5 || reason != ReasonCode::MalformedPacket {
            self.conns.write(key, |out| ConnAck::new(false, reason).encode(version, out));
        }
        Err(Close::Lost)
    }

    fn disconnect(&mut self, key: ConnectionKey, disconnect: &Disconnect<'_>) -> Close {
        let durable = self.conns.open_session(key).lifetime.expiry > 0;
        if !durable && disconnect.session_expiry.is_some_and(|expiry| expiry > 0) {
            // An expiry of 0 cannot be raised at DISCONNECT. MQTT 5.0, 3.14.2.2.2.
            return Close::ByBroker(ReasonCode::ProtocolError);
        }
        rate_limit::note_disconnect(&mut self.conns, key);
        let expiry_max = self.conns.env.settings.session_expiry_max;
        let expiry = disconnect.session_expiry.map(|expiry| expiry.min(expiry_max));
        Close::ByClient { discard_will: disconnect.reason == ReasonCode::Success, expiry }
    }

    fn close_for_violation(&mut self, key: ConnectionKey, violation: Violation, bytes: &[u8]) {
        let Some(conn) = self.conns.get(key) else { return };
        tracing::debug!(peer = %conn.peer.address(), %violation, statement = violation.statement(), "closing");
        refusals::violation(&mut self.conns, key, violation, bytes);
        if self.conns.session(key).is_some() {
            return self.close_reported(key, violation.into());
        }
        handshake::refuse_malformed(&mut self.conns, key, violation, bytes);
        self.close(key, Close::Lost);
    }
}
