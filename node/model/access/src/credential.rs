//! Credentials: the data by which clients authenticate, as the cluster stores it.

use serde::{Deserialize, Serialize};

use crate::password::PasswordHash;
use crate::refusal_cause::{RefusalCause, RefusalCode};
use crate::role_document::RoleDocument;
use crate::subject::{Subject, SubjectUser};

/// Bytes of the user name or client id of a credential, at most.
const NAME_BYTES_MAX: usize = 1_024;

/// What a credential belongs to: a user, a client id, or a user with one client id. At least one of them is there.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CredentialId {
    /// User name.
    pub user: Option<Box<str>>,
    /// Client Identifier.
    pub client_id: Option<Box<str>>,
}

/// The credential of one client or user, as a JSON document.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Credential {
    /// Hash of the password, in a form of [`crate::PasswordHash`]. `None`: no password is accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// Wall time of the last change that ends connections, ms since 1970: of a secret, of the client ids, or the block.
    #[serde(default)]
    pub secret_changed: u64,
    /// Keys for SCRAM, by mechanism.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scram: Vec<ScramKeys>,
    /// Names of its roles.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<Box<str>>,
    /// Client ids that it may use; empty: any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub client_ids: Vec<Box<str>>,
    /// Whether clients are refused.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disabled: bool,
    /// A note of the operator.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub note: String,
    /// Rules of its own, beside those of its roles.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<Box<RoleDocument>>,
    /// Whether its name alone admits a client.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_password: bool,
    /// Fingerprint of the weak hash that `password` has replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced_hash: Option<String>,
}

/// Keys for one SCRAM mechanism. RFC 5802, section 3. Salt and keys are base64.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScramKeys {
    /// Name of the mechanism, as `SCRAM-SHA-256`.
    pub mechanism: String,
    /// Salt.
    pub salt: String,
    /// Iteration count.
    pub iterations: u32,
    /// StoredKey.
    pub stored_key: String,
    /// ServerKey.
    pub server_key: String,
}

/// A credential that may be that of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundCredential {
    /// What it belongs to.
    pub id: CredentialId,
    /// Its version.
    pub version: u64,
    /// The version with which it began.
    pub created: u64,
    /// The credential.
    pub credential: Credential,
}

impl Credential {
    /// Bytes of the document of one with rules, at most.
    pub const WITH_RULES_BYTES_MAX: usize = 8 * 1024;
}

impl FoundCredential {
    /// Whether a client with this client id may authenticate by it.
    pub fn admits(&self, client_id: &str) -> bool {
        let Credential { disabled, client_ids, .. } = &self.credential;
        !disabled && (client_ids.is_empty() || client_ids.iter().any(|one| **one == *client_id))
    }

    /// Whether it is an earlier credential that has kept its secret: clients of that one may stay.
    pub fn is_successor_of(&self, earlier: &Self) -> bool {
        self.created == earlier.created && self.credential.secret_changed == earlier.credential.secret_changed
    }

    /// The hash of its password, if it has one.
    pub fn password(&self) -> Option<PasswordHash> {
        PasswordHash::parse(self.credential.password.as_deref()?).ok()
    }
}

impl RefusalCode {
    /// This code with a credential as its subject.
    pub fn about_credential(self, id: &CredentialId) -> RefusalCause {
        RefusalCause::from(self).and("user", id.user.as_deref()).and("client_id", id.client_id.as_deref())
    }
}

impl CredentialId {
    /// The credential of a user.
    pub fn of_user(user: &str) -> Self {
        Self { user: Some(user.into()), client_id: None }
    }

    /// The credentials of a client, in the order in which they are tried.
    pub fn candidates(user: Option<&str>, client_id: &str) -> Vec<Self> {
        let client_id: Option<Box<str>> = Some(client_id.into());
        let mut found = Vec::new();
        if let Some(user) = user {
            found.push(Self { user: Some(user.into()), client_id: client_id.clone() });
            found.push(Self::of_user(user));
        }
        found.push(Self { user: None, client_id });
        // Anybody can send long names. They must not fill queries and caches.
        found.retain(Self::is_valid);
        found
    }

    /// Whether it is one of the [`CredentialId::candidates`] of a client.
    pub(crate) fn is_candidate_of(&self, user: Option<&str>, client_id: &str) -> bool {
        self.user.as_deref().is_none_or(|own| Some(own) == user)
            && self.client_id.as_deref().is_none_or(|own| own == client_id)
    }

    /// Whether a credential with these names can be stored.
    pub fn is_valid(&self) -> bool {
        let mut names = self.user.iter().chain(&self.client_id);
        names.all(|name| (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains('\0'))
    }

    /// The name of its row. User names and client ids contain no U+0000.
    pub fn row_name(&self) -> String {
        let part = |part: &Option<Box<str>>| part.as_deref().unwrap_or_default().to_owned();
        format!("{}\0{}", part(&self.user), part(&self.client_id))
    }

    /// From [`CredentialId::row_name`].
    pub fn from_row_name(name: &str) -> Option<Self> {
        let (user, client_id) = name.split_once('\0')?;
        let part = |part: &str| (!part.is_empty()).then(|| part.into());
        let id = Self { user: part(user), client_id: part(client_id) };
        (id.user.is_some() || id.client_id.is_some()).then_some(id)
    }

    /// The name that decides which session group has the credential.
    pub fn group_name(&self) -> &str {
        self.client_id.as_deref().or(self.user.as_deref()).unwrap_or_default()
    }

    /// The lasting name of its clients. `created`: the version with which the credential began.
    pub fn subject(&self, created: u64) -> String {
        format!("credential:{created}:{}", self.row_name())
    }

    /// From [`CredentialId::subject`].
    pub fn from_subject(subject: &str) -> Option<(Self, u64)> {
        let SubjectUser::Credential(rest) = Subject::parse(subject).user else { return None };
        let (created, name) = rest.split_once(':')?;
        Some((Self::from_row_name(name)?, created.parse().ok()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_cannot_be_stored_is_not_looked_up() {
        let long = "a".repeat(NAME_BYTES_MAX + 1);
        assert_eq!(CredentialId::candidates(Some(&long[1..]), "pump").len(), 3);
        assert_eq!(
            CredentialId::candidates(Some(long.as_str()), "pump"),
            CredentialId::candidates(None, "pump")
        );
        assert_eq!(CredentialId::candidates(Some("ann"), &long), [CredentialId::of_user("ann")]);
    }

    #[test]
    fn names_of_rows_and_subjects_come_back() {
        for id in CredentialId::candidates(Some("ann:1"), "pump/7") {
            assert_eq!(CredentialId::from_row_name(&id.row_name()), Some(id.clone()));
            assert_eq!(CredentialId::from_subject(&id.subject(7)), Some((id, 7)));
        }
        assert_eq!(CredentialId::from_row_name("\0"), None);
        assert_eq!(CredentialId::from_subject("ann"), None);
        let order = CredentialId::candidates(Some("u"), "c");
        assert_eq!(order.iter().map(CredentialId::group_name).collect::<Vec<_>>(), ["c", "u", "c"]);
    }

    #[test]
    fn a_credential_stores_only_what_is_set() {
        let credential = Credential { roles: vec!["device".into()], ..Credential::default() };
        let text = serde_json::to_string(&credential).expect("JSON");
        assert_eq!(text, r#"{"secret_changed":0,"roles":["device"]}"#);
        assert_eq!(serde_json::from_str::<Credential>(&text).expect("a credential"), credential);
    }
}
