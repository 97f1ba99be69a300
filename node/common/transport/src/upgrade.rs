//! The HTTP request with which a WebSocket begins. RFC 6455, section 4; MQTT 5.0, section 6.

use std::fmt::Write;
use std::net::{IpAddr, SocketAddr};

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use httparse::{EMPTY_HEADER, Request, Status};

use super::WebSocketRules;

/// Longest request head in bytes, unless its listener allows more.
pub const HEAD_BYTES_MAX: usize = 8 * 1024;
const HEADERS_MAX: usize = 100;
/// The usual path of MQTT.
pub const PATH: &str = "/mqtt";
/// Supported sub-protocols. Clients of MQTT 3.1 may know only the second one.
const PROTOCOLS: [&str; 2] = ["mqtt", "mqttv3.1"];
const METHOD: &[u8] = b"GET ";
const HEAD_END: &[u8] = b"\r\n\r\n";
/// RFC 6455, section 1.3.
const ACCEPT_SUFFIX: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
const FOREIGN_ORIGIN: &str =
    "web pages of this site may not connect; if it is one of yours, add it to listener.*.origins";

/// An accepted request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Upgrade {
    /// The answer, after which both sides send frames.
    pub(super) response: String,
    /// Address of the client as a trusted proxy names it.
    pub(super) forwarded: Option<SocketAddr>,
    /// Whether a browser connects for a page of another site.
    pub(super) is_foreign_page: bool,
}

/// Refusal of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Refusal {
    status: &'static str,
    reason: &'static str,
}

const fn refusal(status: &'static str, reason: &'static str) -> Refusal {
    Refusal { status, reason }
}

const fn bad_request(reason: &'static str) -> Refusal {
    refusal("400 Bad Request", reason)
}

impl Refusal {
    /// Whether the request is refused for the site of the page that has sent it.
    pub fn is_about_origin(self) -> bool {
        self.reason == FOREIGN_ORIGIN
    }

    /// The answer, after which the connection is closed.
    pub(super) fn response(self) -> String {
        let Self { status, reason } = self;
        let len = reason.len() + 1;
        let version = if status.starts_with("426") {
            "Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"
        } else {
            ""
        };
        format!(
            "HTTP/1.1 {status}\r\n{version}Connection: close\r\nContent-Type: text/plain\r\n\
             Content-Length: {len}\r\n\r\n{reason}\n"
        )
    }
}

/// Length of the request head at the start of `bytes`, with the empty line. `None`: it is not complete yet. `seen` bytes
/// were there at the last call.
pub(super) fn head_len(bytes: &[u8], seen: usize, bytes_max: usize) -> Result<Option<usize>, Refusal> {
    if !METHOD.starts_with(&bytes[..bytes.len().min(METHOD.len())]) {
        return Err(bad_request("this port serves MQTT over WebSocket only (listener.*.kind)"));
    }
    let from = seen.saturating_sub(HEAD_END.len() - 1);
    let end = bytes[from..].windows(HEAD_END.len()).position(|window| window == HEAD_END);
    match end.map(|end| from + end + HEAD_END.len()) {
        Some(len) if len <= bytes_max => Ok(Some(len)),
        None if bytes.len() < bytes_max => Ok(None),
        _ => Err(refusal(
            "431 Request Header Fields Too Large",
            "the request head is too long (listener.*.header_bytes_max)",
        )),
    }
}

/// Checks a whole request head. `peer` is the address that the request comes from.
///
/// # Errors
/// [`Refusal`] with the answer. The caller must send it and close the connection.
pub(super) fn accept(head: &[u8], peer: SocketAddr, rules: &WebSocketRules) -> Result<Upgrade, Refusal> {
    let mut headers = [EMPTY_HEADER; HEADERS_MAX];
    let mut request = Request::new(&mut headers);
    // The parser would also accept a lone line feed, so that a proxy and this node could see different requests.
    if !matches!(request.parse(head), Ok(Status::Complete(len)) if len == head.len()) {
        return Err(bad_request("not a valid HTTP request"));
    }
    let headers = Headers(request.headers);
    if request.version != Some(1) {
        return Err(bad_request("a WebSocket needs HTTP/1.1"));
    }
    let path = request.path.unwrap_or_default();
    if rules.path.as_deref().is_some_and(|served| path.split('?').next() != Some(served)) {
        return Err(refusal("404 Not Found", "MQTT is served at another path (listener.*.path)"));
    }
    let host = headers.one("host")?.ok_or(bad_request("the request needs a Host header"))?;
    if headers.one("transfer-encoding")?.is_some()
        || headers.one("content-length")?.is_some_and(|len| len != "0")
    {
        return Err(bad_request("the request has a body"));
    }
    if !headers.lists("upgrade", "websocket") || !headers.lists("connection", "upgrade") {
        return Err(refusal(
            "426 Upgrade Required",
            "this port serves MQTT over WebSocket only (listener.*.kind)",
        ));
    }
    if headers.one("sec-websocket-version")? != Some("13") {
        return Err(refusal(
            "426 Upgrade Required",
            "only version 13 of the WebSocket protocol is supported",
        ));
    }
    let key = headers.one("sec-websocket-key")?.filter(|key| is_key(key));
    let key = key.ok_or(bad_request("no valid Sec-WebSocket-Key"))?;
    let is_foreign = headers.one("origin")?.is_some_and(|origin| !rules.allows_page(origin, host));
    if is_foreign && !rules.upgrades_any_origin {
        return Err(refusal("403 Forbidden", FOREIGN_ORIGIN));
    }
    // [MQTT-6.0.0-3], [MQTT-6.0.0-4]
    let protocol = headers.list("sec-websocket-protocol").find(|name| PROTOCOLS.contains(name));
    let protocol = protocol.ok_or(bad_request("the sub-protocol `mqtt` must be offered"))?;
    let forwarded = rules.forwarded_from.contains(peer.ip()).then(|| forwarded(&headers, rules)).flatten();
    Ok(Upgrade {
        response: response(key, protocol),
        forwarded,
        is_foreign_page: is_foreign && headers.all("user-agent").any(is_browser),
    })
}

