//! The books of the running trials, and the HTTP target of their integrations.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

use holdfast_chaos_checkers::books::{Account, Guarantee, Receipt};

use super::super::world::lock;
use crate::http_sink::HttpSink;

/// The messages of trial `n` have the numbers from `n * MESSAGES_MAX`.
pub(super) const MESSAGES_MAX: u64 = 1_000_000;

/// How the target responds to the messages of one trial.
#[derive(Clone, Copy)]
pub(super) enum Response {
    Accept,
    /// The integration tries the message again.
    Unavailable,
    /// The message becomes a dead letter.
    Refuse,
}

pub(super) struct TrialBooks {
    pub(super) account: Account,
    pub(super) response: Response,
    /// Requests that the target has not accepted.
    pub(super) failed_requests: usize,
}

pub(super) type SharedBooks = Arc<Mutex<TrialBooks>>;

pub(super) struct Target {
    /// By the number of the trial.
    books: Arc<Mutex<BTreeMap<u64, SharedBooks>>>,
    server: HttpSink,
}

impl Target {
    pub(super) fn start() -> io::Result<Self> {
        let books: Arc<Mutex<BTreeMap<u64, SharedBooks>>> = Arc::default();
        let all_books = Arc::clone(&books);
        let server = HttpSink::responding(move |payload| {
            let trial =
                String::from_utf8_lossy(payload).parse().map_or(0, |message: u64| message / MESSAGES_MAX);
            let books = lock(&all_books).get(&trial).cloned();
            // A restored node may have the integration of a trial that has ended.
            let status = books.map_or(200, |books| lock(&books).respond(payload));
            Cow::Owned(format!("HTTP/1.1 {status} Trial\r\nContent-Length: 0\r\n\r\n").into_bytes())
        })?;
        Ok(Self { books, server })
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}/", self.server.address)
    }

    pub(super) fn open_books(&self, trial: u64) -> SharedBooks {
        let account = Account::new(Guarantee::AtLeastOnce);
        let books = TrialBooks { account, response: Response::Unavailable, failed_requests: 0 };
        Arc::clone(lock(&self.books).entry(trial).or_insert(Arc::new(Mutex::new(books))))
    }

    pub(super) fn close_books(&self, trial: u64) {
        lock(&self.books).remove(&trial);
    }
}

impl TrialBooks {
    /// Returns the status code.
    fn respond(&mut self, payload: &[u8]) -> u16 {
        let status = match self.response {
            Response::Accept => 200,
            Response::Unavailable => 503,
            Response::Refuse => 400,
        };
        if status == 200 {
            self.account.receive(payload, Receipt::Delivery);
        } else {
            self.failed_requests += 1;
        }
        status
    }
}
