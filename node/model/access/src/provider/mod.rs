//! Authentication providers: their settings as the cluster stores them, and the parts of them that need no other thread.
//!
//! The providers are asked in their order. The first [`ProviderAnswer::Success`] or [`ProviderAnswer::Failure`] decides.

mod certificate;
mod fault;
mod key_set;
mod scram;
mod secrets;
mod service;
mod settings;
mod database;
mod database_url;
mod implied_claims;
mod jwt;
mod jwk;
mod claims;
mod dialect;
mod request_body;
mod emqx_acl;
mod connection;
mod public_part;

use std::borrow::Cow;
use std::sync::Arc;

pub(crate) use certificate::{CertificateRule, admit_certificate};
pub use certificate::{CertificateRuleDocument, ClientCertificate};
pub use claims::{is_claim_verified, is_self_asserted};
pub use connection::Connection;
pub use database::Database;
pub use database_url::DatabaseUrl;
pub use fault::{ProviderFault, check_secret_name};
pub use implied_claims::{mark_named_claims, name_implied_claims};
pub use jwk::parse_jwk;
pub use jwt::{TokenPlace, TokenSettings, Tokens, is_jwt, is_private_key};
pub use key_set::KeySet;
pub use public_part::PublicPart;
pub use request_body::Shown;
pub use scram::{Mechanism, ScramExchange, ScramFault};
pub use secrets::{ClusterSecret, Secrets};
pub use service::{Service, ServiceSettings};
pub use settings::{
    BasicSettings, CertificateSettings, CredentialKind, OnError, ProviderDocument, ScramSettings,
};

/// Name of the provider that verifies passwords of stored credentials if no provider is stored.
pub const DEFAULT_PROVIDER: &str = "basic";

/// Reason for the answer of a provider, for operators.
pub type Reason = Cow<'static, str>;

/// Who a client is, according to a provider that knows it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Identity {
    /// Lasting name of the client for this provider.
    pub subject: Box<str>,
    /// User name.
    pub user: Option<Box<str>>,
    /// Common Name of its certificate.
    pub common_name: Option<Box<str>>,
    /// Names of its roles; `None`: those of the provider.
    pub roles: Option<Vec<Box<str>>>,
    /// Rules for this client alone, as the JSON document of a role or of ordered rules. They replace the roles of the provider.
    pub rules: Option<serde_json::Value>,
    /// Wall time at which the client must authenticate again, ms since 1970.
    pub expires_at: Option<u64>,
    /// The certificate rule that has admitted it.
    pub rule: Option<RuleVersion>,
}

/// A certificate rule, as of one version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleVersion {
    /// Name of the rule.
    pub name: Arc<str>,
    /// Its version.
    pub version: u64,
}

/// What a provider says about a client.
#[derive(Clone, Debug, PartialEq)]
pub enum ProviderAnswer {
    /// The client is who it says.
    Success(Box<Identity>),
    /// The client is refused, whatever other providers say.
    Failure(Reason),
    /// The provider does not know the client, or its secret is wrong. Another provider may know it.
    Skipped(Reason),
    /// The provider cannot decide now.
    Unavailable(Reason),
    /// The client is this one if its password fits the hash. `None`: it is unknown, which must take as long to find out.
    Unverified(Option<(Box<Identity>, Arc<crate::PasswordHash>)>),
}

/// How a provider authenticates clients.
#[derive(Debug)]
pub enum Method {
    /// By the passwords of stored credentials.
    Basic(BasicSettings),
    /// By the certificate of the TLS connection.
    Certificate,
    /// By a signed token.
    Token(Tokens),
    /// By SCRAM with stored credentials.
    Scram(ScramSettings),
    /// By an HTTP service.
    Service(Service),
    /// By the hashes in a database.
    Database(Database),
    /// Not at all: its settings cannot be used on this node.
    Unusable(Reason),
}

/// An authentication provider, ready to answer.
#[derive(Debug)]
pub struct Provider {
    name: Arc<str>,
    version: u64,
    /// Names of the secrets that it uses, and their digests when it was prepared.
    secrets: Box<[(Box<str>, u64)]>,
    edition: u64,
    position: u32,
    roles: Arc<[Box<str>]>,
    on_error: OnError,
    enabled: bool,
    method: Method,
}

