//! What connects a worker to the other threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_node_authentication::Verifiers;
use holdfast_node_base::clock::Clock;
use holdfast_node_channel::history::{HistoryError, HistoryPage, HistoryRequest};
use holdfast_node_channel::{Event, Mailbox, ReadRequest, ReplayPage, ReplayRequest, Request};
use holdfast_node_context::environment::{Now, Outgoing};
use holdfast_node_transport::TransportConfig;

use crate::wakeup::Wakeup;

/// Channels of a worker.
pub struct Channels {
    /// The worker's own mailbox.
    pub inbox: Arc<Mailbox<Event>>,
    /// Ends the wait of the worker when its mailbox receives an event.
    pub wakeup: Wakeup,
    /// The hub.
    pub hub: Arc<Mailbox<Request>>,
    /// The log reader.
    pub reads: Arc<Mailbox<ReadRequest>>,
    /// The thread that reads the history.
    pub history: Arc<Mailbox<HistoryRequest>>,
    /// The threads that verify what clients show.
    pub verifiers: Verifiers,
    /// All workers, by number.
    pub peers: Vec<Arc<Mailbox<Event>>>,
    /// Source of time.
    pub clock: Arc<dyn Clock>,
    /// Group time minus monotonic time, in milliseconds. Workers use group time as the time of day.
    pub clock_offset: Arc<AtomicU64>,
    /// Transport layers of each listener, by its number.
    pub transports: Arc<[TransportConfig]>,
}

impl Channels {
    /// The time for the next call of the worker.
    pub fn now(&self) -> Now {
        let monotonic = u64::try_from(self.clock.monotonic().as_millis()).unwrap_or(u64::MAX);
        Now { monotonic, group: monotonic + self.clock_offset.load(Ordering::Relaxed) }
    }

    /// Sends the batches of a turn.
    pub fn send(&self, outgoing: &mut Outgoing) {
        // First, so that no later message overtakes their QoS 0 through the hub.
        for (peer, events) in self.peers.iter().zip(&mut outgoing.peers) {
            peer.send(events);
        }
        if outgoing.requests.iter().all(Request::can_wait) {
            self.hub.send_lazily(&mut outgoing.requests);
        } else {
            self.hub.send(&mut outgoing.requests);
        }
        self.reads.send(&mut outgoing.reads);
        if let Some(counts) = outgoing.topic_counts.take() {
            self.history.send_one(HistoryRequest::Counted(counts));
        }
        for request in outgoing.replays.drain(..) {
            self.read_history(request);
        }
        self.verifiers.send(&mut outgoing.secret_checks, &mut outgoing.service_calls);
    }

    /// Asks for a page of the log that is replayed to a session.
    fn read_history(&self, ReplayRequest { from, query }: ReplayRequest) {
        let inbox = Arc::clone(&self.inbox);
        let reply = move |page: Result<HistoryPage, HistoryError>| {
            if let Err(error) = &page {
                tracing::warn!(%error, "cannot replay the log to a client");
            }
            let (connection, tag) = (from.connection, from.tag);
            inbox.send_one(Event::Replay(Box::new(ReplayPage { connection, tag, page: page.ok() })));
        };
        self.history.send_one(HistoryRequest::Page(Box::new(query), Box::new(reply)));
    }
}
