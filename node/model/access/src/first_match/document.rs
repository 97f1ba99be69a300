//! The rules as the admin API takes them and the cluster stores them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// An ordered rule: the first rule that matches decides. It has either `allow` or `deny`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FirstMatchRule {
    /// The actions that the rule allows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allow: Vec<Permission>,
    /// The actions that the rule denies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deny: Vec<Permission>,
    /// The topic, which may contain placeholders. If omitted, the rule matches all topics, but allows no reserved topic except
    /// `$SYS`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// How the topic is compared.
    #[serde(default, skip_serializing_if = "is_default")]
    pub compare: Comparison,
    /// Whether the `$share/NAME/` prefix of a shared subscription is part of the comparison.
    #[serde(default, skip_serializing_if = "is_default")]
    pub with_share: bool,
    /// The rule applies only to these QoS levels.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub qos: Option<Vec<u8>>,
    /// The rule applies only to messages with this RETAIN flag.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retain: Option<bool>,
    /// The rule applies only to these clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub who: Option<ClientCondition>,
    /// Rules are tested from the lowest position up. At equal positions the user's rules come first, then those of each role in
    /// order.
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
    /// The delivery of a message, and a SUBSCRIBE that could lead to that delivery.
    Read,
}

/// How the topic of a rule is compared with a topic or filter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Comparison {
    /// The rule's topic is a topic filter that must cover the whole topic or filter.
    #[default]
    Filter,
    /// Like `filter`, but a wildcard also matches a first level that begins with `$`.
    Levels,
    /// Like `levels`, but `+` also matches `#`.
    Words,
    /// The two strings must be equal.
    Exact,
    /// The rule's topic is a regular expression that must match the whole string.
    Pattern,
    /// The rule has no topic, and applies to every filter that contains a wildcard.
    Wildcards,
}

/// The clients to which a rule applies. A pattern is a regular expression that may match anywhere in the name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ClientCondition {
    /// The verified user name.
    User(String),
    /// A pattern for the verified user name.
    UserPattern(String),
    /// The client id.
    ClientId(String),
    /// A pattern for the client id.
    ClientIdPattern(String),
    /// A pattern for the Common Name of the client certificate.
    CommonNamePattern(String),
    /// The client's IP address or network.
    Address(String),
    /// All of these conditions.
    // The description of the API writes such schemas out, so none may contain itself.
    #[schema(value_type = Vec<Object>)]
    All(Vec<ClientCondition>),
    /// At least one of these conditions.
    #[schema(value_type = Vec<Object>)]
    Any(Vec<ClientCondition>),
}
