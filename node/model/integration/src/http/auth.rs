//! The table `auth` of an HTTP target.

use serde::Deserialize;

use super::url::UrlTemplate;
use crate::connection::secret::SecretName;
use crate::connection::tls::TlsSettings;
use crate::failure::InvalidSetting;

/// The table `auth`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum AuthSettings {
    /// User name and password (RFC 7617).
    Basic {
        /// The user name.
        user: String,
        /// The secret with the password.
        password_file: SecretName,
    },
    /// A fixed token (RFC 6750).
    Bearer {
        /// The secret with the token.
        token_file: SecretName,
    },
    /// Tokens of an authorization server (RFC 6749, 4.4).
    Oauth2(Box<OauthSettings>),
}

/// The table `auth` of the kind `oauth2`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OauthSettings {
    token_url: String,
    /// Whether all of `token_url` is a secret, which exports and plans leave out.
    #[serde(default)]
    pub secret_url: bool,
    /// Name of the integration at the authorization server.
    pub client_id: String,
    client_secret_file: SecretName,
    /// The parameter `scope` of a request for a token.
    pub scope: Option<String>,
    /// The parameter `audience` of that request.
    pub audience: Option<String>,
    /// Whether id and secret are in the body of the request instead of its header (RFC 6749, 2.3.1).
    #[serde(default)]
    pub credentials_in_body: bool,
    /// TLS for `token_url`; unset: that of the integration.
    pub tls: Option<TlsSettings>,
}

impl OauthSettings {
    /// The checked `token_url`.
    pub fn url(&self) -> Result<UrlTemplate, InvalidSetting> {
        if self.token_url.contains("${") {
            return Err(InvalidSetting::new("auth.token_url", "it cannot have placeholders"));
        }
        let url = UrlTemplate::parse("auth.token_url", &self.token_url)?;
        match &self.tls {
            Some(_) if !url.is_https => Err(InvalidSetting::new("auth.tls", "it needs a URL with https://")),
            Some(tls) => tls.check().map(|()| url),
            None => Ok(url),
        }
    }
}

impl AuthSettings {
    /// Checks the settings, and returns the name of their secret.
    pub fn check(&self) -> Result<SecretName, InvalidSetting> {
        match self {
            Self::Basic { user, .. } if user.contains(':') => {
                Err(InvalidSetting::new("auth.user", "it cannot contain a colon"))
            }
            Self::Basic { password_file: name, .. } | Self::Bearer { token_file: name } => Ok(name.clone()),
            Self::Oauth2(own) => own.url().map(|_| own.client_secret_file.clone()),
        }
    }
}
