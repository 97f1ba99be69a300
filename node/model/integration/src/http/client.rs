//! HTTP/1.1 requests to one server, for integrations and for authentication providers. `hyper_util` keeps the connections.
//!
//! Invariant: the pool opens no connection itself. It gets each from the caller, who checks its address.

use std::error::Error;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::header::{HOST, HeaderValue, USER_AGENT};
use hyper::http::Extensions;
use hyper::{Request, Response, Uri};
use hyper_util::client::legacy::connect::{CaptureConnection, Connected, Connection, capture_connection};
use hyper_util::client::legacy::{self, Builder, ResponseFuture};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::answer::{Answer, BodyEnd};
use super::early_answer::EarlyAnswerStream;
use crate::batch::{MaySend, check_may_send};
use crate::connection::connector::StreamIo;
use crate::connection::server::Server;
use crate::connection::tls::connection_failure;
use crate::failure::{Failure, FailureKind};

/// An idle connection is closed after this time: a firewall may have forgotten it.
const IDLE_MAX: Duration = Duration::from_secs(50);
/// The connections are replaced after this time, so that a changed name leads to its new address.
const AGE_MAX: Duration = Duration::from_secs(300);
/// Connections that are being opened at one time; further ones wait. The pool goes on opening a connection whose request has got
/// another one, so the number of requests is no limit.
const OPENING_MAX: usize = 256;
/// Size of the head of a target's answer, at most.
const HEAD_BYTES_MAX: usize = 16 * 1024;

type Opening<T> = Pin<Box<dyn Future<Output = Result<T, Failure>> + Send>>;
type Pool = legacy::Client<Opener, Full<Bytes>>;
type Head = Result<Response<Incoming>, legacy::Error>;

/// The server of a client.
pub struct Origin {
    /// Scheme and authority. Its path is not used.
    pub url: Uri,
    /// Host and port, for messages.
    pub server: Server,
    /// Whether a proxy reads the requests. They then name the whole URL (RFC 9112, 3.2.2).
    pub is_forwarded: bool,
    /// Time limit for a request and its whole answer, from when it has a connection.
    pub timeout: Duration,
}

/// Sends requests to one server, and keeps its connections for the next ones.
pub struct HttpClient {
    origin: Origin,
    builder: Builder,
    opener: Opener,
    /// The pool, and when it was made. `None`: the next request makes one.
    pool: Mutex<Option<(Pool, Instant)>>,
}

impl HttpClient {
    /// A client that gets its connections from `open`.
    pub fn new<F>(origin: Origin, open: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Box<dyn StreamIo>, Failure>> + Send + 'static,
    {
        let mut builder = Builder::new(TokioExecutor::new());
        // Its own repetition would send a request without asking `may_send`.
        builder.retry_canceled_requests(false);
        builder.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_MAX);
        let opener = Opener {
            open: Arc::new(move || Box::pin(open())),
            turns: Arc::new(Semaphore::new(OPENING_MAX)),
            wait_max: origin.timeout,
            is_forwarded: origin.is_forwarded,
        };
        Self { origin, builder, opener, pool: Mutex::default() }
    }

    /// The same for the target of an integration: the names of headers are in title case, and the head of an answer is short.
    pub fn for_target(mut self) -> Self {
        self.builder.http1_max_buf_size(HEAD_BYTES_MAX).http1_title_case_headers(true);
        self
    }

    /// Host and port of the server.
    pub fn server(&self) -> &Server {
        &self.origin.server
    }

    /// Gives later requests new connections. The present ones close when their requests have ended.
    pub fn reconnect(&self) {
        *self.lock() = None;
    }

