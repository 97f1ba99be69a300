//! The queue of a broker that bridges its messages to the cluster with MQTT 3.1.1, as mosquitto does.
//!
//! It takes messages while it is not connected, and sends them in order. Only an acknowledgement removes one.

use holdfast_chaos_checkers::history::Message;

/// Messages that wait behind those in flight, at most. Further ones are dropped.
const WAITING_MAX: usize = 50;
/// Connections without a fault that end at the same message, after which its administrator deletes that.
const FAILED_CONNECTIONS_MAX: u32 = 3;
/// Pause before each reconnect, in microseconds.
pub(super) const RESTART_MICROS: u64 = 500_000;

#[derive(Default)]
pub(super) struct BridgeQueue {
    waiting: usize,
    forbidden: Option<ForbiddenTopic>,
    failed_connections: u32,
}

/// A topic that the role of the bridge forbids, and that its own clients use now and then.
#[derive(Clone, Copy)]
pub(super) struct ForbiddenTopic {
    /// Index in the history.
    pub(super) topic: u16,
    /// It has a message in one of this many turns.
    pub(super) turns: u64,
}

impl BridgeQueue {
    pub(super) fn new(forbidden: Option<ForbiddenTopic>) -> Self {
        Self { forbidden, ..Self::default() }
    }

    pub(super) fn push(&mut self) {
        self.waiting = WAITING_MAX.min(self.waiting + 1);
    }

    /// Returns false if no message waits.
    pub(super) fn pop(&mut self) -> bool {
        let has_message = self.waiting > 0;
        self.waiting -= usize::from(has_message);
        has_message
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting
    }

    pub(super) fn is_forbidden(&self, message: Message) -> bool {
        self.forbidden.is_some_and(|forbidden| forbidden.topic == message.topic)
    }

    /// Whether the turn of the forbidden topic passes without this message.
    pub(super) fn skips(&self, message: Message) -> bool {
        let is_rare_turn =
            self.forbidden.is_some_and(|forbidden| message.seq.is_multiple_of(forbidden.turns));
        self.is_forbidden(message) && (!is_rare_turn || self.is_purged())
    }

    /// A connection without a fault has ended, and a forbidden message is the oldest in flight.
    pub(super) fn connection_failed(&mut self) {
        self.failed_connections += 1;
    }

    /// Whether its administrator has deleted the forbidden messages, so that the others can go on.
    pub(super) fn is_purged(&self) -> bool {
        self.failed_connections >= FAILED_CONNECTIONS_MAX
    }
}
