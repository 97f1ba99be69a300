//! HTTP/1.1 connections to one server. The request that uses a connection also polls it, so both end together.

use std::error::Error;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_node_integration::batch::{MaySend, check_may_send};
use holdfast_node_integration::connection::server::Server;
use holdfast_node_integration::connection::tls::{TlsSettings, connection_failure};
use holdfast_node_integration::failure::{Failure, FailureKind, Steps};
use holdfast_node_integration::http::answer::{Answer, BodyEnd};
use holdfast_node_integration::http::url::UrlTemplate;
use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper::client::conn::http1;
use hyper::header::{HOST, HeaderValue, USER_AGENT};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use tokio::io::AsyncReadExt;

use super::early_answer::EarlyAnswerStream;
use crate::outbound::{Connector, Outbound, Stream};

/// Size of the head of an answer, at most.
const HEAD_BYTES_MAX: usize = 16 * 1024;
/// An idle connection is not used after this time: a firewall may have forgotten it.
const IDLE_MAX: Duration = Duration::from_secs(50);
/// A connection is replaced after this time, so that a changed name leads to its new address.
const AGE_MAX: Duration = Duration::from_secs(300);
/// A test waits this long for a server to refuse the client certificate.
const ALERT_WAIT: Duration = Duration::from_millis(250);

type Driver = http1::Connection<TokioIo<EarlyAnswerStream>, Full<Bytes>>;

struct Connection {
    sender: http1::SendRequest<Full<Bytes>>,
    /// `None`: the connection has ended.
    driver: Option<Box<Driver>>,
    tls: Option<Arc<ClientConfig>>,
    opened_at: Instant,
    used_at: Instant,
}

impl Connection {
    /// Sends a request. `answer` has all that has arrived, also after an error or when the future is dropped.
    async fn exchange(
        &mut self,
        request: Request<Bytes>,
        body_max: usize,
        answer: &mut Option<Answer>,
    ) -> hyper::Result<()> {
        let Self { sender, driver, .. } = self;
        let mut work = pin!(read_answer(sender, request, body_max, answer));
        let mut ended_by = None;
        let result = std::future::poll_fn(|context| {
            if let Poll::Ready(result) = work.as_mut().poll(context) {
                return Poll::Ready(result);
            }
            if let Some(Poll::Ready(end)) = driver.as_mut().map(|driver| Pin::new(driver).poll(context)) {
                (*driver, ended_by) = (None, end.err());
            }
            work.as_mut().poll(context)
        });
        result.await.map_err(|error| ended_by.unwrap_or(error))
    }
}

async fn read_answer(
    sender: &mut http1::SendRequest<Full<Bytes>>,
    request: Request<Bytes>,
    body_max: usize,
    answer: &mut Option<Answer>,
) -> hyper::Result<()> {
    sender.ready().await?;
    let (head, mut frames) = sender.send_request(request.map(Full::new)).await?.into_parts();
    let Answer { body, end, .. } = answer.insert(Answer {
        status: head.status,
        headers: head.headers,
        body: Vec::new(),
        end: BodyEnd::Broken,
    });
    while body.len() <= body_max
        && let Some(frame) = frames.frame().await
    {
        body.extend_from_slice(&frame?.into_data().unwrap_or_default());
    }
    *end = if body.len() > body_max { BodyEnd::TooLarge } else { BodyEnd::Complete };
    Ok(())
}

/// The connections to one server. There are never more than the caller has requests at once.
pub(super) struct Pool {
    connector: Connector,
    server: Server,
    host: HeaderValue,
    timeout: Duration,
    idle: Mutex<Vec<Connection>>,
}

impl Pool {
    pub(super) fn new(
        url: &UrlTemplate,
        tls: Option<&TlsSettings>,
        timeout: Duration,
        outbound: &Outbound,
    ) -> Self {
        let connector =
            outbound.connector(url.is_https.then(|| tls.cloned().unwrap_or_default()), timeout).for_http();
        Self {
            connector,
            server: url.server.clone(),
            host: url.host.clone(),
            timeout,
            idle: Mutex::default(),
        }
    }

    pub(super) fn server(&self) -> &Server {
        &self.server
    }

    /// Opens a connection and closes it.
    pub(super) async fn test(&self, steps: &mut Steps) -> Result<(), Failure> {
        // With TLS 1.3 the server judges the client certificate after the client has finished its handshake.
        if let Stream::Tls(mut stream) = self.connector.connect(&self.server, steps).await?
            && let Ok(Err(error)) = tokio::time::timeout(ALERT_WAIT, stream.read(&mut [0])).await
            && let failure = connection_failure(&self.server, &error)
            && failure.kind == FailureKind::Misconfigured
        {
            return steps.run("login", self.timeout, async { Err(failure) }).await;
        }
        Ok(())
    }

