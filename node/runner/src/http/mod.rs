//! The HTTP target. Only a status of 2xx is a success.

mod auth;
mod status;
mod pool;

use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use holdfast_node_integration::batch::{Batch, MaySend, Message, MessageId, TargetContext};
use holdfast_node_integration::connection::timeout::TIMEOUT_MAX;
use holdfast_node_integration::failure::{Failure, FailureKind, InvalidSetting, Steps};
use holdfast_node_integration::format::template::{MASK, TextTemplate};
use holdfast_node_integration::format::values::Values;
use holdfast_node_integration::http::answer::{Answer, BodyEnd};
use holdfast_node_integration::http::bulk::{BulkFormat, FailedItem, ITEM_BYTES};
use holdfast_node_integration::http::private_texts::PrivateTexts;
use holdfast_node_integration::http::reply::{REPLY_BYTES_MAX, ReplyFormat};
use holdfast_node_integration::http::request::{RenderedRequest, RequestFormat};
use holdfast_node_integration::http::settings::HttpSettings;
use holdfast_node_integration::http::url;
use holdfast_node_integration::outcome::{Outcome, Preview};
use hyper::header::AUTHORIZATION;
use hyper::{Request, StatusCode};

use crate::arrived::ArrivedMessages;
use crate::outbound::Outbound;
use auth::Authorizer;
use pool::Pool;

/// Bytes that are read of an answer that is no reply.
const ANSWER_BYTES_MAX: usize = 64 * 1024;
/// Bytes of an answer that a failure keeps.
const EXCERPT_BYTES: usize = 200;

/// With these words InfluxDB 2.0 and 3 refuse a write without points, after they have checked the rest.
const EMPTY_WRITE_ERRORS: [&str; 2] = ["writing requires points", "incoming write was empty"];

/// An HTTP server as a target.
pub struct HttpTarget {
    context: TargetContext,
    format: RequestFormat,
    has_secret_url: bool,
    private_texts: PrivateTexts,
    reply: Option<ReplyFormat>,
    authorizer: Option<Authorizer>,
    pool: Pool,
    outbound: Outbound,
    arrived: Mutex<ArrivedMessages>,
}

impl HttpTarget {
    pub(crate) fn new(
        settings: &HttpSettings,
        context: TargetContext,
        outbound: &Outbound,
    ) -> Result<Self, InvalidSetting> {
        settings.check(context.messages_max)?;
        let outbound = &outbound.through(settings.proxy.as_ref());
        let (format, tls, timeout) = (settings.request_format()?, settings.tls.as_ref(), settings.timeout.0);
        let authorizer = settings
            .auth
            .as_ref()
            .map(|auth| Authorizer::new(auth, settings.token_scheme(), tls, timeout, outbound));
        Ok(Self {
            context,
            reply: settings.reply_format()?,
            authorizer: authorizer.transpose()?,
            pool: Pool::new(&format.url, tls, timeout, outbound),
            format,
            has_secret_url: settings.secret_url,
            private_texts: settings.private_texts(),
            outbound: outbound.clone(),
            arrived: Mutex::default(),
        })
    }

