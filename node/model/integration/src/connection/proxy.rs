//! HTTP proxies.

use hyper::Request;
use hyper::client::conn::http1;
use hyper::header::{HOST, USER_AGENT};
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use tokio::io::{AsyncRead, AsyncWrite};

use super::server::Server;
use crate::failure::{Failure, FailureKind};

/// The setting `proxy`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Proxy(pub(crate) Server);

impl TryFrom<String> for Proxy {
    type Error = &'static str;

    fn try_from(url: String) -> Result<Self, Self::Error> {
        let server =
            url.strip_prefix("http://").and_then(|rest| Server::parse(rest.trim_end_matches('/'), 80));
        server.map(Self).ok_or("`proxy` must have the form http://HOST:PORT, without a user part")
    }
}

/// Asks a proxy for a connection to a target that does not speak first. RFC 9110, 9.3.6.
pub async fn tunnel<T: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    proxy: T,
    target: &Server,
) -> Result<T, Failure> {
    let broken =
        |error: hyper::Error| Failure::unavailable(format!("the connection to the proxy failed: {error}"));
    let request = Request::connect(target.to_string())
        .header(HOST, target.to_string())
        .header(USER_AGENT, concat!("holdfast/", env!("CARGO_PKG_VERSION")))
        .body(String::new())
        .map_err(|_| {
            Failure::misconfigured(format!("{target} is not a valid host name to send to a proxy"))
        })?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(proxy)).await.map_err(broken)?;
    let upgrade = async move {
        let answer = sender.send_request(request).await.map_err(broken)?;
        let kind = match answer.status().as_u16() {
            200..=299 => return hyper::upgrade::on(answer).await.map_err(broken),
            408 | 429 | 500.. => FailureKind::Unavailable,
            _ => FailureKind::Misconfigured,
        };
        Err(Failure::new(kind, format!("the proxy responded with {}", answer.status())))
    };
    let (upgraded, ()) =
        tokio::try_join!(upgrade, async { connection.with_upgrades().await.map_err(broken) })?;
    Ok(upgraded.downcast::<TokioIo<T>>().expect("it was made of this type").io.into_inner())
}
