//! HTTP requests to a running node, for commands of the command line.

use std::io::{ErrorKind, IsTerminal, Read};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use holdfast_node_api::answer::PLAIN_LOGIN;
use holdfast_node_api::harm::{Ask, HARM_PATH, Harm, HarmRequest, PlannedRequest};
use holdfast_node_base::pem;
use rustls::crypto::aws_lc_rs;
use serde::de::DeserializeOwned;
use serde_json::Value;
use ureq::http::request::Builder;
use ureq::http::{Method, Request, StatusCode};
use ureq::tls::{Certificate, RootCerts, TlsConfig};
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{Connector, TcpConnector};
use ureq::{Agent, Error, Timeout};

use crate::address::{is_local, is_readable_on_its_way, url_of};
use crate::api_args::token;
use crate::harm::print_harm;
use crate::local_tls::{LocalTls, is_plain_server};
use crate::silence::{REQUEST_SILENCE_MAX, STREAM_SILENCE_MAX, Stream};
use crate::warning::warn;

pub use crate::api_args::ApiArgs;
pub use crate::call_error::CallError;

/// Time that each of several nodes has to say whether it serves.
const PROBE_MAX: Duration = Duration::from_secs(2);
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

/// Sent in place of a token that must not cross the network. The node's refusal then says why.
const WITHHELD_TOKEN: &str = "withheld";
/// The paths that need no token, and so get none.
const PROBES: [&str; 2] = ["/healthz", "/readyz"];

/// A node whose API is used.
#[derive(Debug)]
pub struct ApiClient {
    /// Address with `http://` or `https://`.
    address: String,
    token: Option<String>,
    tls: TlsConfig,
    /// Takes the place of `tls` for a node on this machine whose settings have `http.tls`, and with `--node-cert`.
    local_tls: Option<LocalTls>,
    /// Whether there is a person at a terminal to ask.
    asks: bool,
    /// Whether all changes are confirmed beforehand, as by `--yes`.
    is_confirmed: bool,
    /// Whether `--json` is given, so that a command may ask for more than its text shows.
    pub(crate) prints_json: bool,
    /// What `--json` prints: the last answer, unless the command has put something in its place.
    result: Mutex<Value>,
}

/// A clone has its own result.
impl Clone for ApiClient {
    fn clone(&self) -> Self {
        Self {
            address: self.address.clone(),
            token: self.token.clone(),
            tls: self.tls.clone(),
            local_tls: self.local_tls.clone(),
            result: Mutex::default(),
            ..*self
        }
    }
}

impl ApiClient {
    /// Reads the files that the arguments name.
    ///
    /// # Errors
    /// [`CallError::File`] if one of them cannot be used.
    pub fn new(args: &ApiArgs) -> Result<Self, CallError> {
        Self::choose(args.resolved()?)?.protecting_its_token()
    }

    /// The first of the nodes that is ready, or else the first that answers.
    fn choose(args: ApiArgs) -> Result<Self, CallError> {
        if !args.http.contains(',') {
            return Self::of_address(&args, &args.http);
        }
        // The node is chosen before the command begins, so that no change is sent twice.
        let (mut answering, mut causes) = (None, Vec::new());
        for address in args.http.split(',').map(str::trim).filter(|address| !address.is_empty()) {
            let node = Self::of_address(&args, address)?;
            match node.ask(node.request(Method::GET, "/readyz"), String::new(), PROBE_MAX) {
                Ok((StatusCode::OK, _)) => return Ok(node),
                Ok(_) => answering = answering.or(Some(node)),
                Err(error) => causes.push(cause(error)),
            }
        }
        causes.dedup();
        answering.ok_or_else(|| CallError::Unreachable { address: args.http, cause: causes.join("; ") })
    }

    /// Replaces the result for `--json`, and returns the previous one.
    pub fn set_result(&self, result: Value) -> Value {
        std::mem::replace(&mut self.result.lock().unwrap_or_else(PoisonError::into_inner), result)
    }

