//! The connections of a worker, and the lists of those that have something to do at the end of a turn.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use foldhash::fast::RandomState;
use holdfast_node_access::Policy;
use holdfast_node_base::metrics::Limited;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_context::environment::Environment;
use holdfast_node_context::spare_buffers::SMALL_BUFFER_BYTES;
use holdfast_node_session::{Lag, Session};

use super::conn::Phase;
use super::conn::{Conn, DirectReceiver, List};
use super::connection_index::ConnectionIndex;
use super::idle_buffers::IdleBuffers;
use super::open::{OpenConnection, Output};
use super::slots::Slots;
use super::totals::ClusterTotals;
use super::work_lists::WorkLists;

/// The connections of a worker.
pub(crate) struct Connections {
    pub(crate) env: Environment,
    slots: Slots<Conn>,
    pub(crate) index: ConnectionIndex,
    /// Sessions whose connection has ended before their deferred publishes could continue.
    pub(crate) ended: HashMap<ConnectionKey, Box<Session>, RandomState>,
    /// Generation of the newest connection.
    generation: u32,
    buffered: IdleBuffers,
    lists: WorkLists,
    /// `None`: the cluster has no totals.
    totals: Option<Box<ClusterTotals>>,
}

impl Connections {
    pub(crate) fn new(env: Environment) -> Self {
        let mut new = Self {
            env,
            slots: Slots::new(),
            index: ConnectionIndex::default(),
            ended: HashMap::default(),
            generation: 0,
            buffered: IdleBuffers::default(),
            lists: WorkLists::default(),
            totals: None,
        };
        new.follow_totals();
        new
    }

    /// Adds an accepted connection.
    pub(crate) fn insert(&mut self, peer: SocketAddr) -> ConnectionKey {
        self.generation = self.generation.wrapping_add(1);
        let output_max = 2 * self.env.settings.out_bytes_max;
        let conn = Conn::new(self.generation, peer, self.env.second(), output_max);
        let slot = u32::try_from(self.slots.insert(conn)).expect("fewer connections than 2^32");
        self.index.unopened.insert(slot);
        ConnectionKey { slot, generation: self.generation }
    }

    /// Removes a connection, which must exist.
    pub(crate) fn remove(&mut self, key: ConnectionKey) {
        self.index.unopened.remove(&key.slot);
        self.slots.remove(key.slot as usize);
    }

    /// Gives a connection, which must exist, its session.
    pub(crate) fn open(&mut self, key: ConnectionKey, session: Session) -> &mut Conn {
        self.index.opened(key.slot, &session);
        let conn = self.slots.get_mut(key.slot as usize).expect("the caller has seen it");
        (conn.phase, conn.followed) = (Phase::Open(Box::new(session)), self.index.newest);
        conn
    }

    /// Whether there is no connection.
    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// The connections from a slot on.
    pub(crate) fn iter_from(&self, first: u32) -> impl Iterator<Item = (ConnectionKey, &Conn)> {
        self.slots.iter_from(first as usize).map(|(slot, conn)| (conn.key(slot as u32), conn))
    }

    /// The connections of [`ConnectionIndex::members`].
    pub(crate) fn members(&self) -> impl Iterator<Item = (ConnectionKey, &Conn)> {
        self.index
            .members
            .iter()
            .filter_map(|slot| self.slots.get(*slot as usize).map(|conn| (conn.key(*slot), conn)))
    }

    /// The connections of [`ConnectionIndex::unopened`].
    pub(crate) fn unopened(&self) -> impl Iterator<Item = (ConnectionKey, &Conn)> {
        let slots = self.index.unopened.iter();
        slots.filter_map(|slot| self.slots.get(*slot as usize).map(|conn| (conn.key(*slot), conn)))
    }

    /// A number above all slots in use.
    pub(crate) fn slot_bound(&self) -> usize {
        self.slots.capacity()
    }

    /// The connection with this key, if it still exists.
    #[inline]
    pub(crate) fn get(&mut self, key: ConnectionKey) -> Option<&mut Conn> {
        self.get_with_env(key).map(|(conn, _)| conn)
    }

    /// As [`Connections::get`], with the environment.
    #[inline]
    pub(crate) fn get_with_env(&mut self, key: ConnectionKey) -> Option<(&mut Conn, &mut Environment)> {
        let conn = self.slots.get_mut(key.slot as usize).filter(|conn| conn.generation == key.generation)?;
        Some((conn, &mut self.env))
    }

