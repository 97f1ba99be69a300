//! A worker: the connections of one thread, their sessions, and delivery to them. It does no IO: the driver passes in
//! bytes and events, and takes bytes and requests out.
//!
//! Order of calls: any number of [`Worker::input`], [`Worker::event`] and [`Worker::tick`], then [`Worker::end_turn`].
//! Then the driver writes the output of every connection of [`Worker::take_dirty`], and sends the batches of
//! [`Worker::end_turn`]. No function waits.
//!
//! The parts of a worker, each with its own state, change the connections that are passed to them. [`Worker`] decodes
//! packets, passes events to the parts, and closes connections, which concerns all of them.

mod input;
mod beyond_limits;
mod event;
mod rest;
mod overload;
mod walks;
mod closing;
mod integration;
mod status;
mod waits;
mod publish;
mod connect;
mod requests;
mod cursors;
mod delivery;
mod shared;
mod matching;
mod reports;
mod connection;
#[cfg(test)]
mod samples;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use holdfast_codec::{Disconnect, ReasonCode, Version};
use holdfast_node_access::logins::ProviderReason;
use holdfast_node_base::fault::Fault;
use holdfast_node_base::message::PathMasks;
use holdfast_node_base::metrics::{Connect, Count};
use holdfast_node_channel::{ConnectionKey, Request};
use holdfast_node_context::environment::Environment;
use holdfast_node_context::stalls::Stalls;
use holdfast_node_state::session::op::Detach;

use closing::ClosingConnections;
use connect::authentication::Authentication;
use connect::held_connacks::{self, HeldConnacks};
use connect::rate_limit::DelayedConnects;
use connect::window::ConnectWindow;
use connection::connections::Connections;
use connection::wheel::Wheel;
use connection::write_turns::WriteTurns;
use cursors::Cursors;
use delivery::{CatchUp, Delivery};
use integration::IntegrationSessions;
use publish::ended_publishers::{drop_ended, keep_ended};
use publish::publisher::Publisher;
use publish::qos0::{Qos0Path, Qos0Router};
use reports::{client_events, client_log, refusals};
use requests::Requests;
use shared::{AckDeadlines, Dispatcher};

use self::delivery::broadcasts;

pub use connection::conn::{Conn, List, Phase};
use holdfast_node_context::close::Close;
use holdfast_node_context::counters::WorkerCounters;
use holdfast_node_context::environment::{Now, Outgoing, WorkerContext};
use holdfast_node_context::settings::Settings;
pub use waits::UnreadInput;

/// A worker.
pub struct Worker {
    /// Time of the current call. The driver sets it before.
    pub now: Now,
    conns: Connections,
    authentication: Authentication,
    delayed_connects: DelayedConnects,
    connect_window: ConnectWindow,
    held_connacks: HeldConnacks,
    delivery: Delivery,
    catch_up: CatchUp,
    dispatcher: Dispatcher,
    ack_deadlines: AckDeadlines,
    cursors: Cursors,
    requests: Requests,
    publisher: Publisher,
    qos0: Qos0Router,
    closing: ClosingConnections,
    integrations: IntegrationSessions,
    wheel: Wheel,
    writes: WriteTurns,
    walks: walks::Walks,
    waits: waits::ClientWaits,
    stalls: Stalls,
}

impl Worker {
    /// A worker without connections.
    pub fn new(context: WorkerContext, settings: Arc<Settings>, counters: WorkerCounters) -> Self {
        let route = context.route;
        let env = Environment::new(context, settings, counters);
        Self {
            now: Now::default(),
            authentication: Authentication::default(),
            delayed_connects: DelayedConnects::default(),
            connect_window: ConnectWindow::default(),
            held_connacks: HeldConnacks::default(),
            delivery: Delivery::new(&env),
            catch_up: CatchUp::default(),
            dispatcher: Dispatcher::new(route.session_groups()),
            ack_deadlines: AckDeadlines::default(),
            cursors: Cursors::default(),
            requests: Requests::default(),
            publisher: Publisher::new(route.partitions()),
            qos0: Qos0Router::new(&env),
            closing: ClosingConnections::default(),
            integrations: IntegrationSessions::default(),
            wheel: Wheel::default(),
            writes: WriteTurns::default(),
            walks: walks::Walks::default(),
            waits: waits::ClientWaits::default(),
            stalls: Stalls::default(),
            conns: Connections::new(env),
        }
    }

