//! The rules as the admin API takes them and the cluster stores them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A rule of which the order counts. Either `allow` or `deny` is there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FirstMatchRule {
    /// What it allows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allow: Vec<Permission>,
    /// What it denies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deny: Vec<Permission>,
    /// Its topics, with placeholders. Without it: all, but of the reserved ones it allows only `$SYS`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// How the topic is compared.
    #[serde(default, skip_serializing_if = "is_default")]
    pub compare: Comparison,
    /// Whether a shared subscription is compared with its `$share/NAME/`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub with_share: bool,
    /// Only with one of these QoS.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub qos: Option<Vec<u8>>,
    /// Only messages with this RETAIN flag.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retain: Option<bool>,
    /// Only for these clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub who: Option<ClientCondition>,
    /// The lowest is tested first. Among equal ones, those of the user come first, then its roles in their order.
    #[serde(default, skip_serializing_if = "is_default")]
    pub position: u32,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl FirstMatchRule {
    /// A rule without conditions.
    pub fn new(allows: bool, permissions: &[Permission], topic: Option<String>) -> Self {
        let (allow, deny) =
            if allows { (permissions.into(), Vec::new()) } else { (Vec::new(), permissions.into()) };
        Self { allow, deny, topic, ..Self::default() }
    }
}

/// What a rule allows or denies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Permission {
    /// CONNECT. It is allowed if no rule matches.
    Connect,
    /// PUBLISH.
    Publish,
    /// SUBSCRIBE, by its filter.
    Subscribe,
    /// The delivery of a message.
    Receive,
    /// The delivery of a message, and a SUBSCRIBE that can bring it.
    Read,
}

/// How the topic of a rule is compared with a topic or filter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Comparison {
    /// It is a Topic Filter that matches all of it.
    #[default]
    Filter,
    /// The same, and a wildcard also stands for a first level with `$`.
    Levels,
    /// As `levels`, and `+` also stands for `#`.
    Words,
    /// It is the same text.
    Exact,
    /// It is a regular expression for the whole text.
    Pattern,
    /// The rule has no topic, and is for all filters with a wildcard.
    Wildcards,
}

/// Clients for which a rule counts. A pattern is a regular expression that is found anywhere in the name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ClientCondition {
    /// By its verified user name.
    User(String),
    /// By a pattern for it.
    UserPattern(String),
    /// By its client id.
    ClientId(String),
    /// By a pattern for it.
    ClientIdPattern(String),
    /// By a pattern for the Common Name of its certificate.
    CommonNamePattern(String),
    /// By its address or network.
    Address(String),
    /// All of these conditions.
    // The description of the API writes such schemas out, so none may contain itself.
    #[schema(value_type = Vec<Object>)]
    All(Vec<ClientCondition>),
    /// One of these conditions.
    #[schema(value_type = Vec<Object>)]
    Any(Vec<ClientCondition>),
}
