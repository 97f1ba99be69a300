//! The header `Authorization`: basic (RFC 7617), bearer (RFC 6750), and OAuth2 client credentials (RFC 6749, 4.4).

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use holdfast_node_integration::batch::MaySend;
use holdfast_node_integration::connection::secret::{SecretName, SecretValue};
use holdfast_node_integration::connection::tls::TlsSettings;
use holdfast_node_integration::failure::{Failure, FailureKind, InvalidSetting};
use holdfast_node_integration::format::template::MASK;
use holdfast_node_integration::http::auth::{AuthSettings, OauthSettings};
use holdfast_node_integration::http::private_texts::PrivateTexts;
use holdfast_node_integration::http::url::{form_encoded, percent_encoded};
use hyper::Request;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::pool::Pool;
use super::status::failure_of;
use crate::outbound::Outbound;

/// Size of an answer with a token, at most.
const TOKEN_BYTES_MAX: usize = 64 * 1024;

enum Scheme {
    Basic { user: String },
    Bearer(&'static str),
    Oauth2(Box<TokenClient>),
}

/// Makes the header `Authorization` of each request.
pub(super) struct Authorizer {
    scheme: Scheme,
    secret: SecretName,
    outbound: Outbound,
}

impl Authorizer {
    pub(super) fn new(
        settings: &AuthSettings,
        token_scheme: &'static str,
        tls: Option<&TlsSettings>,
        timeout: Duration,
        outbound: &Outbound,
    ) -> Result<Self, InvalidSetting> {
        let scheme = match settings {
            AuthSettings::Basic { user, .. } => Scheme::Basic { user: user.clone() },
            AuthSettings::Bearer { .. } => Scheme::Bearer(token_scheme),
            AuthSettings::Oauth2(own) => {
                let url = own.url()?;
                Scheme::Oauth2(Box::new(TokenClient {
                    pool: Pool::new(&url, own.tls.as_ref().or(tls), timeout, outbound),
                    path: url.path.sample(),
                    settings: own.clone(),
                    last: Mutex::default(),
                }))
            }
        };
        Ok(Self { scheme, secret: settings.check()?, outbound: outbound.clone() })
    }

    /// The first word of the header.
    pub(super) fn scheme_name(&self) -> &'static str {
        match self.scheme {
            Scheme::Basic { .. } => "Basic",
            Scheme::Bearer(name) => name,
            Scheme::Oauth2(_) => "Bearer",
        }
    }

    pub(super) fn secret(&self) -> Result<SecretValue, Failure> {
        self.outbound.secret(&self.secret)
    }

    /// The value of the header.
    pub(super) async fn header(&self, may_send: MaySend<'_>) -> Result<HeaderValue, Failure> {
        let secret = self.secret()?;
        match &self.scheme {
            Scheme::Basic { user } => basic(user, secret.expose()),
            Scheme::Bearer(name) => authorization(&format!("{name} "), secret.expose()),
            Scheme::Oauth2(client) => Box::pin(client.header(&secret, may_send)).await,
        }
    }

    /// Discards a token that the target has refused. Returns whether the next header may be another.
    pub(super) async fn discard(&self, refused: &HeaderValue) -> bool {
        let Scheme::Oauth2(client) = &self.scheme else { return false };
        let is_refused =
            |last: &mut TokenAttempt| last.result.as_ref().is_ok_and(|token| token.header == refused);
        client.last.lock().await.take_if(is_refused);
        true
    }
}

/// A text of the authorization server as one short line, without the client's secret.
fn shown(text: &str, secret: &SecretValue) -> String {
    let secret = String::from_utf8_lossy(secret.expose());
    let masked = text.replace(&*secret, MASK).replace(&percent_encoded(&secret).to_string(), MASK);
    masked.chars().filter(|one| !one.is_control()).take(200).collect()
}

fn basic(user: &str, password: &[u8]) -> Result<HeaderValue, Failure> {
    authorization("Basic ", BASE64_STANDARD.encode([user.as_bytes(), b":", password].concat()).as_bytes())
}

fn authorization(prefix: &str, credentials: &[u8]) -> Result<HeaderValue, Failure> {
    let mut value = HeaderValue::try_from([prefix.as_bytes(), credentials].concat())
        .map_err(|_| Failure::misconfigured("the token contains a control character"))?;
    value.set_sensitive(true);
    Ok(value)
}

