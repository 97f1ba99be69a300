//! HTTP connections. Each has limits of time and memory. Their number is limited too: beyond it the oldest connection
//! is closed for a new one, so that silent clients do not block others.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use holdfast_node_channel::sockets::{Permit, Sockets};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio_rustls::TlsAcceptor;

use crate::context::state::CurrentTls;
use crate::http::patience::{Patience, PatientStream};
use crate::http::peer::Peer;
use crate::http::pinning::Pins;
use crate::http::problem::Problem;

/// Time limits of a node. `head` is longer than usual scrape intervals.
const TIMES: Times =
    Times { head: Duration::from_secs(20), request: Duration::from_secs(30), write: Duration::from_secs(20) };
/// Bytes of a request head, and of a response that waits for its socket.
const BUFFER_BYTES_MAX: usize = 64 * 1024;
/// Pause after a failed accept.
const RETRY: Duration = Duration::from_millis(50);

/// Time limits of one connection.
#[derive(Clone, Copy, Debug)]
struct Times {
    /// Time from the accept, or from the last response, to the end of the next request's head.
    head: Duration,
    /// Time from the end of the head to the response. It includes the body.
    request: Duration,
    /// Time for which a client may read nothing of its response, and give no other sign of life.
    write: Duration,
}

/// The HTTP connections of a node.
pub struct Server {
    times: Times,
    service: TowerToHyperService<Router>,
    sockets: Arc<Sockets>,
    pins: Arc<Semaphore>,
    /// Tells the connections to end after their current requests. Each of them holds a receiver.
    stop: watch::Sender<()>,
    /// Returns the TLS configuration for a new connection. `None`: plain HTTP.
    tls: Option<CurrentTls>,
}

/// Parts of the server that one connection needs.
struct Connection {
    times: Times,
    service: TowerToHyperService<Router>,
    peer: Peer,
    pins: Pins,
    patience: Patience,
    stop: watch::Receiver<()>,
}

impl Server {
    /// Serves `router` to at most `connections_max` connections at a time.
    pub(crate) fn new(router: Router, connections_max: usize, tls: Option<CurrentTls>) -> Self {
        Self { tls, ..Self::with_times(router, connections_max, TIMES) }
    }

    fn with_times(router: Router, connections_max: usize, times: Times) -> Self {
        let in_time = move |request: Request, next: Next| in_time(request, next, times.request);
        Self {
            times,
            service: TowerToHyperService::new(router.layer(from_fn(in_time))),
            // A connection that is not pinned may be closed for a newer one, because clients can repeat their requests.
            sockets: Sockets::new(connections_max, connections_max),
            pins: Pins::of_server(connections_max),
            stop: watch::Sender::new(()),
            tls: None,
        }
    }

    /// Accepts connections while it is polled. Each is served by a task of its own.
    pub(crate) async fn accept(&self, listener: &TcpListener) {
        loop {
            match listener.accept().await {
                Ok((stream, address)) => {
                    let permit = self.admit().await;
                    self.serve(stream, address, permit);
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept an HTTP connection");
                    tokio::time::sleep(RETRY).await;
                }
            }
        }
    }

    async fn admit(&self) -> Permit {
        loop {
            match self.sockets.try_admit() {
                Ok(permit) => return permit,
                // The task that closes the oldest connection runs on this thread.
                Err(_) => tokio::task::yield_now().await,
            }
        }
    }

    fn serve(&self, stream: TcpStream, address: SocketAddr, mut permit: Permit) {
        // Small packets of MQTT clients must not wait. A socket that refuses the option works without it.
        let _ = stream.set_nodelay(true);
        let patience = Patience::default();
        let stream = PatientStream::new(stream, self.times.write, patience.clone());
        let tls = self.tls.as_ref().map(|current| TlsAcceptor::from(current()));
        let pins = Pins::new(&self.pins);
        let connection = Connection {
            times: self.times,
            service: self.service.clone(),
            peer: Peer { address, is_secure: tls.is_some() },
            pins: pins.clone(),
            patience,
            stop: self.stop.subscribe(),
        };
        tokio::spawn(async move {
            let serve = async {
                let Some(tls) = tls else { return connection.serve(stream).await };
                match tokio::time::timeout(connection.times.head, tls.accept(stream)).await {
                    Ok(Ok(stream)) => connection.serve(stream).await,
                    Ok(Err(error)) => tracing::debug!(%address, %error, "a TLS handshake has failed"),
                    Err(_) => tracing::debug!(%address, "a TLS handshake took too long"),
                }
            };
            tokio::select! {
                () = serve => {}
                () = evicted(&mut permit, &pins) => tracing::debug!("an HTTP connection is closed for a newer one"),
            }
        });
    }

