//! An HTTP server in memory, as the target of integrations.

use serde_json::Value;

use super::targets::{TargetConnection, Targets};

/// A request of an integration.
#[derive(Clone, Debug)]
pub struct TargetRequest {
    /// Its method.
    pub method: String,
    /// Its path with the query.
    pub path: String,
    /// Its headers, with the names in lower case.
    pub headers: Vec<(String, String)>,
    /// Its body.
    pub body: Vec<u8>,
}

impl TargetRequest {
    /// The value of a header, whose name is in lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(own, _)| own == name).map(|(_, value)| value.as_str())
    }

    /// The body of JSON as a list: one message, or those of a batch.
    pub fn messages(&self) -> Vec<Value> {
        match serde_json::from_slice(&self.body).expect("a body of JSON") {
            Value::Array(batch) => batch,
            one => vec![one],
        }
    }

    /// The first request in `bytes` and its length, if it is complete.
    fn parse(bytes: &[u8]) -> Option<(Self, usize)> {
        let mut headers = [httparse::EMPTY_HEADER; 64];
        let mut head = httparse::Request::new(&mut headers);
        let httparse::Status::Complete(start) = head.parse(bytes).expect("a request of HTTP") else {
            return None;
        };
        let header = |one: &httparse::Header<'_>| {
            (one.name.to_ascii_lowercase(), String::from_utf8_lossy(one.value).into_owned())
        };
        let mut request = Self {
            method: head.method?.to_owned(),
            path: head.path?.to_owned(),
            headers: head.headers.iter().map(header).collect(),
            body: Vec::new(),
        };
        let length = request.header("content-length").map_or(0, |length| length.parse().expect("a number"));
        request.body = bytes.get(start..start + length)?.to_vec();
        Some((request, start + length))
    }
}

/// What a target does with a request.
#[derive(Clone, Debug)]
pub enum TargetAnswer {
    /// It responds.
    Respond {
        /// The HTTP status.
        status: u16,
        /// Headers beside `Content-Length`.
        headers: Vec<(&'static str, String)>,
        /// The body.
        body: Vec<u8>,
    },
    /// It closes the connection without a response.
    Close,
    /// It does nothing yet, and is asked again in its next turn.
    Wait,
}

impl TargetAnswer {
    /// A response with nothing but this status.
    pub fn status(status: u16) -> Self {
        Self::Respond { status, headers: Vec::new(), body: Vec::new() }
    }
}

/// The server of one host.
pub struct HttpTarget {
    host: String,
    connections: Vec<Connection>,
    /// Number of all connections so far.
    pub accepted_connections: usize,
}

struct Connection {
    stream: TargetConnection,
    /// The request that has no response yet.
    open: Option<TargetRequest>,
}

impl HttpTarget {
    /// Begins to listen.
    pub fn listen(targets: &Targets, host: &str) -> Self {
        targets.listen(host);
        Self { host: host.to_owned(), connections: Vec::new(), accepted_connections: 0 }
    }

    /// Refuses new connections until [`Targets::listen`], and cuts the open ones.
    pub fn stop(&mut self, targets: &Targets) {
        targets.refuse(&self.host);
        self.connections.clear();
    }

    /// The requests that have no response yet.
    pub fn open_requests(&self) -> impl Iterator<Item = &TargetRequest> {
        self.connections.iter().filter_map(|connection| connection.open.as_ref())
    }

    /// Accepts, reads and responds. `answer` also learns whether it sees a request for the first time.
    pub fn turn(&mut self, targets: &Targets, mut answer: impl FnMut(&TargetRequest, bool) -> TargetAnswer) {
        while let Some(stream) = targets.accept(&self.host) {
            self.accepted_connections += 1;
            self.connections.push(Connection { stream, open: None });
        }
        self.connections.retain_mut(|connection| connection.turn(&mut answer));
    }
}

impl Connection {
    /// Returns whether it stays open.
    fn turn(&mut self, answer: &mut impl FnMut(&TargetRequest, bool) -> TargetAnswer) -> bool {
        self.stream.transfer();
        let is_new = self.open.is_none();
        if is_new && let Some((request, length)) = TargetRequest::parse(&self.stream.input) {
            self.stream.input.drain(..length);
            self.open = Some(request);
        }
        match self.open.as_ref().map(|request| answer(request, is_new)) {
            None | Some(TargetAnswer::Wait) => {}
            Some(TargetAnswer::Close) => return false,
            Some(TargetAnswer::Respond { status, headers, body }) => {
                let headers: String =
                    headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
                let head = format!("HTTP/1.1 {status} \r\nContent-Length: {}\r\n{headers}\r\n", body.len());
                self.stream.output.extend(head.bytes().chain(body));
                self.stream.transfer();
                self.open = None;
            }
        }
        !self.stream.has_ended
    }
}