#[derive(Clone)]
struct AccessToken {
    header: HeaderValue,
    /// 80 % of its life. `None`: it is used until the target refuses it.
    renew_after: Option<Duration>,
}

/// The last request for a token.
struct TokenAttempt {
    ended_at: Instant,
    result: Result<AccessToken, Failure>,
}

/// Gets tokens from an authorization server, one request at a time.
struct TokenClient {
    settings: Box<OauthSettings>,
    pool: Pool,
    path: String,
    last: Mutex<Option<TokenAttempt>>,
}

impl TokenClient {
    async fn header(&self, secret: &SecretValue, may_send: MaySend<'_>) -> Result<HeaderValue, Failure> {
        let asked_at = Instant::now();
        let mut last = self.last.lock().await;
        // Requests that have waited for an attempt share its result, also a failure.
        let is_usable = |last: &TokenAttempt| {
            let is_young =
                |token: &AccessToken| token.renew_after.is_none_or(|age| last.ended_at.elapsed() < age);
            last.ended_at > asked_at || last.result.as_ref().is_ok_and(is_young)
        };
        let attempt = match last.take().filter(is_usable) {
            Some(attempt) => attempt,
            None => TokenAttempt { result: self.fetch(secret, may_send).await, ended_at: Instant::now() },
        };
        let result = last.insert(attempt).result.clone().map(|token| token.header);
        result.map_err(|failure| Failure { reason: format!("no OAuth2 token: {failure}"), ..failure })
    }

    async fn fetch(&self, secret: &SecretValue, may_send: MaySend<'_>) -> Result<AccessToken, Failure> {
        let answer = self.pool.send(&self.request(secret)?, TOKEN_BYTES_MAX, may_send).await?;
        let fields: serde_json::Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        if !answer.status.is_success() {
            // No answer of this server is the fault of a message.
            let mut failure = failure_of(&answer, self.pool.server(), false);
            // RFC 6749, 5.2.
            let causes = ["error", "error_description"].into_iter().filter_map(|name| fields[name].as_str());
            let mut private = PrivateTexts::default();
            private.add_path(&self.path);
            let causes = causes.map(|text| private.masked(text));
            failure.reason.extend(causes.map(|text| format!(": {}", shown(&text, secret))));
            let may_pass = failure.kind == FailureKind::Unavailable || answer.status.is_server_error();
            let kind = if may_pass { FailureKind::Unavailable } else { FailureKind::Misconfigured };
            return Err(Failure { kind, ..failure });
        }
        // RFC 6749, 7.1. Some servers name no type.
        if let Some(kind) = fields["token_type"].as_str().filter(|kind| !kind.eq_ignore_ascii_case("bearer"))
        {
            return Err(Failure::misconfigured(format!(
                "its `token_type` is {}, and only Bearer can be used",
                shown(kind, secret)
            )));
        }
        let token = fields["access_token"].as_str().filter(|token| !token.is_empty());
        let token = token.ok_or_else(|| Failure::misconfigured("the response has no `access_token`"))?;
        // Some servers write the number as a text.
        let life = fields["expires_in"].as_f64().or_else(|| fields["expires_in"].as_str()?.parse().ok());
        let renew_after = life.and_then(|seconds| Duration::try_from_secs_f64(seconds * 0.8).ok());
        Ok(AccessToken { header: authorization("Bearer ", token.as_bytes())?, renew_after })
    }

    fn request(&self, secret: &SecretValue) -> Result<Request<Bytes>, Failure> {
        let (settings, secret) = (&self.settings, String::from_utf8_lossy(secret.expose()));
        let mut request = Request::post(&self.path)
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .header(ACCEPT, "application/json");
        let mut form = vec![("grant_type", "client_credentials")];
        form.extend(settings.scope.as_deref().map(|scope| ("scope", scope)));
        form.extend(settings.audience.as_deref().map(|audience| ("audience", audience)));
        if settings.credentials_in_body {
            form.extend([("client_id", &*settings.client_id), ("client_secret", &*secret)]);
        } else {
            let [id, secret] = [&*settings.client_id, &*secret].map(|text| percent_encoded(text).to_string());
            request = request.header(AUTHORIZATION, basic(&id, secret.as_bytes())?);
        }
        let body = form_encoded(form.into_iter()).into();
        request.body(body).map_err(|_| Failure::misconfigured("`auth.token_url` is invalid"))
    }
}
