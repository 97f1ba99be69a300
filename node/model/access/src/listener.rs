//! Who may connect to a listener, where that differs from the rest of the node.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

use foldhash::fast::RandomState;

use crate::acl::Acl;
use crate::mount_point::MountPoint;
use crate::password::PasswordHash;
use crate::session_id::SessionIdTemplate;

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

/// Name of the node's password file among the providers.
pub const PASSWORD_FILE: &str = "file";

/// The settings of a listener about access. For each that is `None`, that of the node counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListenerRules {
    /// Names of the providers that are asked, in this order.
    pub providers: Option<Vec<String>>,
    /// Clients without authentication.
    pub anonymous: Option<AnonymousClients>,
    /// Its users. It is never the file of the node.
    pub password_file: Option<PathBuf>,
    /// Its rules for topics.
    pub acl_file: Option<PathBuf>,
    /// Its clients without roles that may replay.
    pub replay_users: Option<Vec<String>>,
    /// Prefix of the topics of its clients.
    pub mount_point: Option<MountPoint>,
    /// How the sessions of its clients are named; `None`: by their client ids.
    pub session_id: Option<SessionIdTemplate>,
    /// Whether the Common Name of a client's certificate is its user name, and no password is asked.
    pub user_from_certificate: bool,
}

impl ListenerRules {
    /// Whether the listener has no rules of its own.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A listener with the content of its files.
#[derive(Debug)]
pub struct ListenerAccess {
    /// Its name.
    pub name: String,
    /// Its settings.
    pub rules: ListenerRules,
    /// Content of its password file.
    pub users: Option<Users>,
    /// Content of its ACL file.
    pub acl: Option<Acl>,
}

impl ListenerAccess {
    /// Whether its users come from a password file of its own, or from certificates.
    pub(crate) fn has_own_users(&self) -> bool {
        self.users.is_some() || self.rules.user_from_certificate
    }
}
