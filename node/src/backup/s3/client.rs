//! Sends requests to a bucket, and repeats those that may succeed later.
//!
//! A signed URL has the key id, and allows its request to whoever knows it. So no error repeats a URL or a whole response.

use std::io;
use std::time::Duration;

use holdfast_node_cli::client::tls_config;
use rusty_s3::{Bucket, Credentials, UrlStyle};
use ureq::http::Response;
use ureq::{Agent, Body, Error};

use super::object::Object;
use super::settings::Settings;

/// Time for which a signed URL is valid.
pub(super) const SIGNATURE_TIME: Duration = Duration::from_secs(900);
/// Pauses between the attempts of a request, in ms. Together they are shorter than the time for which a node waits for its reader.
const PAUSES: [u64; 5] = [200, 500, 1_500, 4_000, 8_000];
const CONNECT_MAX: Duration = Duration::from_secs(10);
/// Time limit for sending or receiving a body, or for the wait between them.
const TRANSFER_MAX: Duration = Duration::from_secs(300);
/// Bytes of a response in XML, at most.
const XML_BYTES_MAX: u64 = 1 << 20;

/// An attempt that has failed.
pub(super) struct Failure {
    pub(super) cause: String,
    pub(super) is_transient: bool,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let (cause, is_transient) = match error {
            Error::Io(error) if error.to_string().contains("certificate") => {
                (format!("{error}; AWS_CA_BUNDLE names a CA"), false)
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

/// One object, and the means to reach it.
pub(super) struct Client {
    pub(super) agent: Agent,
    pub(super) bucket: Bucket,
    pub(super) credentials: Credentials,
    pub(super) key: String,
}

impl Client {
    pub(super) fn new(object: &Object) -> io::Result<Self> {
        let Settings { credentials, region, endpoint, ca } = Settings::load()?;
        // The certificate of AWS does not cover a bucket with dots in the host name.
        let style = if endpoint.is_some() || object.bucket.contains(['.', '_']) {
            UrlStyle::Path
        } else {
            UrlStyle::VirtualHost
        };
        let endpoint = endpoint.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
        let invalid = || {
            io::Error::other(
                "AWS_ENDPOINT_URL must be http://HOST:PORT or https://HOST:PORT, without a user or a query",
            )
        };
        let url = format!("{}/", endpoint.trim_end_matches('/'))
            .parse()
            .ok()
            .filter(|_| !endpoint.contains(['@', '?', '#']));
        let bucket = Bucket::new(url.ok_or_else(invalid)?, style, object.bucket.clone(), region)
            .map_err(|_| invalid())?;
        let tls =
            tls_config(bucket.base_url().scheme() == "https", ca.as_deref()).map_err(io::Error::other)?;
        let config = Agent::config_builder()
            .timeout_connect(Some(CONNECT_MAX))
            .timeout_send_body(Some(TRANSFER_MAX))
            .timeout_recv_response(Some(TRANSFER_MAX))
            .timeout_recv_body(Some(TRANSFER_MAX))
            .http_status_as_error(false)
            .max_redirects(0)
            .tls_config(tls)
            .user_agent(concat!("holdfast/", env!("CARGO_PKG_VERSION")));
        Ok(Self {
            agent: Agent::new_with_config(config.build()),
            bucket,
            credentials,
            key: object.key.clone(),
        })
    }

    /// Makes attempts until one succeeds, or another one is of no use.
    pub(super) fn retry<T>(&self, mut attempt: impl FnMut() -> Result<T, Failure>) -> io::Result<T> {
        let mut pauses = PAUSES.into_iter();
        loop {
            let Failure { cause, is_transient } = match attempt() {
                Ok(result) => return Ok(result),
                Err(failure) => failure,
            };
            let Some(pause) = pauses.next().filter(|_| is_transient) else {
                let server = self.bucket.base_url().origin().ascii_serialization();
                // The kind tells this from damage in the archive.
                return Err(io::Error::new(io::ErrorKind::ConnectionAborted, format!("{server}: {cause}")));
            };
            std::thread::park_timeout(Duration::from_millis(pause));
        }
    }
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
