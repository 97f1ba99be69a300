//! HTTP requests to a running node, for commands of the command line.

use std::io::{IsTerminal, Read};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use holdfast_node_api::secret::OPERATOR_KEY_FILE;
use holdfast_node_base::{pem, text};
use rustls::crypto::aws_lc_rs;
use serde::de::DeserializeOwned;
use serde_json::Value;
use ureq::http::request::Builder;
use ureq::http::{Method, Request, StatusCode, Uri};
use ureq::tls::{Certificate, RootCerts, TlsConfig};
use ureq::{Agent, Error, Timeout};

/// Time limit of a whole request: name lookup, connection and response.
const TOTAL_MAX: Duration = Duration::from_secs(10);

/// Time limit of a request that makes many changes.
const LARGE_MAX: Duration = Duration::from_secs(600);

/// Time limit of the connection. All addresses of a name share it, so that a silent one leaves time for the next.
const CONNECT_MAX: Duration = Duration::from_secs(5);
/// How often a request is sent again that the node has no time for, and how long after.
const BUSY_TRIES_MAX: usize = 5;
const BUSY_INTERVAL: Duration = Duration::from_secs(1);

/// Bytes of the largest response that is read. A cluster of a thousand partitions needs a tenth of it.
const ANSWER_BYTES_MAX: u64 = 16 << 20;

/// Variable of the environment with an API token.
const TOKEN_VARIABLE: &str = "HOLDFAST_TOKEN";

/// Variable of the environment with the data directory of a node.
const DATA_DIR_VARIABLE: &str = "HOLDFAST_DATA_DIR";
/// Data directories of a node that was started without `--data-dir`, and of the one of the Debian package.
const DATA_DIRS: [&str; 2] = ["holdfast-data", "/var/lib/holdfast"];

/// Arguments of commands that use the API of a running node.
#[derive(Clone, Debug, Default, Args)]
pub struct ApiArgs {
    /// The HTTP address of any node that serves: HOST:PORT or https://HOST:PORT
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:8083", global = true)]
    pub http: String,
    /// Certificate of the authority that the node's certificate comes from [default: the authorities of this machine]
    #[arg(long, value_name = "FILE", global = true)]
    pub ca: Option<PathBuf>,
    /// File with an API token [default: the token in the variable HOLDFAST_TOKEN, else the key of the data directory]
    #[arg(long, value_name = "FILE", global = true)]
    pub token_file: Option<PathBuf>,
    /// Data directory of a node on this machine; its operator.key is used if there is no token [default: the directory in
    /// the variable HOLDFAST_DATA_DIR, else holdfast-data or /var/lib/holdfast]
    #[arg(long, value_name = "DIR", global = true)]
    pub data_dir: Option<PathBuf>,
}

/// A failed request. The command prints it and ends.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The person at the terminal has not confirmed the change.
    #[error("not confirmed, so this change was not made")]
    Declined,
    /// The node cannot be reached or does not answer.
    #[error("no answer from {address}: {cause}")]
    Unreachable {
        /// Address of the node.
        address: String,
        /// Description of the cause.
        cause: String,
    },
    /// The node refused the request.
    #[error("{address} answers with \"{status}\"{detail}")]
    Refused {
        /// Address of the node.
        address: String,
        /// HTTP status: code and reason.
        status: String,
        /// Explanation of the node, after a colon; empty if there is none.
        detail: String,
    },
    /// The response is not that of a node, or of one with another version.
    #[error("{address} answers with something else than a node")]
    Strange {
        /// Address of the node.
        address: String,
        /// Error of the decoder.
        source: serde_json::Error,
    },
    /// A file with a token or a certificate cannot be used.
    #[error("cannot use {}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The error.
        source: std::io::Error,
    },
    /// The password cannot be read from standard input.
    #[error("cannot read the password")]
    Password(#[source] std::io::Error),
    /// There is nothing of this name.
    #[error("{0}")]
    Unknown(String),
    /// The node does not serve MQTT, for these reasons.
    #[error("not ready: {0}")]
    NotReady(String),
}

/// A node whose API is used.
#[derive(Debug)]
pub struct ApiClient {
    /// Address with `http://` or `https://`.
    address: String,
    token: Option<String>,
    tls: TlsConfig,
    /// Whether a person confirms a change that closes many connections.
    asks: bool,
}

