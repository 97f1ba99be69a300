//! The authentication HTTP client: one thread that asks HTTP services about clients, and reads key sets for tokens.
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
use holdfast_node_channel::{ConnectionKey, Event, Mailbox, ServiceCall, ServiceQuestion};
use holdfast_node_integration::connection::addresses::refusal_for_providers;
use holdfast_node_integration::connection::connector::connect;
use holdfast_node_integration::connection::server::Server;
use holdfast_node_integration::connection::tls::TlsFiles;
use holdfast_node_integration::failure::Steps;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::header::{CONTENT_TYPE, HOST, HeaderValue};
use hyper::{Method as HttpMethod, Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc};

use super::attempt::HELD_UP;

/// Requests at one time.
const REQUESTS_MAX: usize = 100;
/// Clients that wait for one of them.
const WAITING_MAX: usize = 10_000;
/// Bytes of their questions. A single one can have a password of 64 KiB, which JSON may make six times as long.
const WAITING_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Time for a whole request, with the wait for its turn.
const TOTAL_MAX: Duration = Duration::from_secs(5);
/// Bytes of an answer.
const ANSWER_BYTES_MAX: usize = 64 * 1024;
/// Requests in a row without an answer after which a service is asked once in [`RETRY_INTERVAL`].
const FAILURES_MAX: u32 = 5;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// TLS configurations that are kept. There are at most 16 providers.
const TLS_CONFIGS_MAX: usize = 32;
/// Interval between two looks at the key sets.
const KEYS_INTERVAL: Duration = Duration::from_millis(500);

