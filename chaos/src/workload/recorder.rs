//! Events of one client, and the signals and counters that all clients share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use holdfast_chaos_checkers::history::{Event, EventKind, Repeat};

/// Signals of the test to its clients, and their counters.
pub(crate) struct Signals {
    /// Start of the test.
    pub(crate) start: Instant,
    /// Whether publishers may send new messages.
    pub(crate) publish: AtomicBool,
    /// Whether clients may disconnect by themselves.
    pub(crate) may_leave: AtomicBool,
    /// Tells clients with a will to disconnect permanently.
    pub(crate) end_wills: AtomicBool,
    /// Tells all clients to end.
    pub(crate) stop: AtomicBool,
    /// Incremented to make all clients drop their connections.
    pub(crate) disconnect_all: AtomicU64,
    /// Number of ready clients: subscribers after SUBACK, others after CONNACK.
    pub(crate) ready_clients: AtomicU64,
    /// Number of unacknowledged messages.
    pub(crate) in_flight: AtomicU64,
    /// Number of messages sent.
    pub(crate) sent: AtomicU64,
    /// Number of acknowledgements.
    pub(crate) acked: AtomicU64,
    /// Number of deliveries.
    pub(crate) delivered: AtomicU64,
    connections: AtomicU64,
}

impl Signals {
    pub(crate) fn new() -> Arc<Signals> {
        Self::since(Instant::now())
    }

    /// New signals for a test that has started at this time.
    pub(crate) fn since(start: Instant) -> Arc<Signals> {
        Arc::new(Signals {
            start,
            publish: AtomicBool::new(false),
            may_leave: AtomicBool::new(false),
            end_wills: AtomicBool::new(false),
            stop: AtomicBool::new(false),
            disconnect_all: AtomicU64::new(0),
            ready_clients: AtomicU64::new(0),
            in_flight: AtomicU64::new(0),
            sent: AtomicU64::new(0),
            acked: AtomicU64::new(0),
            delivered: AtomicU64::new(0),
            connections: AtomicU64::new(0),
        })
    }

    pub(crate) fn on(flag: &AtomicBool) -> bool {
        flag.load(Ordering::SeqCst)
    }

    /// Returns a new connection number.
    pub(super) fn connection(&self) -> u64 {
        self.connections.fetch_add(1, Ordering::Relaxed)
    }
}

/// Time of the last acknowledgement or delivery of a client, shared with the test.
#[derive(Debug, Default)]
pub(crate) struct LastProgress(AtomicU64);

impl LastProgress {
    /// Time since the start of the test.
    pub(crate) fn last(&self) -> Duration {
        Duration::from_micros(self.0.load(Ordering::SeqCst))
    }
}

/// A client that must make progress soon after all faults have ended.
#[derive(Clone)]
pub(crate) struct ProgressCheck {
    pub(crate) name: String,
    pub(crate) last_progress: Arc<LastProgress>,
}

/// Index of the client, number of the connection, index of the node.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ConnectionRef {
    pub(crate) client: u16,
    pub(crate) connection: u64,
    pub(crate) node: u16,
}

/// Records events with their time.
pub(crate) struct Recorder {
    pub(crate) signals: Arc<Signals>,
    pub(crate) events: Vec<Event>,
    pub(crate) last_progress: Arc<LastProgress>,
    pub(super) current: ConnectionRef,
}

impl Recorder {
    pub(crate) fn new(signals: &Arc<Signals>) -> Recorder {
        let (events, last_progress, current) = (Vec::new(), Arc::default(), ConnectionRef::default());
        Recorder { signals: Arc::clone(signals), events, last_progress, current }
    }

    /// Time since the start of the test.
    pub(crate) fn now(&self) -> Duration {
        self.signals.start.elapsed()
    }

    pub(crate) fn record(&mut self, kind: EventKind) {
        let at = self.now();
        let counter = match &kind {
            EventKind::Delivered { .. } => Some(&self.signals.delivered),
            EventKind::Acked(_) => Some(&self.signals.acked),
            EventKind::Sent(_) => Some(&self.signals.sent),
            _ => None,
        };
        if let Some(counter) = counter {
            counter.fetch_add(1, Ordering::Relaxed);
        }
        if matches!(kind, EventKind::Delivered { .. } | EventKind::Acked(_)) {
            self.last_progress.0.store(at.as_micros() as u64, Ordering::SeqCst);
        }
        self.events.push(Event { at, kind });
    }

    /// Records an answer on the current connection. `began` is the time of the request.
    pub(crate) fn served(&mut self, began: Duration) {
        self.served_publish(began, None);
    }

    /// The same for a PUBLISH.
    pub(crate) fn served_publish(&mut self, began: Duration, repeat: Option<Repeat>) {
        let ConnectionRef { client, connection, node } = self.current;
        self.record(EventKind::Served { client, connection, node, began, repeat });
    }

    /// Counts a message that was sent and awaits its acknowledgement.
    pub(crate) fn flight_started(&mut self) {
        self.signals.in_flight.fetch_add(1, Ordering::SeqCst);
    }

    /// Counts the end of a message in flight.
    pub(crate) fn flight_finished(&mut self) {
        self.signals.in_flight.fetch_sub(1, Ordering::SeqCst);
    }

    pub(crate) fn client_ready(&mut self) {
        self.signals.ready_clients.fetch_add(1, Ordering::SeqCst);
    }
}
