//! Identity and rules of the client of a connection, and all decisions about it.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_node_base::limits::ClientLimits;
use holdfast_node_base::topic::{SHARED_DEAD_LETTERS, is_reserved, is_same, sparkplug};

use crate::acl::Acl;
use crate::action::Action;
use crate::credential::{CredentialId, FoundCredential};
use crate::first_match::Asked;
use crate::mount_point::{MountFault, MountPoint};
use crate::ordered::{OrderedRules, PacketFlags};
use crate::policy::Policy;
use crate::principal::{CredentialProof, Principal, Proof, Rights};
use crate::refusal_cause::{RefusalCause, RefusalCode};
use crate::role::{Role, Rule, Verdict, decide, decide_filter};
use crate::stored::ANONYMOUS_ROLE;
use crate::stored_role::ClientRoles;
use crate::subject;
use crate::template::UnusableName;

/// Decision about a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grant {
    /// The client may receive all messages that match the filter.
    Full,
    /// The client may receive some of them: each message is checked.
    PerMessage,
    /// The subscription is refused.
    Refused,
}

/// Reason why a client may not connect, or must be disconnected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AccessRefusal {
    /// A rule has a name that the client lacks.
    #[error(transparent)]
    UnusableName(#[from] UnusableName),
    /// The user was removed or has another password, or its authentication provider was changed.
    #[error("the user was removed or its password was changed, or its authentication provider was changed")]
    Withdrawn,
    /// It has no usable mount point.
    #[error(transparent)]
    MountPoint(#[from] MountFault),
    /// A rule denies `connect`.
    #[error("a rule of its roles denies `connect`")]
    Denied,
}

impl AccessRefusal {
    /// Its code for operators.
    pub fn code(self) -> RefusalCode {
        match self {
            Self::Withdrawn => RefusalCode::AccessWithdrawn,
            Self::UnusableName(_) | Self::MountPoint(_) | Self::Denied => RefusalCode::RoleMismatch,
        }
    }
}

/// Proof that a client may receive a message. Only this module creates it, so that no delivery can skip the check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuthorizedDelivery(());

/// Identity and rules of the client of a connection.
#[derive(Debug)]
pub struct SecurityContext {
    principal: Principal,
    policy: Arc<Policy>,
    rules: ClientRules,
    last_publish: LastPublish,
    /// It stays the same as long as the connection.
    mount_point: Option<Box<str>>,
    /// The client id of the CONNECT, if the listener has `session_id`.
    sent_client_id: Option<Arc<str>>,
}

/// The rules of one client.
#[derive(Debug)]
enum ClientRules {
    /// It may do everything.
    None,
    /// Those of the ACL file.
    File {
        /// Rules of its user.
        own: Arc<Role>,
        /// Rules with placeholders, filled in for this client.
        filled: Box<[Rule]>,
    },
    /// Those of roles.
    Roles(ClientRoles),
}

/// The last decision about a publish: most clients publish to one topic many times.
#[derive(Debug, Default)]
struct LastPublish {
    topic: String,
    allowed: bool,
}

/// Decides whether a client may receive a message to this topic. `context` is `None` if no access control is
/// configured.
#[inline]
pub fn authorize(context: Option<&SecurityContext>, topic: &str) -> Option<AuthorizedDelivery> {
    context.is_none_or(|context| context.may_receive(topic)).then_some(AuthorizedDelivery(()))
}

impl SecurityContext {
    /// Creates the context of a client that has authenticated.
    ///
    /// # Errors
    /// [`AccessRefusal`]: the client must be refused.
    pub fn new(policy: &Arc<Policy>, principal: Principal) -> Result<Self, AccessRefusal> {
        let mut context = Self {
            principal,
            policy: Arc::clone(policy),
            rules: ClientRules::None,
            last_publish: LastPublish::default(),
            mount_point: None,
            sent_client_id: None,
        };
        context.rules = context.find_rules()?;
        context.mount_point = context.find_mount_point()?;
        Ok(context)
    }

    /// Keeps the client id of the CONNECT, where the listener has replaced it.
    #[must_use]
    pub fn with_sent_client_id(self, sent_client_id: Option<Arc<str>>) -> Self {
        Self { sent_client_id, ..self }
    }

    /// The client id with which the client has authenticated.
    pub fn sent_client_id(&self) -> &Arc<str> {
        self.sent_client_id.as_ref().unwrap_or(&self.principal.client_id)
    }

    /// Applies a new policy to all later decisions.
    ///
    /// # Errors
    /// [`AccessRefusal`] if the client may not stay connected. The caller closes the connection at once.
    pub fn update(&mut self, policy: &Arc<Policy>) -> Result<(), AccessRefusal> {
        if Arc::ptr_eq(&self.policy, policy) {
            return Ok(());
        }
        self.policy = Arc::clone(policy);
        self.reload_rules()
    }

    /// Follows a changed credential. If the client has authenticated by it, its roles count from now on. A disabled one ends all
    /// clients with its names, whoever has admitted them.
    ///
    /// # Errors
    /// [`AccessRefusal`]: it was deleted or disabled, or has another secret. The caller closes the connection at once.
    pub fn follow_credential(
        &mut self,
        changed: &CredentialId,
        now: Option<&FoundCredential>,
    ) -> Result<(), AccessRefusal> {
        let has_its_names = self.principal.has_logged_in()
            && changed.is_candidate_of(self.principal.user.as_deref(), self.sent_client_id());
        if has_its_names && now.is_some_and(|now| now.credential.disabled) {
            return Err(AccessRefusal::Withdrawn);
        }
        let Proof::Credential { id, created, secret_changed, .. } = &self.principal.proof else {
            return Ok(());
        };
        if id != changed {
            return Ok(());
        }
        let is_valid = |now: &&FoundCredential| {
            now.created == *created
                && now.credential.secret_changed == *secret_changed
                && now.admits(self.sent_client_id())
        };
        let now = now.filter(is_valid).ok_or(AccessRefusal::Withdrawn)?;
        self.principal.rights = Rights::of(&now.credential);
        self.reload_rules()
    }

    fn reload_rules(&mut self) -> Result<(), AccessRefusal> {
        self.last_publish = LastPublish::default();
        self.rules = self.find_rules()?;
        if self.find_mount_point()? == self.mount_point { Ok(()) } else { Err(MountFault::Changed.into()) }
    }

    fn find_mount_point(&self) -> Result<Option<Box<str>>, MountFault> {
        let of_listener = self.policy.listener().and_then(|listener| listener.rules.mount_point.as_ref());
        let roles = if let ClientRules::Roles(roles) = &self.rules { Some(roles) } else { None };
        // Rules or roles in a token replace the roles of its provider, but must not lead out of their mount point.
        let provider =
            if let Proof::Provider { name, .. } = &self.principal.proof { Some(name) } else { None };
        let of_provider = provider.into_iter().flat_map(|name| self.policy.mount_points_of_provider(name));
        MountPoint::agreed(
            roles.into_iter().flat_map(ClientRoles::mount_points).chain(of_listener).chain(of_provider),
            self.principal.user.as_deref(),
        )
    }

    /// The prefix of all topics of the client. Decisions take topics with it, and allow no others.
    #[inline]
    pub fn mount_point(&self) -> Option<&str> {
        self.mount_point.as_deref()
    }

    /// The name of the client's listener, if that has rules of its own.
    pub fn listener_name(&self) -> Option<&str> {
        self.policy.listener().map(|listener| listener.name.as_str())
    }

    fn is_outside_mount_point(&self, topic: &str) -> bool {
        self.mount_point().is_some_and(|prefix| {
            topic.strip_prefix(prefix).is_none_or(|rest| rest.is_empty() || is_reserved(rest))
        })
    }

    /// The owner of the client's session: see [`crate::Subject`].
    pub fn subject(&self) -> String {
        let user = match (&self.principal.proof, self.policy.listener()) {
            (Proof::Nothing, _) if self.policy.has_listener_rules() => subject::ANONYMOUS.to_owned(),
            (Proof::FilePassword(_), Some(listener)) if listener.users.is_some() => {
                subject::of_listener_file(&listener.name, &self.principal.subject())
            }
            _ => self.principal.subject(),
        };
        match self.mount_point() {
            Some(prefix) => subject::mounted(prefix, &user),
            None => user,
        }
    }

    /// Whether a topic or filter that is allowed stays so with these flags. Only ordered rules look at them.
    #[inline]
    pub fn allows_flags(&self, action: Action, topic: &str, flags: PacketFlags) -> bool {
        self.ordered_rules().is_none_or(|rules| rules.allow_with(action, topic, flags))
            && match &self.rules {
                ClientRules::Roles(roles) if action == Action::Publish && roles.first_match.has_flags() => {
                    roles.decide(action, Asked { topic, share: None, flags: Some(flags) }) == Verdict::Allowed
                }
                _ => true,
            }
    }

    /// Decides about a new message.
    pub fn allows_message(&self, topic: &str, flags: PacketFlags) -> bool {
        self.decide(Action::Publish, topic) && self.allows_flags(Action::Publish, topic, flags)
    }

    /// The same for a client, which often repeats its topic.
    #[inline]
    pub fn allows_message_cached(&mut self, topic: &str, flags: PacketFlags) -> bool {
        self.may_publish(topic) && self.allows_flags(Action::Publish, topic, flags)
    }

    /// Whether it has rules of which the first match decides.
    pub fn has_first_match(&self) -> bool {
        matches!(&self.rules, ClientRules::Roles(roles) if !roles.first_match.is_empty())
    }

    #[inline]
    fn ordered_rules(&self) -> Option<&OrderedRules> {
        if let Rights::Own { rules, .. } = &self.principal.rights { rules.ordered.as_ref() } else { None }
    }

    /// Whether its rules are those of an ACL file.
    pub fn follows_acl_file(&self) -> bool {
        matches!(self.rules, ClientRules::File { .. })
    }

    fn find_rules(&self) -> Result<ClientRules, AccessRefusal> {
        let (principal, policy) = (&self.principal, &self.policy);
        let in_file = principal.user.as_ref().and_then(|user| policy.password_of(user));
        let is_valid = match &principal.proof {
            Proof::Nothing => policy.allows_anonymous(),
            Proof::FilePassword(verified) => in_file == Some(verified),
            // The file overrides what is stored under the same name.
            Proof::Credential { id, by, .. } => in_file.is_none() && policy.accepts_credential(id, *by),
            Proof::Provider { name, edition, rule, .. } => {
                policy.accepts_provider(name, *edition, rule.as_ref())
            }
            Proof::Certificate => policy.has_certificate_users(),
            Proof::Session => true,
        };
        if !is_valid {
            return Err(AccessRefusal::Withdrawn);
        }
        let rules = match &principal.rights {
            Rights::Roles(roles) => ClientRules::Roles(policy.roles(roles, None, principal)?),
            Rights::Own { rules, roles } => {
                ClientRules::Roles(policy.roles(roles, Some(rules), principal)?)
            }
            Rights::File => self.file_rules()?,
        };
        match rules {
            ClientRules::Roles(roles) if roles.first_match.denies_connect() => Err(AccessRefusal::Denied),
            rules => Ok(rules),
        }
    }

    fn file_rules(&self) -> Result<ClientRules, AccessRefusal> {
        if self.principal.is_anonymous()
            && let Some(roles) = self.policy.anonymous_role(&self.principal)
        {
            return Ok(ClientRules::Roles(roles?));
        }
        let Some(acl) = self.policy.acl() else { return Ok(ClientRules::None) };
        let own = acl.own_role(self.principal.user.as_deref());
        Ok(ClientRules::File { own, filled: acl.fill(self.principal.names()) })
    }

    /// The rate limits that the roles of the client set.
    pub fn limits(&self) -> ClientLimits {
        match &self.rules {
            ClientRules::Roles(roles) => roles.limits(),
            ClientRules::None | ClientRules::File { .. } => ClientLimits::default(),
        }
    }

    /// The quotas of its roles.
    pub fn quotas(&self) -> crate::quotas::Quotas {
        match &self.rules {
            ClientRules::Roles(roles) => roles.quotas(),
            ClientRules::None | ClientRules::File { .. } => Default::default(),
        }
    }

    /// Whether the client may ask for messages from before its subscription. They may have been meant for an earlier owner of its name.
    pub fn may_replay(&self) -> bool {
        match &self.rules {
            ClientRules::Roles(roles) => roles.allow_replay(),
            ClientRules::None | ClientRules::File { .. } => {
                self.policy.allows_replay_without_role(self.principal.user.as_deref())
            }
        }
    }

    /// What a client lacks that may not replay, for operators.
    pub fn replay_refusal(&self) -> (RefusalCause, String) {
        let listener = self.policy.listener();
        let has_own_list =
            listener.is_some_and(|own| own.has_own_users() || own.rules.replay_users.is_some());
        if matches!(self.rules, ClientRules::Roles(_)) {
            let reason = r#"a replay (holdfast-from) needs `"replay": true` in one of its roles"#;
            return (self.about_its_role(RefusalCode::ReplayNotAllowed), reason.to_owned());
        }
        let key = if has_own_list { "listener.*.replay_users" } else { "access.replay_users" };
        (
            RefusalCause::setting(key),
            format!(r#"a replay (holdfast-from) needs its user name, or "*", in {key}"#),
        )
    }

    /// A cause whose remedy is a change of a role. It names the first role of the client, if it has one.
    pub fn about_its_role(&self, code: RefusalCode) -> RefusalCause {
        RefusalCause::from(code).and("role", self.role_names().next())
    }

    /// The names of its roles that exist.
    fn role_names(&self) -> impl Iterator<Item = &str> {
        let (named, anonymous) = match &self.principal.rights {
            Rights::Roles(names) | Rights::Own { roles: names, .. } => (&names[..], None),
            Rights::File => (&[][..], Some(ANONYMOUS_ROLE)),
        };
        named.iter().map(|name| &**name).chain(anonymous).filter(|name| self.policy.has_role(name))
    }

    /// The cause that goes with [`SecurityContext::publish_refusal`].
    pub fn publish_cause(&self, topic: &str) -> RefusalCause {
        let denies = |roles: &ClientRoles| roles.decide(Action::Publish, topic) == Verdict::Denied;
        let cause = match (&self.rules, &self.principal.rights) {
            _ if is_reserved(topic) || self.is_outside_mount_point(topic) => {
                RefusalCode::ReservedTopic.into()
            }
            (ClientRules::Roles(roles), _) if denies(roles) => {
                let alone = |name: &str| self.policy.roles(&[name.into()], None, &self.principal);
                let denying = self.role_names().find(|name| alone(name).is_ok_and(|role| denies(&role)));
                RefusalCause::from(RefusalCode::TopicDenied).and("role", denying)
            }
            (ClientRules::Roles(_), _) if self.role_names().next().is_some() => {
                self.about_its_role(RefusalCode::TopicNotAllowed)
            }
            (ClientRules::Roles(_), Rights::File) => RefusalCode::NoRole.about("role", ANONYMOUS_ROLE),
            (ClientRules::Roles(_), _) => match &self.principal.proof {
                Proof::Credential { id, .. } => RefusalCode::NoRole.about_credential(id),
                Proof::Provider { name, .. } => RefusalCode::NoRole.about("provider", name),
                _ => RefusalCode::NoRole.into(),
            },
            _ if self.policy.listener().is_some_and(|listener| listener.acl.is_some()) => {
                RefusalCode::AclFile.about("setting", "listener.*.acl_file")
            }
            _ => RefusalCode::AclFile.about("setting", "access.acl_file"),
        };
        cause.and("topic", Some(topic))
    }

    /// Whether the client may describe the consumer groups of others.
    pub fn reads_kafka_groups(&self) -> bool {
        matches!(&self.rules, ClientRules::Roles(roles) if roles.reads_kafka_groups())
    }

    /// Whether one of its roles has `refused_3x = "acknowledge"`.
    pub fn acknowledges_refused_3x(&self) -> bool {
        matches!(&self.rules, ClientRules::Roles(roles) if roles.acknowledges_refused_3x())
    }

    /// Whether the client has a role that exists.
    pub fn has_role(&self, name: &str) -> bool {
        self.policy.has_role(name)
            && match &self.principal.rights {
                Rights::Roles(roles) | Rights::Own { roles, .. } => roles.iter().any(|role| **role == *name),
                Rights::File => name == ANONYMOUS_ROLE && matches!(self.rules, ClientRules::Roles(_)),
            }
    }

    /// The roles of an authenticated client, as far as they exist. A client that has shown no secret has none.
    pub fn authenticated_roles(&self) -> Vec<String> {
        let is_authenticated = match self.principal.proof {
            Proof::Nothing | Proof::Session => false,
            Proof::Credential { by, .. } => by != CredentialProof::Name,
            Proof::FilePassword(_) | Proof::Provider { .. } | Proof::Certificate => true,
        };
        match &self.principal.rights {
            Rights::Roles(roles) | Rights::Own { roles, .. } if is_authenticated => {
                // A token may list hundreds of groups that mean nothing here, or repeat one, and a session stores the result.
                let known: BTreeSet<_> = roles.iter().filter(|role| self.policy.has_role(role)).collect();
                known.into_iter().map(ToString::to_string).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Who the client is.
    pub fn principal(&self) -> &Principal {
        &self.principal
    }

    /// Decides whether the client may publish to a topic.
    #[inline]
    pub fn may_publish(&mut self, topic: &str) -> bool {
        if !is_same(&self.last_publish.topic, topic) {
            self.decide_publish(topic);
        }
        self.last_publish.allowed
    }

    /// The topic of the last publish under the present rules, if that was allowed.
    pub fn last_allowed_topic(&self) -> Option<&str> {
        self.last_publish.allowed.then_some(self.last_publish.topic.as_str())
    }

    #[cold]
    fn decide_publish(&mut self, topic: &str) {
        let allowed = self.decide(Action::Publish, topic);
        let last = &mut self.last_publish;
        last.topic.clear();
        last.topic.push_str(topic);
        last.allowed = allowed;
    }

    /// The rule that keeps it from publishing to a topic, for operators.
    pub fn publish_refusal(&self, topic: &str) -> String {
        let source = match (&self.rules, &self.principal.rights) {
            _ if is_reserved(topic) || self.is_outside_mount_point(topic) => {
                return "the topic is reserved".to_owned();
            }
            (ClientRules::Roles(_), Rights::Roles(names)) if names.is_empty() => {
                return "it has no role".to_owned();
            }
            (ClientRules::Roles(_), Rights::Roles(names)) => format!("the role {}", names.join(" or ")),
            (ClientRules::Roles(_), Rights::File) if self.policy.lacks_anonymous_role() => {
                return "there is no role anonymous; `holdfast role set anonymous --allow FILTER` creates it"
                    .to_owned();
            }
            (ClientRules::Roles(_), Rights::File) => "the role anonymous".to_owned(),
            (ClientRules::Roles(_), _) => "the client or its roles".to_owned(),
            _ => "access.acl_file".to_owned(),
        };
        let denying = match &self.rules {
            ClientRules::Roles(roles)
                if roles.decide(Action::Publish, topic) != Verdict::NoRule
                    && roles.denying(topic).is_none() =>
            {
                return format!("an ordered rule of {source} denies it");
            }
            ClientRules::Roles(roles) => roles.denying(topic),
            ClientRules::File { own, filled } => {
                own.denying(filled, topic).or_else(|| self.policy.acl()?.everybody.denying(&[], topic))
            }
            ClientRules::None => None,
        };
        denying.map_or_else(
            || format!("no rule of {source} allows it"),
            |filter| format!("the rule `deny {filter}` of {source}"),
        )
    }

    fn may_receive(&self, topic: &str) -> bool {
        self.decide(Action::Subscribe, topic)
    }

    /// Decides about one topic. A birth certificate, or a dead letter of a shared subscription, also needs the right to its original topic.
    pub fn decide(&self, action: Action, topic: &str) -> bool {
        let verdict = match (&self.rules, self.policy.acl()) {
            _ if self.is_outside_mount_point(topic) => return false,
            (ClientRules::None, _) => return true,
            (ClientRules::Roles(roles), _) => roles.decide(action, topic),
            (ClientRules::File { .. }, None) => Verdict::NoRule,
            (ClientRules::File { own, filled }, Some(acl)) => match own.decide(action, topic) {
                Verdict::NoRule => acl.everybody.decide(action, topic).max(decide(filled, action, topic)),
                own => own,
            },
        };
        verdict == Verdict::Allowed
            && topic
                .strip_prefix(sparkplug::CERTIFICATES)
                .is_none_or(|birth| sparkplug::is_birth(birth) && self.decide(action, birth))
            && original_of_dead_letter(topic).is_none_or(|original| {
                !original.starts_with(SHARED_DEAD_LETTERS) && self.decide(action, original)
            })
    }

    /// Decides about a subscription. `filter` is without Share Name. The members of a shared subscription receive each
    /// message only once among them. A client that may receive only some of the messages is refused as a member: the
    /// others would be lost.
    pub fn may_subscribe(&self, filter: &str, shared: bool) -> Grant {
        self.decide_filter(Asked { topic: filter, share: shared.then_some(filter), flags: None })
    }

    /// Decides about a filter of a SUBSCRIBE. `share` is the filter with `$share/NAME/`, if it is shared.
    pub fn allows_subscription(&self, filter: &str, share: Option<&str>, qos: u8) -> bool {
        let flags = PacketFlags { qos, retain: false };
        self.decide_filter(Asked { topic: filter, share, flags: Some(flags) }) != Grant::Refused
            && self.allows_flags(Action::Subscribe, filter, flags)
    }

    fn decide_filter(&self, asked: Asked<'_>) -> Grant {
        let (filter, shared, grant) = (asked.topic, asked.share.is_some(), self.grant(asked));
        let originals = match grant {
            Grant::Refused => return grant,
            _ if filter.starts_with(sparkplug::ROOT) => {
                [sparkplug::NAMESPACE, filter.splitn(4, '/').nth(3).unwrap_or("#")].concat()
            }
            // A wildcard for the original topic also matches those with `$`, so each message is decided.
            _ if filter.starts_with(SHARED_DEAD_LETTERS) && !shared => return Grant::PerMessage,
            _ if filter.starts_with(SHARED_DEAD_LETTERS) => {
                original_of_dead_letter(filter).unwrap_or("#").to_owned()
            }
            _ => return grant,
        };
        match self.grant(Asked { topic: &originals, ..asked }) {
            Grant::Full => grant,
            other if shared => other,
            _ => Grant::PerMessage,
        }
    }

    fn grant(&self, asked: Asked<'_>) -> Grant {
        let (filter, shared) = (asked.topic, asked.share.is_some());
        match (&self.rules, self.policy.acl()) {
            _ if self.is_outside_mount_point(filter) => Grant::Refused,
            (ClientRules::None, _) => Grant::Full,
            (ClientRules::Roles(roles), _) => by_roles(roles, asked),
            (ClientRules::File { .. }, None) => Grant::Refused,
            (ClientRules::File { own, filled }, Some(acl)) => {
                let grant_parts = self.policy.behavior().grant_parts;
                by_file(acl, (own, filled), grant_parts, (filter, shared))
            }
        }
    }
}

/// Decides about a subscription by roles.
fn by_roles(roles: &ClientRoles, asked: Asked<'_>) -> Grant {
    let (filter, shared, verdict) = (asked.topic, asked.share.is_some(), roles.decide_filter(asked));
    if verdict.denied || !verdict.partly_allowed {
        Grant::Refused
    } else if verdict.allowed && !verdict.partly_denied {
        Grant::Full
    } else if !shared && (verdict.allowed || verdict.by_pattern || roles.grants_parts())
        || shared && !verdict.partly_denied && roles.patterns_cover(filter)
    {
        Grant::PerMessage
    } else {
        Grant::Refused
    }
}

/// Decides about a subscription by an ACL file. `client`: the rules of its user, and those that were filled in for it.
fn by_file(acl: &Acl, client: (&Role, &[Rule]), grant_parts: bool, (filter, shared): (&str, bool)) -> Grant {
    let own = client.0.decide_filter(filter);
    let all = acl.everybody.decide_filter(filter).and(decide_filter(client.1, filter));
    let some = own.partly_allowed || all.partly_allowed && !all.denied;
    let covered = own.allowed || all.allowed && !all.denied;
    if own.denied || !some {
        Grant::Refused
    } else if !own.partly_denied && (own.allowed || all.allowed && !all.partly_denied) {
        Grant::Full
    } else if !shared && (covered || grant_parts) {
        Grant::PerMessage
    } else {
        Grant::Refused
    }
}

/// The part of a topic or filter behind `$dead_letter_shared/NAME/`.
fn original_of_dead_letter(topic: &str) -> Option<&str> {
    Some(topic.strip_prefix(SHARED_DEAD_LETTERS)?.split_once('/')?.1)
}
