//! A connection with a session, borrowed together with the surroundings of its worker. It is looked up once.

use holdfast_node_base::metrics::Limited;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_context::environment::Environment;
use holdfast_node_session::Session;

use super::conn::{KeepAlive, List, Listed, Peer};
use super::output_memory::OutputMemory;
use super::totals::ClusterTotals;
use super::work_lists::WorkLists;

/// A connection that has a session.
pub(crate) struct OpenConnection<'a> {
    pub(crate) key: ConnectionKey,
    pub(crate) session: &'a mut Session,
    pub(crate) peer: &'a Peer,
    pub(crate) keep_alive: &'a KeepAlive,
    pub(crate) output: Output<'a>,
    pub(crate) listed: &'a mut Listed,
    pub(crate) env: &'a mut Environment,
    pub(super) lists: &'a mut WorkLists,
    pub(super) totals: Option<&'a mut ClusterTotals>,
}

/// The output of a connection. [`super::conn::Conn`] describes the fields.
pub(crate) struct Output<'a> {
    pub(crate) bytes: &'a mut Vec<u8>,
    pub(crate) memory: &'a mut OutputMemory,
    pub(crate) delivered: &'a mut u32,
    pub(super) written: usize,
}

impl Output<'_> {
    /// Whether a further message has to wait for the socket.
    #[inline(always)]
    pub(crate) fn is_full(&mut self, env: &Environment) -> bool {
        self.memory.is_full(self.bytes.len() - self.written, env)
    }
}

impl OpenConnection<'_> {
    /// A copy of the borrows, for a rare call on the path of every message. The original then needs no place in memory.
    #[inline(always)]
    pub(crate) fn reborrow(&mut self) -> OpenConnection<'_> {
        let Output { bytes, memory, delivered, written } = &mut self.output;
        OpenConnection {
            key: self.key,
            session: self.session,
            peer: self.peer,
            keep_alive: self.keep_alive,
            output: Output { bytes, memory, delivered, written: *written },
            listed: self.listed,
            env: self.env,
            lists: self.lists,
            totals: self.totals.as_deref_mut(),
        }
    }

    /// Lists the connection, so that its output is written.
    #[inline(always)]
    pub(crate) fn mark_output(&mut self) {
        if self.listed.enter(List::Output) {
            self.lists.with_output.push(self.key.slot);
        }
    }

    /// Lists the session if messages wait for it, because it may have room now.
    #[inline(always)]
    pub(crate) fn schedule_catch_up(&mut self) {
        if self.session.outbound.has_waiting() && self.listed.enter(List::CatchingUp) {
            self.lists.catching_up.push_back(self.key.slot);
        }
    }

    /// Lists the session for a commit of its cursor and window, if its session group keeps them.
    #[inline(always)]
    pub(crate) fn window_changed(&mut self) {
        if !self.session.durable() {
            return;
        }
        let outbound = &mut self.session.outbound;
        outbound.commit.changed = true;
        outbound.commit.is_stalled = false;
        if !std::mem::replace(&mut outbound.commit.listed, true) {
            self.lists.changed_windows.push(self.key);
        }
        if outbound.commit.urgent || outbound.needs_reservation() {
            outbound.commit.urgent = true;
            self.lists.urgent_windows.push(self.key);
        }
    }

    /// Whether the total of the cluster and the rate limit of the client allow another message to it.
    #[inline(always)]
    pub(crate) fn is_within_rate_limits(&mut self) -> bool {
        let now = self.env.now.monotonic;
        self.totals.as_mut().is_none_or(|totals| totals.may_send(now)) && self.session.client.may_send(now)
    }

    /// Counts a message to the client for both limits.
    #[inline(always)]
    pub(crate) fn charge_rate_limits(&mut self) {
        self.session.client.message_sent();
        if let Some(totals) = &mut self.totals {
            totals.sent(self.key.slot);
        }
    }

    /// Lets the session catch up when both limits allow messages again.
    #[cold]
    pub(crate) fn wait_for_rate_limits(&mut self) {
        self.wait_for_client_limit();
        if let Some(totals) = &mut self.totals
            && !totals.may_send(self.env.now.monotonic)
            && !std::mem::replace(&mut self.session.client.awaits_total, true)
        {
            totals.receiver_waits(self.key.slot);
            self.env.counters.limited(Limited::ClusterOut);
        }
    }

    /// Lets the connection go on when the exhausted limits of its client allow it.
    pub(super) fn wait_for_client_limit(&mut self) {
        let Some(limiter) = &mut self.session.client.limiter else { return };
        let Some((limits, due)) = limiter.begin_wait(self.env.now.monotonic) else { return };
        limits.into_iter().for_each(|limit| self.env.counters.limited(limit));
        self.lists.limited.push((due, self.key));
    }
}