/// Reason why a request has no answer.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error("the service did not answer within {} s", TOTAL_MAX.as_secs())]
    Late,
    #[error("the service cannot be reached: {0}")]
    Unreachable(String),
    #[error("the certificate authorities for the service cannot be used")]
    Authorities,
    #[error("the service does not speak HTTP: {0}")]
    Http(#[from] hyper::Error),
    #[error("the answer of the service is too long or incomplete")]
    Body,
}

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
            let (client, bytes) = (Asker::of(&call), call.question.body.len());
            let waiting = self.waiting.fetch_add(bytes, Ordering::Relaxed);
            if waiting + bytes > WAITING_BYTES_MAX || self.calls.try_send(call).is_err() {
                self.waiting.fetch_sub(bytes, Ordering::Relaxed);
                let answer = ProviderAnswer::Unavailable("too many clients wait for the service".into());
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
        loop {
            tokio::select! {
                next = next_call(&requests, &mut self.calls) => match next {
                    Some((permit, call)) => self.answer(&http, permit, call),
                    None => return,
                },
                _ = keys.tick() => self.read_keys(&http),
                () = self.stopped.notified() => return,
            }
        }
    }

    /// Asks the service about a client. Calls leave the queue only when they can be made, so that its bounds hold.
    fn answer(&self, http: &Rc<Http>, permit: OwnedSemaphorePermit, call: ServiceCall) {
        self.waiting.fetch_sub(call.question.body.len(), Ordering::Relaxed);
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
            let Some(set) = tokens.key_set().filter(|set| set.begin_read()) else { continue };
            let (http, provider) = (Rc::clone(http), Arc::clone(provider));
            let url = set.url().clone();
            tokio::task::spawn_local(async move {
                let Method::Token(tokens) = provider.method() else { return };
                let Some(set) = tokens.key_set() else { return };
                let request = request(HttpMethod::GET, &url, Bytes::new());
                let read = match http.send(&url, None, request, Instant::now() + TOTAL_MAX).await {
                    Ok((StatusCode::OK, body)) => set.replace(&body),
                    Ok((status, _)) => Err(format!("the answer is {status}")),
                    Err(error) => Err(error.to_string()),
                };
                if let Err(error) = read {
                    tracing::warn!(provider = %provider.name(), error, "cannot read the key set; the old keys stay in force");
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

fn request(method: HttpMethod, url: &Uri, body: Bytes) -> Request<Full<Bytes>> {
    let mut request = Request::new(Full::new(body));
    *request.method_mut() = method;
    let path = url.path_and_query().map_or("/", |path| path.as_str());
    *request.uri_mut() = path.parse().unwrap_or_default();
    let host = url.authority().and_then(|host| HeaderValue::from_str(host.as_str()).ok());
    if let Some(host) = host {
        request.headers_mut().insert(HOST, host);
    }
    request
}

/// Sends requests.
#[derive(Default)]
struct Http {
    /// By name and edition of the provider.
    health: RefCell<HashMap<(Arc<str>, u64), Health>>,
    /// By the authorities that they accept.
    tls: RefCell<HashMap<Option<Box<str>>, Arc<ClientConfig>>>,
}

impl Http {
    /// Asks the service of a provider about a client.
    async fn ask(&self, question: ServiceQuestion, deadline: Instant) -> ProviderAnswer {
        let ServiceQuestion { provider, client_id, user, body } = question;
        let Method::Service(service) = provider.method() else {
            return ProviderAnswer::Unavailable("the provider is no service".into());
        };
        if !self.may_ask(&provider) {
            return ProviderAnswer::Unavailable("the service has not answered several times in a row".into());
        }
        let mut request = request(HttpMethod::POST, service.url(), body.into());
        let headers = request.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        headers.extend(service.headers().iter().cloned());
        let sent = self.send(service.url(), service.authorities(), request, deadline).await;
        // A service that answers is there. What it says to one client must not decide about others.
        self.asked(&provider, sent.is_ok());
        match sent {
            Ok((status, answer)) => service.answer(status, &answer, &client_id, user.as_deref()),
            Err(error) => ProviderAnswer::Unavailable(error.to_string().into()),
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

    /// The TLS configuration for these authorities. It is made once: those of the system are many.
    fn tls(&self, authorities: Option<&str>) -> Result<Arc<ClientConfig>, RequestError> {
        let mut all = self.tls.borrow_mut();
        let key = authorities.map(Into::into);
        if let Some(config) = all.get(&key) {
            return Ok(Arc::clone(config));
        }
        if all.len() >= TLS_CONFIGS_MAX {
            all.clear();
        }
        let files = TlsFiles {
            ca: authorities.map(|pem| Box::<[u8]>::from(pem.as_bytes()).into()),
            cert: None,
            key: None,
        };
        let config = Arc::new(files.config().map_err(|_| RequestError::Authorities)?);
        all.insert(key, Arc::clone(&config));
        Ok(config)
    }

    /// Sends a request. Returns status and body of the answer. A redirect is an answer like any other.
    async fn send(
        &self,
        url: &Uri,
        authorities: Option<&str>,
        request: Request<Full<Bytes>>,
        deadline: Instant,
    ) -> Result<(StatusCode, Bytes), RequestError> {
        let whole = async {
            let tls = (url.scheme_str() == Some("https")).then(|| self.tls(authorities)).transpose()?;
            let port = url.port_u16().unwrap_or(if tls.is_some() { 443 } else { 80 });
            let server = Server { host: host(url).to_owned(), port };
            let stream =
                connect(&server, refusal_for_providers, || Ok(tls), TOTAL_MAX, &mut Steps::default()).await;
            exchange(stream.map_err(|failure| RequestError::Unreachable(failure.reason))?.into_io(), request)
                .await
        };
        tokio::time::timeout_at(deadline.into(), whole).await.unwrap_or(Err(RequestError::Late))
    }
}

fn host(url: &Uri) -> &str {
    url.host().unwrap_or_default().trim_start_matches('[').trim_end_matches(']')
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
    request: Request<Full<Bytes>>,
) -> Result<(StatusCode, Bytes), RequestError> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // It ends with the answer. Its errors reach the sender.
    let connection = tokio::task::spawn_local(connection);
    let answer = sender.send_request(request).await?;
    let status = answer.status();
    let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect().await;
    connection.abort();
    Ok((status, body.map_err(|_| RequestError::Body)?.to_bytes()))
}
