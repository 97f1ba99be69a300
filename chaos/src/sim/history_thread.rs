//! The thread of a simulated node that reads the history. It starts with its first turn.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Waker};

use holdfast_node_base::clock::Clock;
use holdfast_node_base::routing::Routing;
use holdfast_node_channel::history::{HistoryError, HistoryPage, HistoryRequest};
use holdfast_node_channel::{Event, LogAccess, Mailbox, ReplayPage, ReplayRequest, Wake};
use holdfast_node_reader::HistoryReader;

pub(super) struct HistoryThread {
    pub(super) inbox: Arc<Mailbox<HistoryRequest>>,
    woken: Woken,
    turns: Pin<Box<dyn Future<Output = ()>>>,
}

/// Whether a request or the answer of another node has come since the last turn.
#[derive(Clone, Default)]
struct Woken(Arc<AtomicBool>);

impl Wake for Woken {
    fn wake(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl std::task::Wake for Woken {
    fn wake(self: Arc<Self>) {
        Wake::wake(&*self);
    }
}

impl HistoryThread {
    pub(super) fn new(access: LogAccess, route: Routing, clock: Arc<dyn Clock>) -> Self {
        let woken = Woken::default();
        let inbox = Arc::new(Mailbox::waking(Box::new(woken.clone())));
        let requests = Arc::clone(&inbox);
        let turns = async move { HistoryReader::new(access, route, requests, clock).run_in_turns().await };
        Self { inbox, woken, turns: Box::pin(turns) }
    }

    pub(super) fn is_woken(&self) -> bool {
        self.woken.0.load(Ordering::Relaxed)
    }

    pub(super) fn turn(&mut self) {
        self.woken.0.store(false, Ordering::Relaxed);
        let waker = Waker::from(Arc::new(self.woken.clone()));
        let turned = self.turns.as_mut().poll(&mut Context::from_waker(&waker));
        assert!(turned.is_pending(), "the reader never ends");
    }

    /// Asks for a page of a replay, as the driver of a worker does.
    pub(super) fn replay(&self, ReplayRequest { from, query }: ReplayRequest, worker: Arc<Mailbox<Event>>) {
        let reply = move |page: Result<HistoryPage, HistoryError>| {
            let page = ReplayPage { connection: from.connection, tag: from.tag, page: page.ok() };
            worker.send_one(Event::Replay(Box::new(page)));
        };
        self.inbox.send_one(HistoryRequest::Page(Box::new(query), Box::new(reply)));
    }
}
