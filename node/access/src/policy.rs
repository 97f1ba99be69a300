//! Users, rules and settings for access control at one point in time.

use std::collections::HashMap;
use std::sync::Arc;

use foldhash::fast::RandomState;
use holdfast_node_base::limits::Limits;

use crate::blocks::Blocks;
use crate::credential::CredentialId;
use crate::password::PasswordHash;
use crate::principal::{CredentialProof, Principal};
use crate::provider::{
    ClientCertificate, ClusterSecret, Mechanism, Method, Provider, ProviderAnswer, RuleVersion, Secrets,
    admit_certificate,
};
use crate::role::Role;
use crate::stored::{ANONYMOUS_ROLE, ClientRoles, Stored, StoredRole};
use crate::template::{Names, Template, UnusableName};

/// Users and the hashes of their passwords.
pub type Users = HashMap<Box<str>, Arc<PasswordHash>, RandomState>;

/// Which clients may connect without authentication.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AnonymousClients {
    /// All.
    Allowed,
    /// All, until the cluster stores a credential.
    #[default]
    AllowedWithoutCredentials,
    /// None.
    Refused,
}

/// Settings that a policy follows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Behavior {
    /// Clients without authentication.
    pub anonymous: AnonymousClients,
    /// A subscription of which only a part is allowed by the ACL file is granted, and its messages are checked one by one.
    /// Otherwise it is refused.
    pub grant_parts: bool,
}

/// Rules from a file. The rules of the user decide first; the rules for all clients count only if none of them matches.
#[derive(Debug, Default)]
pub struct Acl {
    /// Rules of users, by user name.
    pub users: HashMap<Box<str>, Arc<Role>, RandomState>,
    /// Rules of clients without a user name.
    pub anonymous: Arc<Role>,
    /// Rules for all clients.
    pub everybody: Role,
    /// Rules for all clients, with placeholders.
    pub templates: Vec<Template>,
}

/// Decision about a client that connects.
#[derive(Clone, Debug)]
pub enum Admission {
    /// The client may connect without a user name.
    Anonymous,
    /// Its password is to be verified by the hash of the password file. `None`: there is no such user, which must not show.
    Verify(Option<Arc<PasswordHash>>),
    /// These providers are asked, in this order.
    Ask(Arc<[Arc<Provider>]>),
    /// It is refused.
    Refused,
}

/// Users, rules and settings from the files of a node.
#[derive(Debug, Default)]
pub struct FileAccess {
    /// `None`: no users are configured.
    pub users: Option<Users>,
    /// `None`: no rules are configured.
    pub acl: Option<Acl>,
    /// Settings.
    pub behavior: Behavior,
    /// Secrets of authentication providers.
    pub secrets: Secrets,
    /// Limits, which apply where the cluster stores no others.
    pub limits: Limits,
}

impl FileAccess {
    /// Whether every client may do everything as long as nothing is stored.
    pub fn is_open(&self) -> bool {
        self.users.is_none() && self.acl.is_none() && self.behavior.anonymous != AnonymousClients::Refused
    }
}

/// Users, rules and settings of the files and of the cluster.
#[derive(Debug)]
pub struct Policy {
    files: Arc<FileAccess>,
    stored: Stored,
    /// The authentication providers that are asked, in their order.
    providers: Arc<[Arc<Provider>]>,
}

impl Policy {
    /// A policy of these parts.
    pub fn new(files: Arc<FileAccess>, stored: Stored) -> Self {
        let providers = stored.asked_providers();
        Self { files, stored, providers }
    }

    /// Decides how a client authenticates that names this user. A name of the password file belongs to that file.
    pub fn admit(&self, user: Option<&str>) -> Admission {
        let in_file = user.and_then(|user| self.password_of(user));
        match (user, in_file) {
            (Some(_), Some(hash)) => Admission::Verify(Some(Arc::clone(hash))),
            _ if !self.providers.is_empty() => Admission::Ask(Arc::clone(&self.providers)),
            (Some(_), None) if self.files.users.is_some() => Admission::Verify(None),
            // Without users nobody can say whose name it is, so the client is anonymous.
            _ => self.admit_anonymous(),
        }
    }

    /// Decides about a client that has not authenticated.
    pub fn admit_anonymous(&self) -> Admission {
        if self.allows_anonymous() { Admission::Anonymous } else { Admission::Refused }
    }