impl ApiClient {
    /// Reads the files that the arguments name.
    ///
    /// # Errors
    /// [`CallError::File`] if one of them cannot be used.
    pub fn new(args: &ApiArgs) -> Result<Self, CallError> {
        let address = match args.http.split_once("://") {
            Some(_) => args.http.trim_end_matches('/').to_owned(),
            None => format!("http://{}", args.http),
        };
        let is_secure = address.starts_with("https://");
        let roots = if is_secure { roots(args.ca.as_deref())? } else { Vec::new() };
        let tls = TlsConfig::builder()
            .root_certs(RootCerts::new_with_certs(&roots))
            .unversioned_rustls_crypto_provider(Arc::new(aws_lc_rs::default_provider()))
            .build();
        let token = token(args, &address)?;
        Ok(Self { address, token, tls, asks: false })
    }

    /// Lets the person at the terminal, if there is one, confirm a change of access that closes many connections.
    #[doc(hidden)]
    pub fn asking_on_a_terminal(self) -> Self {
        Self { asks: std::io::stdin().is_terminal() && std::io::stderr().is_terminal(), ..self }
    }

    /// Asks before a request to `path`. If there is no preview, the request itself gets the error, or the node is too old.
    fn confirm(&self, path: &str, body: Option<&Value>) -> Result<(), CallError> {
        let Some(path) = path.strip_prefix("/api/v1/access/").filter(|_| self.asks) else { return Ok(()) };
        let planned = serde_json::json!({ "path": path, "body": body });
        let preview = self.send(Method::POST, "/api/v1/access/preview", Some(&planned)).unwrap_or_default();
        if preview["many"] != true {
            return Ok(());
        }
        eprint!("This closes {} connections. Go on? [y/N] ", preview["connections"]);
        let answer = std::io::stdin().lines().next().and_then(Result::ok).unwrap_or_default();
        matches!(&*answer.trim().to_lowercase(), "y" | "yes").then_some(()).ok_or(CallError::Declined)
    }

    /// Sends a request without a body, such as `GET /readyz`. Returns status and body of the response, whatever they are.
    /// `total_max` is the time limit of the whole request.
    ///
    /// # Errors
    /// [`CallError::Unreachable`] if there is no response. The caller may ask again.
    pub fn answer(&self, request_line: &str, total_max: Duration) -> Result<(u16, String), CallError> {
        let (method, path) = request_line.split_once(' ').unwrap_or(("GET", request_line));
        let method = method.parse().unwrap_or(Method::GET);
        let (status, text) = self
            .ask(self.request(method, path), String::new(), total_max)
            .map_err(|error| CallError::Unreachable { address: self.address.clone(), cause: cause(error) })?;
        Ok((status.as_u16(), text))
    }

    /// Sends a GET request whose response may take long. Returns its body, which the caller reads.
    ///
    /// # Errors
    /// [`CallError`] if there is no response, or if its status is not 2xx.
    #[doc(hidden)]
    pub fn download(&self, path: &str) -> Result<impl Read + use<>, CallError> {
        let unreachable =
            |error| CallError::Unreachable { address: self.address.clone(), cause: cause(error) };
        let request = self.request(Method::GET, path).body(String::new()).map_err(Error::from);
        let answer = request.and_then(|request| self.agent(None).run(request)).map_err(unreachable)?;
        let (head, body) = answer.into_parts();
        if head.status.is_success() {
            return Ok(body.into_reader());
        }
        let text = body.into_with_config().limit(ANSWER_BYTES_MAX).read_to_string().unwrap_or_default();
        Err(self.refusal(head.status, &text))
    }

    /// Sends a request without a body. Returns the body of the response.
    ///
    /// # Errors
    /// [`CallError`] if there is no response, or if its status is not 2xx. The same for the other functions.
    pub(crate) fn call(&self, method: Method, path: &str) -> Result<String, CallError> {
        self.exchange(self.request(method, path), String::new(), TOTAL_MAX)
    }

    /// Sends a GET request, and decodes the body of the response.
    #[doc(hidden)]
    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, CallError> {
        self.decode(&self.call(Method::GET, path)?)
    }

    /// Sends a request with a JSON body, if there is one. Returns the JSON of the response; null if that is empty.
    pub(crate) fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Value, CallError> {
        if matches!(method, Method::PUT | Method::PATCH | Method::DELETE) {
            self.confirm(path, body)?;
        }
        let body = body.map(Value::to_string).unwrap_or_default();
        self.decode_if_any(&self.exchange(self.request(method, path), body, TOTAL_MAX)?)
    }

    /// Creates something that must not exist yet.
    pub(crate) fn create(&self, path: &str, body: &Value) -> Result<Value, CallError> {
        let request = self.request(Method::PUT, path).header("if-none-match", "*");
        self.decode_if_any(&self.exchange(request, body.to_string(), TOTAL_MAX)?)
    }

