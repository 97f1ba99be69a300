//! Users, rules and settings for access control at one point in time.

use std::sync::Arc;

use holdfast_node_base::limits::Limits;

use crate::acl::Acl;
use crate::blocks::Blocks;
use crate::credential::CredentialId;
use crate::listener::{AnonymousClients, ListenerAccess, ListenerRules, PASSWORD_FILE, Users};
use crate::mount_point::MountPoint;
use crate::password::PasswordHash;
use crate::principal::{CredentialProof, Principal};
use crate::provider::{
    ClientCertificate, ClusterSecret, Mechanism, Method, Provider, ProviderAnswer, RuleVersion, Secrets,
    admit_certificate,
};
use crate::refusal_cause::{RefusalCause, RefusalCode};
use crate::stored::{ANONYMOUS_ROLE, Stored};
use crate::stored_role::{ClientRoles, StoredRole};
use crate::template::UnusableName;

/// Settings that a policy follows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Behavior {
    /// Clients without authentication.
    pub anonymous: AnonymousClients,
    /// A subscription of which only a part is allowed by the ACL file is granted, and its messages are checked one by one.
    /// Otherwise it is refused.
    pub grant_parts: bool,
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
    /// The clients without roles that may replay: names of users, or `*` for all.
    pub replay_users: Vec<String>,
    /// Settings.
    pub behavior: Behavior,
    /// Secrets of authentication providers.
    pub secrets: Secrets,
    /// Limits, which apply where the cluster stores no others.
    pub limits: Limits,
    /// All MQTT listeners, by their numbers.
    pub listeners: Vec<ListenerAccess>,
}

impl FileAccess {
    /// Whether every client may do everything as long as nothing is stored.
    pub fn is_open(&self) -> bool {
        self.users.is_none()
            && self.acl.is_none()
            && self.behavior.anonymous != AnonymousClients::Refused
            && self.listeners.iter().all(|listener| listener.rules.is_empty())
    }
}

/// Users, rules and settings of the files and of the cluster.
#[derive(Debug)]
pub struct Policy {
    files: Arc<FileAccess>,
    stored: Stored,
    /// The authentication providers that are asked, in their order.
    providers: Arc<[Arc<Provider>]>,
    /// Number of the listener that it is for; `None`: it is that of the node.
    listener: Option<usize>,
    /// The policies of the listeners with rules of their own, by their numbers.
    of_listeners: Vec<Option<Arc<Policy>>>,
}

impl Policy {
    /// A policy of these parts.
    pub fn new(files: Arc<FileAccess>, stored: Stored) -> Self {
        let providers = stored.asked_providers();
        let of_listener = |(number, listener): (usize, &ListenerAccess)| {
            let named = |name: &String| providers.iter().find(|provider| provider.is_called(name)).cloned();
            let selected =
                listener.rules.providers.as_ref().map(|names| names.iter().filter_map(named).collect());
            (!listener.rules.is_empty()).then(|| {
                Arc::new(Self {
                    files: Arc::clone(&files),
                    stored: stored.clone(),
                    providers: selected.unwrap_or_else(|| Arc::clone(&providers)),
                    listener: Some(number),
                    of_listeners: Vec::new(),
                })
            })
        };
        let of_listeners = files.listeners.iter().enumerate().map(of_listener).collect();
        Self { files, stored, providers, listener: None, of_listeners }
    }

    /// The policy for the clients of a listener.
    pub fn of_listener(self: &Arc<Self>, number: usize) -> &Arc<Self> {
        self.of_listeners.get(number).and_then(Option::as_ref).unwrap_or(self)
    }

    /// All MQTT listeners, by their numbers.
    pub fn listeners(&self) -> &[ListenerAccess] {
        &self.files.listeners
    }

    /// Whether any listener of the node has rules of its own.
    pub fn has_listener_rules(&self) -> bool {
        self.listener.is_some() || self.of_listeners.iter().any(Option::is_some)
    }

    /// The listener whose own rules these are.
    pub fn listener(&self) -> Option<&ListenerAccess> {
        self.files.listeners.get(self.listener?)
    }

