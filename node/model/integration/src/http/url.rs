//! The URL of a target. Placeholders in it cannot change the host, the depth of the path, or the parameters of the query.

use hyper::Uri;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};

use crate::connection::secret::SecretSource;
use crate::connection::server::Server;
use crate::failure::{Failure, InvalidSetting};
use crate::format::template::TextTemplate;
use crate::format::values::Values;

/// Encodes all but the unreserved characters of RFC 3986, 2.3.
pub fn percent_encoded(text: &str) -> PercentEncode<'_> {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ENCODED)
}

/// Encodes pairs as `application/x-www-form-urlencoded`.
pub fn form_encoded<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let pairs = pairs.map(|(name, value)| format!("{}={}", percent_encoded(name), percent_encoded(value)));
    pairs.collect::<Vec<_>>().join("&")
}

/// A URL whose path and query may have placeholders.
#[derive(Debug)]
pub struct UrlTemplate {
    /// Whether the scheme is `https`.
    pub is_https: bool,
    /// Host and port.
    pub server: Server,
    /// Scheme and authority.
    pub origin: String,
    /// Path and query.
    pub path: TextTemplate,
}

impl UrlTemplate {
    /// Parses the setting `field`.
    pub(super) fn parse(field: &str, text: &str) -> Result<Self, InvalidSetting> {
        let invalid = |reason| InvalidSetting::new(field, reason);
        let parts = text.split_once("://").filter(|(scheme, _)| matches!(*scheme, "http" | "https"));
        let (scheme, rest) = parts.ok_or_else(|| invalid("it must begin with http:// or https://"))?;
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        if authority.contains('@') {
            return Err(invalid("it must not contain a user or password: use `auth`"));
        }
        if authority.contains('$') {
            return Err(invalid("host and port cannot have placeholders"));
        }
        let is_https = scheme == "https";
        let server = Server::parse(authority, if is_https { 443 } else { 80 });
        let server = server.ok_or_else(|| invalid("host or port is invalid"))?;
        let path =
            TextTemplate::parse_with_secrets(field, &format!("/{}", path.strip_prefix('/').unwrap_or(path)))?;
        request_target(path.sample()).ok_or_else(|| invalid("path or query is invalid"))?;
        Ok(Self { is_https, server, origin: format!("{scheme}://{authority}"), path })
    }

    /// Scheme and authority as a URL.
    pub fn origin_url(&self) -> Uri {
        self.origin.parse().expect("scheme and authority were checked")
    }

    /// Path and query for a message. Secrets come from `secrets`, or else are masked.
    pub fn render(&self, values: &Values<'_>, secrets: Option<&dyn SecretSource>) -> Result<Uri, Failure> {
        let text = self.path.render_with(values, secrets, |value, out| {
            if value.is_empty() && !out.contains('?') {
                return Err(Failure::refused("a value for the path of the URL is empty"));
            }
            out.extend(percent_encoded(value));
            Ok(())
        })?;
        request_target(text).ok_or_else(|| Failure::refused("a value for the URL is `.`, `..` or too long"))
    }
}

/// Parses path and query. Servers resolve dot segments even if they are encoded (RFC 3986, 6.2.2), so they are refused.
fn request_target(text: String) -> Option<Uri> {
    if text.contains('#') {
        return None;
    }
    Uri::try_from(text).ok().filter(|uri| !uri.path().split('/').any(|segment| matches!(segment, "." | "..")))
}
