//! The connection of a reader thread to its hub, through which it asks and answers other nodes.

use std::sync::Arc;

use holdfast_node_base::routing::Partition;
use holdfast_node_channel::{FetchEvent, FetchKind, FetchRequest, LogAccess, Mailbox, Request, Wake};

/// Sends and receives the fetches of one reader thread.
pub(crate) struct FetchChannel {
    access: LogAccess,
    events: Arc<Mailbox<FetchEvent>>,
}

/// Ends the wait of a thread for its requests.
pub(crate) struct WakeReader<T>(pub(crate) Arc<Mailbox<T>>);

impl<T: Send> Wake for WakeReader<T> {
    fn wake(&self) {
        self.0.wake_reader();
    }
}

impl<T: Send> std::task::Wake for WakeReader<T> {
    fn wake(self: Arc<Self>) {
        self.0.wake_reader();
    }
}

impl FetchChannel {
    /// Registers the thread that waits for `inbox` with the hub.
    pub(crate) fn open<T: Send + 'static>(
        access: LogAccess,
        kind: FetchKind,
        inbox: &Arc<Mailbox<T>>,
    ) -> Self {
        let events = Arc::new(Mailbox::waking(Box::new(WakeReader(Arc::clone(inbox)))));
        let channel = Self { access, events: Arc::clone(&events) };
        channel.send(FetchRequest::Listen(kind, events));
        channel
    }

    /// Whether the partition is local, and its replica has applied all records below this offset.
    pub(crate) fn is_local(&self, partition: Partition, below: u64) -> bool {
        self.access.shared.is_local(partition.group())
            && self.access.reader.bounds(partition.group()).is_some_and(|(_, next)| next.get() >= below)
    }

    pub(crate) fn send(&self, request: FetchRequest) {
        self.access.hub.send_one(Request::Fetch(Box::new(request)));
    }

    /// Whether an event waits.
    pub(crate) fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// Takes the events that wait.
    pub(crate) fn take_events(&self) -> Vec<FetchEvent> {
        let mut events = Vec::new();
        self.events.take(&mut events);
        events
    }
}