    /// Creates or replaces something.
    #[doc(hidden)]
    pub fn put(&self, path: &str, body: &Value) -> Result<Value, CallError> {
        self.send(Method::PUT, path, Some(body))
    }

    /// Posts text, and waits for the answer as long as a large change may take.
    pub(crate) fn send_text(&self, path: &str, text: String) -> Result<Value, CallError> {
        self.confirm(path, None)?;
        self.decode_if_any(&self.exchange(self.request(Method::POST, path), text, LARGE_MAX)?)
    }

    fn decode_if_any(&self, body: &str) -> Result<Value, CallError> {
        if body.is_empty() { Ok(Value::Null) } else { self.decode(body) }
    }

    fn decode<T: DeserializeOwned>(&self, body: &str) -> Result<T, CallError> {
        serde_json::from_str(body)
            .map_err(|source| CallError::Strange { address: self.address.clone(), source })
    }

    fn request(&self, method: Method, path: &str) -> Builder {
        let uri = format!("{}{path}", self.address);
        let request = Request::builder().method(method).uri(uri).header("accept", "application/json");
        match &self.token {
            Some(token) => request.header("authorization", format!("Bearer {token}")),
            None => request,
        }
    }

    /// Sends a request, and checks the status of the response.
    fn exchange(&self, request: Builder, body: String, total_max: Duration) -> Result<String, CallError> {
        let unreachable =
            |error| CallError::Unreachable { address: self.address.clone(), cause: cause(error) };
        let (status, text) = self.ask(request, body, total_max).map_err(unreachable)?;
        if status.is_success() { Ok(text) } else { Err(self.refusal(status, &text)) }
    }

    /// The error for a response with this status and body.
    fn refusal(&self, status: StatusCode, body: &str) -> CallError {
        let problem: Value = serde_json::from_str(body).unwrap_or_default();
        let detail = problem["detail"].as_str().map(|detail| format!(": {detail}")).unwrap_or_default();
        CallError::Refused { address: self.address.clone(), status: status.to_string(), detail }
    }

    /// `total_max` is the time limit of a whole request, with its response.
    fn agent(&self, total_max: Option<Duration>) -> Agent {
        let config = Agent::config_builder()
            .timeout_global(total_max)
            .timeout_connect(Some(CONNECT_MAX))
            .http_status_as_error(false)
            .max_redirects(0)
            // Nodes are reached directly, also if the environment configures a proxy.
            .proxy(None)
            .tls_config(self.tls.clone())
            .user_agent(concat!("holdfast/", env!("CARGO_PKG_VERSION")))
            .build();
        Agent::new_with_config(config)
    }

    fn ask(
        &self,
        request: Builder,
        body: String,
        total_max: Duration,
    ) -> Result<(StatusCode, String), Error> {
        let request = request.header("content-type", "application/json").body(body)?;
        let agent = self.agent(Some(total_max));
        let mut answer = agent.run(request.clone())?;
        // A script may make more changes than the cluster takes in a second.
        for _ in 0..BUSY_TRIES_MAX {
            if answer.status() != StatusCode::TOO_MANY_REQUESTS {
                break;
            }
            std::thread::sleep(BUSY_INTERVAL);
            answer = agent.run(request.clone())?;
        }
        let body = answer.body_mut().with_config().limit(ANSWER_BYTES_MAX).read_to_string()?;
        Ok((answer.status(), body))
    }
}

/// Certificates of the authorities that may have issued the node's certificate.
fn roots(file: Option<&Path>) -> Result<Vec<Certificate<'static>>, CallError> {
    let Some(path) = file else {
        // What cannot be read is missing, and then the certificate is refused.
        let found = rustls_native_certs::load_native_certs().certs;
        return Ok(found.iter().map(|root| Certificate::from_der(root).to_owned()).collect());
    };
    let fault = |source| CallError::File { path: path.to_owned(), source };
    let roots = std::fs::read(path).and_then(|bytes| pem::certificates(&bytes)).map_err(fault)?;
    Ok(roots.iter().map(|root| Certificate::from_der(root).to_owned()).collect())
}

