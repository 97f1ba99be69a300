//! The row of an integration in the meta group: its settings, and the commands of operators.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

/// Start of the client ids of integrations. No client may use it.
pub const CLIENT_ID_PREFIX: &str = "$integration/";

/// Client id of the session of an integration. Dead letters that are sent again have it as their topic.
pub fn client_id(name: &str) -> String {
    format!("{CLIENT_ID_PREFIX}{name}")
}

/// The JSON document of the row.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IntegrationRow {
    /// The settings as the operator wrote them, with sealed secrets.
    pub settings: Map<String, Value>,
    /// Whether a file in `integrations.dir` has the settings.
    pub in_file: bool,
    /// Whether it is paused.
    pub paused: bool,
    /// Why Holdfast has paused it. `None` also if that happened below feature level 18.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused_by: Option<PauseCause>,
    /// An earlier version of the row that had the same settings. Holdfast notes it when it pauses the integration, from feature
    /// level 18 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unchanged_since: Option<u64>,
    /// Offset of each partition at which it begins to read, unless it has a cursor there.
    pub starts: Vec<u64>,
    /// End of each partition at its creation. Dead letters before it are of an earlier integration with its name.
    /// Empty if it was created below feature level 9.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub created_at: Vec<u64>,
    /// Commands that its session may not have carried out yet, by the version of the row before each.
    pub commands: BTreeMap<u64, CursorCommand>,
}

/// Why an integration is paused, if no operator has asked for that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PauseCause {
    /// The cluster was restored from a backup, and may be a copy of one that still runs.
    Restore,
    /// Its file in `integrations.dir` is gone, and it has a backlog.
    MissingFile,
}

/// A change of the cursor by an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CursorCommand {
    /// Continue at these offsets, by partition.
    Seek(BTreeMap<u32, u64>),
    /// Finish one message without sending it.
    Skip(MessagePosition),
}

/// Position of a message in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MessagePosition {
    /// Number of the partition.
    pub partition: u32,
    /// Offset in the partition.
    pub offset: u64,
}
