//! Changes of a storm's own cluster through the admin API, while nodes fail.

use std::fmt::Write as _;
use std::fs;
use std::io;
use std::time::{Duration, Instant};

use holdfast_node_api::secret::OPERATOR_KEY_FILE;
use serde_json::Value;
use ureq::Agent;
use ureq::http::Request;

use super::context::StormContext;

/// Timeout of one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before all nodes are asked again.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Time in which a change has to succeed. It outlasts every round of faults, also one with a full disk.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(420);

/// Sends a request, such as `PUT access/roles/a`, until a node confirms that it is in effect. Returns the body of the response.
///
/// # Errors
/// [`io::Error`] with the last response, if the request is invalid or never succeeds. The caller reports it.
pub(super) fn change(context: &StormContext<'_>, request: &str, body: &Value) -> io::Result<Value> {
    let deadline = Instant::now() + CHANGE_TIMEOUT;
    let mut last = String::new();
    while Instant::now() < deadline && !context.is_aborted() {
        for node in context.cluster.members() {
            match send(context, node, request, body) {
                Ok((200 | 201 | 204, text)) => return Ok(serde_json::from_str(&text).unwrap_or_default()),
                // It is gone, by an earlier request whose response was lost or by another operator.
                Ok((404, _)) if !request.starts_with("PUT") => return Ok(Value::Null),
                Ok((400 | 404, text)) => return Err(io::Error::other(format!("{request}: {text}"))),
                Ok((status, text)) => last = format!("node {} returned {status} {}", node + 1, text.trim()),
                Err(error) => last = format!("node {}: {error}", node + 1),
            }
        }
        context.sleep(RETRY_INTERVAL);
    }
    Err(io::Error::other(format!("{request} did not succeed; {last}")))
}

/// Sends a request once to one node, which has no TLS. Returns status and body.
pub(super) fn send(
    context: &StormContext<'_>,
    node: usize,
    request: &str,
    body: &Value,
) -> io::Result<(u16, String)> {
    let api = context.node(node).api().ok_or(io::ErrorKind::Unsupported)?;
    let address = &api.http;
    // A cluster with users needs a credential. Each start of a node writes a new key.
    let data_dir = api.data_dir.as_ref().ok_or(io::ErrorKind::Unsupported)?;
    let key = fs::read_to_string(data_dir.join(OPERATOR_KEY_FILE))?;
    let (method, path) = request.split_once(' ').ok_or(io::ErrorKind::InvalidInput)?;
    let request = Request::builder()
        .method(method)
        .uri(format!("http://{address}/api/v1/{path}"))
        .header("authorization", format!("Bearer {}", key.trim()))
        .header("content-type", "application/json")
        .body(if body.is_null() { String::new() } else { body.to_string() })
        .map_err(io::Error::other)?;
    let config = Agent::config_builder().timeout_global(Some(REQUEST_TIMEOUT)).http_status_as_error(false);
    let mut response = config.proxy(None).build().new_agent().run(request).map_err(io::Error::other)?;
    Ok((response.status().as_u16(), response.body_mut().read_to_string().map_err(io::Error::other)?))
}

/// A value for the path or the query of a URL.
pub(super) fn escaped(text: &str) -> String {
    text.bytes().fold(String::new(), |mut escaped, byte| {
        let _ = write!(escaped, "%{byte:02X}");
        escaped
    })
}

/// Pauses or resumes all integrations. `operation` is the last part of the route.
pub(super) fn on_all_integrations(context: &StormContext<'_>, operation: &str) -> io::Result<()> {
    let list = change(context, "GET integrations", &Value::Null)?;
    let names = list["items"].as_array().into_iter().flatten().filter_map(|item| item["name"].as_str());
    for name in names {
        change(context, &format!("POST integrations/{name}/{operation}"), &Value::Null)?;
    }
    Ok(())
}
