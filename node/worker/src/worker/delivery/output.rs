//! Messages that wait for the output of a connection. They go on when its socket has accepted bytes.

use holdfast_codec::Qos;
use holdfast_node_base::metrics::Dropped;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_context::environment::Environment;

use super::Delivery;
use super::qos0_queues::QueuedMessage;
use super::sender::{Blocked, SendClass, SendOptions, SendOutcome, SessionSender};
use crate::worker::connection::conn::List;
use crate::worker::connection::connections::Connections;
use crate::worker::reports::client_events::count_drop;

impl Delivery {
    /// A socket has accepted output.
    pub(crate) fn output_written(&mut self, conns: &mut Connections, slot: u32) {
        let Some(listed) = conns.at(slot).map(|conn| conn.listed) else { return };
        if listed.has(List::LargeOutput) {
            self.large.written(conns, slot);
            self.resume_large(conns);
        }
        if listed.has(List::Queued) {
            self.queues.ready.push(slot);
        }
        conns.schedule_catch_up(slot);
    }

    fn resume_large(&mut self, conns: &mut Connections) {
        while let Some(slot) = self.large.take_admitted(conns) {
            self.resume(conns, slot);
        }
    }

    /// A connection has waited for the budget of the node, and may go on.
    fn resume(&mut self, conns: &mut Connections, slot: u32) {
        self.queues.ready.push(slot);
        conns.schedule_catch_up(slot);
    }

    /// Lets the slowest readers give way. Returns those that have to be closed for that.
    pub(crate) fn check_budgets(&mut self, conns: &mut Connections) -> Vec<ConnectionKey> {
        self.queues.drop_old(conns);
        self.resume_large(conns);
        if !self.large.begin_check(conns.env.now.monotonic) {
            return Vec::new();
        }
        for slot in self.large.take_found(conns) {
            self.resume(conns, slot);
        }
        self.large.stalled(conns)
    }

    /// Tells the hub how long the oldest event and the oldest large message have waited.
    pub(crate) fn report_delays(&self, env: &Environment) {
        let (shared, worker) = (&env.context.shared, env.context.worker);
        shared.delivery_delays.set(worker, self.events.since(), env.now.monotonic);
        shared.output_delays.set(worker, self.large.waits_since(), env.now.monotonic);
    }

    pub(crate) fn has_ready_queues(&self) -> bool {
        !self.queues.ready.is_empty()
    }

    /// End of turn: moves queued messages into the outputs that have room.
    pub(crate) fn send_queued(&mut self, conns: &mut Connections) {
        for slot in std::mem::take(&mut self.queues.ready) {
            while let Some(mut sender) = self.sender(conns, slot)
                && let Some(first) = sender.queues.first_due(&sender.open)
                && send_from_queue(&mut sender, first).is_ok()
            {
                // A replay may be next.
                sender.open.schedule_catch_up();
                self.queues.pop(conns, slot);
            }
        }
    }
}

/// Sends or drops the first message of a queue.
fn send_from_queue(sender: &mut SessionSender<'_>, queued: &QueuedMessage) -> Result<(), Blocked> {
    let passes_replay = queued.follows_replay(sender.open.session);
    if passes_replay && sender.open.session.outbound.is_committing_retained() {
        // That flight may be an older value of the topic, and cannot be left out any more.
        return Err(Blocked::Window);
    }
    let record = queued.record.decode();
    let Some(authorized) = sender.open.session.client.authorize(record.topic) else { return Ok(()) };
    let Some(mut message) = sender.unexpired(&record, queued.stamp) else { return Ok(()) };
    let options = SendOptions {
        class: SendClass::Queued { is_charged: queued.is_charged },
        qos_max: Qos::AtMostOnce,
        retain: queued.retain,
        ids: &queued.ids,
        share: None,
        stored: None,
        authorized,
    };
    match sender.send(&mut message, options) {
        // It was too large for the client, so it replaces no retained message.
        Ok(SendOutcome::Discarded) => {}
        Ok(SendOutcome::Sent) if sender.open.session.outbound.waiting().is_overtaken => {
            sender.open.session.outbound.replace_retained(record.topic, u64::MAX)
        }
        Ok(SendOutcome::Sent) if passes_replay => {
            sender.open.session.outbound.pass_replays(record.topic, queued.after_replay)
        }
        Ok(SendOutcome::Sent) => {}
        // A replay uses up the rate limit, so a passing message waits for it.
        Err(Blocked::RateLimit) if !passes_replay => {
            count_drop(&mut sender.open, Dropped::Limited, record.topic)
        }
        Err(blocked) => return Err(blocked),
    }
    Ok(())
}