    /// Sends a request, and reads at most `body_max` bytes of the answer's body. It follows no redirect.
    pub(super) async fn send(
        &self,
        request: &Request<Bytes>,
        body_max: usize,
        may_send: MaySend<'_>,
    ) -> Result<Answer, Failure> {
        let tls = self.connector.tls_config()?;
        let mut kept = self.take_idle(tls.as_ref());
        loop {
            let is_kept = kept.is_some();
            let mut connection = match kept.take() {
                Some(connection) => connection,
                // The future of a handshake is large, and most requests do not need it.
                None => Box::pin(self.open(tls.clone())).await?,
            };
            check_may_send(may_send)?;
            let mut answer = None;
            let exchange = connection.exchange(self.addressed(request), body_max, &mut answer);
            let result = tokio::time::timeout(self.timeout, exchange).await;
            match (answer, result) {
                (Some(answer), _) => {
                    if connection.driver.is_some() && answer.end == BodyEnd::Complete {
                        connection.used_at = Instant::now();
                        self.idle.lock().unwrap_or_else(PoisonError::into_inner).push(connection);
                    }
                    return Ok(answer);
                }
                // A server may close an idle connection at any time (RFC 9112, 9.5).
                (None, Ok(Err(error))) if is_kept && !error.is_parse() => {}
                (None, Ok(Err(error))) => {
                    let failure = self.failure(&error);
                    return Err(Failure {
                        may_be_poison: failure.kind == FailureKind::Unavailable,
                        ..failure
                    });
                }
                (None, _) => {
                    // The other connections may be dead as well, and each would cost another timeout.
                    self.idle.lock().unwrap_or_else(PoisonError::into_inner).clear();
                    let Self { server, timeout, .. } = self;
                    let reason = format!("timeout: {server} did not respond in {timeout:?}");
                    return Err(Failure { may_be_poison: true, ..Failure::unavailable(reason) });
                }
            }
        }
    }

    fn addressed(&self, request: &Request<Bytes>) -> Request<Bytes> {
        const AGENT: &str = concat!("holdfast/", env!("CARGO_PKG_VERSION"));
        let mut request = request.clone();
        // RFC 9112, 3.2.2.
        if self.connector.is_forwarded
            && let Ok(absolute) = format!("http://{}{}", self.server, request.uri()).parse()
        {
            *request.uri_mut() = absolute;
        }
        request.headers_mut().insert(HOST, self.host.clone());
        request.headers_mut().entry(USER_AGENT).or_insert(HeaderValue::from_static(AGENT));
        request
    }

    /// The connection that was used last. Those that are too old, or have earlier certificates, are closed.
    fn take_idle(&self, tls: Option<&Arc<ClientConfig>>) -> Option<Connection> {
        let (mut idle, now) = (self.idle.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        idle.retain(|one| {
            let is_current = one.tls.as_ref().map(Arc::as_ptr) == tls.map(Arc::as_ptr);
            is_current && now - one.used_at < IDLE_MAX && now - one.opened_at < AGE_MAX
        });
        idle.pop()
    }

    async fn open(&self, tls: Option<Arc<ClientConfig>>) -> Result<Connection, Failure> {
        let stream = self.connector.connect(&self.server, &mut Steps::default()).await?;
        let mut builder = http1::Builder::new();
        builder.max_buf_size(HEAD_BYTES_MAX).title_case_headers(true);
        let opened = builder.handshake(TokioIo::new(EarlyAnswerStream(stream.into_io()))).await;
        let (sender, driver) = opened.map_err(|error| self.failure(&error))?;
        let now = Instant::now();
        Ok(Connection { sender, driver: Some(Box::new(driver)), tls, opened_at: now, used_at: now })
    }

    fn failure(&self, error: &hyper::Error) -> Failure {
        let server = &self.server;
        match std::iter::successors(error.source(), |&cause| cause.source())
            .find_map(|cause| cause.downcast_ref())
        {
            Some(cause) => connection_failure(server, cause),
            None if error.is_parse() => {
                Failure::misconfigured(format!("the response from {server} is invalid: {error}"))
            }
            None => Failure::unavailable(format!("the connection to {server} failed: {error}")),
        }
    }
}
