//! Who a client is, and what has shown it.

use std::net::IpAddr;
use std::sync::Arc;

use crate::credential::Credential;
use crate::credential::{CredentialId, FoundCredential};
use crate::password::PasswordHash;
use crate::provider::{Identity, Mechanism, Provider, RuleVersion};
use crate::role_document::RoleDocument;
use crate::stored_role::StoredRole;
use crate::template::Names;

/// A client that has authenticated, or is let in without.
#[derive(Clone, Debug)]
pub struct Principal {
    /// User name; `None`: it has none.
    pub user: Option<Box<str>>,
    /// Client Identifier.
    pub client_id: Arc<str>,
    /// Common Name of its verified certificate.
    pub common_name: Option<Box<str>>,
    /// What it has authenticated by. If that is withdrawn, the client is no longer let in.
    pub proof: Proof,
    /// Where its rights come from.
    pub rights: Rights,
    /// Wall time at which it ends, ms since 1970; `None`: it does not.
    pub expires_at: Option<u64>,
    /// Its address, if that is known.
    pub address: Option<IpAddr>,
}

/// What a client has authenticated by.
#[derive(Clone, Debug)]
pub enum Proof {
    /// Its session, which has kept who it was. Only wills are published so.
    Session,
    /// Nothing: it is anonymous.
    Nothing,
    /// Its password, which this hash of the password file has verified.
    FilePassword(Arc<PasswordHash>),
    /// The secret of a stored credential.
    Credential {
        /// The credential.
        id: CredentialId,
        /// The version with which it began.
        created: u64,
        /// When its secret was changed last, ms since 1970.
        secret_changed: u64,
        /// How it has shown the secret.
        by: CredentialProof,
    },
    /// A provider that knows the client itself.
    Provider {
        /// Name of the provider.
        name: Arc<str>,
        /// Its edition at that time.
        edition: u64,
        /// The client, as the provider names it.
        subject: Box<str>,
        /// The certificate rule that has admitted the client.
        rule: Option<RuleVersion>,
    },
    /// Its certificate, on a listener that takes the Common Name for the user name.
    Certificate,
}

/// How a client has shown the secret of a stored credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CredentialProof {
    /// By its password.
    Password,
    /// By SCRAM with this mechanism.
    Scram(Mechanism),
    /// By its name alone: the credential has no password.
    Name,
}

/// Where the rights of a client come from.
#[derive(Clone, Debug)]
pub enum Rights {
    /// The ACL file; without one the client may do everything.
    File,
    /// These roles. One that does not exist gives no rights.
    Roles(Arc<[Box<str>]>),
    /// Rules that its provider has given it, and these roles.
    Own {
        /// The rules.
        rules: Arc<StoredRole>,
        /// Names of the roles.
        roles: Arc<[Box<str>]>,
    },
}

impl Rights {
    /// The rights of a stored credential.
    pub fn of(credential: &Credential) -> Self {
        let roles = credential.roles.clone().into();
        let Some(rules) = &credential.rules else { return Self::Roles(roles) };
        let rules = StoredRole::of_client(rules).unwrap_or_else(|_| StoredRole::from_text("")).into();
        Self::Own { rules, roles }
    }
}

/// Bytes of the rules that a provider gives to one client, at most. They are kept with its will.
const OWN_RULES_BYTES_MAX: usize = 4 * 1024;

impl Principal {
    /// A client without a name.
    pub fn anonymous(client_id: Arc<str>) -> Self {
        Self {
            user: None,
            client_id,
            common_name: None,
            proof: Proof::Nothing,
            rights: Rights::File,
            expires_at: None,
            address: None,
        }
    }

    /// A user of the password file.
    pub fn of_file(user: &str, client_id: Arc<str>, password: Arc<PasswordHash>) -> Self {
        let proof = Proof::FilePassword(password);
        Self { user: Some(user.into()), proof, ..Self::anonymous(client_id) }
    }

