//! The settings of the kind `http`, and their checks.

use std::collections::BTreeMap;

use holdfast_codec::Qos;
use holdfast_node_access::PublicPart;
use hyper::Method;
use hyper::header::HeaderName;
use serde::Deserialize;

use super::auth::AuthSettings;
use super::bulk::BulkFormat;
use super::private_texts::PrivateTexts;
use super::reply::ReplyFormat;
use super::request::RequestFormat;
use super::url::UrlTemplate;
use crate::connection::proxy::Proxy;
use crate::connection::timeout::Timeout;
use crate::connection::tls::TlsSettings;
use crate::failure::InvalidSetting;
use crate::format::body::{BodyFormat, BodySettings, Format, PayloadForm};
use crate::format::line_protocol::{PointFormat, PointSettings};
use crate::format::template::TextTemplate;
use crate::sealing::origin;

const HEADERS_MAX: usize = 64;
/// Headers that only the connection or the runner may set.
const RESERVED_HEADERS: [&str; 8] = [
    "host",
    "content-length",
    "transfer-encoding",
    "connection",
    "upgrade",
    "te",
    "expect",
    "holdfast-epoch",
];

/// The settings of an HTTP target. docs/guides/integration-http.md describes each.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HttpSettings {
    url: String,
    /// Whether all of `url` is a secret, which exports and plans leave out.
    #[serde(default)]
    pub secret_url: bool,
    #[serde(default)]
    pub(super) public: Vec<PublicPart>,
    /// For the kind `influx`: the URL as the operator wrote it. What is added to it holds no key.
    #[serde(skip)]
    pub(super) written_url: Option<String>,
    method: Option<String>,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    format: Option<Format>,
    payload: Option<PayloadForm>,
    fields: Option<Vec<String>>,
    template: Option<serde_json::Value>,
    action: Option<serde_json::Value>,
    /// The body of the kind `influx`.
    #[serde(skip)]
    points: Option<PointSettings>,
    reply: Option<ReplySettings>,
    /// The way to the server, and to `auth.token_url`.
    pub proxy: Option<Proxy>,
    /// The table `auth`.
    pub auth: Option<AuthSettings>,
    /// The table `tls`.
    pub tls: Option<TlsSettings>,
    /// Limit of each request.
    #[serde(default)]
    pub timeout: Timeout,
}

/// The table `reply`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
struct ReplySettings {
    topic: String,
    qos: Option<u8>,
}

impl HttpSettings {
    /// Settings that post points to this URL.
    pub(super) fn of_points(url: String, points: PointSettings) -> Self {
        Self { url, points: Some(points), ..Self::default() }
    }

    /// Whether a body has a line for each message, and no reply needs one of them alone.
    pub(crate) fn takes_lines(&self) -> bool {
        self.points.is_some() || self.format == Some(Format::Ndjson) && self.reply.is_none()
    }

    pub(crate) fn has_empty_list(&self, payload: &[u8]) -> bool {
        self.points.as_ref().is_some_and(|points| points.elements.is_empty_in(payload))
    }

