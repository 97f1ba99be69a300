//! The HTTP service that authenticates clients: its settings, the request for a client, and what an answer means.

use std::str::FromStr;

use hyper::header::{HeaderName, HeaderValue};
use hyper::{StatusCode, Uri};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use utoipa::ToSchema;

use super::fault::{ProviderFault, check_secret_name};
use super::secrets::Secrets;
use super::{Identity, ProviderAnswer};

/// Start and end of the placeholder for a secret of the node in a header.
const SECRET_START: &str = "${secret:";
const SECRET_END: char = '}';

/// Settings of the service.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ServiceSettings {
    /// Address of the service, `http://` or `https://`.
    pub url: String,
    /// Headers of the request. `${secret:NAME}` stands for a file in `access.secrets_dir`.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub headers: Map<String, Value>,
    /// The JSON body of the request. `${client_id}`, `${user}`, `${password}` and `${cn}` stand for what the client shows, or
    /// for `null`.
    #[serde(default = "default_body")]
    pub body: Value,
    /// Certificates of the authorities that the service may have its certificate from, in PEM format; unset: those of the
    /// system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
}

fn default_body() -> Value {
    json!({ "client_id": "${client_id}", "user": "${user}", "password": "${password}" })
}

/// What a client shows, for the body of the request.
#[derive(Clone, Copy, Debug)]
pub struct Shown<'a> {
    /// Client Identifier.
    pub client_id: &'a str,
    /// User name.
    pub user: Option<&'a str>,
    /// Password.
    pub password: Option<&'a [u8]>,
    /// Common Name of the certificate.
    pub common_name: Option<&'a str>,
}

/// The service, ready to be asked.
#[derive(Debug)]
pub struct Service {
    url: Uri,
    headers: Vec<(HeaderName, HeaderValue)>,
    body: Value,
    ca: Option<Box<str>>,
}

/// The answer of a service. Unknown fields are errors: a rule that is misspelt must not give more rights.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ServiceAnswer {
    result: ServiceResult,
    #[serde(default)]
    reason: Option<String>,
    #[serde(default)]
    roles: Option<Vec<Box<str>>>,
    #[serde(default)]
    rules: Option<Value>,
    #[serde(default)]
    patterns: Option<Value>,
    /// Seconds since 1970.
    #[serde(default)]
    expires: Option<u64>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ServiceResult {
    Success,
    Failure,
    Skipped,
}

/// Parses the address of a service or key set.
///
/// # Errors
/// [`ProviderFault::Url`] if it is not one of HTTP.
pub(super) fn url(text: &str) -> Result<Uri, ProviderFault> {
    let invalid = || ProviderFault::Url(text.to_owned());
    let url = Uri::from_str(text).map_err(|_| invalid())?;
    let is_http = matches!(url.scheme_str(), Some("http" | "https"));
    let has_user = url.authority().is_some_and(|authority| authority.as_str().contains('@'));
    if is_http && !has_user && url.host().is_some_and(|host| !host.is_empty()) {
        Ok(url)
    } else {
        Err(invalid())
    }
}

impl ServiceSettings {
    pub(super) fn check(&self) -> Result<(), ProviderFault> {
        url(&self.url)?;
        for name in self.secret_names() {
            check_secret_name(name)?;
        }
        self.headers(|_| Ok("x"))?;
        Ok(())
    }

    /// Names of the secrets that it uses.
    pub(super) fn secret_names(&self) -> impl Iterator<Item = &str> {
        let texts = self.headers.values().filter_map(Value::as_str);
        texts.flat_map(|text| {
            text.split(SECRET_START).skip(1).filter_map(|rest| Some(rest.split_once(SECRET_END)?.0))
        })
    }

    fn headers<'a>(
        &self,
        secret: impl Fn(&str) -> Result<&'a str, ProviderFault>,
    ) -> Result<Vec<(HeaderName, HeaderValue)>, ProviderFault> {
        let headers = self.headers.iter().map(|(name, value)| {
            let invalid = || ProviderFault::Header(name.clone());
            let mut parts = value.as_str().ok_or_else(invalid)?.split(SECRET_START);
            let mut text = parts.next().unwrap_or_default().to_owned();
            for part in parts {
                let (name, rest) = part.split_once(SECRET_END).ok_or_else(invalid)?;
                text.push_str(secret(name)?);
                text.push_str(rest);
            }
            let mut value = HeaderValue::from_str(&text).map_err(|_| invalid())?;
            value.set_sensitive(true);
            Ok((HeaderName::from_str(name).map_err(|_| invalid())?, value))
        });
        headers.collect()
    }
}

impl Service {
    /// Prepares the settings with the secrets of this node.
    ///
    /// # Errors
    /// [`ProviderFault`]: the provider is not available on this node.
    pub(super) fn new(settings: &ServiceSettings, secrets: &Secrets) -> Result<Self, ProviderFault> {
        let secret = |name: &str| {
            let found = secrets.get(name).and_then(|secret| std::str::from_utf8(secret).ok());
            found.ok_or_else(|| ProviderFault::NoSecret(name.to_owned()))
        };
        let (headers, ca) = (settings.headers(secret)?, settings.ca.as_deref().map(Into::into));
        Ok(Self { url: url(&settings.url)?, headers, body: settings.body.clone(), ca })
    }

    /// Its address.
    pub fn url(&self) -> &Uri {
        &self.url
    }

    /// Headers of each request.
    pub fn headers(&self) -> &[(HeaderName, HeaderValue)] {
        &self.headers
    }

    /// Certificates of its authorities, in PEM format; `None`: those of the system.
    pub fn authorities(&self) -> Option<&str> {
        self.ca.as_deref()
    }

