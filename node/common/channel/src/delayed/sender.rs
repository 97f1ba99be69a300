//! The publisher of a delayed or refused message. It is stored with it, so that its permission can be checked again later.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use holdfast_node_access::logins::{Logins, ProviderReason, RefusedClient};
use holdfast_node_access::{
    ClientNames, CredentialId, FoundCredential, Policy, Principal, Proof, RefusalCode, Rights,
    SecurityContext, StoredRole, Subject, SubjectUser,
};
use holdfast_node_integration::topic_rules::Sender;
use prost::Message;

/// Credentials by the names of their rows.
pub type Credentials = BTreeMap<String, FoundCredential>;

/// The publisher of a delayed message.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DelayedSender {
    /// Client Identifier. `None`: the message came through the API.
    #[prost(string, optional, tag = "1")]
    pub client_id: Option<String>,
    /// Verified user name.
    #[prost(string, optional, tag = "2")]
    pub user: Option<String>,
    /// Common Name of its certificate.
    #[prost(string, optional, tag = "3")]
    pub common_name: Option<String>,
    /// IP address of its connection.
    #[prost(string, optional, tag = "4")]
    pub address: Option<String>,
    /// `None`: it may publish to every topic, as an operator may.
    #[prost(message, optional, tag = "5")]
    pub permissions: Option<Permissions>,
    /// Id of its API token, if that has topic roles.
    #[prost(string, optional, tag = "6")]
    pub token_id: Option<String>,
}

/// Where the permissions of a publisher come from.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Permissions {
    /// See [`Subject`].
    #[prost(string, tag = "1")]
    subject: String,
    /// Value of `${client_id}`.
    #[prost(string, tag = "2")]
    client_id: String,
    /// Value of `${user}`.
    #[prost(string, optional, tag = "3")]
    user: Option<String>,
    /// Its listener, if that has rules of its own.
    #[prost(string, optional, tag = "4")]
    listener: Option<String>,
    /// Whether it has `roles` and `rules`, and not the permissions of the ACL file.
    #[prost(bool, tag = "5")]
    has_roles: bool,
    #[prost(string, repeated, tag = "6")]
    roles: Vec<String>,
    /// JSON document of the rules that its provider has given it.
    #[prost(string, optional, tag = "7")]
    rules: Option<String>,
    /// The client id of its CONNECT, if `session_id` of its listener has replaced that in the rules.
    #[prost(string, optional, tag = "8")]
    sent_client_id: Option<String>,
}

impl Permissions {
    /// Those of a client while no access is configured.
    pub fn anonymous(client_id: &str) -> Self {
        Self { client_id: client_id.to_owned(), ..Self::default() }
    }

    /// Those of a client, an integration or a token.
    pub fn of(context: &SecurityContext) -> Self {
        let principal = context.principal();
        let (roles, rules) = match &principal.rights {
            Rights::File => (None, None),
            // The credential is read again, and its own rules may be large.
            Rights::Own { roles, .. } if principal.credential().is_some() => (Some(roles), None),
            Rights::Roles(roles) => (Some(roles), None),
            Rights::Own { rules, roles } => (Some(roles), Some(rules.text().to_owned())),
        };
        Self {
            subject: context.subject(),
            client_id: principal.client_id.to_string(),
            sent_client_id: Some(context.sent_client_id())
                .filter(|sent| **sent != principal.client_id)
                .map(ToString::to_string),
            user: principal.user.as_deref().map(str::to_owned),
            listener: context.listener_name().map(str::to_owned),
            has_roles: roles.is_some(),
            roles: roles.iter().flat_map(|roles| roles.iter()).map(ToString::to_string).collect(),
            rules,
        }
    }

    /// The client id with which it has authenticated.
    fn connect_id(&self) -> &str {
        self.sent_client_id.as_deref().unwrap_or(&self.client_id)
    }

    /// The rights as they are now. Unlike a will, a delayed message ends with its user, because it may wait for weeks.
    fn current_rights(&self, policy: &Policy, credentials: &Credentials) -> Option<Rights> {
        if let Some((id, created)) = CredentialId::from_subject(&self.subject) {
            let found = credentials.get(&id.row_name())?;
            let is_valid = found.created == created && found.admits(self.connect_id());
            return is_valid.then(|| Rights::of(&found.credential));
        }
        if matches!(Subject::parse(&self.subject).user, SubjectUser::File { name, .. } if !policy.is_user(name))
        {
            return None;
        }
        let roles = self.roles.iter().map(|role| role.as_str().into()).collect();
        Some(match &self.rules {
            _ if !self.has_roles => Rights::File,
            Some(text) => Rights::Own { rules: StoredRole::from_text(text).into(), roles },
            None => Rights::Roles(roles),
        })
    }
}