    /// The connection with this key, if it still exists.
    pub fn conn(&mut self, key: ConnectionKey) -> Option<&mut Conn> {
        self.conns.get(key)
    }

    /// Swaps the slots of connections with output, or which are to be closed, into `into`, which must be empty. Of very many,
    /// some are left for the next turns.
    pub fn take_dirty(&mut self, into: &mut Vec<u32>) {
        self.conns.take_output(into);
        self.writes.limit(&mut self.conns, into);
        self.held_connacks.keep_back(&mut self.conns, into);
        self.conns.capture_outputs(into);
    }

    /// The connection in a slot of [`Worker::take_dirty`].
    pub fn conn_at(&mut self, slot: u32) -> Option<&mut Conn> {
        self.conns.at(slot)
    }

    /// The whole output of a connection is written.
    pub fn written(&mut self, slot: u32) {
        self.conns.written(slot);
    }

    /// A part of a connection's output is written: the rest moves to the front of the buffer.
    pub fn compact(&mut self, slot: u32) {
        let Some(conn) = self.conns.at(slot) else { return };
        conn.consume_output(conn.written, self.now.group);
    }

    /// A socket has accepted output, so its session may have room for more messages.
    pub fn output_written(&mut self, slot: u32) {
        self.delivery.output_written(&mut self.conns, slot);
    }

    /// A socket that accepted no more bytes accepts them again.
    pub fn writable(&mut self, key: ConnectionKey) {
        self.conns.mark_output(key.slot);
    }

    /// Whether publishers have to wait now: too many bytes are not settled, or have not reached another worker.
    pub fn must_pause_publishers(&self) -> bool {
        self.free_publish_bytes(false).is_none()
    }

    /// Bytes that are left below that hard bound. A flood of QoS 0 stops its own publishers before those of stored messages.
    fn free_publish_bytes(&self, is_logged: bool) -> Option<usize> {
        let env = &self.conns.env;
        let most = env.settings.outstanding_bytes_max;
        let used = self.publisher.budget.bounded_bytes(most) + self.qos0.unrouted_bytes();
        let qos0_bytes_max = if is_logged { most.saturating_mul(2) } else { most };
        most.checked_sub(used).filter(|_| !env.context.shared.is_any_above(qos0_bytes_max))
    }

    /// Whether the worker is stopping and has no connections, requests or commits left.
    pub fn has_ended(&self) -> bool {
        let sent = self.conns.env.out.requests.is_empty();
        let is_closed = self.walks.stopping && self.conns.is_empty() && self.closing.is_empty();
        is_closed && sent && !self.dispatcher.has_uncommitted()
    }

    /// Whether the next turn has work that waits for nothing.
    pub fn has_more(&self) -> bool {
        self.conns.catching_up() > 0
            || !self.delivery.events.is_empty()
            || self.writes.has_more()
            || self.publisher.back_pressure.resumed.len() >= self.conns.env.step
            || self.publisher.rule_pauses.has_more()
            || self.dispatcher.has_more()
            || self.delivery.has_ready_queues()
            || !self.delivery.broadcasts.is_empty()
            || self.cursors.has_more(&self.conns)
            || self.walks.has_more()
    }

    /// Makes steps so small that a simulation needs several.
    pub fn set_step(&mut self, sessions: usize) {
        (self.conns.env.step, self.conns.env.receivers_max) = (sessions, sessions - 1);
    }

    /// Its limits and timings.
    pub fn settings(&self) -> &Settings {
        &self.conns.env.settings
    }

    /// Identity of the worker, and what it shares with other threads.
    pub fn context(&self) -> &WorkerContext {
        &self.conns.env.context
    }

