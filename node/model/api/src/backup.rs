//! The report by which `holdfast backup` tells the cluster how a backup has ended.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// How a backup has ended.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BackupResult {
    /// Where it was written, for the audit log.
    pub destination: String,
    /// Bytes of the copied data, before compression.
    pub bytes: u64,
    /// The cause of its failure; `null`: it is complete.
    pub error: Option<String>,
}
