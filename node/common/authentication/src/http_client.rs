//! Requests to services and key sets: directly or through a proxy, within limits of time and size.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_node_access::Connection;
use holdfast_node_base::text;
use holdfast_node_integration::connection::addresses::refusal_for_providers;
use holdfast_node_integration::connection::connector::{Route, StreamIo, connect, handshake};
use holdfast_node_integration::connection::proxy::tunnel;
use holdfast_node_integration::connection::server::Server;
use holdfast_node_integration::connection::tls::TlsFiles;
use holdfast_node_integration::failure::{Failure, Steps};
use holdfast_node_integration::http::answer::{Answer, BodyEnd};
use holdfast_node_integration::http::client::{HttpClient, Origin};
use hyper::header::{ACCEPT, HeaderValue, LOCATION};
use hyper::{Method, Request, Uri};
use rustls::ClientConfig;

/// Time for a whole request, with its connection.
pub(crate) const TOTAL_MAX: Duration = Duration::from_secs(5);

/// Bytes of an answer.
const ANSWER_BYTES_MAX: usize = 64 * 1024;

/// Servers whose connections are kept. There are at most 16 providers.
const SERVERS_MAX: usize = 32;
/// Redirects that a read follows.
const REDIRECTS_MAX: usize = 3;

/// Reason why a request has no answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("the service did not respond within {} s", TOTAL_MAX.as_secs())]
    Late,
    #[error("the service cannot be reached: {0} (see `ca` and `proxy` of the provider)")]
    Unreachable(Failure),
    #[error("the CA certificates for the service cannot be used")]
    Authorities,
    #[error("the service's response is too long or incomplete")]
    Body,
    #[error(
        "a redirect leads to another scheme, host or port, or there are more than {REDIRECTS_MAX}; set jwt.jwks_url to its target"
    )]
    Redirect,
}

pub(crate) fn request(method: Method, url: &Uri, body: Bytes) -> Request<Bytes> {
    let mut request = Request::new(body);
    *request.method_mut() = method;
    *request.uri_mut() = url.clone();
    request.headers_mut().insert(ACCEPT, HeaderValue::from_static("application/json, */*;q=0.5"));
    request
}

/// The clients of the servers that providers call.
#[derive(Default)]
pub(crate) struct HttpClients {
    /// The oldest first.
    known: RefCell<Vec<KnownServer>>,
}

/// A connection serves only providers that trust the same authorities, and use the same proxy.
struct KnownServer {
    url: Uri,
    connection: Connection,
    client: Rc<HttpClient>,
}

impl HttpClients {
    /// Reads an address. It follows redirects that keep scheme, host and port.
    pub(crate) async fn get(&self, url: &Uri, connection: &Connection) -> Result<Answer, RequestError> {
        let (mut url, deadline) = (url.clone(), Instant::now() + TOTAL_MAX);
        for _ in 0..=REDIRECTS_MAX {
            let answer = self.send(&request(Method::GET, &url, Bytes::new()), connection, deadline).await?;
            let Some(location) = answer.headers.get(LOCATION).filter(|_| answer.status.is_redirection())
            else {
                return Ok(answer);
            };
            url = location
                .to_str()
                .ok()
                .and_then(|location| same_origin(&url, location))
                .ok_or(RequestError::Redirect)?;
        }
        Err(RequestError::Redirect)
    }

    /// Sends a request. A redirect is an answer like any other.
    pub(crate) async fn send(
        &self,
        request: &Request<Bytes>,
        connection: &Connection,
        deadline: Instant,
    ) -> Result<Answer, RequestError> {
        let client = self.client(request.uri(), connection)?;
        let sent = client.send(request, ANSWER_BYTES_MAX, &|| true);
        let Ok(result) = tokio::time::timeout_at(deadline.into(), sent).await else {
            // The other connections may be dead as well, and each would turn another client away.
            client.reconnect();
            return Err(RequestError::Late);
        };
        let answer = result.map_err(RequestError::Unreachable)?;
        if answer.end != BodyEnd::Complete {
            return Err(RequestError::Body);
        }
        Ok(Answer { body: text::without_mark(answer.body), ..answer })
    }

