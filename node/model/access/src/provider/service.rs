//! The HTTP service that authenticates clients: its settings, and the request for a client.

use std::str::FromStr;

use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderName, HeaderValue, TRANSFER_ENCODING};
use hyper::{StatusCode, Uri};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

use super::connection::{Connection, url};
use super::dialect::Dialect;
use super::fault::{ProviderFault, check_secret_name};
use super::request_body::{PLACEHOLDERS, Shown, filled, form, texts, unknown_placeholder};
use super::secrets::Secrets;
use super::{Identity, ProviderAnswer};
use crate::template::Names;

/// Start and end of the placeholder for a secret of the node in a header.
const SECRET_START: &str = "${secret:";
const SECRET_END: char = '}';

/// Settings of the service.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ServiceSettings {
    /// URL of the service, with `http://` or `https://`.
    pub url: String,
    /// Whether all of `url` is a secret, which exports and plans leave out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub secret_url: bool,
    /// Headers of the request. `${secret:NAME}` stands for a file in `access.secrets_dir`.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub headers: Map<String, Value>,
    /// The JSON body of the request. `${client_id}`, `${user}`, `${password}` and `${cn}` stand for the client's values, or
    /// for `null` if the client sent none.
    #[serde(default = "default_body")]
    pub body: Value,
    /// CA certificates that verify the certificate of the service, in PEM format. Default: the system's
    /// CA certificates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// An HTTP proxy for requests to the service, as `http://HOST:PORT`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy: Option<String>,
    /// The broker for which the service was written. Default: Holdfast.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dialect: Option<Dialect>,
}

fn default_body() -> Value {
    Dialect::Holdfast.default_body()
}

/// What tells the clients of a service apart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ClientIdentity {
    /// The user that the response names, or else the user name that the client has sent.
    #[default]
    User,
    /// The client id, which the service has to verify. It is also the user name, unless the response names one.
    ClientId,
}

/// The service, ready to be asked.
#[derive(Debug)]
pub struct Service {
    url: Uri,
    headers: Vec<(HeaderName, HeaderValue)>,
    body: Value,
    connection: Connection,
    dialect: Dialect,
    identity: ClientIdentity,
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

    /// The checks of [`super::ProviderDocument::check_new`].
    pub(super) fn check_new(&self) -> Result<(), ProviderFault> {
        self.connection()?.check()?;
        if let Some(unknown) = unknown_placeholder(&self.body) {
            return Err(ProviderFault::Setting(
                "body",
                format!(
                    "has the unknown placeholder {unknown:?}; its values may use {}",
                    PLACEHOLDERS.join(", ")
                ),
            ));
        }
        if self.url.contains("${") {
            return Err(ProviderFault::Setting(
                "url",
                "takes no placeholders; put them into `body`".to_owned(),
            ));
        }
        for (name, value) in self.headers(|_| Ok("x"))? {
            if name == CONTENT_LENGTH || name == TRANSFER_ENCODING {
                return Err(ProviderFault::Setting(
                    "headers",
                    format!("has {name}, which the node sets itself"),
                ));
            }
            if value.as_bytes().windows(2).any(|pair| pair == b"${") {
                return Err(ProviderFault::Setting(
                    "headers",
                    "take only ${secret:NAME}; put other placeholders into `body`".to_owned(),
                ));
            }
        }
        Ok(())
    }

