//! What becomes of a session when a client with another subject connects with its client id.

use crate::credential::Credential;
use crate::policy::Policy;
use crate::provider::Method;
use crate::stored::ANONYMOUS_ROLE;
use crate::subject::{Subject, SubjectUser};

/// The decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Succession {
    /// Both subjects name the same user, source and mount point.
    Resume,
    /// The owner's listener is unknown here, and the client has its name and mount point. It resumes if it has the same password
    /// file, and no node has that listener.
    ResumeIfRenamed,
    /// The owner cannot come back, so its session ends.
    Replace,
    /// The session stays with its owner, unless [`OwnerRoles`] allow its end. The caller finds out whether a stored credential
    /// still exists.
    Refuse,
}

impl Succession {
    /// Decides by the policy of the node.
    pub fn of(policy: &Policy, owner: Subject<'_>, client: Subject<'_>) -> Self {
        let can_return = match owner.user {
            _ if is_same_user(policy, owner.user, client.user) || is_same_device(policy, owner, client) => {
                if owner.mount_point == client.mount_point {
                    return Self::Resume;
                }
                // Otherwise a role or a listener has got another mount point.
                is_mount_of_listener(policy, owner) && is_mount_of_listener(policy, client)
                    || may_be_another_tenant(policy, owner)
            }
            SubjectUser::Anonymous => policy.allows_anonymous_anywhere(),
            SubjectUser::File { listener: None, name } => policy.is_user(name),
            SubjectUser::File { listener: Some(listener), name } => match policy.listener_named(listener) {
                Some(listener) => listener.users.as_ref().is_some_and(|users| users.contains_key(name)),
                // Only other nodes have the listener, or it was renamed.
                None if client.name() == Some(name) && owner.mount_point == client.mount_point => {
                    return Self::ResumeIfRenamed;
                }
                None => true,
            },
            SubjectUser::Imported(name) if name.is_empty() || client.name() == Some(name) => {
                return Self::Resume;
            }
            SubjectUser::Imported(_) | SubjectUser::Provider(_) | SubjectUser::Credential(_) => true,
        };
        if can_return { Self::Refuse } else { Self::Replace }
    }
}

/// The source of the roles of a session's owner. Their `replaceable_sessions` say who may end the session while it is offline.
#[derive(Clone, Copy, Debug)]
pub enum OwnerRoles<'a> {
    /// The role of anonymous clients.
    Anonymous,
    /// The names that a provider gave at the last CONNECT.
    OfProvider(&'a [String]),
    /// The stored credential as it is now, with its own rules.
    OfCredential(&'a Credential),
}

impl OwnerRoles<'_> {
    /// Whether they name one of the [authenticated roles](crate::SecurityContext::authenticated_roles) of a client.
    pub fn allow_replacement(self, policy: &Policy, client_roles: &[String]) -> bool {
        let names_client =
            |named: &[Box<str>]| named.iter().any(|name| client_roles.iter().any(|role| **role == **name));
        let role_allows = |role: &str| names_client(policy.replaceable_sessions(role));
        match self {
            Self::Anonymous => role_allows(ANONYMOUS_ROLE),
            Self::OfProvider(roles) => roles.iter().any(|role| role_allows(role)),
            Self::OfCredential(Credential { roles, rules, .. }) => {
                roles.iter().any(|role| role_allows(role))
                    || rules.as_ref().is_some_and(|rules| names_client(&rules.replaceable_sessions))
            }
        }
    }
}

fn is_same_user<'a>(policy: &Policy, owner: SubjectUser<'a>, client: SubjectUser<'a>) -> bool {
    let in_file = |user| match user {
        SubjectUser::File { listener, name } => {
            Some((policy.listener_named(listener?)?.rules.password_file.as_ref()?, name))
        }
        _ => None,
    };
    owner == client || in_file(owner).is_some_and(|entry| in_file(client) == Some(entry))
}

/// Whether both are clients of a provider that identifies by the client id. The session may be older than that setting.
fn is_same_device(policy: &Policy, owner: Subject<'_>, client: Subject<'_>) -> bool {
    let provider = policy.providers().iter().find(|provider| Some(&**provider.name()) == client.provider());
    owner.provider() == client.provider()
        && provider.is_some_and(|provider| matches!(provider.method(), Method::Service(service) if service.identifies_by_client_id()))
}

/// Whether a listener gives the user this mount point, or like it none.
fn is_mount_of_listener(policy: &Policy, subject: Subject<'_>) -> bool {
    policy.listeners().iter().any(|listener| {
        let prefix = listener
            .rules
            .mount_point
            .as_ref()
            .map(|mount_point| mount_point.fill(subject.name()))
            .transpose();
        prefix.is_ok_and(|prefix| prefix.as_deref() == subject.mount_point)
    })
}

/// A provider may give two clients the same name and different roles.
fn may_be_another_tenant(policy: &Policy, owner: Subject<'_>) -> bool {
    let mut prefixes =
        policy.mount_points_of_roles().filter_map(|mount_point| mount_point.fill(owner.name()).ok());
    matches!(owner.user, SubjectUser::Provider(_))
        && prefixes.any(|prefix| owner.mount_point == Some(&prefix))
}