    /// A client that has shown the secret of a stored credential. That of a client id says nothing of a user name, so the client
    /// has none, whatever it has sent.
    pub fn of_credential(found: &FoundCredential, client_id: Arc<str>, by: CredentialProof) -> Self {
        let (created, secret_changed) = (found.created, found.credential.secret_changed);
        Self {
            user: found.id.user.clone(),
            proof: Proof::Credential { id: found.id.clone(), created, secret_changed, by },
            rights: Rights::of(&found.credential),
            ..Self::anonymous(client_id)
        }
    }

    /// A client that a provider knows.
    ///
    /// # Errors
    /// A description of the fault, if the rules of the provider for this client cannot be used. The client must be refused.
    pub fn of_provider(provider: &Provider, identity: Identity, client_id: Arc<str>) -> Result<Self, String> {
        let Identity { subject, user, common_name, roles, rules, expires_at, rule } = identity;
        let roles = roles.map(Arc::from);
        let rights = match rules {
            None => Rights::Roles(roles.unwrap_or_else(|| Arc::clone(provider.roles()))),
            Some(rules) => {
                let rules = own_rules(rules).map_err(|fault| format!("unusable rules: {fault}"))?;
                if rules.text().len() > OWN_RULES_BYTES_MAX {
                    return Err(format!("its rules have more than {OWN_RULES_BYTES_MAX} bytes"));
                }
                Rights::Own { rules: Arc::new(rules), roles: roles.unwrap_or_default() }
            }
        };
        let (name, edition) = (Arc::clone(provider.name()), provider.edition());
        let proof = Proof::Provider { name, edition, subject, rule };
        Ok(Self { user, client_id, common_name, proof, rights, expires_at, address: None })
    }

    /// Whether it is let in without authentication.
    pub(crate) fn is_anonymous(&self) -> bool {
        matches!(self.proof, Proof::Nothing) || matches!(self.proof, Proof::Session) && self.user.is_none()
    }

    /// Whether it is a client that has logged in, in any way.
    pub fn has_logged_in(&self) -> bool {
        !matches!(self.proof, Proof::Nothing | Proof::Session)
    }

    /// The names that select the session groups whose changes it must not miss: that of its credential, and its user name,
    /// which may get disabled.
    pub fn credential_group_names(&self) -> impl Iterator<Item = &str> {
        let user = self.user.as_deref().filter(|_| self.has_logged_in());
        self.credential().map(CredentialId::group_name).into_iter().chain(user)
    }

    /// The stored credential by which it has authenticated.
    pub fn credential(&self) -> Option<&CredentialId> {
        match &self.proof {
            Proof::Credential { id, .. } => Some(id),
            _ => None,
        }
    }

    /// The names that rules can contain.
    pub(crate) fn names(&self) -> Names<'_> {
        let (user, common_name) = (self.user.as_deref(), self.common_name.as_deref());
        Names { user, client_id: &self.client_id, common_name }
    }

    /// The lasting name of the client, to which its sessions belong; empty if it is anonymous. A credential that was deleted and
    /// stored again is another one. Names of the password file contain no colon.
    pub fn subject(&self) -> String {
        match &self.proof {
            Proof::Nothing | Proof::Session => String::new(),
            Proof::FilePassword(_) => self.user.as_deref().unwrap_or_default().to_owned(),
            Proof::Credential { id, created, .. } => id.subject(*created),
            // No provider has such a name.
            Proof::Certificate => format!("provider:@listener:{}", self.user.as_deref().unwrap_or_default()),
            Proof::Provider { name, subject, .. } => format!("provider:{name}:{subject}"),
        }
    }
}

/// Prepares the document of a role, or ordered rules.
fn own_rules(rules: serde_json::Value) -> Result<StoredRole, Box<dyn std::error::Error>> {
    if rules.get("ordered").is_some() {
        return Ok(StoredRole::from_text(&rules.to_string()));
    }
    let document: RoleDocument = serde_json::from_value(rules)?;
    if !document.first_match.is_empty() {
        return Err("only stored roles and users can have `first_match`".into());
    }
    if document.rules.iter().any(|rule| rule.topic.starts_with("eq ")) {
        return Err("a topic with `eq` needs a rule with `permission` and `action`".into());
    }
    Ok(StoredRole::of_client(&document.translated()?)?)
}