    fn connection(&self) -> Result<Connection, ProviderFault> {
        Connection::new(self.ca.as_deref(), self.proxy.as_deref())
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
    pub(super) fn new(
        settings: &ServiceSettings,
        identity: ClientIdentity,
        secrets: &Secrets,
    ) -> Result<Self, ProviderFault> {
        let secret = |name: &str| {
            let found = secrets.get(name).and_then(|secret| std::str::from_utf8(secret).ok());
            found.ok_or_else(|| ProviderFault::NoSecret(name.to_owned()))
        };
        let (headers, connection, dialect) =
            (settings.headers(secret)?, settings.connection()?, settings.dialect.unwrap_or_default());
        Ok(Self {
            url: url(&settings.url)?,
            headers,
            body: settings.body.clone(),
            connection,
            dialect,
            identity,
        })
    }

    /// Its address.
    pub fn url(&self) -> &Uri {
        &self.url
    }

    /// Headers of each request.
    pub fn headers(&self) -> &[(HeaderName, HeaderValue)] {
        &self.headers
    }

    /// The way to the service.
    pub fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Whether a session belongs to the client id, whatever the user name is.
    pub(crate) fn identifies_by_client_id(&self) -> bool {
        self.identity == ClientIdentity::ClientId
    }

    /// Whether the service gets the password.
    pub fn sees_password(&self) -> bool {
        texts(&self.body).iter().any(|text| text.contains("${password}"))
    }

    /// The body of the request for a client. `None`: its password is no text, so the service cannot be asked.
    pub fn body(&self, shown: Shown<'_>) -> Option<Vec<u8>> {
        let password = shown.password.map(std::str::from_utf8).transpose().ok()?;
        // The other brokers send an empty text for what is missing.
        let missing = (self.dialect != Dialect::Holdfast).then_some("");
        let body = filled(
            &self.body,
            &[Some(shown.client_id), shown.user, password, shown.common_name].map(|value| value.or(missing)),
        );
        let is_form = self.headers.iter().any(|(name, value)| {
            name == CONTENT_TYPE && value.as_bytes().starts_with(b"application/x-www-form-urlencoded")
        });
        Some(if is_form { form(&body) } else { body.to_string() }.into_bytes())
    }

    /// What an answer of the service means for the client. `user` is the name that the service was asked about.
    pub fn answer(
        &self,
        status: StatusCode,
        body: &[u8],
        client_id: &str,
        user: Option<&str>,
    ) -> ProviderAnswer {
        let names = Names { user, client_id, common_name: None };
        let user = if self.identifies_by_client_id() { Some(client_id) } else { user };
        let client = Identity {
            subject: user.unwrap_or(client_id).into(),
            user: user.map(Into::into),
            ..Identity::default()
        };
        let mut answer = self.dialect.answer(status, body, client, names);
        if self.identifies_by_client_id()
            && let ProviderAnswer::Success(client) = &mut answer
        {
            client.subject = client_id.into();
        }
        answer
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn settings(document: Value) -> ServiceSettings {
        serde_json::from_value(document).expect("settings")
    }

    fn secrets() -> Secrets {
        Secrets::new([("token".to_owned(), b"kelp\n".to_vec())].into_iter())
    }

    fn plain_service(identity: ClientIdentity) -> Service {
        Service::new(&settings(json!({ "url": "http://x" })), identity, &secrets()).expect("a service")
    }

    #[test]
    fn a_client_is_the_user_of_the_response_or_of_its_connect_or_its_client_id() {
        for (identity, named, subject, user) in [
            (ClientIdentity::User, None, "car|17", Some("car|17")),
            (ClientIdentity::User, Some("ann"), "ann", Some("ann")),
            (ClientIdentity::ClientId, None, "car", Some("car")),
            (ClientIdentity::ClientId, Some("ann"), "car", Some("ann")),
        ] {
            let body = json!({ "result": "success", "user": named }).to_string();
            let answer =
                plain_service(identity).answer(StatusCode::OK, body.as_bytes(), "car", Some("car|17"));
            let ProviderAnswer::Success(client) = answer else { panic!("{answer:?}") };
            assert_eq!((&*client.subject, client.user.as_deref()), (subject, user));
        }
    }

    #[test]
    fn a_response_that_names_no_usable_user_admits_nobody() {
        for user in [json!(""), json!("a\0b"), json!("a\nb"), json!(7), json!("a".repeat(1_025))] {
            let body = json!({ "result": "success", "user": user }).to_string();
            let answer =
                plain_service(ClientIdentity::User).answer(StatusCode::OK, body.as_bytes(), "car", None);
            assert_eq!(answer.result(), "unavailable", "{user}");
        }
    }

    #[test]
    fn a_request_has_what_the_client_shows_and_cannot_be_changed_by_it() {
        let document =
            json!({ "url": "https://x/auth", "headers": { "authorization": "Bearer ${secret:token}" } });
        let service = Service::new(&settings(document), ClientIdentity::User, &secrets()).expect("a service");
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
        let service = plain_service(ClientIdentity::User);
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
