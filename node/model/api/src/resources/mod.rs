//! The resources that administrators store, as `holdfast export` and `holdfast apply` exchange them with a node.

pub mod secrets;
mod kind;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

pub use kind::ResourceKind;

/// The fields of a resource, as its own route takes them.
pub type Document = Map<String, Value>;

/// One resource.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Resource {
    /// Its kind.
    pub kind: ResourceKind,
    /// Its name. That of a block is `KIND/VALUE`, and that of the limits is empty. For a user it is the user name, U+0000 and
    /// the client id.
    pub name: String,
    /// Its fields; `null` removes it.
    #[schema(value_type = Option<Object>, required)]
    pub document: Option<Document>,
    /// The version that it has, or must have for a change; 0: it does not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
}

/// A part of what `holdfast apply` asks for.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ApplyRequest {
    /// Up to 500 resources of one kind.
    pub resources: Vec<Resource>,
    /// Whether to check them, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
    /// For a dry run: roles that will be stored before these integrations, by name.
    #[serde(default)]
    #[schema(value_type = Object)]
    pub planned_roles: Map<String, Value>,
}

/// The answer to an [`ApplyRequest`].
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ApplyAnswer {
    /// One for each resource, in their order. If one has an error, no other is changed, except for users.
    pub results: Vec<ApplyResult>,
    /// Nodes that have not confirmed the change.
    pub pending: Vec<u64>,
}

/// What happens to one resource.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ApplyResult {
    /// Its name as it is stored.
    pub name: String,
    /// What is done.
    pub action: ApplyAction,
    /// The version before; 0: it did not exist.
    pub version: u64,
    /// The fields that an update changes.
    pub differences: Vec<Difference>,
    /// Why it is refused.
    #[schema(required)]
    pub error: Option<String>,
}

/// What is done to a resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ApplyAction {
    /// It is stored like this already, or refused.
    #[default]
    None,
    /// It is new.
    Create,
    /// It is replaced.
    Update,
    /// It is removed.
    Remove,
}

/// A field that changes. A secret is shown as `***`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Difference {
    /// The names that lead to the field, joined by dots.
    pub field: String,
    /// The stored value as JSON; `null`: there is none.
    #[schema(required)]
    pub before: Option<String>,
    /// The new value.
    #[schema(required)]
    pub after: Option<String>,
}

/// Resources of one request, at most.
pub const BATCH_MAX: usize = 500;

/// The provider for passwords that is stored together with the first other one.
pub const IMPLIED_PROVIDER: &str = "basic-implied";
