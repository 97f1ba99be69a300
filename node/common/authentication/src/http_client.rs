//! Requests to services and key sets: directly or through a proxy, within limits of time and size.

use std::cell::RefCell;
use std::collections::HashMap;
use std::net::SocketAddr;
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
use holdfast_node_integration::failure::Steps;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::{ACCEPT, HOST, HeaderValue, LOCATION, USER_AGENT};
use hyper::{Method, Request, Response, Uri};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;

/// Time for a whole request, with the wait for its turn.
pub(crate) const TOTAL_MAX: Duration = Duration::from_secs(5);

/// Bytes of an answer.
const ANSWER_BYTES_MAX: usize = 64 * 1024;

/// TLS configurations that are kept. There are at most 16 providers.
const TLS_CONFIGS_MAX: usize = 32;
/// Redirects that a read follows.
const REDIRECTS_MAX: usize = 3;

/// Reason why a request has no answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("the service did not respond within {} s", TOTAL_MAX.as_secs())]
    Late,
    #[error("the service cannot be reached: {0} (see `ca` and `proxy` of the provider)")]
    Unreachable(String),
    #[error("the CA certificates for the service cannot be used")]
    Authorities,
    #[error("the service does not speak HTTP: {0}")]
    Http(#[from] hyper::Error),
    #[error("the service's response is too long or incomplete")]
    Body,
    #[error(
        "a redirect leads to another scheme, host or port, or there are more than {REDIRECTS_MAX}; set jwt.jwks_url to its target"
    )]
    Redirect,
}

pub(crate) fn request(method: Method, url: &Uri, body: Bytes) -> Request<Full<Bytes>> {
    let mut request = Request::new(Full::new(body));
    *request.method_mut() = method;
    let path = url.path_and_query().map_or("/", |path| path.as_str());
    *request.uri_mut() = path.parse().unwrap_or_default();
    let host = url.authority().and_then(|host| HeaderValue::from_str(host.as_str()).ok());
    if let Some(host) = host {
        request.headers_mut().insert(HOST, host);
    }
    request
        .headers_mut()
        .insert(USER_AGENT, HeaderValue::from_static(concat!("holdfast/", env!("CARGO_PKG_VERSION"))));
    request.headers_mut().insert(ACCEPT, HeaderValue::from_static("application/json, */*;q=0.5"));
    request
}

#[derive(Default)]
pub(crate) struct HttpClient {
    /// By the authorities that they accept.
    tls: RefCell<HashMap<Option<Box<str>>, Arc<ClientConfig>>>,
}

impl HttpClient {
    /// Reads an address. It follows redirects that keep scheme, host and port.
    pub(crate) async fn get(
        &self,
        url: &Uri,
        connection: &Connection,
    ) -> Result<Response<Vec<u8>>, RequestError> {
        let (mut url, deadline) = (url.clone(), Instant::now() + TOTAL_MAX);
        for _ in 0..=REDIRECTS_MAX {
            let answer =
                self.send(&url, connection, request(Method::GET, &url, Bytes::new()), deadline).await?;
            let Some(location) = answer.headers().get(LOCATION).filter(|_| answer.status().is_redirection())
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
        url: &Uri,
        connection: &Connection,
        mut request: Request<Full<Bytes>>,
        deadline: Instant,
    ) -> Result<Response<Vec<u8>>, RequestError> {
        let whole = async {
            let (target, is_secure) = (server(url), url.scheme_str() == Some("https"));
            // A proxy resolves names itself, so of its target only an address can be checked.
            if let Some(why) = target
                .host
                .parse()
                .ok()
                .and_then(|ip| refusal_for_providers(SocketAddr::new(ip, target.port)))
            {
                return Err(RequestError::Unreachable(format!("calls to {target} are not allowed: {why}")));
            }
            let next_hop = server(connection.proxy.as_ref().unwrap_or(url));
            let stream = connect(
                Route::Direct(&next_hop),
                refusal_for_providers,
                || Ok(None),
                TOTAL_MAX,
                &mut Steps::default(),
            )
            .await;
            let mut stream = stream.map_err(|failure| RequestError::Unreachable(failure.reason))?.into_io();
            match connection.proxy {
                Some(_) if is_secure => {
                    stream = tunnel(stream, &target)
                        .await
                        .map_err(|failure| RequestError::Unreachable(failure.reason))?
                }
                // RFC 9112, 3.2.2.
                Some(_) => *request.uri_mut() = url.clone(),
                None => {}
            }
            if is_secure {
                let secured = handshake(&target, self.tls(connection.ca.as_deref())?, stream).await;
                stream = Box::new(secured.map_err(|failure| RequestError::Unreachable(failure.reason))?);
            }
            let (head, body) = exchange(stream, request).await?.into_parts();
            let body =
                Limited::new(body, ANSWER_BYTES_MAX).collect().await.map_err(|_| RequestError::Body)?;
            Ok(Response::from_parts(head, text::without_mark(body.to_bytes().into())))
        };
        tokio::time::timeout_at(deadline.into(), whole).await.unwrap_or(Err(RequestError::Late))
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
            skip_name_check: false,
        };
        let config = Arc::new(files.config().map_err(|_| RequestError::Authorities)?);
        all.insert(key, Arc::clone(&config));
        Ok(config)
    }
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

async fn exchange(
    stream: Box<dyn StreamIo>,
    request: Request<Full<Bytes>>,
) -> Result<Response<Incoming>, RequestError> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // It ends when sender and answer are dropped. Its errors reach them.
    tokio::task::spawn_local(connection);
    Ok(sender.send_request(request).await?)
}