    /// Users and rules for the listener of a connection. `None`: none are configured.
    pub(crate) fn policy(&mut self, key: ConnectionKey) -> Option<Arc<Policy>> {
        let policy = self.env.context.shared.policy()?;
        Some(self.get(key).map_or(&policy, |conn| policy.of_listener(conn.peer.listener())).clone())
    }

    /// The session of the connection with this key.
    #[inline]
    pub(crate) fn session(&mut self, key: ConnectionKey) -> Option<&mut Session> {
        self.get(key)?.session()
    }

    /// The session of a connection that is known to have one.
    ///
    /// # Panics
    /// If the connection has no session.
    pub(crate) fn open_session(&mut self, key: ConnectionKey) -> &mut Session {
        self.session(key).expect("the caller has seen the session")
    }

    /// The session of a connection, also after its end while it has publishes left.
    #[inline]
    pub(crate) fn publisher(&mut self, key: ConnectionKey) -> Option<&mut Session> {
        let conn = self.slots.get_mut(key.slot as usize).filter(|conn| conn.generation == key.generation);
        conn.and_then(Conn::session).or_else(|| self.ended.get_mut(&key).map(|session| &mut **session))
    }

    /// As [`Connections::publisher`], for a session that the caller has seen.
    pub(crate) fn known_publisher(&mut self, key: ConnectionKey) -> &mut Session {
        self.publisher(key).expect("the caller has seen the session")
    }

    /// The connection in a slot.
    #[inline]
    pub(crate) fn at(&mut self, slot: u32) -> Option<&mut Conn> {
        self.slots.get_mut(slot as usize)
    }

    /// The connection in a slot if a QoS 0 message can be written to it without a look at its session, and the environment.
    #[inline]
    pub(crate) fn direct_receiver(
        &mut self,
        slot: u32,
    ) -> Option<(&mut Conn, DirectReceiver, &mut Environment)> {
        if self.totals.is_some() {
            return None;
        }
        let conn = self.slots.get_mut(slot as usize)?;
        let receiver = conn.direct?;
        Some((conn, receiver, &mut self.env))
    }

