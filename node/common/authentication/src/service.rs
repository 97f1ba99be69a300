//! The authentication client: one thread that asks HTTP services and databases about clients, and reads key sets for tokens.
//!
//! A service costs no other thread anything: requests are bounded in number, time and size, and a service that has failed
//! often is asked only once a second.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use holdfast_node_access::{Method, Provider, ProviderAnswer};
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::thread_progress::ThreadKind;
use holdfast_node_channel::{ConnectionKey, Event, Mailbox, ServiceCall, ServiceQuestion};
use holdfast_node_integration::failure::FailureKind;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Method as HttpMethod, StatusCode};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc};

use crate::attempt::HELD_UP;
use crate::database_client::DatabaseClient;
use crate::http_client::{HttpClients, TOTAL_MAX, request};

/// Requests at one time.
const REQUESTS_MAX: usize = 100;
/// Clients that wait for one of them.
const WAITING_MAX: usize = 10_000;
/// Bytes of their questions. A single one can have a password of 64 KiB, which JSON may make six times as long.
const WAITING_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Requests in a row without an answer after which a service is asked once in [`RETRY_INTERVAL`].
const FAILURES_MAX: u32 = 5;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between two looks at the key sets.
const KEYS_INTERVAL: Duration = Duration::from_millis(500);

/// Sends calls to the thread of the client.
#[derive(Clone)]
pub struct ServiceClient {
    calls: mpsc::Sender<ServiceCall>,
    /// Bytes of the questions that wait.
    waiting: Arc<AtomicUsize>,
    workers: Arc<[Arc<Mailbox<Event>>]>,
    stopped: Arc<Notify>,
}

/// The part that runs on the thread.
pub struct ServiceThread {
    calls: mpsc::Receiver<ServiceCall>,
    waiting: Arc<AtomicUsize>,
    workers: Arc<[Arc<Mailbox<Event>>]>,
    shared: Arc<SharedState>,
    stopped: Arc<Notify>,
}

/// How often a service has not answered in a row.
#[derive(Debug, Default)]
struct Health {
    failures: u32,
    /// Time of the last request.
    asked_at: Option<Instant>,
}

impl ServiceClient {
    /// A client, and the part of it that must run on a thread of its own.
    pub fn new(workers: Vec<Arc<Mailbox<Event>>>, shared: Arc<SharedState>) -> (Self, ServiceThread) {
        let (sender, calls) = mpsc::channel(WAITING_MAX);
        let (workers, stopped): (Arc<[_]>, _) = (workers.into(), Arc::new(Notify::new()));
        let waiting = Arc::new(AtomicUsize::new(0));
        let client = Self {
            calls: sender,
            waiting: Arc::clone(&waiting),
            workers: Arc::clone(&workers),
            stopped: Arc::clone(&stopped),
        };
        (client, ServiceThread { calls, waiting, workers, shared, stopped })
    }

    /// Ends the thread. Calls are not answered any more.
    pub fn stop(&self) {
        self.stopped.notify_one();
    }

    /// Sends the calls of a worker's turn. A call that finds no room is answered at once.
    pub fn send(&self, batch: &mut Vec<ServiceCall>) {
        for call in batch.drain(..) {
            let (client, bytes) = (Asker::of(&call), question_bytes(&call.question));
            let waiting = self.waiting.fetch_add(bytes, Ordering::Relaxed);
            if waiting + bytes > WAITING_BYTES_MAX || self.calls.try_send(call).is_err() {
                self.waiting.fetch_sub(bytes, Ordering::Relaxed);
                let answer =
                    ProviderAnswer::Unavailable("too many clients are waiting for the service".into());
                client.reply(&self.workers, answer);
            }
        }
    }
}

/// The connection that gets an answer.
#[derive(Clone, Copy)]
struct Asker {
    worker: u32,
    connection: ConnectionKey,
}

impl Asker {
    fn of(call: &ServiceCall) -> Self {
        Self { worker: call.worker, connection: call.connection }
    }

    fn reply(self, workers: &[Arc<Mailbox<Event>>], answer: ProviderAnswer) {
        if let Some(worker) = workers.get(self.worker as usize) {
            worker.send_one(Event::ServiceAnswered { connection: self.connection, answer });
        }
    }
}

