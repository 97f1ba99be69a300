//! Makes HTTP requests of messages.

use bytes::Bytes;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{HeaderMap, Method, Request, Uri};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use super::bulk::BulkFormat;
use super::url::{UrlTemplate, form_encoded};
use crate::batch::MessageId;
use crate::connection::secret::SecretSource;
use crate::failure::Failure;
use crate::format::body::BodyFormat;
use crate::format::template::TextTemplate;
use crate::format::values::{Placeholder, Values};

/// The headers that describe a message in the format `raw`.
const RAW_HEADERS: [(&str, Placeholder); 10] = [
    ("mqtt-id", Placeholder::Id),
    ("mqtt-topic", Placeholder::Topic),
    ("mqtt-client-id", Placeholder::ClientId),
    ("mqtt-user", Placeholder::User),
    ("mqtt-qos", Placeholder::Qos),
    ("mqtt-retain", Placeholder::Retain),
    ("mqtt-timestamp", Placeholder::Timestamp),
    ("mqtt-response-topic", Placeholder::ResponseTopic),
    ("mqtt-correlation-data", Placeholder::CorrelationData),
    ("holdfast-integration", Placeholder::Integration),
];
/// The characters that are percent-encoded in those headers, beside all that are not ASCII.
const RAW_ENCODED: &AsciiSet = &CONTROLS.add(b'%').add(b' ');
/// Room for the fields of one message in JSON. Unit: bytes.
const FIELDS_BYTES: usize = 320;

/// The parts of a request that the settings make of a message. Messages can share a request if these are equal.
#[derive(PartialEq)]
struct RequestHead {
    uri: Uri,
    /// In the order of [`RequestFormat::headers`].
    headers: Vec<HeaderValue>,
}

/// A request without `Authorization`, and the messages in it.
pub struct RenderedRequest {
    /// The request with its body.
    pub request: Request<Bytes>,
    /// The messages in it.
    pub ids: Vec<MessageId>,
}

/// Method, URL, headers and body of the requests of an integration.
#[derive(Debug)]
pub struct RequestFormat {
    pub(super) method: Method,
    /// The URL of the target.
    pub url: UrlTemplate,
    pub(super) headers: Vec<(HeaderName, TextTemplate)>,
    /// `None`: requests have no body.
    pub(super) body: Option<BodyFormat>,
    /// How to read answers that have a result for each message.
    pub bulk: Option<BulkFormat>,
}

impl RequestFormat {
    /// The templates of URL and headers.
    pub fn templates(&self) -> impl Iterator<Item = &TextTemplate> {
        self.headers.iter().map(|(_, value)| value).chain([&self.url.path])
    }

    pub(super) fn needs_names(&self) -> bool {
        self.templates().any(TextTemplate::needs_names)
            || self.body.as_ref().is_some_and(BodyFormat::needs_names)
    }

    /// For InfluxDB: a write without points, for which the server still checks login and database.
    pub fn empty_write(&self) -> Option<Request<Bytes>> {
        let Some(BodyFormat::Points(_)) = self.body else { return None };
        // Its URL has no placeholders.
        Request::post(self.url.path.sample()).header(CONTENT_LENGTH, 0).body(Bytes::new()).ok()
    }

    /// The requests for messages, in their order. A new one begins where URL or headers change.
    ///
    /// Secrets come from `secrets`, or else are masked.
    pub fn render(
        &self,
        mut messages: &[Values<'_>],
        secrets: Option<&dyn SecretSource>,
    ) -> Result<Vec<RenderedRequest>, Failure> {
        let varies = self.templates().any(TextTemplate::varies);
        let mut requests = Vec::new();
        while let [first, others @ ..] = messages {
            let head = self.head(first, secrets)?;
            let fits = |next: &&Values<'_>| !varies || self.head(next, secrets).is_ok_and(|own| own == head);
            let count =
                1 + others.iter().take(first.context.messages_max.saturating_sub(1)).take_while(fits).count();
            let (own, rest) = messages.split_at(count);
            let ids = own.iter().map(|values| values.message.id).collect();
            requests.push(RenderedRequest { request: self.request(head, own)?, ids });
            messages = rest;
        }
        Ok(requests)
    }

    fn head(&self, values: &Values<'_>, secrets: Option<&dyn SecretSource>) -> Result<RequestHead, Failure> {
        let headers = self.headers.iter().map(|(name, template)| {
            let append = |value: &str, out: &mut String| {
                header_value(name.as_str(), value).map(|_| out.push_str(value))
            };
            header_value(name.as_str(), &template.render_with(values, secrets, append)?)
        });
        Ok(RequestHead {
            uri: self.url.render(values, secrets)?,
            headers: headers.collect::<Result<_, _>>()?,
        })
    }

    /// The request for at least one message.
    fn request(&self, head: RequestHead, messages: &[Values<'_>]) -> Result<Request<Bytes>, Failure> {
        let (first, mut request) = (&messages[0], Request::new(Bytes::new()));
        let is_array = first.context.messages_max > 1;
        let mut headers = HeaderMap::with_capacity(8 + self.headers.len());
        headers.insert("holdfast-epoch", first.context.epoch.into());
        if !is_array {
            let id = first.message.id.text(&first.context.cluster);
            headers.insert("idempotency-key", header_value("idempotency-key", &id)?);
        }
        if let Some(format) = &self.body {
            *request.body_mut() = body(format, messages, is_array && format.type_of_lines().is_none())?;
            // An empty body needs the header too, or servers answer 411.
            headers.insert(CONTENT_LENGTH, request.body().len().into());
            if format.is_raw() {
                add_raw_headers(first, &mut headers)?;
            } else {
                headers.insert(
                    CONTENT_TYPE,
                    HeaderValue::from_static(format.type_of_lines().unwrap_or("application/json")),
                );
            }
        }
        for ((name, _), value) in self.headers.iter().zip(head.headers) {
            headers.insert(name, value);
        }
        *request.method_mut() = self.method.clone();
        *request.uri_mut() = head.uri;
        *request.headers_mut() = headers;
        Ok(request)
    }
}

fn body(format: &BodyFormat, messages: &[Values<'_>], is_array: bool) -> Result<Bytes, Failure> {
    let mut body =
        Vec::with_capacity(messages.iter().map(|one| one.message.payload.len() + FIELDS_BYTES).sum());
    for (index, values) in messages.iter().enumerate() {
        if is_array {
            body.push(if index == 0 { b'[' } else { b',' });
        }
        format.write(values, &mut body)?;
    }
    body.extend(is_array.then_some(b']'));
    Ok(body.into())
}

fn add_raw_headers(values: &Values<'_>, headers: &mut HeaderMap) -> Result<(), Failure> {
    let mut add =
        |name: &'static str, text: &str| header_value(name, text).map(|value| headers.insert(name, value));
    add(
        "content-type",
        values.text(&Placeholder::ContentType).as_deref().unwrap_or("application/octet-stream"),
    )?;
    for (name, placeholder) in RAW_HEADERS {
        if let Some(text) = values.text(&placeholder) {
            add(name, &utf8_percent_encode(&text, RAW_ENCODED).to_string())?;
        }
    }
    let properties = form_encoded(values.user_properties());
    if !properties.is_empty() {
        add("mqtt-user-properties", &properties)?;
    }
    Ok(())
}

fn header_value(name: &str, text: &str) -> Result<HeaderValue, Failure> {
    let value = HeaderValue::from_str(text).ok().filter(|_| !text.contains(char::is_control));
    value.ok_or_else(|| Failure::refused(format!("the value for the header {name} has a control character")))
}