    /// Ends a turn. The batches are put into `outgoing`, which must be empty.
    pub fn end_turn(&mut self, outgoing: &mut Outgoing) {
        self.follow_clock();
        self.continue_boot_change();
        self.publisher.back_pressure.resumed.clear();
        if self.walks.boot_change.is_none() {
            self.finish_work();
        }
        self.delivery.subscriptions.send_filter_changes(&mut self.conns.env);
        if !self.delivery.order.holds_up_pause() && !self.dispatcher.is_closing() {
            self.qos0.confirm_pause(&mut self.conns.env);
        }
        self.delivery.events.work = 0;
        let context = &self.conns.env.context;
        context.shared.interest_of(context.worker).set_awaits_entries(self.awaits_entries());
        self.waits.reads.note_requests(&self.conns.env);
        std::mem::swap(&mut self.conns.env.out, outgoing);
    }

    fn finish_work(&mut self) {
        self.continue_events();
        walks::step(self);
        for key in self.conns.take_unanswerable() {
            self.close(key, Close::ByBroker(ReasonCode::PacketTooLarge));
        }
        self.read_bridges();
        self.closing.answer_drains(&mut self.conns);
        self.resume_publishers();
        let (publisher, conns, mut qos0) = self.publishing();
        publisher.continue_deferred(conns, &mut qos0);
        self.publisher.back_pressure.resume_undeferred(&mut self.conns);
        self.publisher.budget.report(&self.conns.env, 0);
        if !self.publisher.released.is_empty() {
            self.send_messages();
        }
        for key in self.publisher.released.drain(..) {
            self.closing.publish_settled(&mut self.conns.env, key);
        }
        broadcasts::step(&mut self.conns, &mut self.delivery);
        self.delivery.send_queued(&mut self.conns);
        self.catch_up.end_turn(&mut self.conns, &mut self.delivery);
        for key in self.integrations.end_turn(&mut self.conns, &mut self.delivery) {
            self.close(key, Close::ByClient { discard_will: true, expiry: None });
            self.remove(key);
        }
        self.publisher.rule_pauses.end_turn(&mut self.conns);
        self.conns.end_turn_of_totals();
        self.cursors.continue_pass(&mut self.conns, &mut self.delivery);
        self.cursors.commit_urgent(&mut self.conns, &mut self.delivery);
        self.requests.barriers.send_due(&mut self.conns);
        let env = &mut self.conns.env;
        self.publisher.add_events(env);
        self.send_messages();
        self.dispatcher.end_turn(&mut self.conns.env, &self.delivery.tails, &mut self.delivery.order);
        self.delivery.order.end_turn(&mut self.conns.env);
    }

    /// Gives the hub all messages so far in one piece, so that it knows what each depends on.
    fn send_messages(&mut self) {
        self.publisher.send_batches(&mut self.conns.env);
        self.qos0.flush(&mut self.conns.env, &self.dispatcher, &mut self.delivery.events);
    }

    /// Whether a shared subscription will try a message again later, so that a simulation has to wait for it.
    pub fn has_delayed_message(&self) -> bool {
        self.dispatcher.has_delayed_message(self.now.monotonic)
    }

    /// Number of the waits for an earlier message that were given up.
    pub fn order_timeouts(&self) -> u64 {
        self.delivery.order.timeouts()
    }

    /// Takes over [`Worker::now`], and closes all clients if the lease has ended by then. The driver reads the clock after a
    /// socket, so no byte counts that came later than the end of the lease.
    #[inline]
    fn follow_clock(&mut self) {
        let env = &mut self.conns.env;
        let before = std::mem::replace(&mut env.now, self.now);
        self.stalls.follow_clock(before, self.now);
        self.publisher.numbering.update(env);
        if before.monotonic != self.now.monotonic
            && self.walks.boot_change.is_none()
            && env.context.shared.liveness.has_lease_ended(env.context.boot, self.now.monotonic)
            && !Fault::IgnoreLease.is_in(env.settings.fault)
        {
            // First, so that the hub drops all that follows from the closes.
            env.out.requests.push(Request::LeaseEnded(env.context.boot));
            self.boot_changed(0);
        }
    }

    /// The node serves under another boot epoch, or under none: open requests and publishes are not answered any more.
    fn boot_changed(&mut self, boot: u64) {
        if self.conns.env.context.boot == boot {
            return;
        }
        // No session gets them any more, and none commits a position.
        self.delivery.broadcasts = Default::default();

        self.walks.boot_change = Some(walks::BootChange { boot, next_slot: 0, deferred: Vec::new() });
        self.continue_boot_change();
    }

