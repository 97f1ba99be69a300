//! Settings of a provider, as the admin API takes them and the cluster stores them.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use super::Method;
use super::database::{Database, DatabaseSettings};
use super::fault::ProviderFault;
use super::jwt::{TokenSettings, Tokens};
use super::public_part::PublicPart;
use super::scram::Mechanism;
use super::secrets::Secrets;
use super::service::{ClientIdentity, Service, ServiceSettings};
use crate::CredentialId;

/// An authentication provider. It has exactly one method.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Provider)]
pub struct ProviderDocument {
    /// Position in the list of providers. The lowest is asked first. Providers with the same position are asked in the
    /// order of their names.
    #[serde(default)]
    pub position: u32,
    /// Whether the provider is used.
    #[serde(default = "switched_on")]
    #[schema(default = true)]
    pub enabled: bool,
    /// What happens to a client if the provider is not available.
    #[serde(default)]
    #[schema(default = "refuse")]
    pub on_error: OnError,
    /// Roles for the clients that the provider admits, unless it returns other roles.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<Box<str>>,
    /// What tells the clients of `http` apart. A session belongs to it. Default: `user`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<ClientIdentity>,
    /// Authenticates with the passwords of stored credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub basic: Option<BasicSettings>,
    /// Authenticates with client certificates and the certificate rules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<CertificateSettings>,
    /// Authenticates with signed tokens (JWT).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jwt: Option<TokenSettings>,
    /// Authenticates with SCRAM and stored credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scram: Option<ScramSettings>,
    /// Authenticates through an HTTP service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http: Option<ServiceSettings>,
    /// Authenticates with password hashes in a PostgreSQL database.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub postgres: Option<DatabaseSettings>,
    /// The parts of `http` or `jwt` that hold no secret, so that exports and plans show them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub public: Vec<PublicPart>,
}

/// What happens to a client if a provider is not available.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OnError {
    /// The client is refused.
    #[default]
    Refuse,
    /// The next provider is asked.
    Skip,
}

/// Settings for passwords of stored credentials.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BasicSettings {
    /// Kinds of credentials that are accepted. An empty list accepts all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub credentials: Vec<CredentialKind>,
}

/// Kind of a stored credential, by what it belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum CredentialKind {
    /// A user.
    User,
    /// A client id.
    ClientId,
    /// A user with one client id.
    UserAndClientId,
}

/// Settings for SCRAM.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ScramSettings {
    /// Mechanisms that clients may use. An empty list allows all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mechanisms: Vec<Mechanism>,
}

impl BasicSettings {
    /// Whether passwords of this kind of credential are verified.
    pub fn verifies(&self, id: &CredentialId) -> bool {
        let kind = match (&id.user, &id.client_id) {
            (Some(_), Some(_)) => CredentialKind::UserAndClientId,
            (Some(_), None) => CredentialKind::User,
            (None, _) => CredentialKind::ClientId,
        };
        self.credentials.is_empty() || self.credentials.contains(&kind)
    }
}

impl ScramSettings {
    /// Whether clients may use this mechanism.
    pub fn offers(&self, mechanism: Mechanism) -> bool {
        self.mechanisms.is_empty() || self.mechanisms.contains(&mechanism)
    }
}

/// Settings for client certificates. The certificate rules say who is admitted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CertificateSettings {}

impl Default for ProviderDocument {
    fn default() -> Self {
        Self {
            position: 0,
            enabled: switched_on(),
            on_error: OnError::default(),
            roles: Vec::new(),
            identity: None,
            basic: None,
            certificate: None,
            jwt: None,
            scram: None,
            http: None,
            postgres: None,
            public: Vec::new(),
        }
    }
}

fn switched_on() -> bool {
    true
}

impl ProviderDocument {
    /// Reads and checks the settings of a provider.
    ///
    /// # Errors
    /// [`ProviderFault`]: they must not be saved.
    pub fn parse(text: &str) -> Result<Self, ProviderFault> {
        let mut document: Self = serde_json::from_str(text)?;
        if let Some(http) = &mut document.http
            && serde_json::from_str::<Value>(text)?.pointer("/http/body").is_none()
        {
            http.body = http.dialect.unwrap_or_default().default_body();
        }
        document.check()?;
        Ok(document)
    }

    /// Checks settings that are about to be saved. A stored provider is not checked like this: as an unusable one it would refuse
    /// the clients of later providers too.
    pub fn check_new(&self) -> Result<(), ProviderFault> {
        self.jwt.iter().try_for_each(TokenSettings::check_new)?;
        self.http.iter().try_for_each(ServiceSettings::check_new)
    }

    fn check(&self) -> Result<(), ProviderFault> {
        let Self { basic, certificate, jwt, scram, http, .. } = self;
        let methods = [
            basic.is_some(),
            certificate.is_some(),
            jwt.is_some(),
            scram.is_some(),
            http.is_some(),
            self.postgres.is_some(),
        ];
        if methods.into_iter().filter(|is_there| *is_there).count() != 1 {
            return Err(ProviderFault::Method);
        }
        if !self.roles.is_empty() && (basic.is_some() || certificate.is_some() || scram.is_some()) {
            return Err(ProviderFault::Roles);
        }
        if self.identity.is_some() && http.is_none() {
            let reason = "applies only to `http`; the other methods know who a client is";
            return Err(ProviderFault::Setting("identity", reason.to_owned()));
        }
        jwt.as_ref().map_or(Ok(()), TokenSettings::check)?;
        self.postgres.iter().try_for_each(DatabaseSettings::check)?;
        http.as_ref().map_or(Ok(()), ServiceSettings::check)
    }

    /// Names of the secrets that it uses.
    pub(super) fn secret_names(&self) -> impl Iterator<Item = &str> {
        let of_tokens = self.jwt.iter().filter_map(|jwt| jwt.secret_file.as_deref());
        of_tokens
            .chain(self.postgres.iter().filter_map(|database| database.password_file.as_deref()))
            .chain(self.http.iter().flat_map(ServiceSettings::secret_names))
    }

    /// Prepares the method with the secrets of this node.
    ///
    /// # Errors
    /// [`ProviderFault`]: the provider is not available on this node.
    pub(super) fn method(&self, secrets: &Secrets) -> Result<Method, ProviderFault> {
        let Self { basic, jwt, scram, http, .. } = self;
        Ok(match (basic, jwt, scram, http) {
            (Some(basic), ..) => Method::Basic(basic.clone()),
            (_, Some(jwt), ..) => Method::Token(Tokens::new(jwt, secrets)?),
            (_, _, Some(scram), _) => Method::Scram(scram.clone()),
            (.., Some(http)) => {
                Method::Service(Service::new(http, self.identity.unwrap_or_default(), secrets)?)
            }
            _ => match &self.postgres {
                Some(database) => Method::Database(Database::new(database, secrets)?),
                None => Method::Certificate,
            },
        })
    }
}