    /// Responds to a request that has not come through a socket, as if it were the only one of a connection from `address`.
    pub fn respond(
        &self,
        address: SocketAddr,
        mut request: Request,
    ) -> impl Future<Output = Response> + use<> {
        request.extensions_mut().insert(Peer { address, is_secure: false });
        request.extensions_mut().insert(Pins::new(&self.pins));
        request.extensions_mut().insert(Patience::default());
        let response = self.service.call(request);
        async { response.await.into_response() }
    }

    /// Waits for the current requests, and closes all connections.
    pub(crate) async fn finish(self) {
        self.stop.send_replace(());
        self.stop.closed().await;
    }
}

impl Connection {
    /// Answers the requests of a connection until it ends.
    async fn serve(self, stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) {
        let Self { times, service, peer, pins, patience, mut stop } = self;
        let service = service_fn(move |mut request: hyper::Request<Incoming>| {
            request.extensions_mut().insert(peer);
            request.extensions_mut().insert(pins.clone());
            request.extensions_mut().insert(patience.clone());
            unmark_dots(request.uri_mut());
            service.call(request)
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(times.head)
            .max_buf_size(BUFFER_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), service);
        let mut connection = pin!(connection.with_upgrades());
        let served = tokio::select! {
            served = connection.as_mut() => served,
            _ = stop.changed() => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        if let Err(error) = served {
            tracing::debug!(%error, "an HTTP connection has failed");
        }
    }
}

/// Waits until a connection has to be closed for a newer one. While it is pinned, the next oldest is closed instead.
async fn evicted(permit: &mut Permit, pins: &Pins) {
    permit.evicted().await;
    while pins.is_pinned() {
        permit.renew();
        permit.evicted().await;
    }
}

/// Responds with 408 if the request takes too long, for example because its body does not arrive.
async fn in_time(request: Request, next: Next, longest: Duration) -> Response {
    let late = || Problem::new(StatusCode::REQUEST_TIMEOUT, "the request took too long").into_response();
    tokio::time::timeout(longest, next.run(request)).await.unwrap_or_else(|_| late())
}

/// A browser cannot ask for the name `.` or `..`, so it puts `%FF` before it. No name has this byte, which is invalid in UTF-8.
fn unmark_dots(uri: &mut hyper::Uri) {
    if uri.path().contains("/%FF.")
        && let Ok(plain) = uri.to_string().replace("/%FF.", "/.").parse()
    {
        *uri = plain;
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Bytes;
    use axum::routing::{get, post};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    const SHORT: Duration = Duration::from_millis(50);
    const LONG: Duration = Duration::from_secs(3_600);
    const PATIENCE: Duration = Duration::from_secs(60);

    /// More bytes than the buffers of both ends of a socket hold.
    const LARGE: usize = 64 << 20;

    /// Response to a client that sends these bytes and reads after `pause`, until its connection is closed.
    async fn response(times: Times, sent: &[u8], pause: Duration) -> Vec<u8> {
        let router = Router::new()
            .route("/", get(|| async { "here" }))
            .route("/large", get(|| async { vec![7; LARGE] }))
            .route("/", post(|body: Bytes| async move { body }));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound");
        let server = Server::with_times(router, 4, times);
        let client = async {
            let mut client = TcpStream::connect(address).await.expect("it listens");
            client.write_all(sent).await.expect("open");
            tokio::time::sleep(pause).await;
            let mut received = Vec::new();
            // It may be cut.
            let _ = client.read_to_end(&mut received).await;
            received
        };
        tokio::select! {
            () = server.accept(&listener) => unreachable!("it goes on"),
            received = tokio::time::timeout(PATIENCE, client) => received.expect("it is closed"),
        }
    }

    fn run(test: impl Future<Output = ()>) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(test);
    }

    #[test]
    fn a_connection_without_a_complete_head_is_closed() {
        let times = Times { head: SHORT, request: LONG, write: LONG };
        run(async {
            assert_eq!(response(times, b"", Duration::ZERO).await, b"");
            response(times, b"GET / HTTP/1.1\r\nHost: ", Duration::ZERO).await;
            // The time counts anew from each answer.
            let received = response(times, b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", Duration::ZERO).await;
            assert!(received.starts_with(b"HTTP/1.1 200") && received.ends_with(b"here"), "{received:?}");
        });
    }

    #[test]
    fn a_request_without_its_body_is_refused() {
        let times = Times { head: SHORT, request: SHORT, write: LONG };
        run(async {
            let half = b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nhalf";
            let received = response(times, half, Duration::ZERO).await;
            assert!(received.starts_with(b"HTTP/1.1 408"), "{received:?}");
        });
    }

    #[test]
    fn a_connection_whose_client_does_not_read_is_closed() {
        let times = Times { head: LONG, request: LONG, write: SHORT };
        run(async {
            let received = response(times, b"GET /large HTTP/1.1\r\nHost: x\r\n\r\n", 20 * SHORT).await;
            assert!(received.starts_with(b"HTTP/1.1 200") && received.len() < LARGE, "{}", received.len());
        });
    }
}