/// Access control at the time at which a message is due, or is retried.
pub struct CurrentAccess<'a> {
    /// `None`: no access is configured.
    pub policy: Option<Arc<Policy>>,
    /// Those of the senders.
    pub credentials: &'a Credentials,
    /// Whether the API token with an id exists.
    pub has_token: &'a dyn Fn(&str) -> bool,
    /// Milliseconds since 1970.
    pub date: u64,
}

impl DelayedSender {
    /// The form in which it is stored.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    /// `None`: the bytes are not that form.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        Self::decode(bytes).ok()
    }

    /// The name of the source of its dead letters.
    pub fn name(&self) -> &str {
        self.user.as_deref().or(self.client_id.as_deref()).unwrap_or_default()
    }

    /// Its names for the topic rules.
    pub fn names(&self) -> Sender<'_> {
        Sender {
            client_id: self.client_id.as_deref(),
            user: self.user.as_deref(),
            common_name: self.common_name.as_deref(),
        }
    }

    /// The stored credential by which it has authenticated.
    pub fn credential(&self) -> Option<CredentialId> {
        CredentialId::from_subject(&self.permissions.as_ref()?.subject).map(|(id, _)| id)
    }

    fn ip_address(&self) -> Option<IpAddr> {
        self.address.as_ref()?.parse().ok()
    }

    /// The rules that apply to it now; `None`: it may publish everything.
    ///
    /// # Errors
    /// Why it may publish nothing.
    pub fn context(&self, access: &CurrentAccess<'_>) -> Result<Option<SecurityContext>, &'static str> {
        if self.token_id.as_ref().is_some_and(|id| !(access.has_token)(id)) {
            return Err("its token was removed");
        }
        let (Some(permissions), Some(policy)) = (&self.permissions, &access.policy) else { return Ok(None) };
        let client_id = permissions.client_id.as_str();
        let user = permissions.user.as_deref();
        let address = self.ip_address();
        let is_blocked = |client_id: &str| {
            address.is_some_and(|address| {
                policy.blocks().find(ClientNames { client_id, user, address }, access.date).is_some()
            })
        };
        // On a listener with `session_id`, a block may name either id.
        if is_blocked(permissions.connect_id()) || self.client_id.as_deref().is_some_and(is_blocked) {
            return Err("it is blocked");
        }
        let number_of = |name| policy.listeners().iter().position(|listener| listener.name == name);
        let policy = match permissions.listener.as_deref().map(number_of) {
            Some(Some(listener)) => policy.of_listener(listener),
            // Only a node that has the listener knows its files, so the first check stands, as for a will.
            Some(None) if !permissions.has_roles => return Ok(None),
            _ => policy,
        };
        let is_anonymous =
            !permissions.has_roles && Subject::parse(&permissions.subject).user == SubjectUser::Anonymous;
        if is_anonymous && policy.lacks_anonymous_role() {
            // It was accepted before the first user, and no operator has taken its topic away.
            return Ok(None);
        }
        let principal = Principal {
            user: user.map(Into::into),
            common_name: self.common_name.as_deref().map(Into::into),
            address,
            proof: if is_anonymous { Proof::Nothing } else { Proof::Session },
            rights: permissions
                .current_rights(policy, access.credentials)
                .ok_or("its user was removed or disabled")?,
            ..Principal::anonymous(client_id.into())
        };
        SecurityContext::new(policy, principal).map(Some).map_err(|_| "it may no longer connect")
    }

    /// Tells the operator in the log and among the refusals that a message was dropped. `now` is group time in ms.
    pub(super) fn report_dropped(&self, logins: &Logins, topic: &str, cause: &str, now: u64) {
        let client = RefusedClient {
            client_id: self.client_id.clone().unwrap_or_default(),
            user: self.user.clone(),
            address: self.ip_address().unwrap_or(Ipv4Addr::UNSPECIFIED.into()),
        };
        let reason = format!("{cause}, so its delayed message to {topic} was dropped");
        let cause = RefusalCode::AccessWithdrawn.about("topic", topic);
        logins.report("", client, vec![ProviderReason::failure("roles", cause, reason)], now);
    }
}