/// The token: from a file, from the environment, or the key of a node on this machine.
fn token(args: &ApiArgs, address: &str) -> Result<Option<String>, CallError> {
    let read = |path: PathBuf| match text::read(&path) {
        Ok(text) => Ok(Some(text.trim().to_owned())),
        Err(source) => Err(CallError::File { path, source }),
    };
    if let Some(path) = &args.token_file {
        return read(path.clone());
    }
    if let Some(token) = std::env::var(TOKEN_VARIABLE).ok().filter(|token| !token.is_empty()) {
        return Ok(Some(token));
    }
    match &args.data_dir {
        Some(dir) => read(dir.join(OPERATOR_KEY_FILE)),
        // The key of this machine is not for others. If it is not there, the node may need none.
        None if is_local(address) => {
            let named = std::env::var_os(DATA_DIR_VARIABLE).map(PathBuf::from);
            let dirs = named.map_or_else(|| DATA_DIRS.map(PathBuf::from).to_vec(), |named| vec![named]);
            Ok(dirs.into_iter().find_map(|dir| read(dir.join(OPERATOR_KEY_FILE)).ok()?))
        }
        None => Ok(None),
    }
}

/// Whether an address is on this machine.
fn is_local(address: &str) -> bool {
    let uri = address.parse::<Uri>().ok();
    let host = uri.as_ref().and_then(Uri::host).unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Describes an error for an operator.
fn cause(error: Error) -> String {
    match error {
        Error::Io(error) => error.to_string(),
        Error::HostNotFound => "the name has no address".to_owned(),
        Error::Timeout(Timeout::Resolve) => "the name was not looked up in time".to_owned(),
        Error::Timeout(Timeout::Connect) => {
            format!("no connection within {} s", CONNECT_MAX.as_secs())
        }
        Error::Timeout(_) => "the answer was not complete in time".to_owned(),
        Error::BadUri(_) | Error::Http(_) => {
            "this is no address of the form HOST:PORT or https://HOST:PORT".to_owned()
        }
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::{TcpListener, ToSocketAddrs};
    use std::thread;
    use std::time::Instant;

    use super::*;

    fn client(address: &str) -> ApiClient {
        let args = ApiArgs { http: address.to_owned(), ..ApiArgs::default() };
        ApiClient::new(&args).expect("no files")
    }

    #[test]
    fn the_key_of_this_machine_is_sent_only_to_nodes_on_it() {
        for (address, local) in [
            ("http://127.0.0.1:8083", true),
            ("https://localhost:8083", true),
            ("http://[::1]:8083", true),
            ("http://10.0.0.1:8083", false),
            ("http://localhost.example:8083", false),
            ("http://127.0.0.1.example", false),
        ] {
            assert_eq!(is_local(address), local, "{address}");
        }
    }

    fn read_request(stream: &mut impl Read) {
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            let mut part = [0; 1024];
            let read = stream.read(&mut part).expect("a request");
            assert_ne!(read, 0, "it ends before the request is whole");
            request.extend_from_slice(&part[..read]);
        }
    }

    /// `localhost` has two addresses on most machines, and the node listens on the last one alone.
    #[test]
    fn all_addresses_of_a_name_are_tried() {
        let addresses = ("localhost", 0).to_socket_addrs().expect("this machine");
        let listener = addresses.filter_map(|address| TcpListener::bind(address).ok()).next_back();
        let listener = listener.expect("an address that can be used");
        let port = listener.local_addr().expect("bound").port();
        let node = thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a client");
            read_request(&mut stream);
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi").expect("open");
        });
        assert_eq!(client(&format!("localhost:{port}")).call(Method::GET, "/").expect("an answer"), "hi");
        node.join().expect("no panic");
    }

    #[test]
    fn an_answer_that_comes_byte_by_byte_ends_with_the_time_limit() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("bound").to_string();
        let node = thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a client");
            read_request(&mut stream);
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 1000000\r\n\r\n");
            // Until the client has gone away.
            while stream.write_all(b" ").is_ok() {
                thread::sleep(Duration::from_millis(5));
            }
        });
        let began = Instant::now();
        let error = {
            let client = client(&address);
            client.ask(client.request(Method::GET, "/"), String::new(), Duration::from_millis(200))
        }
        .expect_err("a time limit");
        assert!(matches!(error, Error::Timeout(_)), "{error}");
        assert!(began.elapsed() < TOTAL_MAX, "{:?}", began.elapsed());
        assert_eq!(cause(error), "the answer was not complete in time");
        node.join().expect("no panic");
    }

    #[test]
    fn an_error_names_the_address_and_the_cause() {
        let text =
            |address: &str| client(address).call(Method::GET, "/").expect_err("nobody is there").to_string();
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("bound").to_string();
        drop(listener);
        let refused = text(&address);
        assert!(refused.starts_with(&format!("no answer from http://{address}: ")), "{refused}");
        assert!(refused.to_lowercase().contains("connection refused"), "{refused}");
        assert!(text("no.such.host.invalid:80").contains("no.such.host.invalid:80: "));
        assert!(text("two words:80").contains("this is no address of the form HOST:PORT"));
    }
}
