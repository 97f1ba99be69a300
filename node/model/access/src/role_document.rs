//! A role as the admin API takes it and the cluster stores it.

use holdfast_node_base::limits::ClientLimits;
use holdfast_node_base::topic::is_filter;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::action::ActionsName;
use crate::first_match::FirstMatchRule;
use crate::patterns::PatternFault;
use crate::placeholders::{has_escapes, translate};
use crate::quotas::Quotas;
use crate::role::Rule;

/// Rules of one role.
pub(crate) const RULES_MAX: usize = 10_000;

/// A role, as the admin API takes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Role)]
pub struct RoleDocument {
    /// The rules.
    #[serde(default)]
    pub rules: Vec<RuleDocument>,
    /// Regular expressions for additional allowed topics.
    #[serde(default, skip_serializing_if = "PatternsDocument::is_empty")]
    pub patterns: PatternsDocument,
    /// What happens to a subscription that is only partly allowed.
    #[serde(default)]
    pub partial: Partial,
    /// Rate limits of each client with the role.
    #[serde(default, skip_serializing_if = "ClientLimits::is_empty")]
    pub limits: ClientLimits,
    /// Limits on what clients with this role may store.
    #[serde(default, skip_serializing_if = "Quotas::is_empty")]
    pub quotas: Quotas,
    /// Prefix for all topics of clients with this role. It must end with `/`, and may contain `${user}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mount_point: Option<String>,
    /// Ordered rules: the first that matches decides. Imports create them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub first_match: Vec<FirstMatchRule>,
    /// Whether clients with this role may replay earlier messages of the topics that they may subscribe to.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replay: bool,
    /// With `read`, users with this role may describe all Kafka consumer groups, as lag monitoring tools do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kafka_groups: Option<KafkaGroups>,
    /// With `acknowledge`, a refused message of an MQTT 3.x client with this role is acknowledged and dropped, as in mosquitto and EMQX.
    /// It applies while `access.refused_3x` is `auto`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused_3x: Option<RoleRefused3x>,
    /// Names of roles. An authenticated user with one of them may end an offline session of a user with this role, by connecting with
    /// its client id. The new client gets nothing of that session.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaceable_sessions: Vec<Box<str>>,
}

/// Permission for the consumer groups of other users.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum KafkaGroups {
    /// Their members and offsets can be read.
    Read,
}

/// What a role prefers to the disconnect of an MQTT 3.x client whose message is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RoleRefused3x {
    /// The message is acknowledged and dropped.
    Acknowledge,
}

/// A rule. It has either `allow` or `deny`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Rule)]
pub struct RuleDocument {
    /// The actions that the rule allows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow: Option<ActionsName>,
    /// The actions that the rule denies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deny: Option<ActionsName>,
    /// Topic Filter, which may contain placeholders.
    pub topic: String,
    /// Whether `${$}` and `${%}` in the topic stand for `$` and `%`. The node sets it when the role is saved.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub escapes: bool,
}

/// What happens to a subscription that is only partly allowed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Partial {
    /// The subscription is refused.
    #[default]
    Refuse,
    /// The subscription is granted, and each message is checked.
    Filter,
}

/// Regular expressions for whole topics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PatternsDocument {
    /// Topics that may be published to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub publish: Vec<String>,
    /// Topics and Topic Filters that may be subscribed to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subscribe: Vec<String>,
}

/// Why a role is refused.
#[derive(Debug, thiserror::Error)]
pub enum RoleFault {
    /// A rule allows and denies, or neither.
    #[error("rule {0} needs either `allow` or `deny`")]
    Effect(usize),
    /// A rule has no valid Topic Filter.
    #[error("rule {0}: \"{1}\" is not a valid topic filter")]
    Filter(usize, String),
    /// A rule has an unknown placeholder.
    #[error(
        "rule {0}: {1} is not a known placeholder; use ${{user}}, ${{client_id}} or ${{cn}}, or ${{$}} for a literal $"
    )]
    Placeholder(usize, String),
    /// A quota is too high.
    #[error(
        "quotas.delayed_messages and quotas.retained_messages must be at most {}",
        Quotas::RETAINED_MESSAGES_MAX
    )]
    Quota,
    /// The mount point is invalid.
    #[error("mount_point {0}")]
    MountPoint(&'static str),
    /// There are too many rules.
    #[error("a role may have at most {RULES_MAX} rules")]
    TooMany,
    /// A pattern cannot be used.
    #[error(transparent)]
    Pattern(#[from] PatternFault),
    /// A rule of `first_match` cannot be used.
    #[error("rule {0} of first_match: {1}")]
    FirstMatch(usize, String),
}

impl RoleDocument {
    /// The role as it is saved: with the placeholders of other brokers translated.
    pub fn translated(mut self) -> Result<Self, RoleFault> {
        for (number, rule) in (1..).zip(&mut self.rules) {
            rule.topic = translate(&rule.topic)
                .map_err(|unknown| RoleFault::Placeholder(number, unknown.to_owned()))?;
            rule.escapes = has_escapes(&rule.topic);
        }
        Ok(self)
    }

    pub(crate) fn of_rule(rule: RuleDocument) -> Self {
        Self { rules: vec![rule], ..Self::default() }
    }
}

impl PatternsDocument {
    fn is_empty(&self) -> bool {
        self.publish.is_empty() && self.subscribe.is_empty()
    }
}

impl RuleDocument {
    pub(crate) fn rule(&self, number: usize) -> Result<Rule, RoleFault> {
        let (allows, actions) = match (self.allow, self.deny) {
            (Some(actions), None) => (true, actions),
            (None, Some(actions)) => (false, actions),
            _ => return Err(RoleFault::Effect(number)),
        };
        if !is_filter(&self.topic) {
            return Err(RoleFault::Filter(number, self.topic.clone()));
        }
        Ok(Rule { allows, actions: actions.into(), filter: self.topic.as_str().into() })
    }
}
