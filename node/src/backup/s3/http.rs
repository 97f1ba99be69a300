//! The HTTP client for the store and for STS, and which of its failures are worth another attempt.

use std::io;
use std::path::Path;
use std::time::Duration;

use holdfast_node_base::pem;
use holdfast_node_cli::client::tls_config;
use holdfast_node_cli::tls_transport::TlsConnector;
use holdfast_node_integration::connection::tls::TlsFiles;
use rustls::ClientConfig;
use ureq::http::Response;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{ConnectProxyConnector, Connector, TcpConnector};
use ureq::{Agent, Body, Error};

/// Pauses between the attempts of a request, in ms.
const PAUSES: [u64; 5] = [200, 500, 1_500, 4_000, 8_000];
pub(super) const CONNECT_MAX: Duration = Duration::from_secs(10);
/// Time limit for sending or receiving a body, or for the wait between them.
pub(super) const TRANSFER_MAX: Duration = Duration::from_secs(300);
/// Bytes of a response in XML, at most.
const XML_BYTES_MAX: u64 = 1 << 20;

/// An attempt that has failed.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{cause}")]
pub(super) struct Failure {
    pub(super) cause: String,
    pub(super) is_transient: bool,
}

impl Failure {
    /// One that another attempt would not mend.
    pub(super) fn permanent(cause: impl ToString) -> Self {
        Self { cause: cause.to_string(), is_transient: false }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let (cause, is_transient) = match error {
            Error::Io(error) if error.to_string().contains("certificate") => {
                (format!("{error}; AWS_CA_BUNDLE names a CA, or a self-signed certificate"), false)
            }
            Error::Io(error) => (error.to_string(), true),
            Error::HostNotFound => ("the host name has no IP address".to_owned(), true),
            Error::Timeout(_) => ("it does not respond in time".to_owned(), true),
            Error::BadUri(_) | Error::Http(_) | Error::RequireHttpsOnly(_) => {
                ("the request cannot be made".to_owned(), false)
            }
            Error::Protocol(_) => ("its response is not HTTP".to_owned(), true),
            other => (other.to_string(), true),
        };
        Self { cause, is_transient }
    }
}

/// Makes attempts until one succeeds, or another one is of no use.
pub(super) fn retry<T>(mut attempt: impl FnMut() -> Result<T, Failure>) -> Result<T, Failure> {
    let mut pauses = PAUSES.into_iter();
    loop {
        match (attempt(), pauses.next()) {
            (Err(failure), Some(pause)) if failure.is_transient => {
                std::thread::park_timeout(Duration::from_millis(pause))
            }
            (result, _) => return result,
        }
    }
}

/// An HTTP client that trusts the certificates in the file `ca`, or else the CAs of the system.
pub(super) fn agent(is_secure: bool, ca: Option<&Path>) -> io::Result<Agent> {
    let config = Agent::config_builder()
        .timeout_connect(Some(CONNECT_MAX))
        .timeout_send_body(Some(TRANSFER_MAX))
        .timeout_recv_response(Some(TRANSFER_MAX))
        .timeout_recv_body(Some(TRANSFER_MAX))
        .http_status_as_error(false)
        .max_redirects(0)
        .user_agent(concat!("holdfast/", env!("CARGO_PKG_VERSION")));
    let Some(ca) = ca.filter(|_| is_secure) else {
        let tls = tls_config(is_secure, None).map_err(io::Error::other)?;
        return Ok(Agent::new_with_config(config.tls_config(tls).build()));
    };
    let tls = trusting(ca).map_err(|error| {
        io::Error::other(format!("AWS_CA_BUNDLE or ca_bundle names {}: {error}", ca.display()))
    })?;
    let connector =
        ().chain(ConnectProxyConnector::default())
            .chain(TcpConnector::default())
            .chain(TlsConnector(tls.into()));
    Ok(Agent::with_parts(config.build(), connector, DefaultResolver::default()))
}

/// The verifier of integrations also takes a self-signed certificate that calls itself a CA, as those of `openssl req -x509` do.
fn trusting(ca: &Path) -> io::Result<ClientConfig> {
    let bytes = std::fs::read(ca)?;
    pem::certificates(&bytes)?;
    let files =
        TlsFiles { ca: Some(bytes.into_boxed_slice().into()), cert: None, key: None, skip_name_check: false };
    files.config().map_err(|_| io::Error::other("it has no valid certificate"))
}

/// The response, if its status is a success.
pub(super) fn successful(response: Result<Response<Body>, Error>) -> Result<Response<Body>, Failure> {
    let response = response?;
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let region = response.headers().get("x-amz-bucket-region").and_then(|region| region.to_str().ok());
    let advice = region
        .filter(|_| status == 301 || status == 400)
        .map(|region| format!("; the bucket needs AWS_REGION={region}"));
    let code = error_code(&text_of(response).unwrap_or_default()).unwrap_or_default();
    let is_transient = status.is_server_error()
        || status == 408
        || status == 429
        || ["RequestTimeout", "BadDigest"].contains(&&*code);
    Err(Failure {
        cause: format!("HTTP {} {code}", status.as_u16()).trim_end().to_owned() + &advice.unwrap_or_default(),
        is_transient,
    })
}

pub(super) fn text_of(response: Response<Body>) -> Result<String, Failure> {
    Ok(response.into_body().into_with_config().limit(XML_BYTES_MAX).read_to_string()?)
}

/// The code of an error of S3, such as `NoSuchBucket`. Its message may name the key id.
pub(super) fn error_code(xml: &str) -> Option<String> {
    let (code, _) = xml.split_once("<Code>")?.1.split_once("</Code>")?;
    Some(code.chars().filter(char::is_ascii_alphanumeric).take(64).collect())
}
