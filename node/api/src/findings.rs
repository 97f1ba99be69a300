//! The health of the cluster as plain values.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::answer::Time;

/// Answer of `/api/v1/health`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Health {
    /// How bad it is.
    pub level: Level,
    /// The most important fact.
    pub sentence: String,
    /// What may still fail.
    pub detail: String,
    /// What needs attention, the worst first.
    pub findings: Vec<Finding>,
    /// Time at which something needed attention last; `None` while something does.
    #[schema(required)]
    pub last_finding: Option<Time>,
}

/// How bad something is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    /// Clients notice it.
    Bad,
    /// It needs somebody.
    Warn,
    /// It is intended.
    Plain,
    /// All is well.
    Good,
}

/// Something that needs attention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Finding {
    /// Name of the kind, for programs.
    #[schema(pattern = "^[a-z_]+$", example = "node_down")]
    pub code: String,
    /// How bad it is.
    pub level: Level,
    /// What it concerns: a node, two nodes such as `1-3`, a partition or a client id.
    pub subject: String,
    /// A sentence.
    pub detail: String,
    /// A sentence about the cause or the remedy. It may be empty.
    #[serde(default)]
    #[schema(required)]
    pub advice: String,
    /// Code of the finding that causes this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
}
