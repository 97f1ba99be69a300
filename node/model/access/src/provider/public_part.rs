//! The setting `public` of providers and integrations.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A part of the settings that counts as a secret unless `public` names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PublicPart {
    /// The path of each URL.
    Path,
    /// The query of each URL.
    Query,
    /// Each template of a body.
    Template,
}