    /// The connection in a slot, if it has a session.
    #[inline(always)]
    pub(crate) fn open_at(&mut self, slot: u32) -> Option<OpenConnection<'_>> {
        let conn = self.slots.get_mut(slot as usize)?;
        let key = conn.key(slot);
        let Phase::Open(session) = &mut conn.phase else { return None };
        Some(OpenConnection {
            key,
            session,
            peer: &conn.peer,
            keep_alive: &conn.keep_alive,
            output: Output {
                bytes: &mut conn.output,
                memory: &mut conn.memory,
                delivered: &mut conn.delivered,
                written: conn.written,
            },
            listed: &mut conn.listed,
            env: &mut self.env,
            lists: &mut self.lists,
            totals: self.totals.as_deref_mut(),
        })
    }

    /// The session of the connection in a slot.
    pub(crate) fn session_at(&mut self, slot: u32) -> Option<&mut Session> {
        self.at(slot)?.session()
    }

    /// The key of the connection in a slot that is in use.
    pub(crate) fn key_at(&self, slot: u32) -> ConnectionKey {
        self.slots.get(slot as usize).expect("the slot is in use").key(slot)
    }

    /// Appends a packet to a connection's output.
    pub(crate) fn write(&mut self, key: ConnectionKey, encode: impl FnOnce(&mut Vec<u8>)) {
        let Some((conn, env)) = self.get_with_env(key) else { return };
        env.spare_buffers.lend(&mut conn.output);
        let before = conn.output.len();
        encode(&mut conn.output);
        if let Some(first) = conn.output.get(before).copied() {
            let bytes = conn.output.len() - before;
            env.counters.packet_out(first, bytes);
        }
        self.mark_output(key.slot);
    }

    /// Appends a packet that may be large. Returns false if it is larger than the client accepts: it is not sent then
    /// [MQTT-3.1.2-24].
    pub(crate) fn write_fitting(&mut self, key: ConnectionKey, encode: impl FnOnce(&mut Vec<u8>)) -> bool {
        let Some(session) = self.session(key) else { return true };
        let packet_max = session.client.packet_max as usize;
        let mut packet = Vec::new();
        encode(&mut packet);
        if packet.len() > packet_max {
            return false;
        }
        self.write(key, |out| out.extend_from_slice(&packet));
        true
    }

    /// Appends the answer to a SUBSCRIBE or UNSUBSCRIBE. If it is larger than the client accepts, the connection is closed
    /// at the end of the turn.
    pub(crate) fn write_answer(&mut self, key: ConnectionKey, encode: impl FnOnce(&mut Vec<u8>)) {
        if !self.write_fitting(key, encode) {
            self.lists.unanswerable.push(key);
        }
    }

    /// Takes the list of connections whose answer was too large.
    pub(crate) fn take_unanswerable(&mut self) -> Vec<ConnectionKey> {
        std::mem::take(&mut self.lists.unanswerable)
    }

    /// Lists a connection whose output is to be written, or which is to be closed.
    #[inline]
    pub(crate) fn mark_output(&mut self, slot: u32) {
        if let Some(conn) = self.slots.get_mut(slot as usize)
            && conn.listed.enter(List::Output)
        {
            self.lists.with_output.push(slot);
        }
    }

    /// Swaps the list of connections to write into `into`, which must be empty.
    pub(crate) fn take_output(&mut self, into: &mut Vec<u32>) {
        debug_assert!(into.is_empty(), "the last batch was written whole");
        std::mem::swap(&mut self.lists.with_output, into);
    }

    /// The output of a connection is written. After a burst it keeps its memory until the next second, in case more comes.
    pub(crate) fn written(&mut self, slot: u32) {
        let Some(conn) = self.slots.get_mut(slot as usize) else { return };
        conn.consume_output(conn.output.len(), self.env.now.group);
        if conn.listed.has(List::Buffered) {
            return;
        }
        let had_burst = conn.output.capacity() > SMALL_BUFFER_BYTES
            || conn.memory.has_grown()
            || conn.session().is_some_and(|session| session.has_spare_memory());
        if had_burst {
            conn.listed.enter(List::Buffered);
            self.buffered.slots.push_back(slot);
        } else {
            self.env.spare_buffers.take_back(&mut conn.output);
        }
    }

    /// Frees the empty output buffers and delivery windows of the last second.
    pub(crate) fn free_buffers(&mut self) {
        self.buffered.free(&mut self.slots, self.env.second());
    }

    /// Lets the driver read a connection, because its pause may have ended. Reads can pause while no packet waits.
    pub(crate) fn resume_reading(&mut self, key: ConnectionKey) {
        if self.get(key).is_some_and(|conn| std::mem::take(&mut conn.reports_resume)) {
            self.lists.resumed_readers.push(key);
        }
    }

    /// Takes the connections of [`Connections::resume_reading`].
    pub(crate) fn take_resumed_readers(&mut self) -> impl Iterator<Item = ConnectionKey> {
        self.lists.resumed_readers.drain(..)
    }

    /// As [`Conn::find_direct`].
    pub(crate) fn find_direct(&mut self, key: ConnectionKey) {
        if let Some(conn) = self.get(key) {
            conn.find_direct();
        }
    }

    /// Gives a session the rate limits that are in force now.
    pub(crate) fn follow_limits(&mut self, key: ConnectionKey) {
        let limits = self.env.context.shared.limits().get();
        let (now, settings) = (self.env.now.monotonic, Arc::clone(&self.env.settings));
        let Some(conn) = self.get(key) else { return };
        let listener = settings.listeners.get(conn.peer.listener()).map(String::as_str);
        let Some(session) = conn.session() else { return };
        let has_changed = session.client.follow_limits(&limits, listener, now);
        conn.find_direct();
        if has_changed {
            if conn.reads_paused() {
                // The new limits may defer a packet that has arrived in part.
                self.wait_for_limit(key.slot);
            }
            self.resume_reading(key);
            self.schedule_catch_up(key.slot);
        }
    }

    /// Follows the totals of the cluster that are in force now.
    pub(crate) fn follow_totals(&mut self) {
        let shared = &self.env.context.shared;
        match (shared.limits().has_totals(), self.totals.take()) {
            (true, totals) => {
                self.totals =
                    Some(totals.unwrap_or_else(|| Box::new(ClusterTotals::new(Arc::clone(shared)))));
            }
            (false, Some(totals)) => {
                let (publishers, receivers) = totals.finish();
                publishers.into_iter().for_each(|key| self.resume_publisher(key));
                self.resume_receivers(receivers);
            }
            (false, None) => {}
        }
    }

    /// Whether the next PUBLISH of a connection is within the total of the cluster. Otherwise the connection waits for its turn.
    /// `first` is its first byte. One that is refused anyway needs no part of the total.
    #[inline]
    pub(crate) fn may_publish(&mut self, key: ConnectionKey, first: u8) -> bool {
        self.totals.is_none() || self.total_allows_publish(key, first)
    }

    fn total_allows_publish(&mut self, key: ConnectionKey, first: u8) -> bool {
        let now = self.env.now.monotonic;
        if self.session(key).is_none_or(|session| session.client.refuses(first)) {
            return true;
        }
        if self.totals.as_mut().is_some_and(|totals| totals.try_publish(key, now)) {
            return true;
        }
        self.env.counters.limited(Limited::ClusterIn);
        if let Some(conn) = self.get(key) {
            conn.input_waits = true;
            if let Some(session) = conn.session() {
                session.client.awaits_turn = true;
            }
        }
        false
    }

    /// All packets of a connection that have arrived are handled, or wait.
    pub(crate) fn input_handled(&mut self, key: ConnectionKey) {
        if let Some(totals) = &mut self.totals {
            totals.turn_over(key);
        }
    }

    /// Lets a connection publish again that has waited for its turn.
    pub(crate) fn resume_publisher(&mut self, key: ConnectionKey) {
        if let Some(session) = self.session(key) {
            session.client.awaits_turn = false;
            self.resume_reading(key);
        }
    }

    fn resume_receivers(&mut self, slots: impl IntoIterator<Item = u32>) {
        for slot in slots {
            if let Some(session) = self.session_at(slot) {
                session.client.awaits_total = false;
                self.schedule_catch_up(slot);
            }
        }
    }

    /// End of turn: the next publisher that waits may go on, and other workers may use the rest of the tokens.
    pub(crate) fn end_turn_of_totals(&mut self) {
        let now = self.env.now.monotonic;
        while let Some(key) = self.totals.as_mut().and_then(|totals| totals.next_publisher(now)) {
            if self.session(key).is_some() {
                return self.resume_publisher(key);
            }
            // Its connection has ended while it waited.
            self.input_handled(key);
        }
        if let Some(totals) = &mut self.totals {
            totals.give_back();
        }
    }

    /// Continues sessions for which there are messages within the total of the cluster by now.
    pub(crate) fn resume_totals(&mut self) {
        let now = self.env.now.monotonic;
        let Some(totals) = &mut self.totals else { return };
        totals.skip_current();
        let receivers = totals.take_receivers(now);
        self.resume_receivers(receivers);
    }

    /// A connection may have to wait for a rate limit, to be read or to get messages. It goes on when the limit allows it.
    pub(crate) fn wait_for_limit(&mut self, slot: u32) {
        if let Some(mut open) = self.open_at(slot) {
            open.wait_for_client_limit();
        }
    }

    /// Whether the cluster limits the rates of all clients together.
    pub(crate) fn has_totals(&self) -> bool {
        self.totals.is_some()
    }

    /// Whether a connection has no session yet, or a window to commit.
    pub(crate) fn has_open_work(&self) -> bool {
        !self.index.unopened.is_empty() || !self.lists.changed_windows.is_empty()
    }

    /// Whether a connection may be waiting for a rate limit.
    pub(crate) fn has_rate_timers(&self) -> bool {
        !self.lists.limited.is_empty() || self.totals.is_some()
    }

    /// Continues the connections whose rate limits allow it by now.
    pub(crate) fn resume_limited(&mut self) {
        let now = self.env.now.monotonic;
        let due: Vec<_> = self.lists.limited.extract_if(.., |(due, _)| *due <= now).collect();
        for (_, key) in due {
            let Some(session) = self.session(key) else { continue };
            let next = session.client.limiter.as_mut().and_then(|limiter| limiter.continue_wait(now));
            self.lists.limited.extend(next.map(|due| (due, key)));
            self.resume_reading(key);
            self.schedule_catch_up(key.slot);
        }
    }

    /// Lists a session that may have room for messages that wait for it.
    pub(crate) fn schedule_catch_up(&mut self, slot: u32) {
        if let Some(mut open) = self.open_at(slot) {
            open.schedule_catch_up();
        }
    }

    /// Number of sessions in the list of [`Connections::schedule_catch_up`].
    pub(crate) fn catching_up(&self) -> usize {
        self.lists.catching_up.len()
    }

    /// Takes the first slot off the list of [`Connections::schedule_catch_up`]. Its connection may be gone.
    pub(crate) fn next_catching_up(&mut self) -> Option<u32> {
        let slot = self.lists.catching_up.pop_front()?;
        if let Some(conn) = self.slots.get_mut(slot as usize) {
            conn.listed.leave(List::CatchingUp);
        }
        Some(slot)
    }

    /// A session leaves the tail of a partition at `offset`.
    pub(crate) fn start_lag(&mut self, slot: u32, partition: u16, offset: u64) {
        let Some(session) = self.session_at(slot) else { return };
        session.outbound.waiting_mut().lags.push(Lag::new(partition, offset));
        self.window_changed(slot);
    }

    /// Lists a session whose cursor or window has changed, if its session group keeps them.
    pub(crate) fn window_changed(&mut self, slot: u32) {
        if let Some(mut open) = self.open_at(slot) {
            open.window_changed();
        }
    }

    /// As [`Connections::window_changed`], for a session that has had no room since its last commit.
    pub(crate) fn window_stalled(&mut self, slot: u32) {
        if let Some(mut open) = self.open_at(slot) {
            let commit = &open.session.outbound.commit;
            let has_other_change = commit.changed && !commit.is_stalled;
            open.window_changed();
            open.session.outbound.commit.is_stalled = !has_other_change;
        }
    }

    /// Takes the list of sessions with a changed window.
    pub(crate) fn take_changed_windows(&mut self) -> Vec<ConnectionKey> {
        std::mem::take(&mut self.lists.changed_windows)
    }

    /// Takes the list of sessions whose commit leaves with this turn.
    pub(crate) fn take_urgent_windows(&mut self) -> Vec<ConnectionKey> {
        std::mem::take(&mut self.lists.urgent_windows)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_node_base::limits::Quota;

    use super::*;

    fn connections() -> (Connections, ConnectionKey) {
        let mut conns = Connections::sample();
        let key = conns.insert(([127, 0, 0, 1], 9).into());
        (conns, key)
    }

    #[test]
    fn a_key_does_not_find_the_next_connection_in_its_slot() {
        let (mut conns, old) = connections();
        conns.remove(old);
        let new = conns.insert(([127, 0, 0, 1], 9).into());
        assert_eq!(old.slot, new.slot);
        assert!(conns.get(old).is_none() && conns.get(new).is_some());
    }

    #[test]
    fn a_connection_is_listed_once_for_all_that_is_written_to_it() {
        let (mut conns, key) = connections();
        conns.write(key, |out| out.extend([0xd0, 0]));
        conns.write(key, |out| out.extend([0xd0, 0]));
        let mut listed = Vec::new();
        conns.take_output(&mut listed);
        assert_eq!(listed, [key.slot]);
        assert_eq!(conns.get(key).map(|conn| conn.unwritten()), Some(4));
    }

    #[test]
    fn a_connection_that_ended_while_it_waited_for_the_total_holds_up_no_other() {
        let (mut conns, gone) = connections();
        let limits = serde_json::from_str(r#"{"cluster": {"messages_in": ["100/s"]}}"#).expect("limits");
        let shared = Arc::clone(&conns.env.context.shared);
        shared.limits().set(Arc::new(limits));
        shared.limits().set_quota(Quota::even(1), Quota::even(1), u64::MAX);
        conns.follow_totals();
        conns.env.now.monotonic = 1;
        let totals = conns.totals.as_mut().expect("the cluster has a total");
        assert!((0..3).all(|_| !totals.try_publish(gone, 1)));
        conns.remove(gone);
        conns.env.now.monotonic += 1_000;
        conns.end_turn_of_totals();
        let totals = conns.totals.as_mut().expect("the cluster has a total");
        assert!(totals.try_publish(gone, 1_001), "nobody waits any more");
    }

    #[test]
    fn a_small_output_buffer_goes_empty_to_the_next_connection_once_it_is_written() {
        let (mut conns, key) = connections();
        let other = conns.insert(([127, 0, 0, 1], 9).into());
        conns.write(key, |out| out.extend([0xd0; SMALL_BUFFER_BYTES]));
        conns.written(key.slot);
        assert!(conns.get(key).is_some_and(|conn| conn.output.capacity() == 0));
        conns.write(other, |out| out.extend([0xd0, 0]));
        let output = &conns.get(other).expect("it is open").output;
        assert_eq!((&output[..], output.capacity()), (&[0xd0, 0][..], SMALL_BUFFER_BYTES));
    }

    #[test]
    fn a_large_output_buffer_is_freed_in_the_next_second() {
        let (mut conns, key) = connections();
        conns.free_buffers();
        conns.write(key, |out| out.extend([0xd0; SMALL_BUFFER_BYTES + 1]));
        conns.written(key.slot);
        conns.free_buffers();
        assert!(conns.get(key).is_some_and(|conn| conn.output.capacity() > 0));
        conns.env.now.monotonic += 1_000;
        conns.free_buffers();
        assert!(conns.get(key).is_some_and(|conn| conn.output.capacity() == 0));
    }
}