    /// Sends a request, and reads at most `body_max` bytes of the answer's body. It follows no redirect.
    ///
    /// # Errors
    /// A [`Failure`] if not even the head of an answer has arrived.
    pub async fn send(
        &self,
        request: &Request<Bytes>,
        body_max: usize,
        may_send: MaySend<'_>,
    ) -> Result<Answer, Failure> {
        let mut pool = self.pool();
        loop {
            let asked_at = Instant::now();
            let mut request = self.addressed(request)?;
            let connection = capture_connection(&mut request);
            let mut response = pool.request(request);
            let head = until_connected(&mut response, &connection, may_send).await?;
            let was_kept = note_use(&connection, asked_at);
            let mut answer = None;
            let exchange = async {
                let head = match head {
                    Some(head) => head,
                    None => response.await,
                };
                read_answer(head?, body_max, &mut answer).await;
                Ok::<_, legacy::Error>(())
            };
            let result = tokio::time::timeout(self.origin.timeout, exchange).await;
            match (answer, result) {
                (Some(answer), _) => {
                    // A task of the pool takes the connection back. Before that, the next request would open another one.
                    tokio::task::yield_now().await;
                    return Ok(answer);
                }
                // A server may close an idle connection at any time (RFC 9112, 9.5). Its other ones are no better, so the request
                // is repeated once, on a connection of its own.
                (None, Ok(Err(error))) if was_kept && !cause(&error).is_some_and(hyper::Error::is_parse) => {
                    pool = self.builder.build(self.opener.clone());
                }
                (None, Ok(Err(error))) => return Err(self.failure(&error)),
                (None, _) => {
                    // The other connections may be dead as well, and each would cost another timeout.
                    self.reconnect();
                    let Origin { server, timeout, .. } = &self.origin;
                    let reason = format!("timeout: {server} did not respond in {timeout:?}");
                    return Err(Failure { may_be_poison: true, ..Failure::unavailable(reason) });
                }
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<(Pool, Instant)>> {
        self.pool.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn pool(&self) -> Pool {
        let mut current = self.lock();
        current.take_if(|(_, made_at)| made_at.elapsed() >= AGE_MAX);
        let (pool, _) =
            current.get_or_insert_with(|| (self.builder.build(self.opener.clone()), Instant::now()));
        pool.clone()
    }

    fn addressed(&self, request: &Request<Bytes>) -> Result<Request<Full<Bytes>>, Failure> {
        const AGENT: &str = concat!("holdfast/", env!("CARGO_PKG_VERSION"));
        let mut request = request.clone().map(Full::new);
        let mut url = self.origin.url.clone().into_parts();
        url.path_and_query = request.uri().path_and_query().cloned();
        *request.uri_mut() =
            Uri::from_parts(url).map_err(|_| Failure::misconfigured("the URL is invalid"))?;
        if let Some(host) =
            request.uri().authority().and_then(|host| HeaderValue::from_str(host.as_str()).ok())
        {
            request.headers_mut().entry(HOST).or_insert(host);
        }
        request.headers_mut().entry(USER_AGENT).or_insert(HeaderValue::from_static(AGENT));
        Ok(request)
    }

    fn failure(&self, error: &legacy::Error) -> Failure {
        if let Some(of_opening) = cause::<Failure>(error) {
            return of_opening.clone();
        }
        let server = self.server();
        let failure = match (cause(error), cause::<hyper::Error>(error)) {
            (Some(error), _) => connection_failure(server, error),
            (None, Some(error)) if error.is_parse() => {
                Failure::misconfigured(format!("the response from {server} is invalid: {error}"))
            }
            (None, Some(error)) => {
                Failure::unavailable(format!("the connection to {server} failed: {error}"))
            }
            (None, None) => Failure::unavailable(format!("the connection to {server} failed: {error}")),
        };
        Failure { may_be_poison: failure.kind == FailureKind::Unavailable, ..failure }
    }
}

/// Waits until the pool has given the request to a connection. Returns the head of the answer if that is there already.
///
/// The lease may end while a connection is opened, so `may_send` is asked before each step.
async fn until_connected(
    response: &mut ResponseFuture,
    connection: &CaptureConnection,
    may_send: MaySend<'_>,
) -> Result<Option<Head>, Failure> {
    std::future::poll_fn(|context| {
        check_may_send(may_send)?;
        match Pin::new(&mut *response).poll(context) {
            Poll::Ready(head) => Poll::Ready(Ok(Some(head))),
            Poll::Pending if connection.connection_metadata().is_some() => Poll::Ready(Ok(None)),
            Poll::Pending => Poll::Pending,
        }
    })
    .await
}

/// `answer` has all that has arrived, also when the future is dropped.
async fn read_answer(response: Response<Incoming>, body_max: usize, answer: &mut Option<Answer>) {
    let (head, mut frames) = response.into_parts();
    let Answer { body, end, .. } = answer.insert(Answer {
        status: head.status,
        headers: head.headers,
        body: Vec::new(),
        end: BodyEnd::Broken,
    });
    while body.len() <= body_max
        && let Some(frame) = frames.frame().await
    {
        let Ok(frame) = frame else { return };
        body.extend_from_slice(&frame.into_data().unwrap_or_default());
    }
    *end = if body.len() > body_max { BodyEnd::TooLarge } else { BodyEnd::Complete };
}

/// The first cause of this type.
fn cause<T: Error + 'static>(error: &legacy::Error) -> Option<&T> {
    std::iter::successors(error.source(), |&cause| cause.source()).find_map(|cause| cause.downcast_ref())
}

/// What the pool does not tell about a connection.
#[derive(Clone)]
struct Usage {
    opened_at: Instant,
    is_used: Arc<AtomicBool>,
}

/// Notes that a request has got a connection. Returns whether that connection had been idle.
fn note_use(connection: &CaptureConnection, asked_at: Instant) -> bool {
    let mut extras = Extensions::new();
    if let Some(connected) = &*connection.connection_metadata() {
        connected.get_extras(&mut extras);
    }
    extras.get().is_some_and(|Usage { opened_at, is_used }| {
        is_used.swap(true, Ordering::Relaxed) || *opened_at < asked_at
    })
}

impl Connection for EarlyAnswerStream {
    fn connected(&self) -> Connected {
        Connected::new()
            .proxy(self.is_forwarded)
            .extra(Usage { opened_at: Instant::now(), is_used: Arc::default() })
    }
}

/// The caller's way to open a connection, in the form that the pool takes.
#[derive(Clone)]
struct Opener {
    open: Arc<dyn Fn() -> Opening<Box<dyn StreamIo>> + Send + Sync>,
    turns: Arc<Semaphore>,
    /// Time limit of the wait for a turn.
    wait_max: Duration,
    is_forwarded: bool,
}

impl tower_service::Service<Uri> for Opener {
    type Response = TokioIo<EarlyAnswerStream>;
    type Error = Failure;
    type Future = Opening<Self::Response>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let Self { open, turns, wait_max, is_forwarded } = self.clone();
        Box::pin(async move {
            let turn = tokio::time::timeout(wait_max, turns.acquire()).await;
            let _turn =
                turn.map_err(|_| Failure::unavailable("timeout: too many connections are being opened"))?;
            Ok(TokioIo::new(EarlyAnswerStream { stream: open().await?, is_forwarded }))
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    #[test]
    fn no_byte_is_sent_if_the_lease_ends_while_the_connection_is_opened() {
        let has_lease = Arc::new(AtomicBool::new(true));
        let (near, mut far) = tokio::io::duplex(1024);
        let near = Mutex::new(Some(near));
        let lease = Arc::clone(&has_lease);
        let open = move || {
            let stream: Box<dyn StreamIo> = Box::new(near.lock().unwrap().take().unwrap());
            let lease = Arc::clone(&lease);
            async move {
                lease.store(false, Ordering::Relaxed);
                tokio::task::yield_now().await;
                Ok(stream)
            }
        };
        let origin = Origin {
            url: Uri::from_static("http://localhost"),
            server: Server { host: "localhost".into(), port: 80 },
            is_forwarded: false,
            timeout: Duration::from_secs(5),
        };
        tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(async {
            let client = HttpClient::new(origin, open);
            let result = client.send(&Request::default(), 0, &|| has_lease.load(Ordering::Relaxed)).await;
            assert_eq!(result.err(), check_may_send(&|| false).err());
            drop(client);
            assert_eq!(far.read(&mut [0]).await.unwrap(), 0);
        });
    }
}
