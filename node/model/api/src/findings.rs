//! The health of the cluster as plain values.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::answer::Time;

/// Response of `/api/v1/health`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Health {
    /// Overall severity.
    pub level: Level,
    /// A one-sentence summary.
    pub sentence: String,
    /// Which further failures the cluster can tolerate.
    pub detail: String,
    /// What needs attention, the worst first.
    pub findings: Vec<Finding>,
    /// The last time that something needed attention; `null` while something still does.
    #[schema(required)]
    pub last_finding: Option<Time>,
    /// The kinds of findings that an operator has accepted. They are left out of `findings`.
    #[serde(default)]
    #[schema(required)]
    pub muted: Vec<Mute>,
}

/// A kind of finding that an operator has accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Mute {
    /// Its code.
    pub code: String,
    /// The end of the mute.
    pub until: Time,
    /// The findings that it hides now.
    pub findings: Vec<Finding>,
}

/// Severity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    /// Clients are affected.
    Bad,
    /// An operator should act.
    Warn,
    /// The state is intended.
    Plain,
    /// Healthy.
    Good,
}

/// Something that needs attention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Finding {
    /// Machine-readable name of the kind of finding.
    #[schema(pattern = "^[a-z_]+$", example = "node_down")]
    pub code: String,
    /// Severity of the finding.
    pub level: Level,
    /// What the finding is about: a node, two nodes such as `1-3`, a partition or a client id.
    pub subject: String,
    /// A description in one sentence.
    pub detail: String,
    /// A sentence about the cause or the remedy. It may be empty.
    #[serde(default)]
    #[schema(required)]
    pub advice: String,
    /// Code of the finding that causes this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// The consumers whose removal ends the finding, and gives up their backlogs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub consumers: Vec<Consumer>,
}

/// Something that keeps messages on disk until it has read them, or is removed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[schema(as = FindingConsumer)]
pub struct Consumer {
    /// What it is.
    pub kind: ConsumerKind,
    /// The client id, or the name of the integration or group.
    pub name: String,
}

/// The kind of a consumer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ConsumerKind {
    /// A durable session.
    Session,
    /// An integration.
    Integration,
    /// A Kafka consumer group.
    ConsumerGroup,
}