    fn client(&self, url: &Uri, connection: &Connection) -> Result<Rc<HttpClient>, RequestError> {
        let mut known = self.known.borrow_mut();
        let is_same = |one: &&KnownServer| {
            one.url.scheme() == url.scheme()
                && one.url.authority() == url.authority()
                && one.connection == *connection
        };
        if let Some(one) = known.iter().find(is_same) {
            return Ok(Rc::clone(&one.client));
        }
        if known.len() >= SERVERS_MAX {
            known.remove(0);
        }
        let client = Rc::new(new_client(url, connection)?);
        known.push(KnownServer {
            url: url.clone(),
            connection: connection.clone(),
            client: Rc::clone(&client),
        });
        Ok(client)
    }
}

fn new_client(url: &Uri, connection: &Connection) -> Result<HttpClient, RequestError> {
    let is_secure = url.scheme_str() == Some("https");
    let tls = is_secure.then(|| tls_config(connection.ca.as_deref())).transpose()?;
    let target = server(url);
    let proxy = connection.proxy.as_ref().map(server);
    let is_forwarded = proxy.is_some() && !is_secure;
    let origin = Origin { url: url.clone(), server: target.clone(), is_forwarded, timeout: TOTAL_MAX };
    Ok(HttpClient::new(origin, move || {
        let opening = tokio::time::timeout(TOTAL_MAX, open(target.clone(), proxy.clone(), tls.clone()));
        async {
            opening.await.unwrap_or_else(|_| Err(Failure::unavailable("timeout: there is no connection")))
        }
    }))
}

async fn open(
    target: Server,
    proxy: Option<Server>,
    tls: Option<Arc<ClientConfig>>,
) -> Result<Box<dyn StreamIo>, Failure> {
    // A proxy resolves names itself, so of its target only an address can be checked.
    let address = target.host.parse().ok().map(|ip| SocketAddr::new(ip, target.port));
    if let Some(why) = address.and_then(refusal_for_providers) {
        return Err(Failure::misconfigured(format!("calls to {target} are not allowed: {why}")));
    }
    let route = Route::Direct(proxy.as_ref().unwrap_or(&target));
    let mut stream =
        connect(route, refusal_for_providers, || Ok(None), TOTAL_MAX, &mut Steps::default()).await?.into_io();
    let Some(tls) = tls else { return Ok(stream) };
    if proxy.is_some() {
        stream = tunnel(stream, &target).await?;
    }
    Ok(Box::new(handshake(&target, tls, stream).await?))
}

/// `None`: the authorities of the system.
fn tls_config(authorities: Option<&str>) -> Result<Arc<ClientConfig>, RequestError> {
    let files = TlsFiles {
        ca: authorities.map(|pem| Box::<[u8]>::from(pem.as_bytes()).into()),
        cert: None,
        key: None,
        skip_name_check: false,
    };
    files.config().map(Arc::new).map_err(|_| RequestError::Authorities)
}

fn server(url: &Uri) -> Server {
    let host =
        url.host().unwrap_or_default().trim_start_matches('[').trim_end_matches(']').to_ascii_lowercase();
    Server { host, port: url.port_u16().unwrap_or(if url.scheme_str() == Some("https") { 443 } else { 80 }) }
}

/// The target of a redirect, if it has the scheme, host and port of `url`. RFC 3986, 5.2.
fn same_origin(url: &Uri, location: &str) -> Option<Uri> {
    let (scheme, authority, path) = (url.scheme_str()?, url.authority()?, url.path());
    let target = match location.as_bytes() {
        [b'/', b'/', ..] => format!("{scheme}:{location}"),
        [b'/', ..] => format!("{scheme}://{authority}{location}"),
        [b'?', ..] => format!("{scheme}://{authority}{path}{location}"),
        _ if location.split(['/', '?']).next()?.contains(':') => location.to_owned(),
        _ => format!("{scheme}://{authority}{}/{location}", path.rsplit_once('/')?.0),
    };
    target
        .parse()
        .ok()
        .filter(|target: &Uri| target.scheme() == url.scheme() && server(target) == server(url))
}
