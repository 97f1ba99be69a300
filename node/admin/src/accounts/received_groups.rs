//! What a provider has sent about the groups of a person, to explain a refused login.

use serde_json::Value;

/// Characters of a claim in the log. Entra ID's 200 groups fit.
const LOGGED_MAX: usize = 8_192;

pub(super) enum ReceivedGroups {
    /// The claim as JSON.
    Listed(String),
    /// The token only refers to them, as Entra ID's does above 200 groups. OpenID Connect Core, 5.6.2.
    Overage,
    Missing,
}

impl ReceivedGroups {
    /// `groups` is the value of the claim `name`, from the ID token or the user info.
    pub(super) fn new(name: &str, groups: &Value, id_token: &Value) -> Self {
        let is_elsewhere = id_token["_claim_names"].get(name).is_some()
            || name == "groups" && id_token.get("hasgroups").is_some();
        match groups {
            Value::Null if is_elsewhere => Self::Overage,
            Value::Null => Self::Missing,
            _ => Self::Listed(groups.to_string().chars().take(LOGGED_MAX).collect()),
        }
    }

    /// The end of a sentence for the log and for the person. `name` is that of the claim.
    pub(super) fn describe(&self, name: &str) -> String {
        match self {
            Self::Listed(groups) => format!("the claim `{name}` has {groups}"),
            Self::Overage => format!(
                "the provider left out the claim `{name}` because there are too many groups (overage); \
                 let it send only the groups that are assigned to this application, or app roles"
            ),
            Self::Missing => format!("the provider sent no claim `{name}` (oidc.groups_claim)"),
        }
    }
}