    pub(crate) async fn send(&self, batch: Batch<'_>) -> Outcome {
        let messages: Vec<Values<'_>> = {
            let arrived = self.arrived();
            let missing = batch.messages.iter().filter(|message| !arrived.contains(message.id));
            missing.map(|message| Values::new(message, &self.context)).collect()
        };
        let reply_topic = match (&self.reply, messages.first()) {
            (Some(reply), Some(values)) => reply.topic_for(values)?,
            _ => None,
        };
        let requests = self.format.render(&messages, Some(&self.outbound))?;
        let (is_split, mut last) = (requests.len() > 1, None);
        for RenderedRequest { request, ids } in requests {
            let body_max = match (&self.format.bulk, &self.reply) {
                (_, Some(_)) => REPLY_BYTES_MAX,
                (Some(_), _) => ANSWER_BYTES_MAX + ids.len() * ITEM_BYTES + 8 * request.body().len(),
                _ => ANSWER_BYTES_MAX,
            };
            let answer = last.insert(self.exchange(request, body_max, batch.may_send).await?);
            if let Some(bulk) = self.format.bulk {
                self.check_items(bulk, answer, ids)?;
            } else if is_split {
                self.arrived().add(ids);
            }
        }
        self.arrived().finish(batch.messages);
        match (&self.reply, reply_topic, last) {
            (Some(reply), Some(topic), Some(answer)) => reply.reply(topic, &messages[0], answer),
            _ => Ok(None),
        }
    }

    pub(crate) async fn test(&self, steps: &mut Steps) -> Result<(), Failure> {
        self.pool.test(steps).await?;
        self.test_login(steps).await?;
        let Some(request) = self.format.empty_write() else { return Ok(()) };
        let write = async {
            let Err(failure) = self.exchange(request, ANSWER_BYTES_MAX, &|| true).await else {
                return Ok(());
            };
            // The request has no payload that the answer could repeat.
            let failure = failure.with_answer();
            let is_only_empty = EMPTY_WRITE_ERRORS.iter().any(|words| failure.reason.contains(words));
            if is_only_empty { Ok(()) } else { Err(failure) }
        };
        steps.run("database", TIMEOUT_MAX, write).await
    }

    async fn test_login(&self, steps: &mut Steps) -> Result<(), Failure> {
        let secrets: Vec<_> = self.format.templates().flat_map(TextTemplate::secrets).collect();
        if self.authorizer.is_none() && secrets.is_empty() {
            return Ok(());
        }
        let login = async {
            for name in secrets {
                self.outbound.secret(name)?;
            }
            let Some(authorizer) = &self.authorizer else { return Ok(()) };
            authorizer.header(&|| true).await.map(drop)
        };
        steps.run("login", TIMEOUT_MAX, login).await
    }

    pub(crate) fn preview(&self, message: &Message<'_>) -> Result<Preview, Failure> {
        let request = self.format.render(&[Values::new(message, &self.context)], None)?.remove(0).request;
        let text = |value: &[u8]| String::from_utf8_lossy(value).into_owned();
        let headers =
            request.headers().iter().map(|(name, value)| (name.to_string(), text(value.as_bytes())));
        let masked = |own: &Authorizer| (AUTHORIZATION.to_string(), format!("{} {MASK}", own.scheme_name()));
        let path = if self.has_secret_url { format!("/{MASK}") } else { request.uri().to_string() };
        Ok(Preview {
            destination: format!("{} {}{path}", request.method(), self.format.url.origin),
            headers: headers.chain(self.authorizer.as_ref().map(masked)).collect(),
            ..Preview::of_body(request.body())
        })
    }

    pub(crate) fn same_destination(&self, one: &Message<'_>, other: &Message<'_>) -> bool {
        let url =
            |message: &Message<'_>| self.format.url.render(&Values::new(message, &self.context), None).ok();
        one.topic == other.topic && url(one) == url(other)
    }

    fn arrived(&self) -> MutexGuard<'_, ArrivedMessages> {
        self.arrived.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes the items of a bulk request that have arrived. Fails for one of the others, and prefers one that can pass later.
    fn check_items(&self, bulk: BulkFormat, answer: &Answer, ids: Vec<MessageId>) -> Result<(), Failure> {
        if answer.end == BodyEnd::Broken {
            return Err(Failure::unavailable("the `_bulk` response is incomplete"));
        }
        let mut failures = Vec::new();
        for (result, id) in bulk.results(&answer.body, ids.len())?.into_iter().zip(ids) {
            let Err(FailedItem { status, error }) = result else {
                self.arrived().add([id]);
                continue;
            };
            let mut error = self.private_texts.masked(&error);
            error.truncate(error.floor_char_boundary(EXCERPT_BYTES));
            let reason = format!("{} responded with {status} for an item", self.pool.server());
            let kind = status::kind_of_item(
                status.as_u16(),
                bulk.destination_varies || self.format.url.path.varies(),
            );
            failures.push(Failure {
                status: Some(status.as_u16()),
                body: Some(error),
                ..Failure::new(kind, reason)
            });
        }
        failures.into_iter().min_by_key(|failure| failure.kind == FailureKind::Refused).map_or(Ok(()), Err)
    }

    /// Sends a request, and returns an answer of 2xx. After a 401 or 403 it tries once with a new OAuth2 token.
    async fn exchange(
        &self,
        mut request: Request<Bytes>,
        body_max: usize,
        may_send: MaySend<'_>,
    ) -> Result<Answer, Failure> {
        let mut may_renew = true;
        loop {
            if let Some(authorizer) = &self.authorizer {
                // The issuer of tokens does not see the message.
                let of_issuer = |failure| Failure { may_be_poison: false, ..failure };
                request
                    .headers_mut()
                    .insert(AUTHORIZATION, authorizer.header(may_send).await.map_err(of_issuer)?);
            }
            let answer = self.pool.send(&request, body_max, may_send).await?;
            if answer.status.is_success() {
                return Ok(answer);
            }
            if let Some(authorizer) = &self.authorizer
                && matches!(answer.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
                && std::mem::take(&mut may_renew)
                && authorizer.discard(&request.headers()[AUTHORIZATION]).await
            {
                continue;
            }
            let failure = status::failure_of(&answer, self.pool.server(), self.format.url.path.varies());
            return Err(Failure { body: self.excerpt(&request, &answer.body), ..failure });
        }
    }

    /// The beginning of an answer. Servers repeat parts of the request in their errors, so its secrets are masked.
    fn excerpt(&self, request: &Request<Bytes>, body: &[u8]) -> Option<String> {
        let files =
            self.format.templates().flat_map(TextTemplate::secrets).map(|name| self.outbound.secret(name));
        let secrets: Vec<_> =
            files.chain(self.authorizer.as_ref().map(Authorizer::secret)).flatten().collect();
        let credentials =
            request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.rsplit(' ').next());
        let texts = secrets.iter().filter_map(|secret| std::str::from_utf8(secret.expose()).ok());
        let mut text = String::from_utf8_lossy(body).into_owned();
        for secret in credentials.into_iter().chain(texts).filter(|secret| !secret.is_empty()) {
            text = text.replace(secret, MASK).replace(&url::percent_encoded(secret).to_string(), MASK);
        }
        // These come last, because a word of them may be a part of a secret above.
        let text = self.private_texts.masked(&text);
        (!text.is_empty()).then(|| text[..text.floor_char_boundary(EXCERPT_BYTES)].to_owned())
    }
}
