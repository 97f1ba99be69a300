//! MQTT over WebSocket on the HTTP port, for the test client of the console. RFC 6455; MQTT 5.0, section 6.
//!
//! A login allows to open the WebSocket, so the HTTP port is no new way in for strangers. It gives no rights in MQTT:
//! the client authenticates by its CONNECT. A worker serves the client as on any listener. This thread passes the
//! request head to it, and then copies the bytes in both directions.

use std::io;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode};
use axum::response::Response;
use holdfast_node_access::AnonymousClients;
use holdfast_node_api::rights::{ADMIN, Least, OPERATOR, VIEWER};
use holdfast_node_state::access::{AccessKind, CREDENTIALS_IN_USE};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;

use crate::auth::admission::{Admission, IDLE_CHECK};
use crate::auth::requester::Requester;
use crate::auth::routes::Routes;
use crate::context::input::Shared;
use crate::http::local_node::WorkerConnection;
use crate::http::peer::Peer;
use crate::http::problem::Problem;
use crate::openapi::Operation;

/// Headers of the handshake. The worker gets no others: `Origin` is checked already, and it needs no cookie.
const HANDSHAKE: [&str; 6] =
    ["host", "upgrade", "connection", "sec-websocket-key", "sec-websocket-version", "sec-websocket-protocol"];
/// Time for which one direction stays open after the other has ended.
const LINGER: Duration = Duration::from_secs(1);

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        upgrade,
        Operation::new(Method::GET, "/mqtt", VIEWER)
            .named("mqtt", "MQTT over WebSocket, for the test client of the console.")
            .description(
                "The login opens the WebSocket and grants no MQTT permissions: the client authenticates by its CONNECT. \
                 It needs the role admin if no MQTT listener accepts its address without a client certificate, and the \
                 role operator with the permission `payloads` while anonymous clients are allowed.",
            )
            .answers(101, "MQTT follows.")
            .fails(400, "The handshake is invalid.")
            .fails(426, "The request is not a WebSocket handshake.")
            .fails(503, "This node is not serving, or has no room for the client."),
    );
}

async fn upgrade(
    State(api): Shared,
    Extension(peer): Extension<Peer>,
    Extension(requester): Extension<Requester>,
    Extension(admission): Extension<Admission>,
    mut request: Request,
) -> Result<Response, Problem> {
    peer.check_password_transport(api.access.plain_login)?;
    let node = api.node.get()?;
    if !node.is_open_to(peer) && !ADMIN.is_met_by(requester.rights) {
        let detail = "no MQTT listener of this node accepts your address without a client certificate or rules of its own, so MQTT on \
                      the HTTP port needs the role `admin`";
        return Err(Problem::new(StatusCode::FORBIDDEN, detail).with_code("not_allowed"));
    }
    let allows_anonymous = match node.config.access.anonymous {
        AnonymousClients::Allowed => true,
        AnonymousClients::AllowedWithoutCredentials => {
            api.row(AccessKind::Setting, CREDENTIALS_IN_USE).await?.is_none()
        }
        AnonymousClients::Refused => false,
    };
    // A firewall may be all that protects the listeners then.
    if allows_anonymous
        && !(OPERATOR.is_met_by(requester.rights) && Least::Payloads.is_met_by(requester.rights))
    {
        let detail = "this node accepts anonymous clients, so MQTT on the HTTP port needs the role `operator` and the permission \
         `payloads`";
        return Err(Problem::new(StatusCode::FORBIDDEN, detail).with_code("not_allowed"));
    }
    let Some(upgraded) = request.extensions_mut().remove::<OnUpgrade>() else {
        return Err(Problem::new(StatusCode::UPGRADE_REQUIRED, "this path serves MQTT over WebSocket only"));
    };
    let WorkerConnection { stream, permits } = (node.connect)(peer.address).map_err(Problem::unavailable)?;
    let head = request_head(&request);
    let mut worker = BufReader::new(UnixStream::from_std(stream).map_err(closed)?);
    worker.write_all(&head).await.map_err(closed)?;
    let response = read_response(&mut worker).await?;
    tokio::spawn(async move {
        copy(upgraded, worker, &admission).await;
        drop(permits);
    });
    Ok(response)
}

fn closed(error: impl std::fmt::Display) -> Problem {
    Problem::unavailable(&format!("the broker has closed the connection: {error}"))
}

fn request_head(request: &Request) -> Vec<u8> {
    let mut head = format!("{} /mqtt {:?}\r\n", request.method(), request.version()).into_bytes();
    for (name, value) in request.headers().iter().filter(|(name, _)| HANDSHAKE.contains(&name.as_str())) {
        head.extend([name.as_ref(), b": ".as_slice(), value.as_bytes(), b"\r\n"].concat());
    }
    head.extend(b"\r\n");
    head
}

/// Reads the answer of the worker to the handshake. A refusal becomes a [`Problem`].
async fn read_response(worker: &mut BufReader<UnixStream>) -> Result<Response, Problem> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        if worker.read_until(b'\n', &mut head).await.map_err(closed)? == 0 {
            return Err(closed(io::ErrorKind::UnexpectedEof));
        }
    }
    let mut headers = [httparse::EMPTY_HEADER; 8];
    let mut parsed = httparse::Response::new(&mut headers);
    parsed.parse(&head).map_err(closed)?;
    let status = StatusCode::from_u16(parsed.code.unwrap_or_default()).map_err(closed)?;
    if status != StatusCode::SWITCHING_PROTOCOLS {
        let mut reason = String::new();
        worker.read_line(&mut reason).await.map_err(closed)?;
        return Err(Problem::new(status, reason.trim_end()));
    }
    let headers = parsed.headers.iter();
    let response = headers.fold(Response::builder(), |response, one| response.header(one.name, one.value));
    response.status(status).body(Body::empty()).map_err(closed)
}

/// Copies bytes until the client or the worker ends the connection.
async fn copy(upgraded: OnUpgrade, worker: BufReader<UnixStream>, admission: &Admission) {
    let Ok(client) = upgraded.await else { return };
    let (mut from_client, mut to_client) = tokio::io::split(TokioIo::new(client));
    let (mut from_worker, mut to_worker) = tokio::io::split(worker);
    // An error ends a direction as its end does. The worker counts and logs the lost connection.
    let inbound = async {
        let _ = copy_while_admitted(&mut from_client, &mut to_worker, admission).await;
        let _ = to_worker.shutdown().await;
        tokio::time::sleep(LINGER).await;
    };
    let outbound = async {
        let _ = copy_while_admitted(&mut from_worker, &mut to_client, admission).await;
        let _ = to_client.shutdown().await;
        tokio::time::sleep(LINGER).await;
    };
    tokio::select! {
        () = inbound => {}
        () = outbound => {}
    }
}

/// Copies one direction, until it ends or the login does.
async fn copy_while_admitted(
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
    admission: &Admission,
) -> io::Result<()> {
    let mut buffer = vec![0; 64 * 1024];
    loop {
        let read = tokio::time::timeout(IDLE_CHECK, from.read(&mut buffer)).await.ok().transpose()?;
        if read == Some(0) || !admission.is_valid().await {
            return Ok(());
        }
        to.write_all(&buffer[..read.unwrap_or(0)]).await?;
        to.flush().await?;
    }
}
