//! Writes the history. Each event gets a later time than the one before.

use std::sync::Arc;
use std::time::Duration;

use super::clock::Time;
use super::ledger::{Arrival, Ledger};
use holdfast_chaos_checkers::history::{Event, EventKind, History, Message, OrderEvent, Repeat};

pub(super) struct Recorder {
    time: Arc<Time>,
    pub(super) history: History,
    pub(super) ledger: Ledger,
    pub(super) delivered: u64,
    /// Connection whose bytes are handled at the moment.
    pub(super) current: ConnectionRef,
}

/// A client and its connection.
#[derive(Clone, Copy, Default)]
pub(super) struct ConnectionRef {
    /// Index of the client.
    pub(super) client: u16,
    pub(super) connection: u64,
    pub(super) node: u16,
}

impl Recorder {
    pub(super) fn new(time: Arc<Time>, history: History) -> Recorder {
        Recorder { time, history, ledger: Ledger::default(), delivered: 0, current: ConnectionRef::default() }
    }

    /// Microseconds since the start.
    pub(super) fn now(&self) -> u64 {
        self.time.micros()
    }

    /// The current time, as used in histories.
    pub(super) fn at(&self) -> Duration {
        Duration::from_micros(self.now())
    }

    /// Records an answer to the current client. `began` is the time of its request.
    pub(super) fn served(&mut self, began: Duration) {
        self.served_publish(began, None);
    }

    /// The same for a PUBLISH.
    pub(super) fn served_publish(&mut self, began: Duration, repeat: Option<Repeat>) {
        let ConnectionRef { client, connection, node } = self.current;
        self.record(EventKind::Served { client, connection, node, began, repeat });
    }

    /// Enters an [`Arrival`] into the ledger.
    pub(super) fn arrived(&mut self, receiver: &str, message: Option<Message>) {
        self.delivered += 1;
        self.ledger.arrivals.push(Arrival { at: self.at(), receiver: receiver.to_owned(), message });
    }

    pub(super) fn order(&mut self, event: OrderEvent) {
        self.record(EventKind::Order(event));
    }

    /// Records that the current connection carries a message.
    pub(super) fn published(&mut self, message: Message) {
        self.order(OrderEvent::Published { connection: self.current.connection, message });
    }

    pub(super) fn record(&mut self, kind: EventKind) -> Duration {
        self.delivered += u64::from(matches!(kind, EventKind::Delivered { .. }));
        let last = self.history.events.last().map_or(Duration::ZERO, |event| event.at);
        let at = Duration::from_micros(self.time.micros()).max(last + Duration::from_nanos(1));
        tracing::debug!("{kind:?}");
        self.history.events.push(Event { at, kind });
        at
    }
}
