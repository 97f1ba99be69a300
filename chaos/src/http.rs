//! HTTP requests to a node.

use std::io;
use std::time::Duration;

use holdfast_node_cli::client::{ApiArgs, ApiClient};

/// Sends a GET request. Returns status and body. `timeout` applies to the whole request.
pub(crate) fn get(api: &ApiArgs, path: &str, timeout: Duration) -> io::Result<(u16, String)> {
    request(api, &format!("GET {path}"), timeout)
}

/// Sends a request. `request_line` consists of method and path.
pub(crate) fn request(api: &ApiArgs, request_line: &str, timeout: Duration) -> io::Result<(u16, String)> {
    // The token is read anew each time: that of a local node changes at each start.
    ApiClient::new(api).and_then(|client| client.answer(request_line, timeout)).map_err(io::Error::other)
}