    fn continue_boot_change(&mut self) {
        let Some(walks::BootChange { boot, deferred, .. }) = walks::continue_boot_change(self) else {
            return;
        };
        self.cursors = Cursors::default();
        self.conns.env.context.boot = boot;
        self.publisher.clear();
        self.delivery.order.clear();
        drop_ended(&mut self.publisher, &mut self.conns);
        self.conns.env.settle_times.clear();
        self.requests.clear();
        self.closing.clear();
        self.delivery.remove_watchers(&self.conns.env, true);
        deferred.into_iter().for_each(|event| self.event(event));
    }

    /// The parts that publishes pass through.
    fn publishing(&mut self) -> (&mut Publisher, &mut Connections, Qos0Path<'_>) {
        let (router, delivery, dispatcher) = (&mut self.qos0, &mut self.delivery, &mut self.dispatcher);
        (&mut self.publisher, &mut self.conns, Qos0Path { router, delivery, dispatcher })
    }

    /// Adds an accepted connection.
    pub fn accept(&mut self, peer: SocketAddr) -> ConnectionKey {
        self.follow_clock();
        self.conns.env.context.shared.totals().add(Count::Sockets, 1);
        let key = self.conns.insert(peer);
        // The wheel counts whole seconds, and the current one has begun.
        let seconds = self.connect_timeout() + 1;
        self.wheel.set(key, self.conns.env.second() + seconds);
        self.conns.get(key).expect("just inserted").postpone_connect_timeout(seconds);
        let policy = self.conns.env.context.shared.policy();
        let date = self.conns.env.date();
        if let Some(block) = policy.and_then(|policy| policy.blocks().refusal_of_address(peer.ip(), date)) {
            self.close_because(
                key,
                Close::Lost,
                ProviderReason::failure("access", block, "its address is blocked"),
            );
        }
        key
    }

    /// Seconds until a CONNECT must be complete, and then until it must be answered.
    fn connect_timeout(&self) -> u32 {
        let milliseconds = self.conns.env.settings.connect_timeout_ms;
        u32::try_from(milliseconds.div_ceil(1_000)).unwrap_or(10)
    }

    /// Counts a connection without CONNECT whose socket is closed to make room for a newer one.
    pub fn count_evicted(&mut self, key: ConnectionKey) {
        if self.conns.get(key).is_some_and(|conn| !conn.is_closing()) {
            self.conns.env.counters.connect(Connect::Evicted);
            refusals::limit(
                &mut self.conns,
                key,
                "mqtt.connections_max",
                "it had sent no CONNECT when a newer connection needed its place (mqtt.connections_max, ulimit -n)",
            );
        }
    }

    /// Counts a connection without CONNECT that failed below MQTT.
    pub fn count_transport_failure(&mut self, key: ConnectionKey) {
        if self.conns.get(key).is_some_and(|conn| !conn.is_closing() && !conn.has_connected()) {
            self.conns.env.counters.connect(Connect::Transport);
        }
    }

    /// Ends a connection. Its output is written once more, and nothing is read from it.
    pub fn close(&mut self, key: ConnectionKey, close: Close) {
        if close == Close::Lost {
            self.withdraw_if_hung_up(key);
        }
        refusals::close(&mut self.conns, key, close);
        self.close_reported(key, close);
    }

    /// The same, with a reason for operators.
    pub fn close_because(&mut self, key: ConnectionKey, close: Close, reason: ProviderReason) {
        refusals::report(&mut self.conns, key, None, vec![reason]);
        self.close_reported(key, close);
    }

