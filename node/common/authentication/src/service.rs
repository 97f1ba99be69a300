//! The authentication client: one thread that asks HTTP services and databases about clients, and reads key sets for tokens.
//!
//! A service costs no other thread anything: requests are bounded in number, time and size, and a service that has failed
//! often is asked only once a second.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use holdfast_node_access::{Method, Provider, ProviderAnswer};
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::thread_progress::ThreadKind;
use holdfast_node_channel::{Event, Mailbox, SecretResult, ServiceCall, ServiceQuestion};
use holdfast_node_integration::failure::FailureKind;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Method as HttpMethod, StatusCode};
use tokio::sync::Notify;

use crate::attempt::HELD_UP;
use crate::database_client::DatabaseClient;
use crate::http_client::{HttpClients, TOTAL_MAX, request};
use crate::service_queue::ServiceQueue;

/// Requests in a row without an answer after which a service is asked once in [`RETRY_INTERVAL`].
const FAILURES_MAX: u32 = 5;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between two looks at the key sets, and for clients that have left.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// Sends calls to the thread of the client.
#[derive(Clone)]
pub struct ServiceClient(Arc<Calls>);

/// The part that runs on the thread.
pub struct ServiceThread {
    calls: Arc<Calls>,
    shared: Arc<SharedState>,
}

/// What the thread shares with the workers.
struct Calls {
    queue: Mutex<ServiceQueue>,
    /// A call has come, or a request has ended.
    changed: Notify,
    stopped: Notify,
    workers: Vec<Arc<Mailbox<Event>>>,
    started: Instant,
}

impl Calls {
    fn queue(&self) -> MutexGuard<'_, ServiceQueue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    fn begin_next(&self) -> Option<ServiceCall> {
        self.queue().begin(self.now())
    }

    fn reply(&self, worker: u32, event: Event) {
        if let Some(worker) = self.workers.get(worker as usize) {
            worker.send_one(event);
        }
    }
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
        let calls = Arc::new(Calls {
            queue: Mutex::default(),
            changed: Notify::new(),
            stopped: Notify::new(),
            workers,
            started: Instant::now(),
        });
        (Self(Arc::clone(&calls)), ServiceThread { calls, shared })
    }

    /// Ends the thread. Calls are not answered any more.
    pub fn stop(&self) {
        self.0.stopped.notify_one();
    }

    /// Sends the calls of a worker's turn. A call that finds no room is refused at once.
    pub fn send(&self, batch: &mut Vec<ServiceCall>) {
        for call in batch.drain(..) {
            let pushed = self.0.queue().push(call, self.0.now());
            match pushed {
                Ok(()) => self.0.changed.notify_one(),
                // The node is the busy one. An optional provider must not be passed over for that.
                Err(ServiceCall { worker, connection, .. }) => {
                    self.0.reply(worker, Event::SecretChecked { connection, result: SecretResult::Busy })
                }
            }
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

    async fn serve(self) {
        let http = Rc::new(Http::default());
        let mut looks = tokio::time::interval(LOOK_INTERVAL);
        // A look ends each round within half a second.
        let progress = self.shared.threads.watch(ThreadKind::AuthHttp);
        loop {
            progress.step();
            tokio::select! {
                () = self.calls.changed.notified() => {
                    while let Some(call) = self.calls.begin_next() {
                        self.answer(&http, call);
                    }
                }
                _ = looks.tick() => {
                    self.calls.queue().sweep();
                    self.read_keys(&http);
                    http.databases.close_unused();
                }
                () = self.calls.stopped.notified() => return,
            }
        }
    }

    /// Asks the service about a client.
    fn answer(&self, http: &Rc<Http>, call: ServiceCall) {
        let ServiceCall { worker, connection, question, stranger, .. } = call;
        let is_held_up = stranger.is_some_and(|stranger| self.shared.logins.must_wait(stranger));
        let provider = Arc::clone(question.provider.name());
        let (http, calls) = (Rc::clone(http), Arc::clone(&self.calls));
        tokio::task::spawn_local(async move {
            let answer = if is_held_up {
                ProviderAnswer::Unavailable(HELD_UP.into())
            } else {
                http.ask(*question).await
            };
            calls.reply(worker, Event::ServiceAnswered { connection, answer });
            calls.queue().finish(&provider);
            calls.changed.notify_one();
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
    pub(crate) async fn ask(&self, question: ServiceQuestion) -> ProviderAnswer {
        let ServiceQuestion { provider, client_id, user, body } = question;
        let deadline = Instant::now() + TOTAL_MAX;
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