    /// Reads pages of a list until they have `limit` items, because a page may end early. Returns the last page with all items.
    pub(crate) fn pages(&self, path: &str, limit: usize) -> Result<Value, CallError> {
        let (mut items, mut cursor) = (Vec::new(), String::new());
        loop {
            let sign = if path.contains('?') { '&' } else { '?' };
            let mut page: serde_json::Map<String, Value> =
                self.get(&format!("{path}{sign}limit={}{cursor}", (limit - items.len()).min(1_000)))?;
            if let Some(Value::Array(found)) = page.remove("items") {
                items.extend(found);
            }
            match page.get("next_cursor").and_then(Value::as_str) {
                Some(next) if items.len() < limit => cursor = format!("&cursor={next}"),
                _ => {
                    page.insert("items".to_owned(), items.into());
                    self.set_result(page.clone().into());
                    return Ok(page.into());
                }
            }
        }
    }

    fn of_address(args: &ApiArgs, address: &str) -> Result<Self, CallError> {
        let has_scheme = address.contains("://");
        let address = url_of(address)?;
        let is_secure = address.starts_with("https://");
        let tls = tls_config(is_secure, args.ca.as_deref())?;
        let mut node = Self {
            address,
            token: None,
            tls,
            local_tls: None,
            asks: false,
            is_confirmed: args.yes,
            prints_json: false,
            result: Mutex::default(),
        };
        if let Some(file) = &args.node_cert {
            node.address = node.address.replacen("http://", "https://", 1);
            node.local_tls = Some(LocalTls::of_file(file.clone()));
        } else if !has_scheme && is_local(&node.address) {
            node.follow_local_settings();
        }
        match token(args, &node.address) {
            Ok(token) => Ok(Self { token, ..node }),
            // A node writes its key only after the founding.
            Err(_) if args.token_file.is_none() && node.founding_state().is_some() => Ok(node),
            Err(error) => Err(error),
        }
    }

    /// Withholds the token from a node that would refuse it for lack of TLS. By then the network would have seen it.
    fn protecting_its_token(mut self) -> Result<Self, CallError> {
        if self.token.is_none() || !is_readable_on_its_way(&self.address) {
            return Ok(self);
        }
        let token = self.token.replace(WITHHELD_TOKEN.to_owned());
        let (status, body) = self.answer("GET /api/v1/cluster", TOTAL_MAX)?;
        let is_refused =
            serde_json::from_str(&body).is_ok_and(|problem: Value| problem["code"] == PLAIN_LOGIN);
        // After an error of the server, nobody knows whether it takes tokens this way.
        if !is_refused && status < 500 {
            warn(&format!(
                "the token or key goes to {} without TLS; set http.tls on the node, and use https://",
                self.address
            ));
            self.token = token;
        }
        Ok(self)
    }

    /// Changes to TLS if the settings of the node on this machine have `http.tls`.
    fn follow_local_settings(&mut self) {
        let Some(local_tls) = LocalTls::from_settings() else { return };
        let secure = self.address.replacen("http://", "https://", 1);
        let plain = std::mem::replace(&mut self.address, secure);
        self.local_tls = Some(local_tls);
        // The node may have started before the setting was made, or be another one on this machine.
        let probe = self.ask(self.request(Method::GET, "/healthz"), String::new(), PROBE_MAX);
        if probe.is_err_and(|error| is_plain_server(&error)) {
            self.address = plain;
            self.local_tls = None;
        }
    }

    /// What the node waits for, if it is in no cluster yet. It answers only the probes then.
    pub(crate) fn founding_state(&self) -> Option<String> {
        let answer: Value = serde_json::from_str(&self.answer("GET /readyz", PROBE_MAX).ok()?.1).ok()?;
        let reason = &answer["reasons"][0];
        reason["detail"].as_str().filter(|_| reason["code"] == "founding").map(str::to_owned)
    }

    /// Lets the person at the terminal, if there is one, confirm a change that does harm.
    pub(crate) fn asking_on_a_terminal(self) -> Self {
        Self { asks: std::io::stdin().is_terminal() && std::io::stderr().is_terminal(), ..self }
    }

