//! The table `sasl` of a Kafka target.

use holdfast_node_access::Mechanism;
use serde::Deserialize;

use crate::connection::secret::SecretName;
use crate::failure::InvalidSetting;

/// The table `sasl`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SaslSettings {
    mechanism: String,
    user: String,
    password_file: SecretName,
}

/// The checked settings of a login.
pub struct SaslLogin {
    /// `None`: PLAIN.
    pub scram: Option<Mechanism>,
    /// The user name.
    pub user: String,
    /// The secret with the password.
    pub password: SecretName,
}

impl SaslLogin {
    pub(super) fn new(settings: &SaslSettings, has_tls: bool) -> Result<Self, InvalidSetting> {
        let invalid = |reason| InvalidSetting::new("sasl.mechanism", reason);
        let scram = match settings.mechanism.as_str() {
            "PLAIN" if has_tls => None,
            "PLAIN" => return Err(invalid("PLAIN sends the password in plain text, so it needs `tls`")),
            name => Some(
                Mechanism::named(name)
                    .ok_or_else(|| invalid("expected PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512"))?,
            ),
        };
        if settings.user.is_empty() || settings.user.contains(char::is_control) {
            return Err(InvalidSetting::new("sasl.user", "it is empty or has a control character"));
        }
        Ok(Self { scram, user: settings.user.clone(), password: settings.password_file.clone() })
    }
}
