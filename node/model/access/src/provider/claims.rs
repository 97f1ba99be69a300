//! Claims of a token: where they are, and which values they must have.

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

use crate::placeholders::translate;
use crate::template::Names;

pub(super) type Claims = Map<String, Value>;

/// Makes the name of the flag by which an issuer says that it has verified a claim.
pub(super) const VERIFIED_ENDING: &str = "_verified";
/// Standard claims that people can often edit themselves (OpenID Connect Core, 5.1 and 5.7): endings of addresses, and whole names.
const ADDRESS_ENDINGS: [&str; 2] = ["email", "phone_number"];
const PERSONAL_NAMES: [&str; 6] =
    ["name", "given_name", "family_name", "middle_name", "nickname", "preferred_username"];

/// Values that a claim must have. Each element of a list is a value, and so is each word of `scope` and `scp`.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RequiredClaim {
    /// Name of the claim. Dots select nested claims, as in `realm_access.roles`.
    pub claim: String,
    /// The claim must have at least one of these values. For a flag such as `email_verified`, `null` stands for a token without it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub any_of: Vec<Value>,
    /// The claim must have all of these values.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub all_of: Vec<Value>,
}

/// The claim that names the roles of a client.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
pub enum RolesClaim {
    /// The name of the claim.
    Named(String),
    /// `true` uses the claim `roles`. `false` takes no roles from the token.
    Switch(bool),
}

/// A claim that holds rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RulesClaim {
    /// Rules as in a role, or in a format of EMQX.
    Acl,
    /// Topic filters to publish to.
    Pub,
    /// Topic filters to subscribe to.
    Sub,
}

impl RulesClaim {
    pub(super) const ALL: [Self; 3] = [Self::Acl, Self::Pub, Self::Sub];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Acl => "acl",
            Self::Pub => "pub",
            Self::Sub => "sub",
        }
    }

    /// Its value in a token. As a string, `sub` is the subject.
    pub(super) fn value(self, claims: &Claims) -> Option<&Value> {
        claims.get(self.name()).filter(|value| self != Self::Sub || !value.is_string())
    }
}

impl RolesClaim {
    /// Reads the setting. `null` is `false`, so that it does not leave an implied claim in force.
    pub(super) fn given<'de, D: Deserializer<'de>>(setting: D) -> Result<Option<Self>, D::Error> {
        Ok(Option::deserialize(setting)?.or(Some(Self::Switch(false))))
    }
}

impl RequiredClaim {
    pub(super) fn is_met(&self, claims: &Claims, names: Names<'_>) -> bool {
        // Some issuers never say whether they have verified an address.
        let may_lack = self.claim.ends_with(VERIFIED_ENDING) && self.any_of.contains(&Value::Null);
        if may_lack && find(claims, &self.claim).is_none_or(Value::is_null) {
            return self.all_of.is_empty();
        }
        let Some(found) = values(claims, &self.claim) else { return false };
        let has = |wanted| found.iter().any(|value| !value.is_null() && *value == fill(wanted, names));
        self.all_of.iter().all(has) && (self.any_of.is_empty() || self.any_of.iter().any(has))
    }
}

/// The claim at a path. Names may have dots themselves, as `https://app.example/roles`.
pub(super) fn find<'a>(claims: &'a Claims, path: &str) -> Option<&'a Value> {
    let below = |(dot, _): (usize, _)| find(claims.get(&path[..dot])?.as_object()?, &path[dot + 1..]);
    claims.get(path).or_else(|| path.match_indices('.').find_map(below))
}

/// Whether a claim holds an e-mail address or a phone number, as `https://app.example/email` does too.
pub(super) fn is_address(path: &str) -> bool {
    ADDRESS_ENDINGS.iter().any(|ending| path.ends_with(ending))
}

/// Whether people may have entered a claim themselves.
pub fn is_self_asserted(path: &str) -> bool {
    is_address(path) || PERSONAL_NAMES.contains(&path)
}

/// What the issuer says about a claim that people may enter themselves: `email_verified` for `email` (OpenID Connect Core, 5.1).
/// `None`: nothing.
pub fn is_claim_verified(claims: &Claims, path: &str) -> Option<bool> {
    let flag = find(claims, &format!("{path}{VERIFIED_ENDING}")).filter(|flag| !flag.is_null())?;
    // Some issuers send a string.
    Some(*flag == true || flag.as_str().is_some_and(|text| text.eq_ignore_ascii_case("true")))
}

pub(super) fn values(claims: &Claims, path: &str) -> Option<Vec<Value>> {
    Some(match find(claims, path)? {
        Value::Array(elements) => elements.clone(),
        // RFC 8693, 4.2.
        Value::String(words) if matches!(path, "scope" | "scp") => {
            words.split(' ').map(Value::from).collect()
        }
        value => vec![value.clone()],
    })
}

/// The stored spelling of a required value that is a placeholder for a name.
pub(super) fn placeholder(value: &Value) -> Option<&'static str> {
    let text = translate(value.as_str().filter(|text| text.starts_with("${"))?).ok()?;
    ["${client_id}", "${user}"].into_iter().find(|known| *known == text)
}

/// A required value with the names of the client.
pub(super) fn fill(value: &Value, names: Names<'_>) -> Value {
    match placeholder(value) {
        Some("${user}") => names.user.into(),
        Some(_) => names.client_id.into(),
        None => value.clone(),
    }
}