    /// The value of `${client_id}` in the rules for a stored session. The policy of the node tries each listener.
    pub fn client_id_in_rules<'a>(&self, session_id: &'a str, user: Option<&str>) -> &'a str {
        let listeners = self.listener().map_or(self.listeners(), std::slice::from_ref);
        let templates = listeners.iter().filter_map(|listener| listener.rules.session_id.as_ref());
        let readings = templates.filter_map(|template| template.id_in_rules(session_id, user));
        // `${cn}` fits every id, so the template that explains most of it applies.
        readings.min_by_key(|id| id.len()).unwrap_or(session_id)
    }

    /// The access of the listener with this name.
    pub fn listener_named(&self, name: &str) -> Option<&ListenerAccess> {
        self.files.listeners.iter().find(|listener| listener.name == name)
    }

    pub(crate) fn mount_points_of_provider(&self, name: &str) -> impl Iterator<Item = &MountPoint> {
        let provider = self.providers.iter().find(|provider| **provider.name() == *name);
        provider
            .into_iter()
            .flat_map(|provider| provider.roles().iter())
            .filter_map(|role| self.stored.role(role)?.mount_point.as_ref())
    }

    pub(crate) fn mount_points_of_roles(&self) -> impl Iterator<Item = &MountPoint> {
        self.stored.mount_points()
    }

    fn listener_acl(&self) -> Option<&Acl> {
        self.listener()?.acl.as_ref()
    }

    fn users(&self) -> Option<&Users> {
        let Some(ListenerAccess { users, rules, .. }) = self.listener() else {
            return self.files.users.as_ref();
        };
        let has_node_file =
            rules.providers.as_ref().is_none_or(|names| names.iter().any(|name| name == PASSWORD_FILE));
        users.as_ref().or(self.files.users.as_ref().filter(|_| has_node_file))
    }

    pub(crate) fn allows_anonymous_anywhere(&self) -> bool {
        self.allows_anonymous() || self.of_listeners.iter().flatten().any(|policy| policy.allows_anonymous())
    }

    /// Decides how a client authenticates that names this user. A name of the password file belongs to that file.
    pub fn admit(&self, user: Option<&str>) -> Admission {
        let in_file = user.and_then(|user| self.password_of(user));
        match (user, in_file) {
            (Some(_), Some(hash)) => Admission::Verify(Some(Arc::clone(hash))),
            _ if !self.providers.is_empty() => Admission::Ask(Arc::clone(&self.providers)),
            (Some(_), None) if self.users().is_some() => Admission::Verify(None),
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
        match self
            .listener()
            .and_then(|listener| listener.rules.anonymous)
            .unwrap_or(self.files.behavior.anonymous)
        {
            AnonymousClients::Allowed => true,
            AnonymousClients::AllowedWithoutCredentials => !self.stored.authenticates(),
            AnonymousClients::Refused => false,
        }
    }

    /// Whether clients authenticate. Then sessions belong to them, because the names in their records are verified.
    pub fn has_users(&self) -> bool {
        self.files.users.is_some() || self.stored.authenticates() || self.has_listener_rules()
    }

    /// Whether there are users, or rules for anonymous clients.
    pub fn controls_access(&self) -> bool {
        self.has_users() || !self.files.is_open() || self.has_role(ANONYMOUS_ROLE)
    }

    /// Whether the node has users of any kind, an ACL file, or the role `anonymous`. Other rules of listeners hide nothing from anybody.
    fn restricts_clients(&self) -> bool {
        let FileAccess { users, acl, listeners, .. } = &*self.files;
        let has_own = |listener: &ListenerAccess| listener.has_own_users() || listener.acl.is_some();
        self.stored.authenticates()
            || users.is_some()
            || acl.is_some()
            || listeners.iter().any(has_own)
            || self.has_role(ANONYMOUS_ROLE)
    }

    /// Whether a client that has no roles may replay.
    pub(crate) fn allows_replay_without_role(&self, user: Option<&str>) -> bool {
        let names: &[String] = match self.listener() {
            Some(ListenerAccess { rules: ListenerRules { replay_users: Some(own), .. }, .. }) => own,
            // Its `ann` is not the `ann` of the node.
            Some(listener) if listener.has_own_users() => &[],
            _ => &self.files.replay_users,
        };
        !self.restricts_clients() || names.iter().any(|name| name == "*" || Some(name.as_str()) == user)
    }

    /// Whether anonymous clients connect and may use no topic. Otherwise a user could escape its roles by leaving out its name.
    pub fn lacks_anonymous_role(&self) -> bool {
        let follows_node = self.listener().is_none_or(|listener| listener.rules.anonymous.is_none());
        follows_node
            && self.files.behavior.anonymous == AnonymousClients::Allowed
            && self.stored.authenticates()
            && self.acl().is_none()
            && !self.has_role(ANONYMOUS_ROLE)
    }

    /// Whether clients without a credential may connect or use all topics, and `other` does not let them.
    pub fn is_more_open_than(&self, other: &Self) -> bool {
        self.allows_anonymous_anywhere() && !other.allows_anonymous_anywhere()
            || self.allows_anonymous() && !self.restricts_clients() && other.restricts_clients()
    }

    /// Whether a password file or a provider admits users that are not stored.
    pub fn has_external_users(&self) -> bool {
        let is_stored = |method: &Method| matches!(method, Method::Basic(_) | Method::Scram(_));
        self.files.users.is_some()
            || self.files.listeners.iter().any(ListenerAccess::has_own_users)
            || self.providers.iter().any(|provider| !is_stored(provider.method()))
    }

    /// Whether credentials are or were stored.
    pub fn has_credentials(&self) -> bool {
        self.stored.has_credentials
    }

    /// Whether some stored credentials may need no password.
    pub fn has_passwordless(&self) -> bool {
        self.stored.has_passwordless
    }

    /// Whether the Common Name of a client's certificate is its user name.
    pub fn has_certificate_users(&self) -> bool {
        self.listener().is_some_and(|listener| listener.rules.user_from_certificate)
    }

    /// Decides about a client by the certificate rules.
    pub fn admit_certificate(&self, certificate: &ClientCertificate, client_id: &str) -> ProviderAnswer {
        admit_certificate(self.stored.certificate_rules(), certificate, client_id)
    }

    /// Whether clients may authenticate by this credential, in this way.
    pub(crate) fn accepts_credential(&self, id: &CredentialId, by: CredentialProof) -> bool {
        self.providers.iter().any(|provider| match (provider.method(), by) {
            (Method::Basic(settings), CredentialProof::Password | CredentialProof::Name) => {
                settings.verifies(id)
            }
            (Method::Scram(settings), CredentialProof::Scram(mechanism)) => settings.offers(mechanism),
            _ => false,
        })
    }

    /// A provider that the listener names, and that does not exist or is switched off.
    pub fn missing_provider(&self) -> Option<&String> {
        let mut names = self.listener()?.rules.providers.iter().flatten();
        names.find(|name| {
            *name != PASSWORD_FILE && !self.providers.iter().any(|provider| provider.is_called(name))
        })
    }

    /// The providers that would be asked if they were not switched off.
    pub fn disabled_providers(&self) -> impl Iterator<Item = &Arc<Provider>> {
        let named = self.listener().and_then(|listener| listener.rules.providers.as_ref());
        let disabled = self.stored.disabled_providers();
        disabled.filter(move |provider| {
            named.is_none_or(|names| names.iter().any(|name| provider.is_called(name)))
        })
    }

    /// Why no provider has a method that `is_wanted`: one is switched off, or there is none.
    pub fn lack_of_provider(&self, is_wanted: impl Fn(&Method) -> bool) -> RefusalCause {
        match self.disabled_providers().find(|provider| is_wanted(provider.method())) {
            Some(provider) => RefusalCode::ProviderDisabled.about("provider", provider.name()),
            None => RefusalCode::ProviderMissing.into(),
        }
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

    /// The roles whose users may end the offline sessions of the users of this role.
    pub(crate) fn replaceable_sessions(&self, role: &str) -> &[Box<str>] {
        self.stored.role(role).map_or(&[], |role| &role.replaceable_sessions)
    }

    /// The stored roles with text that looks like a placeholder, in no order.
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
        self.users()?.get(user)
    }

    pub(crate) fn behavior(&self) -> Behavior {
        self.files.behavior
    }

    pub(crate) fn acl(&self) -> Option<&Acl> {
        self.listener_acl().or(self.files.acl.as_ref())
    }

    /// The roles with these names and rules of its own, for one client.
    pub(crate) fn roles(
        &self,
        roles: &[Box<str>],
        own: Option<&Arc<StoredRole>>,
        client: &Principal,
    ) -> Result<ClientRoles, UnusableName> {
        let roles = own.map(Arc::clone).into_iter().chain(self.stored.roles(roles));
        ClientRoles::new(roles.collect(), client.names(), client.address)
    }

    /// The role of clients without a name. `None`: an ACL file decides about them, or nothing restricts them.
    pub(crate) fn anonymous_role(&self, client: &Principal) -> Option<Result<ClientRoles, UnusableName>> {
        if self.lacks_anonymous_role() {
            return Some(Ok(ClientRoles::default()));
        }
        let role = self.stored.role(ANONYMOUS_ROLE).filter(|_| self.listener_acl().is_none())?;
        Some(ClientRoles::new([Arc::clone(role)].into(), client.names(), client.address))
    }
}