impl Provider {
    /// The provider that is in use while none is stored: passwords of stored credentials.
    pub(crate) fn stored_passwords() -> Self {
        Self {
            name: DEFAULT_PROVIDER.into(),
            version: 0,
            secrets: Box::default(),
            edition: 0,
            position: 0,
            roles: Arc::default(),
            on_error: OnError::Refuse,
            enabled: true,
            method: Method::Basic(BasicSettings::default()),
        }
    }

    /// A provider from its stored row. If its settings cannot be used on this node, it is never available, so that no client
    /// is admitted by a provider behind it.
    pub fn from_row(name: &str, version: u64, document: &str, secrets: &Secrets) -> Self {
        let parsed = ProviderDocument::parse(document);
        let (document, method) = match parsed {
            Ok(document) => {
                let method = document.method(secrets);
                (document, method.unwrap_or_else(|fault| Method::Unusable(fault.to_string().into())))
            }
            Err(fault) => (ProviderDocument::default(), Method::Unusable(fault.to_string().into())),
        };
        let used = document.secret_names().map(|name| (name.into(), secrets.digest_of(name)));
        let used: Box<[(Box<str>, u64)]> = used.collect();
        Self {
            name: name.into(),
            version,
            edition: used.iter().fold(version, |edition, (_, digest)| edition.rotate_left(1) ^ digest),
            secrets: used,
            position: document.position,
            roles: document.roles.into(),
            on_error: document.on_error,
            enabled: document.enabled,
            method,
        }
    }

    /// Name of the provider.
    pub fn name(&self) -> &Arc<str> {
        &self.name
    }

    /// Whether a listener means it by this name. `basic` is also the provider for passwords that is stored with the first other one.
    pub(crate) fn is_called(&self, name: &str) -> bool {
        *self.name == *name || name == DEFAULT_PROVIDER && &*self.name == "basic-implied"
    }

    /// Changes with its settings and with the secrets that it uses. Clients that an earlier edition has admitted must
    /// authenticate again.
    pub fn edition(&self) -> u64 {
        self.edition
    }

    /// How it authenticates clients.
    pub fn method(&self) -> &Method {
        &self.method
    }

    /// Roles of its clients, if it does not name others for a client.
    pub(crate) fn roles(&self) -> &Arc<[Box<str>]> {
        &self.roles
    }

    /// Whether the next provider is asked if this one is not available.
    pub fn is_optional(&self) -> bool {
        self.on_error == OnError::Skip
    }

    /// Whether it is switched on.
    pub(crate) fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// Whether it is that of a row with this version and these secrets.
    pub(crate) fn is_current(&self, version: u64, secrets: &Secrets) -> bool {
        self.version == version
            && self.secrets.iter().all(|(name, digest)| secrets.digest_of(name) == *digest)
    }

    /// Takes the keys over that an earlier edition has read from the same address.
    pub(crate) fn keep_keys_of(&self, old: &Self) {
        if let (Method::Token(new), Method::Token(old)) = (&self.method, &old.method)
            && let (Some(new), Some(old)) = (new.key_set(), old.key_set())
        {
            new.keep_keys_of(old);
        }
    }

    /// Sorts providers by their order: first by position, then by name.
    pub(crate) fn order(&self) -> (u32, &str) {
        (self.position, &self.name)
    }
}

impl ProviderAnswer {
    /// The result as a label of a metric, and in the list of refused clients.
    pub fn result(&self) -> &'static str {
        match self {
            Self::Success(_) => "success",
            Self::Failure(_) => "failure",
            Self::Unverified(_) | Self::Skipped(_) => "skipped",
            Self::Unavailable(_) => "unavailable",
        }
    }

    /// Whether a token with a good signature has expired, or has a claim that the provider does not name. That is no guess.
    pub fn is_genuine_token(&self) -> bool {
        jwt::NO_GUESSES.iter().any(|reason| self.reason().starts_with(reason))
    }

    /// The reason; empty for a success.
    pub fn reason(&self) -> &str {
        match self {
            Self::Unverified(_) | Self::Success(_) => "",
            Self::Failure(reason) | Self::Skipped(reason) | Self::Unavailable(reason) => reason,
        }
    }
}