    /// The scheme of the header `Authorization` for a fixed token.
    pub fn token_scheme(&self) -> &'static str {
        if self.points.is_some() && !self.url.contains("/api/v3/") { "Token" } else { "Bearer" }
    }

    /// Checks the settings together with `batch.messages_max`.
    ///
    /// # Errors
    /// The first [`InvalidSetting`].
    pub fn check(&self, messages_max: usize) -> Result<(), InvalidSetting> {
        let format = self.request_format()?;
        self.reply_format()?;
        self.auth.as_ref().map(AuthSettings::check).transpose()?;
        self.tls.as_ref().map(TlsSettings::check).transpose()?;
        if self.tls.is_some() && !format.url.is_https {
            return Err(InvalidSetting::new("tls", "it needs a URL with https://"));
        }
        if messages_max > 1 && (format.body.as_ref().is_none_or(BodyFormat::is_raw) || self.reply.is_some()) {
            let reason = "it must be 1 with the format `raw`, with `reply`, and with the method GET";
            return Err(InvalidSetting::new("batch.messages_max", reason));
        }
        Ok(())
    }

    /// Checks the settings for an integration without a role, which may publish to every topic.
    ///
    /// # Errors
    /// [`InvalidSetting`] if a publisher could have its reply sent to a topic that it has no right to.
    pub(crate) fn check_without_role(&self) -> Result<(), InvalidSetting> {
        let first_level = self.reply.as_ref().and_then(|reply| reply.topic.split('/').next());
        if first_level.is_some_and(|level| level.contains("${")) {
            let reason =
                "publishers could choose any topic: limit it with a `role`, or begin it with a fixed level";
            return Err(InvalidSetting::new("reply.topic", reason));
        }
        Ok(())
    }

    /// The texts of its requests that can hold a key.
    pub fn private_texts(&self) -> PrivateTexts {
        let url = self.written_url.as_ref().unwrap_or(&self.url);
        let target = &url[origin(url).len()..];
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut texts = PrivateTexts::default();
        if self.secret_url || !self.public.contains(&PublicPart::Path) {
            texts.add_path(path);
        }
        if self.secret_url || !self.public.contains(&PublicPart::Query) {
            texts.add(query);
        }
        if !self.public.contains(&PublicPart::Template) {
            self.template.iter().chain(&self.action).for_each(|template| texts.add_template(template));
        }
        let is_media_type = |name: &str| ["content-type", "accept"].contains(&&*name.to_ascii_lowercase());
        self.headers.iter().filter(|(name, _)| !is_media_type(name)).for_each(|(_, value)| texts.add(value));
        texts
    }

    /// Whether requests or replies contain a name of the publisher.
    pub fn needs_names(&self) -> bool {
        self.request_format().is_ok_and(|format| format.needs_names())
            || self.reply_format().ok().flatten().is_some_and(|reply| reply.topic.needs_names())
    }

    /// The checked format of requests.
    pub fn request_format(&self) -> Result<RequestFormat, InvalidSetting> {
        let name = self.method.as_deref().unwrap_or("POST");
        let methods = [Method::POST, Method::PUT, Method::PATCH, Method::DELETE, Method::GET];
        let method = methods.into_iter().find(|method| method == name);
        let method = method
            .ok_or_else(|| InvalidSetting::new("method", "expected POST, PUT, PATCH, DELETE or GET"))?;
        let body = BodySettings {
            format: self.format.unwrap_or(Format::Json),
            payload: self.payload,
            fields: self.fields.as_deref(),
            template: self.template.as_ref(),
        };
        let sets_body = self.format.is_some() || body.payload.is_some() || body.fields.is_some();
        if method == Method::GET && (sets_body || body.template.is_some()) {
            return Err(InvalidSetting::new("method", "GET has no body: put the values into `url`"));
        }
        if self.headers.len() > HEADERS_MAX {
            return Err(InvalidSetting::new("headers", format!("at most {HEADERS_MAX} headers are allowed")));
        }
        Ok(RequestFormat {
            url: UrlTemplate::parse("url", &self.url)?,
            headers: self
                .headers
                .iter()
                .map(|(name, value)| self.header(name, value))
                .collect::<Result<_, _>>()?,
            body: (method != Method::GET).then(|| self.body_format(&body)).transpose()?,
            bulk: self.bulk_format()?,
            method,
        })
    }

    fn body_format(&self, body: &BodySettings<'_>) -> Result<BodyFormat, InvalidSetting> {
        match (&self.points, body.format) {
            (Some(points), _) => Ok(BodyFormat::Points(Box::new(PointFormat::new(points)?))),
            (None, Format::Ndjson) => BodyFormat::ndjson(body, self.action.as_ref()),
            (None, _) => BodyFormat::new(body),
        }
    }

    fn bulk_format(&self) -> Result<Option<BulkFormat>, InvalidSetting> {
        let is_bulk =
            self.url.split('?').next().is_some_and(|path| path.trim_end_matches('/').ends_with("/_bulk"));
        match (self.format, &self.action) {
            (Some(Format::Ndjson), Some(action)) => Ok(is_bulk.then(|| BulkFormat::new(action))),
            (Some(Format::Ndjson), None) if is_bulk => Err(InvalidSetting::new(
                "action",
                "it is required for `_bulk`, for example { create = { _id = \"${id}\" } }",
            )),
            (_, Some(_)) => Err(InvalidSetting::new("action", "it needs the format `ndjson`")),
            (_, None) => Ok(None),
        }
    }

    fn header(&self, name: &str, value: &str) -> Result<(HeaderName, TextTemplate), InvalidSetting> {
        let field = format!("headers.{}", name.escape_debug());
        let invalid = |reason| Err(InvalidSetting::new(&field, reason));
        let Ok(name) = HeaderName::try_from(name) else { return invalid("this is not a valid header name") };
        let template = TextTemplate::parse_with_secrets(&field, value)?;
        if RESERVED_HEADERS.contains(&name.as_str()) || name == "authorization" && self.auth.is_some() {
            invalid("the integration sets this header itself")
        } else if name == "authorization" && !value.contains("${") {
            invalid("this secret would be stored in plain text: use `auth` or ${secret:FILE}")
        } else if value.contains(char::is_control) {
            invalid("it contains a control character")
        } else {
            Ok((name, template))
        }
    }

    /// The checked format of replies. `None`: answers are not published.
    pub fn reply_format(&self) -> Result<Option<ReplyFormat>, InvalidSetting> {
        let Some(reply) = &self.reply else { return Ok(None) };
        let qos = Qos::from_u8(reply.qos.unwrap_or(1)).filter(|qos| qos.get() < 2);
        let qos = qos.ok_or_else(|| InvalidSetting::new("reply.qos", "expected 0 or 1"))?;
        ReplyFormat::new(&reply.topic, qos).map(Some)
    }
}
