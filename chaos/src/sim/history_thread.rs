//! The thread of a simulated node that reads the history. Only the audit asks it, so it starts with its first turn.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Waker};

use holdfast_node_base::clock::Clock;
use holdfast_node_base::routing::Routing;
use holdfast_node_channel::history::{HistoryError, HistoryPage, HistoryRequest};
use holdfast_node_channel::{Event, LogAccess, Mailbox, ReplayPage, ReplayRequest};
use holdfast_node_reader::HistoryReader;

pub(super) struct HistoryThread {
    pub(super) inbox: Arc<Mailbox<HistoryRequest>>,
    turns: Pin<Box<dyn Future<Output = ()>>>,
}

impl HistoryThread {
    pub(super) fn new(access: LogAccess, route: Routing, clock: Arc<dyn Clock>) -> Self {
        let inbox = Arc::new(Mailbox::blocking());
        let requests = Arc::clone(&inbox);
        let turns = async move { HistoryReader::new(access, route, requests, clock).run_in_turns().await };
        Self { inbox, turns: Box::pin(turns) }
    }

    pub(super) fn turn(&mut self) {
        let turned = self.turns.as_mut().poll(&mut Context::from_waker(Waker::noop()));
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
