//! The web console: the files of `node/web`, which are compiled into the program.
//!
//! The files hold no data, so anybody may fetch them. The page gets its data from the API, with the rights of its user.

use std::io::Write;
use std::sync::{Arc, OnceLock};

use aws_lc_rs::digest::{SHA256, digest};
use axum::Router;
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;

/// All files, as `build.rs` lists them.
static FILES: &[File] = include!(concat!(env!("OUT_DIR"), "/console_files.rs"));
/// The only HTML file. It is served at `/`.
const INDEX: &str = "/index.html";
/// Headers of every response, beside the Content Security Policy.
const HEADERS: [(&str, &str); 6] = [
    ("cache-control", "no-cache"),
    ("vary", "accept-encoding"),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
];

/// A file of the console.
struct File {
    /// Path below `node/web`, with a leading slash.
    path: &'static str,
    media_type: &'static str,
    text: &'static str,
}

/// A file with what is derived from it. The first request derives it, so that a start takes no longer.
struct Asset {
    file: &'static File,
    policy: Arc<str>,
    etag: OnceLock<String>,
    gzip: OnceLock<Bytes>,
}

/// A route for each file.
pub(crate) fn router() -> Router {
    let index = FILES.iter().find(|file| file.path == INDEX).expect("the console has an index");
    let policy: Arc<str> = content_security_policy(index.text).into();
    FILES.iter().fold(Router::new(), |router, file| {
        let policy = Arc::clone(&policy);
        let asset = Arc::new(Asset { file, policy, etag: OnceLock::new(), gzip: OnceLock::new() });
        let path = if file.path == INDEX { "/" } else { file.path };
        router.route(path, get(move |request: HeaderMap| async move { asset.respond(&request) }))
    })
}

impl Asset {
    fn respond(&self, request: &HeaderMap) -> Response {
        let File { media_type, text, .. } = *self.file;
        // The tag is weak, because both encodings share it. RFC 9110, 8.8.1.
        let etag = self.etag.get_or_init(|| format!("W/\"{}\"", sha256(text))).as_str();
        let own = [
            (header::CONTENT_TYPE, media_type),
            (header::ETAG, etag),
            (header::CONTENT_SECURITY_POLICY, &*self.policy),
        ];
        if elements(request, header::IF_NONE_MATCH).any(|known| known == etag) {
            (StatusCode::NOT_MODIFIED, HEADERS, own).into_response()
        } else if elements(request, header::ACCEPT_ENCODING).any(accepts_gzip) {
            let body = self.gzip.get_or_init(|| gzip(text)).clone();
            (HEADERS, own, [(header::CONTENT_ENCODING, "gzip")], body).into_response()
        } else {
            (HEADERS, own, text).into_response()
        }
    }
}

/// The policy allows the node's own files, and the inline scripts of `html` by their hashes.
fn content_security_policy(html: &str) -> String {
    let elements = html.split("<script").skip(1);
    let scripts = elements.filter_map(|rest| Some(rest.split_once('>')?.1.split_once("</script>")?.0));
    let inline = scripts.filter(|script| !script.is_empty());
    let hashes: String = inline.map(|script| format!(" 'sha256-{}'", sha256(script))).collect();
    format!(
        "default-src 'none'; script-src 'self'{hashes}; style-src 'self'; img-src 'self' data:; \
         connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    )
}

/// Elements of a header that is a list. RFC 9110, 5.6.1.
fn elements(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim)
}

/// Whether an element of `Accept-Encoding` asks for gzip. RFC 9110, 12.5.3.
fn accepts_gzip(element: &str) -> bool {
    let (coding, weight) = element.split_once(';').unwrap_or((element, "q=1"));
    let weight = weight.trim().strip_prefix("q=").and_then(|weight| weight.parse::<f32>().ok());
    coding.trim().eq_ignore_ascii_case("gzip") && weight.is_some_and(|weight| weight > 0.0)
}

fn gzip(text: &str) -> Bytes {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    let written = encoder.write_all(text.as_bytes());
    written.and_then(|()| encoder.finish()).expect("a write to memory succeeds").into()
}

/// SHA-256 as base64.
fn sha256(text: &str) -> String {
    STANDARD.encode(digest(&SHA256, text.as_bytes()))
}