    /// The body of the request for a client. `None`: its password is no text, so the service cannot be asked.
    pub fn body(&self, shown: Shown<'_>) -> Option<Vec<u8>> {
        let password = shown.password.map(std::str::from_utf8).transpose().ok()?;
        let fill = |text: &str| match text {
            "${client_id}" => Some(Value::from(shown.client_id)),
            "${user}" => Some(shown.user.into()),
            "${password}" => Some(password.into()),
            "${cn}" => Some(shown.common_name.into()),
            _ => None,
        };
        serde_json::to_vec(&filled(&self.body, &fill)).ok()
    }

    /// What an answer of the service means for the client. `user` is the name that the service was asked about.
    pub fn answer(
        &self,
        status: StatusCode,
        body: &[u8],
        client_id: &str,
        user: Option<&str>,
    ) -> ProviderAnswer {
        if status != StatusCode::OK {
            return ProviderAnswer::Unavailable(format!("the service answers with {status}").into());
        }
        let answer: ServiceAnswer = match serde_json::from_slice(body) {
            Ok(answer) => answer,
            Err(error) => {
                return ProviderAnswer::Unavailable(
                    format!("the answer of the service is invalid: {error}").into(),
                );
            }
        };
        let reason = answer.reason.unwrap_or_else(|| "the service gives no reason".to_owned());
        let rules = match (answer.rules, answer.patterns) {
            (None, None) => None,
            (rules, patterns) => Some(json!({
                "rules": rules.unwrap_or_else(|| json!([])),
                "patterns": patterns.unwrap_or_else(|| json!({})),
            })),
        };
        match answer.result {
            ServiceResult::Failure => ProviderAnswer::Failure(reason.into()),
            ServiceResult::Skipped => ProviderAnswer::Skipped(reason.into()),
            ServiceResult::Success => ProviderAnswer::Success(Box::new(Identity {
                subject: user.unwrap_or(client_id).into(),
                user: user.map(Into::into),
                roles: answer.roles,
                rules,
                expires_at: answer.expires.map(|seconds| seconds.saturating_mul(1_000)),
                ..Identity::default()
            })),
        }
    }
}

/// A value in which `fill` has replaced texts.
fn filled(value: &Value, fill: &impl Fn(&str) -> Option<Value>) -> Value {
    match value {
        Value::String(text) => fill(text).unwrap_or_else(|| value.clone()),
        Value::Array(items) => items.iter().map(|item| filled(item, fill)).collect(),
        Value::Object(fields) => {
            let fields = fields.iter().map(|(name, item)| (name.clone(), filled(item, fill)));
            Value::Object(fields.collect())
        }
        _ => value.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(document: Value) -> ServiceSettings {
        serde_json::from_value(document).expect("settings")
    }

    fn secrets() -> Secrets {
        Secrets::new([("token".to_owned(), b"kelp\n".to_vec())].into_iter())
    }

    #[test]
    fn a_request_has_what_the_client_shows_and_cannot_be_changed_by_it() {
        let document =
            json!({ "url": "https://x/auth", "headers": { "authorization": "Bearer ${secret:token}" } });
        let service = Service::new(&settings(document), &secrets()).expect("a service");
        let text = service.headers()[0].1.to_str().expect("text");
        assert_eq!(text, "Bearer kelp");
        assert!(!format!("{service:?}").contains("kelp"));
        let shown = Shown {
            client_id: "a\",\"user\":\"root",
            user: None,
            password: Some(b"${user}"),
            common_name: None,
        };
        let body: Value = serde_json::from_slice(&service.body(shown).expect("text")).expect("JSON");
        assert_eq!(body, json!({ "client_id": "a\",\"user\":\"root", "user": null, "password": "${user}" }));
        assert_eq!(service.body(Shown { password: Some(&[0xff]), ..shown }), None);
    }

    #[test]
    fn only_a_clear_answer_admits_a_client() {
        let service = Service::new(&settings(json!({ "url": "http://x" })), &secrets()).expect("a service");
        let result =
            |status, body: &str| service.answer(status, body.as_bytes(), "pump", Some("ann")).result();
        assert_eq!(result(StatusCode::OK, r#"{"result": "success"}"#), "success");
        assert_eq!(result(StatusCode::OK, r#"{"result": "failure", "reason": "late"}"#), "failure");
        assert_eq!(result(StatusCode::OK, r#"{"result": "skipped"}"#), "skipped");
        for bad in ["", "{}", r#"{"result": "allow"}"#, r#"{"result": "success", "rule": []}"#] {
            assert_eq!(result(StatusCode::OK, bad), "unavailable", "{bad}");
        }
        for status in [StatusCode::FOUND, StatusCode::NO_CONTENT, StatusCode::INTERNAL_SERVER_ERROR] {
            assert_eq!(result(status, r#"{"result": "success"}"#), "unavailable", "{status}");
        }
    }

    #[test]
    fn addresses_and_headers_are_checked_before_they_are_saved() {
        for bad in [
            json!({ "url": "ftp://x" }),
            json!({ "url": "/auth" }),
            json!({ "url": "http://user:kelp@x" }),
            json!({ "url": "http://x", "headers": { "a b": "c" } }),
            json!({ "url": "http://x", "headers": { "a": 1 } }),
            json!({ "url": "http://x", "headers": { "a": "${secret:../passwd}" } }),
            json!({ "url": "http://x", "headers": { "a": "${secret:token" } }),
        ] {
            assert!(settings(bad.clone()).check().is_err(), "{bad}");
        }
    }
}
