//! Why a client is refused: a code, what it is about, and the remedy. Only operators see them.
//!
//! A test checks the table in docs/reference/refusals.md against the codes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Bytes of a name in a subject. No stored name is longer.
const NAME_BYTES_MAX: usize = 1_024;

macro_rules! refusal_codes {
    ($($variant:ident = $name:literal, $remedy:literal;)*) => {
        /// The kind of a refusal.
        // Where several providers have each passed a client on, the code that comes first here explains it best.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
        #[serde(rename_all = "snake_case")]
        #[allow(missing_docs, reason = "the remedy of each says what it is")]
        pub enum RefusalCode {
            $($variant,)*
        }

        impl RefusalCode {
            /// All codes.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The code in the API.
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// What lets the client in. It has no name in it, because a stranger chooses those and an operator pastes commands.
            pub fn remedy(self) -> &'static str {
                match self { $(Self::$variant => $remedy,)* }
            }
        }
    };
}

refusal_codes! {
    Blocked = "blocked", "Remove the block, or wait until it ends.";
    UserDisabled = "user_disabled", "Enable the user. Its password stays as it is.";
    ClientIdNotAllowed = "client_id_not_allowed",
        "Give the device one of the client ids that the user may use, or add its client id to them.";
    TooManyFailures = "too_many_failures",
        "Correct or stop the clients at this address that send wrong passwords, and wait ten seconds.";
    TokenRefused = "token_refused", "Give the device a new token that the provider accepts, or correct the provider.";
    NoCertificateRule = "no_certificate_rule", "Add a certificate rule that matches its Common Name and its client id.";
    WrongPassword = "wrong_password",
        "Correct the password in the device. A new password for the user locks out every device that has the present one.";
    WrongFilePassword = "wrong_file_password",
        "Correct the password in the device, or change it in the password file with `holdfast passwd`.";
    NoSecret = "no_secret", "Set the password that the device has once more, with SCRAM if the device uses that.";
    NodeBusy = "node_busy", "Let the device wait longer and try again. `holdfast status` says what the node is short of.";
    ProviderUnavailable = "provider_unavailable", "Start the server that the provider asks, or correct the provider.";
    ProviderDisabled = "provider_disabled", "Enable the provider.";
    ProviderMissing = "provider_missing", "Add a provider for the way in which the device logs in.";
    ProviderRefused = "provider_refused",
        "Correct the login of the device, or let the provider or the server behind it accept that login.";
    UnknownUser = "unknown_user", "Correct the user name in the device, or create the user.";
    NoCredentials = "no_credentials",
        "Give the device a user name and a password, a token or a certificate, or allow anonymous clients.";
    NoRole = "no_role", "Give the client a role that allows the topic.";
    TopicNotAllowed = "topic_not_allowed", "Correct the topic in the device, or add a rule that allows it to the role.";
    TopicDenied = "topic_denied", "Correct the topic in the device, or narrow the rule that denies it. No rule that allows can override it.";
    AclFile = "acl_file", "Correct the topic in the device, or allow it in the ACL file.";
    ReservedTopic = "reserved_topic", "Let the device publish to another topic. No rule can allow this one.";
    RoleMismatch = "role_mismatch", "Change the roles of the client, or the names with which it connects, so that they fit each other.";
    ReplayNotAllowed = "replay_not_allowed", "Let one of its roles replay.";
    Quota = "quota", "Raise the quota in its role, or let the device use less.";
    TopicRule = "topic_rule", "Correct the message in the device, or change the topic rule.";
    AccessWithdrawn = "access_withdrawn", "Let the client connect and publish again with access that is valid now.";
    ForeignSession = "foreign_session", "Give the device another client id, or remove the session of the other user.";
    AckTimeout = "ack_timeout", "Let the member acknowledge sooner, or raise the deadline in the share policy.";
    KafkaView = "kafka_view", "Name the client among the readers of a view, and let it subscribe to all topic filters of that view.";
    KafkaGroup = "kafka_group", "Give the consumer another group id, or free one with `holdfast group release` or `holdfast group remove`.";
    Setting = "setting", "Let the device keep to the setting that the reason names, or change that setting.";
    WrongListener = "wrong_listener", "Connect the device to a listener of the kind that it speaks.";
    Tls = "tls", "Correct the certificate, the CA or the TLS version that the reason names.";
    Protocol = "protocol", "Correct the device or its library. No setting makes the node accept this.";
}

/// A code, and the names of what it is about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusalCause {
    /// The code.
    pub code: RefusalCode,
    /// Names by their kind, such as `user` or `provider`.
    pub subject: BTreeMap<String, String>,
}

impl From<RefusalCode> for RefusalCause {
    fn from(code: RefusalCode) -> Self {
        Self { code, subject: BTreeMap::new() }
    }
}

impl RefusalCode {
    /// This code with one name as its subject.
    pub fn about(self, kind: &str, name: &str) -> RefusalCause {
        RefusalCause::from(self).and(kind, Some(name))
    }
}

impl RefusalCause {
    /// A refusal by the setting with this key. `listener.*` stands for the listener of the client.
    pub fn setting(key: &str) -> Self {
        RefusalCode::Setting.about("setting", key)
    }

    /// Adds a name to the subject, if there is one.
    #[must_use]
    pub fn and(mut self, kind: &str, name: Option<&str>) -> Self {
        let name = name.map(|name| &name[..name.floor_char_boundary(NAME_BYTES_MAX)]);
        self.subject.extend(name.map(|name| (kind.to_owned(), name.to_owned())));
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_lists_each_code_with_its_remedy() {
        let page = include_str!("../../../../docs/reference/refusals.md");
        for code in RefusalCode::ALL {
            assert_eq!(serde_json::to_value(code).expect("a string"), code.name());
            let row = page.lines().find(|line| line.starts_with(&format!("| `{}` |", code.name())));
            assert!(row.is_some_and(|row| row.contains(code.remedy())), "{code:?}");
        }
    }
}