    /// The same for a process with or without `--json`.
    pub(crate) fn printing_json(self, prints_json: bool) -> Self {
        Self { prints_json, ..self }
    }

    /// What the node warns about in a change of access.
    pub(crate) fn warnings(&self, path: &str, body: Option<&Value>) -> Vec<String> {
        // There are none about users, which scripts change by the thousand.
        let Some(path) = path.strip_prefix("/api/v1/access/").filter(|path| !path.starts_with("users/"))
        else {
            return Vec::new();
        };
        let planned = serde_json::json!({ "path": path, "body": body });
        let answer = self.post("/api/v1/access/warnings", &planned);
        // After any other error the change fails too.
        if matches!(&answer, Err(CallError::Refused { status, .. }) if status.starts_with('5')) {
            return vec!["the node could not check this change for mistakes".to_owned()];
        }
        let answer = answer.unwrap_or_default();
        answer["warnings"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .map(str::to_owned)
            .collect()
    }

    /// The harm of a request. It is empty if the node refuses the question, because it then refuses the request too.
    pub(crate) fn harm_of(
        &self,
        method: &Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Harm, CallError> {
        let planned = HarmRequest { resources: Vec::new(), request: Some(planned(method, path, body)) };
        let is_final = |status: &str| status.starts_with('4') && !["408", "429"].contains(&&status[..3]);
        match self.harm(&planned, TOTAL_MAX) {
            Err(CallError::Refused { status, .. }) if is_final(&status) => Ok(Harm::default()),
            answer => answer,
        }
    }

    /// Prints the harm of a request, and gets the yes that it needs.
    fn state_harm(&self, method: &Method, path: &str, body: Option<&Value>) -> Result<(), CallError> {
        if method == Method::GET {
            return Ok(());
        }
        let harm = self.harm_of(method, path, body);
        // It must also work if the node cannot tell the harm.
        if planned(method, path, body).is_emergency() {
            harm.iter().for_each(print_harm);
            return Ok(());
        }
        let harm = harm?;
        print_harm(&harm);
        self.confirm_harm(&harm, "Make this change?")
    }

    /// Gets the yes that the node has asked for.
    pub(crate) fn confirm_harm(&self, harm: &Harm, question: &str) -> Result<(), CallError> {
        match harm.ask {
            _ if harm.needs_confirmation => self.confirm(question),
            Ask::AnyPerson if !harm.is_none() => self.ask_person(question),
            _ => Ok(()),
        }
    }

    /// Asks the node what a change would do.
    pub(crate) fn harm(&self, planned: &HarmRequest, total_max: Duration) -> Result<Harm, CallError> {
        let body = serde_json::to_string(planned).expect("a request is plain data");
        self.decode(&self.exchange(self.request(Method::POST, HARM_PATH), body, total_max)?)
    }

    /// Gets a yes: from `--yes`, or from the person at the terminal.
    pub(crate) fn confirm(&self, question: &str) -> Result<(), CallError> {
        if self.asks || self.is_confirmed { self.ask_person(question) } else { Err(CallError::Unconfirmed) }
    }

    /// A client for the requests of a change that is confirmed as a whole.
    pub(crate) fn confirmed(&self) -> Self {
        Self { is_confirmed: true, ..self.clone() }
    }

    /// Asks the person at the terminal, if there is one and `--yes` is not given.
    pub(crate) fn ask_person(&self, question: &str) -> Result<(), CallError> {
        if !self.asks || self.is_confirmed {
            return Ok(());
        }
        eprint!("{question} [y/N] ");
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

    /// The date of the cluster, as the time since 1970. The clock of this machine may be the one that is wrong.
    pub(crate) fn date(&self) -> Result<Duration, CallError> {
        let request = self.request(Method::GET, "/healthz").body(String::new()).map_err(Error::from);
        let answer = request
            .and_then(|request| self.agent(Some(TOTAL_MAX), REQUEST_SILENCE_MAX).run(request))
            .map_err(|error| CallError::Unreachable { address: self.address.clone(), cause: cause(error) })?;
        let header = answer.headers().get("date").and_then(|value| value.to_str().ok());
        let local = SystemTime::now();
        // The header has whole seconds.
        let date = header
            .and_then(|text| httpdate::parse_http_date(text).ok())
            .map_or(local, |date| local.clamp(date, date + Duration::from_secs(1)));
        Ok(date.duration_since(UNIX_EPOCH).unwrap_or_default())
    }

    /// Sends a GET request whose response may take long. Returns its body, whose reads fail if the node falls silent.
    ///
    /// # Errors
    /// [`CallError`] if there is no response, or if its status is not 2xx.
    pub fn download(&self, path: &str) -> Result<impl Read + use<>, CallError> {
        self.stream(path, STREAM_SILENCE_MAX)
    }

    fn stream(&self, path: &str, silence_max: Duration) -> Result<impl Read + use<>, CallError> {
        let unreachable =
            |error| CallError::Unreachable { address: self.address.clone(), cause: cause(error) };
        let request = self.request(Method::GET, path).body(String::new()).map_err(Error::from);
        let answer =
            request.and_then(|request| self.agent(None, silence_max).run(request)).map_err(unreachable)?;
        let (head, body) = answer.into_parts();
        if head.status.is_success() {
            return Ok(Stream { body: body.into_reader(), address: self.address.clone(), silence_max });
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
    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, CallError> {
        self.decode(&self.call(Method::GET, path)?)
    }

    /// Sends a request with a JSON body, if there is one. Returns the JSON of the response; null if that is empty.
    pub(crate) fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Value, CallError> {
        if matches!(method, Method::PUT | Method::PATCH | Method::DELETE) {
            self.warnings(path, body).iter().for_each(|warning| warn(warning));
        }
        self.state_harm(&method, path, body)?;
        self.send_confirmed(method, path, body)
    }

    /// The same for a request whose harm the caller has stated.
    pub(crate) fn send_confirmed(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, CallError> {
        let body = body.map(Value::to_string).unwrap_or_default();
        self.decode_if_any(&self.exchange(self.request(method, path), body, TOTAL_MAX)?)
    }

    /// Reads something that may not exist.
    pub(crate) fn find(&self, path: &str) -> Result<Option<Value>, CallError> {
        match self.get(path) {
            Err(CallError::Refused { status, .. }) if status == StatusCode::NOT_FOUND.to_string() => Ok(None),
            found => found.map(Some),
        }
    }

    /// Creates something that must not exist yet.
    pub(crate) fn create(&self, path: &str, body: &Value) -> Result<Value, CallError> {
        // What is new has no messages and no permissions yet.
        self.harm_of(&Method::PUT, path, Some(body)).iter().for_each(print_harm);
        let request = self.request(Method::PUT, path).header("if-none-match", "*");
        self.decode_if_any(&self.exchange(request, body.to_string(), TOTAL_MAX)?)
    }

    /// Creates or replaces something.
    pub fn put(&self, path: &str, body: &Value) -> Result<Value, CallError> {
        self.send(Method::PUT, path, Some(body))
    }

    /// Posts text, and waits for the answer as long as a large change may take.
    pub(crate) fn send_text(&self, path: &str, text: String) -> Result<Value, CallError> {
        // An import has one document a line, and is passed on as a string.
        let is_import = path.ends_with("/access/import");
        let body = if is_import { Some(text.as_str().into()) } else { serde_json::from_str(&text).ok() };
        self.state_harm(&Method::POST, path, body.as_ref())?;
        self.decode_if_any(&self.exchange(self.request(Method::POST, path), text, LARGE_MAX)?)
    }

    /// Tells the node that something goes on. That does no harm, so it is not checked.
    pub fn renew(&self, path: &str) -> Result<Value, CallError> {
        self.decode_if_any(&self.exchange(self.request(Method::PUT, path), "{}".to_owned(), TOTAL_MAX)?)
    }

    /// Posts JSON without a check of its harm.
    pub(crate) fn post(&self, path: &str, body: &Value) -> Result<Value, CallError> {
        self.post_within(path, body, TOTAL_MAX)
    }

    /// The same with a time limit of its own.
    pub fn post_within(&self, path: &str, body: &Value, total_max: Duration) -> Result<Value, CallError> {
        self.decode_if_any(&self.exchange(self.request(Method::POST, path), body.to_string(), total_max)?)
    }

    fn decode_if_any(&self, body: &str) -> Result<Value, CallError> {
        if body.is_empty() { Ok(Value::Null) } else { self.decode(body) }
    }

    pub(crate) fn decode<T: DeserializeOwned>(&self, body: &str) -> Result<T, CallError> {
        serde_json::from_str(body)
            .map_err(|source| CallError::Strange { address: self.address.clone(), source })
    }

    fn request(&self, method: Method, path: &str) -> Builder {
        let uri = format!("{}{path}", self.address);
        let request = Request::builder().method(method).uri(uri).header("accept", "application/json");
        match &self.token {
            Some(token) if !PROBES.contains(&path) => {
                request.header("authorization", format!("Bearer {token}"))
            }
            _ => request,
        }
    }

    /// Sends a request, and checks the status of the response.
    fn exchange(&self, request: Builder, body: String, total_max: Duration) -> Result<String, CallError> {
        let unreachable =
            |error| CallError::Unreachable { address: self.address.clone(), cause: cause(error) };
        self.set_result(Value::Null);
        let (status, text) = self.ask(request, body, total_max).map_err(unreachable)?;
        if status.is_success() {
            self.set_result(serde_json::from_str(&text).unwrap_or_default());
        }
        if status.is_success() { Ok(text) } else { Err(self.refusal(status, &text)) }
    }

    /// The error for a response with this status and body.
    fn refusal(&self, status: StatusCode, body: &str) -> CallError {
        let problem: Value = serde_json::from_str(body).unwrap_or_default();
        let mut detail = problem["detail"].as_str().map(|detail| format!(": {detail}")).unwrap_or_default();
        if status == StatusCode::UNAUTHORIZED {
            detail += "\nGive a valid token with --token-file FILE, HOLDFAST_TOKEN, or `holdfast context set`. On the machine of this node, \
                       its user and root need no token, but --data-dir DIR if the address is not on loopback. `holdfast token new` creates a token.";
        }
        CallError::Refused { address: self.address.clone(), status: status.to_string(), detail }
    }

    /// `total_max` is the time limit of a whole request, with its response. `silence_max` is that of each read and write.
    fn agent(&self, total_max: Option<Duration>, silence_max: Duration) -> Agent {
        let config = Agent::config_builder()
            .timeout_global(total_max)
            .timeout_per_read(Some(silence_max))
            .timeout_per_write(Some(silence_max))
            .timeout_resolve(Some(TOTAL_MAX))
            .timeout_connect(Some(CONNECT_MAX))
            .http_status_as_error(false)
            .max_redirects(0)
            // Nodes are reached directly, also if the environment configures a proxy.
            .proxy(None)
            .tls_config(self.tls.clone())
            .user_agent(concat!("holdfast/", env!("CARGO_PKG_VERSION")))
            .build();
        let Some(local_tls) = &self.local_tls else { return Agent::new_with_config(config) };
        let connector = ().chain(TcpConnector::default()).chain(local_tls.clone());
        Agent::with_parts(config, connector, DefaultResolver::default())
    }

    fn ask(
        &self,
        request: Builder,
        body: String,
        total_max: Duration,
    ) -> Result<(StatusCode, String), Error> {
        let request = request.header("content-type", "application/json").body(body)?;
        let agent = self.agent(Some(total_max), REQUEST_SILENCE_MAX);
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

fn planned(method: &Method, path: &str, body: Option<&Value>) -> PlannedRequest {
    let path = path.trim_start_matches("/api/v1/").to_owned();
    PlannedRequest { method: method.to_string(), path, body: body.cloned() }
}

/// The TLS of an HTTP client that trusts the authorities in the file `ca`, or else those of the system.
///
/// # Errors
/// [`CallError::File`] if the file cannot be used.
pub fn tls_config(is_secure: bool, ca: Option<&Path>) -> Result<TlsConfig, CallError> {
    let roots = if is_secure { roots(ca)? } else { Vec::new() };
    Ok(TlsConfig::builder()
        .root_certs(RootCerts::new_with_certs(&roots))
        .unversioned_rustls_crypto_provider(Arc::new(aws_lc_rs::default_provider()))
        .build())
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

/// Describes an error for an operator.
fn cause(error: Error) -> String {
    match error {
        Error::Io(error) if error.kind() == ErrorKind::ConnectionRefused => {
            "connection refused: start the node, or name another one with --http".to_owned()
        }
        Error::Io(error) if error.to_string().contains("UnknownIssuer") => {
            format!("the certificate of the node is not trusted; name its CA with --ca: {error}")
        }
        Error::Io(error) if error.to_string().contains("InvalidContentType") => {
            "the server does not use TLS; use http://, or set http.tls on the node".to_owned()
        }
        Error::Io(error) if error.kind() == ErrorKind::UnexpectedEof => {
            "the server closed the connection; check that this is the HTTP port of a node".to_owned()
        }
        Error::Protocol(error) => {
            format!(
                "the response is not HTTP; a node with http.tls needs https://, or its settings file in HOLDFAST_CONFIG: {error}"
            )
        }
        Error::Io(error) => error.to_string(),
        Error::HostNotFound => "the host name has no IP address".to_owned(),
        Error::Timeout(Timeout::Resolve) => "the DNS lookup timed out".to_owned(),
        Error::Timeout(Timeout::Connect) => {
            format!("no connection within {} s", CONNECT_MAX.as_secs())
        }
        Error::Timeout(Timeout::PerRead | Timeout::PerWrite) => "the node has fallen silent".to_owned(),
        Error::Timeout(_) => "the response was not complete in time".to_owned(),
        Error::BadUri(_) | Error::Http(_) => {
            "this is not an address of the form HOST:PORT or https://HOST:PORT".to_owned()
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
            assert_eq!(crate::address::is_local(address), local, "{address}");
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
        assert_eq!(cause(error), "the response was not complete in time");
        node.join().expect("no panic");
    }

    #[test]
    fn a_stream_fails_when_the_node_is_silent_and_not_when_its_reader_is_slow() {
        const SILENCE_MAX: Duration = Duration::from_millis(500);
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let client = client(&listener.local_addr().expect("bound").to_string());
        let (more, wanted) = std::sync::mpsc::channel();
        let node = thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a client");
            read_request(&mut stream);
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n").expect("open");
            wanted.recv().expect("a request");
            stream.write_all(b"a").expect("open");
            (listener, stream)
        });
        let mut body = client.stream("/", SILENCE_MAX).expect("a head");
        thread::sleep(2 * SILENCE_MAX);
        more.send(()).expect("the node waits");
        let _still_open = node.join().expect("no panic");
        assert_eq!(body.read(&mut [0; 2]).expect("a byte"), 1);
        let silent = body.read(&mut [0; 2]).expect_err("silence").to_string();
        assert!(silent.starts_with("the node has sent nothing for"), "{silent}");
        // The kernel accepts this connection, as it does for a frozen node.
        let headless = client.stream("/", SILENCE_MAX).err().expect("silence").to_string();
        assert!(headless.starts_with("the node has fallen silent"), "{headless}");
    }

    #[test]
    fn an_error_names_the_address_and_the_cause() {
        let text =
            |address: &str| client(address).call(Method::GET, "/").expect_err("nobody is there").to_string();
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("bound").to_string();
        drop(listener);
        let refused = text(&address);
        assert!(refused.ends_with(&format!(" (no response from http://{address})")), "{refused}");
        assert!(refused.starts_with("connection refused"), "{refused}");
        assert!(text("no.such.host.invalid:80").ends_with("no.such.host.invalid:80)"));
        assert!(text("two words:80").contains("this is not an address of the form HOST:PORT"));
    }
}
