//! One turn of a worker: it waits, handles its mailbox, reads the sockets that have input, writes, and checks its timers.
//!
//! Invariant: a mailbox that never runs empty does not keep the thread from its sockets and timers, and sockets that never
//! run empty do not keep it from the mailbox.

use std::io;
use std::time::Duration;

use holdfast_node_channel::Event;
use holdfast_node_worker::worker::UnreadInput;

use crate::Driver;
use crate::drain::PAUSED_INTERVAL;
use crate::poller::{Readiness, Source};
use crate::ticks::{IDLE_CONNECTIONS_MAX, TICK};

/// Time after which a turn begins to read no further socket, ms. Those that are left come first in the next one.
const READ_TIME_MAX_MS: u64 = 50;

impl Driver {
    pub(crate) fn turn(&mut self) -> io::Result<()> {
        let is_woken = self.wait()?;
        let began_at = self.channels.clock.monotonic();
        self.pace.polled(began_at);
        self.set_now();
        while let Some((source, readiness)) = self.poller.next_event() {
            self.note_readiness(source, readiness);
        }
        // Before any socket, so that a client finds the worker as if it had been woken for each entry.
        let has_events = self.handle_mailbox(is_woken);
        self.close_evicted();
        self.read_sockets();
        self.continue_drains();
        if self.is_turn_open {
            self.end_turn();
        }
        let now = self.channels.clock.monotonic();
        if has_events && is_woken {
            self.deliver.record(now - began_at);
        }
        if now >= self.ticks.due_at() {
            self.tick();
        }
        self.progress.step();
        Ok(())
    }

    /// Waits until there is something to do. Returns whether another thread has woken the worker.
    fn wait(&mut self) -> io::Result<bool> {
        if self.is_turn_open || self.sockets.scheduled() > 0 {
            return self.poller.wait(Duration::ZERO, Duration::ZERO);
        }
        let now = self.channels.clock.monotonic();
        let until_tick = self.ticks.due_at().saturating_sub(now);
        let timeout = if self.drains.is_empty() { until_tick } else { until_tick.min(PAUSED_INTERVAL) };
        let round_at = self.worker.context().shared.next_round.get();
        self.poller.wait(self.pace.pause(now, round_at), timeout)
    }

    fn note_readiness(&mut self, source: Source, readiness: Readiness) {
        let slot = match source {
            Source::Connection(slot) => slot,
            Source::Lingering(at) => {
                return self.lingering.discard_input(at, &self.poller, &mut self.buffers.received);
            }
        };
        let Some(key) = self.sockets.note_input(slot, readiness) else { return };
        if readiness.is_writable
            && let Some(conn) = self.worker.conn(key).filter(|conn| conn.blocked)
        {
            conn.blocked = false;
            self.worker.writable(key);
            self.pace.note_bulk();
            self.note_work();
        }
    }

    /// Returns whether there were events. Those without a wake-up do not count as work, so an idle worker stays idle.
    fn handle_mailbox(&mut self, is_woken: bool) -> bool {
        let mut events = std::mem::take(&mut self.buffers.events);
        self.channels.inbox.take(&mut events);
        let has_events = !events.is_empty();
        for event in events.drain(..) {
            match event {
                Event::Accepted(accepted) => self.accept(accepted),
                Event::DrainInput { connection, by } => self.begin_drain(connection, by),
                event => self.worker.event(event),
            }
        }
        self.buffers.events = events;
        self.is_turn_open |= has_events;
        if is_woken {
            self.note_work();
        }
        has_events
    }

    /// Reads each connection that is scheduled now. One with more input is scheduled again, behind the others.
    fn read_sockets(&mut self) {
        self.schedule_resumed_readers();
        let ends_at = self.channels.now().monotonic + READ_TIME_MAX_MS;
        for _ in 0..self.sockets.scheduled() {
            if self.worker.now.monotonic >= ends_at {
                break;
            }
            if let Some(key) = self.sockets.next_scheduled() {
                self.read_connection(key);
            }
        }
    }

    fn schedule_resumed_readers(&mut self) {
        self.worker.take_resumed_readers().for_each(|key| self.sockets.schedule(key));
    }

    /// Sends the batches of the turn to the other threads, and writes to the sockets.
    pub(crate) fn end_turn(&mut self) {
        self.is_turn_open = false;
        self.worker.end_turn(&mut self.buffers.outgoing);
        self.channels.send(&mut self.buffers.outgoing);
        if !self.channels.inbox.is_empty() {
            // The hub may have left out the wake-up before this turn added a filter or began to wait.
            self.channels.inbox.announce();
        }
        self.write_all();
        self.resume_large_packets();
        self.schedule_resumed_readers();
        let has_called = self.call_newcomers();
        if self.worker.has_more() || has_called || !self.downloads.is_empty() {
            self.note_work();
        }
    }

    fn tick(&mut self) {
        self.set_now();
        let sockets = &self.sockets;
        let large_packet_waits_since = self.input_budget.waits_since();
        let input = UnreadInput { bytes: &|key| sockets.unread_bytes(key), large_packet_waits_since };
        self.worker.tick(|key| sockets.has_unread(key), &input);
        let now = Duration::from_millis(self.worker.now.monotonic);
        self.lingering.close_overdue(now);
        self.sweep_newcomers();
        self.close_revoked();
        self.close_stalled_senders();
        // The end of a turn may start a timer.
        let is_settled = !self.is_turn_open && large_packet_waits_since.is_none();
        let next_timer = self.worker.next_timer_ms().filter(|_| is_settled);
        let may_rest = self.sockets.len() <= IDLE_CONNECTIONS_MAX
            && self.connect_queue.is_empty()
            && self.lingering.is_empty()
            && !self.worker.needs_each_tick();
        self.ticks.count(now, next_timer.map_or(TICK, Duration::from_millis), may_rest);
        self.end_turn();
    }
}
