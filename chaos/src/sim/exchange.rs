//! A request to the admin API of a simulated node, and its response as far as that has come.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, Request, header};
use http_body_util::BodyExt;
use serde_json::Value;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

/// The content of `operator.key` on every simulated node.
pub(super) const OPERATOR_KEY: &str = "hf_operator";

/// A request. It comes from the machine of the node and shows the operator's key, as one of `holdfast` does.
#[derive(Clone, Debug)]
pub struct ApiRequest {
    method: &'static str,
    path: String,
    headers: HeaderMap,
    body: Vec<u8>,
    peer: SocketAddr,
}

impl ApiRequest {
    /// A path without a slash at its start is below `/api/v1/`.
    pub fn new(method: &'static str, path: &str) -> Self {
        let path = if path.starts_with('/') { path.to_owned() } else { format!("/api/v1/{path}") };
        let peer = ([127, 0, 0, 1], 1).into();
        let request = Self { method, path, headers: HeaderMap::new(), body: Vec::new(), peer };
        request.header("host", "127.0.0.1:8083").token(OPERATOR_KEY)
    }

    /// The same with a body of JSON.
    pub fn json(self, body: &Value) -> Self {
        self.body("application/json", body.to_string())
    }

    /// The same with any body.
    pub fn body(self, content_type: &str, body: impl Into<Vec<u8>>) -> Self {
        Self { body: body.into(), ..self }.header("content-type", content_type)
    }

    /// The same with a header, which replaces one of this name. The name is in lower case.
    pub fn header(mut self, name: &'static str, value: &str) -> Self {
        self.headers.insert(name, HeaderValue::from_str(value).expect("a valid header"));
        self
    }

    /// The same with a token in place of the operator's key.
    pub fn token(self, token: &str) -> Self {
        self.header("authorization", &format!("Bearer {token}"))
    }

    /// The same without the operator's key.
    pub fn without_token(mut self) -> Self {
        self.headers.remove(header::AUTHORIZATION);
        self
    }

    /// The same from another machine.
    pub fn from_peer(self, peer: SocketAddr) -> Self {
        Self { peer, ..self }
    }

    fn into_http(self) -> Request<Body> {
        let head = Request::builder().method(self.method).uri(&self.path);
        let request = head.body(Body::from(self.body));
        let mut request = request.unwrap_or_else(|error| panic!("{}: {error}", self.path));
        *request.headers_mut() = self.headers;
        request
    }
}

impl std::fmt::Display for ApiRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {} {}", self.method, self.path, String::from_utf8_lossy(&self.body))
    }
}

/// A response.
#[derive(Clone, Debug, Default)]
pub struct ApiResponse {
    /// The HTTP status; 0 until the head has come.
    pub status: u16,
    /// Its headers.
    pub headers: HeaderMap,
    /// The body so far.
    pub body: Vec<u8>,
    /// Whether the body has ended without an error.
    pub is_complete: bool,
}

impl ApiResponse {
    /// Whether its status is 2xx.
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// The body; null if it is no JSON.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    /// The body as a string.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

/// A request that was sent. Dropping it cancels the request, as the end of a connection does.
pub struct Exchange {
    response: Arc<Mutex<ApiResponse>>,
    task: JoinHandle<()>,
}

impl Exchange {
    pub(super) fn begin(
        runtime: &Runtime,
        server: &holdfast_node_admin::Server,
        request: ApiRequest,
    ) -> Self {
        let response = Arc::new(Mutex::new(ApiResponse::default()));
        let received = Arc::clone(&response);
        let responded = server.respond(request.peer, request.into_http());
        let task = runtime.spawn(async move {
            let (head, mut body) = responded.await.into_parts();
            lock(&received).status = head.status.as_u16();
            lock(&received).headers = head.headers;
            while let Some(frame) = body.frame().await {
                let Ok(frame) = frame else { return };
                lock(&received).body.extend(frame.into_data().unwrap_or_default());
            }
            lock(&received).is_complete = true;
        });
        Self { response, task }
    }

    /// Whether nothing more comes: the response is complete, or its node has ended.
    pub fn has_ended(&self) -> bool {
        self.task.is_finished()
    }

    /// What has come so far.
    pub fn response(&self) -> ApiResponse {
        lock(&self.response).clone()
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn lock(response: &Mutex<ApiResponse>) -> MutexGuard<'_, ApiResponse> {
    response.lock().expect("no panic under the lock")
}
