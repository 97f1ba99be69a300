//! The table `auth` of an HTTP target.

use serde::Deserialize;

use super::url::UrlTemplate;
use crate::integration::failure::InvalidSetting;
use crate::integration::outbound::{SecretName, TlsSettings};

/// The table `auth`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum AuthSettings {
    Basic { user: String, password_file: SecretName },
    Bearer { token_file: SecretName },
    Oauth2(Box<OauthSettings>),
}

/// The table `auth` of the kind `oauth2`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct OauthSettings {
    token_url: String,
    pub(super) client_id: String,
    client_secret_file: SecretName,
    pub(super) scope: Option<String>,
    pub(super) audience: Option<String>,
    /// Whether id and secret are in the body of the request instead of its header (RFC 6749, 2.3.1).
    #[serde(default)]
    pub(super) credentials_in_body: bool,
    /// TLS for `token_url`; unset: that of the integration.
    pub(super) tls: Option<TlsSettings>,
}

impl OauthSettings {
    pub(super) fn url(&self) -> Result<UrlTemplate, InvalidSetting> {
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
    pub(super) fn check(&self) -> Result<SecretName, InvalidSetting> {
        match self {
            Self::Basic { user, .. } if user.contains(':') => {
                Err(InvalidSetting::new("auth.user", "it cannot contain a colon"))
            }
            Self::Basic { password_file: name, .. } | Self::Bearer { token_file: name } => Ok(name.clone()),
            Self::Oauth2(own) => own.url().map(|_| own.client_secret_file.clone()),
        }
    }
}