    fn close_reported(&mut self, key: ConnectionKey, close: Close) {
        broadcasts::deliver_pending(&mut self.conns, &mut self.delivery, key.slot);
        held_connacks::release(&mut self.conns, key);
        let Some(conn) = self.conns.get(key).filter(|conn| !conn.is_closing()) else { return };
        let has_connected = conn.has_connected();
        // The client may connect again as soon as it learns of the end, before its socket is removed.
        conn.peer.release_permit();
        self.authentication.renewals.remove(key);
        self.publisher.back_pressure.remove(key);
        let version = conn.session().map(|session| session.version);
        if has_connected {
            self.conns.env.context.connected_clients.fetch_sub(1, Ordering::Relaxed);
        }
        if let (Some(reason), Some(Version::V5)) = (close.reason(), version) {
            self.conns.write(key, |out| Disconnect::new(reason).encode(Version::V5, out));
        }
        if version.is_some() {
            self.conns.env.counters.closed(close);
            client_log::closed(&mut self.conns, key, close);
            self.close_session(key, close);
        }
        let Some(conn) = self.conns.get(key) else { return };
        let phase = std::mem::replace(&mut conn.phase, Phase::Closing);
        conn.direct = None;
        conn.input = Vec::new();
        match phase {
            Phase::Open(session) => {
                self.conns.index.closed(key.slot, &session);
                keep_ended(&mut self.publisher, &mut self.conns, key, session);
            }
            Phase::Connecting(pending) => {
                pending.sent_at.into_iter().for_each(|at| self.connect_window.ended(at))
            }
            _ => {}
        }
        self.conns.mark_output(key.slot);
    }

    /// Takes the session of a connection that ends out of all parts.
    fn close_session(&mut self, key: ConnectionKey, close: Close) {
        let (discard_will, expiry) = match close {
            Close::ByClient { discard_will, expiry } => (discard_will, expiry),
            Close::Blocked { discard_will } => (discard_will, None),
            Close::Lost | Close::ByBroker(_) => (false, None),
        };
        if close.is_denial() {
            shared::return_unwritten(self.conns.open_session(key));
        }
        let window = cursors::last_window(&mut self.conns, &self.delivery, key);
        if let Some(window) = window.as_ref().filter(|_| close.is_denial()) {
            shared::commit_last_window(&mut self.conns, key, window);
        }
        self.delivery.forget_output(&mut self.conns, key.slot);
        let paths = if discard_will { PathMasks::default() } else { self.paths_of_will(key) };
        let session = self.conns.open_session(key);
        let (client_id, epoch) = (session.client_id.to_string(), session.epoch);
        // With unsent ones, the publisher keeps the session and reports all its publishes as one.
        let unsettled =
            if self.publisher.has_unsent(key, &session.inbound) { 1 } else { session.inbound.unsettled() };
        let unanswered = session.requests.unanswered > 0;
        self.conns.env.update_demand();
        let event = client_events::of_detach(&mut self.conns, key, &client_id, close);
        let will = self.conns.get(key).and_then(|conn| conn.retained_will.take());
        let heard_at = will.filter(|_| !discard_will).map(|will| will.heard_at);
        let detach =
            Detach { client_id, epoch, discard_will, expiry, window, event, will_order: None, heard_at };
        self.closing.begin(&mut self.conns.env, key, closing::Ending { detach, paths }, unsettled);
        if unanswered {
            self.requests.remove_connection(key);
        }
        self.delivery.members.connection_closed(&mut self.conns, key, close);
        self.delivery.forget_subscriptions(&mut self.conns, key);
    }

    /// The paths that the will of a connection has to follow. The hub gets their messages before the end.
    fn paths_of_will(&mut self, key: ConnectionKey) -> PathMasks {
        if !self.conns.open_session(key).inbound.has_will
            || Fault::WillWithoutDependencies.is_in(self.conns.env.settings.fault)
        {
            return PathMasks::default();
        }
        let (second, inbound) = (self.conns.env.second(), &self.conns.open_session(key).inbound);
        let paths = if self.publisher.has_unsent(key, inbound) {
            PathMasks { logs: u64::MAX, routes: u64::MAX }
        } else {
            inbound.paths.of_will(inbound.has_unacknowledged(), second)
        };
        if paths.routes != 0 {
            self.send_messages();
        }
        paths
    }

    /// Removes a connection whose socket is closed.
    pub fn remove(&mut self, key: ConnectionKey) {
        if self.conns.get(key).is_some() {
            self.close(key, Close::Lost);
            self.conns.capture_outputs(&[key.slot]);
            self.conns.remove(key);
        }
    }
}