/// Whether a User-Agent is that of a browser. A page cannot change it for a WebSocket.
fn is_browser(agent: &[u8]) -> bool {
    let agent = String::from_utf8_lossy(agent).to_ascii_lowercase();
    ["mozilla", "opera", "webkit", "gecko", "chrome", "safari", "firefox"]
        .iter()
        .any(|name| agent.contains(name))
}

fn response(key: &str, protocol: &str) -> String {
    let digest = digest(&SHA1_FOR_LEGACY_USE_ONLY, format!("{key}{ACCEPT_SUFFIX}").as_bytes());
    let mut text =
        String::from("HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n");
    let accept = STANDARD.encode(digest);
    // Writing to a string does not fail.
    let _ = write!(text, "Sec-WebSocket-Accept: {accept}\r\nSec-WebSocket-Protocol: {protocol}\r\n\r\n");
    text
}

/// 16 bytes in base64.
fn is_key(key: &str) -> bool {
    STANDARD.decode(key).is_ok_and(|bytes| bytes.len() == 16)
}

/// The rightmost address that is not a trusted proxy. Each proxy appends the address of its peer, so a client can forge
/// only the addresses further left.
fn forwarded(headers: &Headers<'_, '_>, rules: &WebSocketRules) -> Option<SocketAddr> {
    let mut last = None;
    let hops: Vec<&str> = headers.list("x-forwarded-for").collect();
    for hop in hops.into_iter().rev() {
        let Some(address) = address_of(hop) else { break };
        last = Some(address);
        if !rules.forwarded_from.contains(address.ip()) {
            break;
        }
    }
    last
}

/// `IP`, `[IP]` or either with a port.
fn address_of(text: &str) -> Option<SocketAddr> {
    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    let ip = bare.parse::<IpAddr>().map(|ip| SocketAddr::new(ip, 0));
    let address = ip.or_else(|_| text.parse::<SocketAddr>()).ok()?;
    Some(SocketAddr::new(address.ip().to_canonical(), address.port()))
}

/// Stands for an element that is no text. It is neither a name nor an address.
const NO_TEXT: &str = "?";

struct Headers<'h, 'b>(&'h [httparse::Header<'b>]);

impl<'b> Headers<'_, 'b> {
    fn all(&self, name: &str) -> impl DoubleEndedIterator<Item = &'b [u8]> {
        self.0.iter().filter(move |header| header.name.eq_ignore_ascii_case(name)).map(|header| header.value)
    }

    /// The value of a header that may occur only once. Otherwise a proxy and this node could use different ones.
    fn one(&self, name: &str) -> Result<Option<&'b str>, Refusal> {
        let mut values = self.all(name);
        match (values.next(), values.next()) {
            (None, _) => Ok(None),
            (Some(value), None) => {
                let text = std::str::from_utf8(value).map_err(|_| bad_request("a header is not text"))?;
                Ok(Some(text.trim()))
            }
            _ => Err(bad_request("a header that may occur only once is repeated")),
        }
    }

    /// The elements of a list, which may be spread over several headers. One that is no text hides no other.
    fn list(&self, name: &str) -> impl Iterator<Item = &'b str> {
        let elements = self.all(name).flat_map(|value| value.split(|byte| *byte == b','));
        let texts = elements.map(|element| std::str::from_utf8(element).unwrap_or(NO_TEXT));
        texts.map(str::trim).filter(|element| !element.is_empty())
    }

    fn lists(&self, name: &str, element: &str) -> bool {
        self.list(name).any(|listed| listed.eq_ignore_ascii_case(element))
    }
}