    /// Whether clients may connect without authentication.
    pub(crate) fn allows_anonymous(&self) -> bool {
        match self.files.behavior.anonymous {
            AnonymousClients::Allowed => true,
            AnonymousClients::AllowedWithoutCredentials => !self.stored.authenticates(),
            AnonymousClients::Refused => false,
        }
    }

    /// Whether clients authenticate. Then sessions belong to them, because the names in their records are verified.
    pub fn has_users(&self) -> bool {
        self.files.users.is_some() || self.stored.authenticates()
    }

    /// Decides about a client by the certificate rules.
    pub fn admit_certificate(&self, certificate: &ClientCertificate, client_id: &str) -> ProviderAnswer {
        admit_certificate(self.stored.certificate_rules(), certificate, client_id)
    }

    /// Whether clients may authenticate by this credential, in this way.
    pub(crate) fn accepts_credential(&self, id: &CredentialId, by: CredentialProof) -> bool {
        self.providers.iter().any(|provider| match (provider.method(), by) {
            (Method::Basic(settings), CredentialProof::Password) => settings.verifies(id),
            (Method::Scram(settings), CredentialProof::Scram(mechanism)) => settings.offers(mechanism),
            _ => false,
        })
    }

    /// The authentication providers that are asked, in their order.
    pub fn providers(&self) -> &Arc<[Arc<Provider>]> {
        &self.providers
    }

    /// Whether clients may authenticate by this mechanism.
    pub fn offers(&self, mechanism: Mechanism) -> bool {
        let offers =
            |method: &Method| matches!(method, Method::Scram(settings) if settings.offers(mechanism));
        self.providers.iter().any(|provider| offers(provider.method()))
    }

    /// Key of the cluster for the salts of unknown users.
    pub fn secret(&self) -> &ClusterSecret {
        &self.stored.secret
    }

    /// Whether a client may stay that this edition of a provider has admitted, by this certificate rule if there is one.
    pub(crate) fn accepts_provider(&self, name: &str, edition: u64, rule: Option<&RuleVersion>) -> bool {
        let rules = self.stored.certificate_rules();
        self.providers.iter().any(|provider| **provider.name() == *name && provider.edition() == edition)
            && rule.is_none_or(|rule| rules.iter().any(|one| one.version() == rule))
    }

    /// Whether a role with this name exists.
    pub fn has_role(&self, name: &str) -> bool {
        self.stored.role(name).is_some()
    }

    /// The stored roles with text that looks like a placeholder, in no order.
    #[doc(hidden)]
    pub fn ambiguous_roles(&self) -> impl Iterator<Item = &str> {
        self.stored.ambiguous_roles()
    }

    /// The blocked clients.
    pub fn blocks(&self) -> &Blocks {
        self.stored.blocks()
    }

    /// Whether the password file has this user.
    pub fn is_user(&self, user: &str) -> bool {
        self.password_of(user).is_some()
    }

    pub(crate) fn password_of(&self, user: &str) -> Option<&Arc<PasswordHash>> {
        self.files.users.as_ref()?.get(user)
    }

    pub(crate) fn behavior(&self) -> Behavior {
        self.files.behavior
    }

    pub(crate) fn acl(&self) -> Option<&Acl> {
        self.files.acl.as_ref()
    }

    /// The roles with these names and rules of its own, for one client.
    pub(crate) fn roles(
        &self,
        roles: &[Box<str>],
        own: Option<&Arc<StoredRole>>,
        names: Names<'_>,
    ) -> Result<ClientRoles, UnusableName> {
        let roles = self.stored.roles(roles).into_iter().chain(own.map(Arc::clone));
        ClientRoles::new(roles.collect(), names)
    }

    /// The role of clients without a name, if it exists.
    pub(crate) fn anonymous_role(&self, client: &Principal) -> Option<Result<ClientRoles, UnusableName>> {
        let role = self.stored.role(ANONYMOUS_ROLE)?;
        Some(ClientRoles::new([Arc::clone(role)].into(), client.names()))
    }
}

impl Acl {
    /// The rules of a user, or those of anonymous clients.
    pub(crate) fn own_role(&self, user: Option<&str>) -> Arc<Role> {
        match user {
            Some(user) => self.users.get(user).map(Arc::clone).unwrap_or_default(),
            None => Arc::clone(&self.anonymous),
        }
    }

    /// Rules with placeholders, filled in for one client.
    pub(crate) fn fill(&self, names: Names<'_>) -> Result<Box<[crate::Rule]>, UnusableName> {
        self.templates.iter().filter_map(|template| template.fill(names).transpose()).collect()
    }
}