impl ServiceThread {
    /// Answers calls until [`ServiceClient::stop`].
    ///
    /// # Errors
    /// [`std::io::Error`] if the runtime cannot be created.
    pub fn run(self) -> std::io::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        tokio::task::LocalSet::new().block_on(&runtime, self.serve());
        Ok(())
    }

    async fn serve(mut self) {
        let (http, requests) = (Rc::new(Http::default()), Arc::new(Semaphore::new(REQUESTS_MAX)));
        let mut keys = tokio::time::interval(KEYS_INTERVAL);
        // The look at the key sets ends each round within half a second.
        let progress = self.shared.threads.watch(ThreadKind::AuthHttp);
        loop {
            progress.step();
            tokio::select! {
                next = next_call(&requests, &mut self.calls) => match next {
                    Some((permit, call)) => self.answer(&http, permit, call),
                    None => return,
                },
                _ = keys.tick() => {
                    self.read_keys(&http);
                    http.databases.close_unused();
                }
                () = self.stopped.notified() => return,
            }
        }
    }

    /// Asks the service about a client. Calls leave the queue only when they can be made, so that its bounds hold.
    fn answer(&self, http: &Rc<Http>, permit: OwnedSemaphorePermit, call: ServiceCall) {
        self.waiting.fetch_sub(question_bytes(&call.question), Ordering::Relaxed);
        let (client, workers) = (Asker::of(&call), Arc::clone(&self.workers));
        if call.stranger.is_some_and(|stranger| self.shared.logins.must_wait(stranger)) {
            return client.reply(&workers, ProviderAnswer::Unavailable(HELD_UP.into()));
        }
        let http = Rc::clone(http);
        tokio::task::spawn_local(async move {
            let answer = http.ask(*call.question, call.asked_at + TOTAL_MAX).await;
            client.reply(&workers, answer);
            drop(permit);
        });
    }

    /// Reads the key sets that are due.
    fn read_keys(&self, http: &Rc<Http>) {
        let Some(policy) = self.shared.policy() else { return };
        for provider in policy.providers().iter() {
            let Method::Token(tokens) = provider.method() else { continue };
            if !tokens.key_set().is_some_and(|set| set.begin_read()) {
                continue;
            }
            let (http, provider) = (Rc::clone(http), Arc::clone(provider));
            tokio::task::spawn_local(async move {
                if let Err(error) = http.read_keys(&provider).await {
                    tracing::warn!(provider = %provider.name(), error, "cannot read the key set; the old keys stay in use");
                }
            });
        }
    }
}

/// The next call, once there is room for its request.
async fn next_call(
    requests: &Arc<Semaphore>,
    calls: &mut mpsc::Receiver<ServiceCall>,
) -> Option<(OwnedSemaphorePermit, ServiceCall)> {
    let permit = Arc::clone(requests).acquire_owned().await.ok()?;
    Some((permit, calls.recv().await?))
}

fn question_bytes(question: &ServiceQuestion) -> usize {
    question.body.len() + question.user.as_deref().map_or(0, str::len)
}

/// Sends requests.
#[derive(Default)]
pub(crate) struct Http {
    /// By name and edition of the provider.
    health: RefCell<HashMap<(Arc<str>, u64), Health>>,
    services: HttpClients,
    databases: DatabaseClient,
}

impl Http {
    /// Asks the service of a provider about a client.
    pub(crate) async fn ask(&self, question: ServiceQuestion, deadline: Instant) -> ProviderAnswer {
        let ServiceQuestion { provider, client_id, user, body } = question;

        if !self.may_ask(&provider) {
            return ProviderAnswer::Unavailable(
                "the service has failed to respond several times in a row".into(),
            );
        }
        if let Method::Database(database) = provider.method() {
            let found = self
                .databases
                .query(&provider, database, [user.as_deref(), Some(&client_id)], deadline)
                .await;
            self.asked(
                &provider,
                !found.as_ref().is_err_and(|failure| failure.kind == FailureKind::Unavailable),
            );
            return match found {
                Ok(rows) => database.answer(&rows, &client_id, user.as_deref()),
                Err(failure) if failure.kind == FailureKind::Refused => {
                    database.answer(&[], &client_id, None)
                }
                Err(failure) => ProviderAnswer::Unavailable(failure.reason.into()),
            };
        }
        let Method::Service(service) = provider.method() else {
            return ProviderAnswer::Unavailable("the provider is not an HTTP service".into());
        };
        let mut request = request(HttpMethod::POST, service.url(), body.into());
        let headers = request.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        for (name, value) in service.headers() {
            headers.insert(name, value.clone());
        }
        let sent = self.services.send(&request, service.connection(), deadline).await;
        // A service that answers is there. What it says to one client must not decide about others.
        self.asked(&provider, sent.is_ok());
        match sent {
            Ok(answer) => service.answer(answer.status, &answer.body, &client_id, user.as_deref()),
            Err(error) => ProviderAnswer::Unavailable(error.to_string().into()),
        }
    }

    /// Reads the key set of a provider, if it has one.
    pub(crate) async fn read_keys(&self, provider: &Provider) -> Result<(), String> {
        let Method::Token(tokens) = provider.method() else { return Ok(()) };
        let Some(set) = tokens.key_set() else { return Ok(()) };
        match self.services.get(set.url(), tokens.connection()).await {
            Ok(answer) if answer.status == StatusCode::OK => set.replace(&answer.body),
            Ok(answer) => Err(format!("the server responded with {}", answer.status)),
            Err(error) => Err(error.to_string()),
        }
    }

    fn may_ask(&self, provider: &Provider) -> bool {
        let mut all = self.health.borrow_mut();
        let health = all.entry((Arc::clone(provider.name()), provider.edition())).or_default();
        let now = Instant::now();
        let waits = health.asked_at.is_some_and(|at| now < at + RETRY_INTERVAL);
        if health.failures >= FAILURES_MAX && waits {
            return false;
        }
        health.asked_at = Some(now);
        true
    }

    fn asked(&self, provider: &Provider, has_answered: bool) {
        let mut all = self.health.borrow_mut();
        // Services of earlier settings are never asked again.
        all.retain(|(name, edition), _| name != provider.name() || *edition == provider.edition());
        if let Some(health) = all.get_mut(&(Arc::clone(provider.name()), provider.edition())) {
            health.failures = if has_answered { 0 } else { health.failures.saturating_add(1) };
        }
    }
}
