//! The harm of a planned change, as commands and the console ask a node for it.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use crate::resources::Resource;

/// The path of the route.
pub const HARM_PATH: &str = "/api/v1/harm";

/// A planned change: either the resources of an apply, or one request.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct HarmRequest {
    /// Resources of any kinds that are saved or removed together.
    #[serde(default)]
    pub resources: Vec<Resource>,
    /// A request to another route.
    #[serde(default)]
    pub request: Option<PlannedRequest>,
}

/// A request that is not sent yet.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PlannedRequest {
    /// Its method.
    #[schema(example = "DELETE")]
    pub method: String,
    /// Its path below `/api/v1/`, with the query.
    #[schema(example = "access/users/ann")]
    pub path: String,
    /// Its body. That of an import is a string.
    #[serde(default)]
    pub body: Option<Value>,
}

impl PlannedRequest {
    /// Whether it changes a block, or disables a user or a provider. That is the way out of an emergency, and never needs a yes.
    pub fn is_emergency(&self) -> bool {
        let body = self.body.as_ref().unwrap_or(&Value::Null);
        match self.path.strip_prefix("access/").and_then(|path| path.split('/').next()) {
            Some("blocks") => true,
            Some("providers") => body["enabled"] == false,
            Some("users" | "client_ids") => *body == serde_json::json!({ "disabled": true }),
            _ => false,
        }
    }
}

/// Who is asked before a change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Ask {
    /// Nobody.
    Nobody,
    /// The user of the console. A command only prints the harm.
    ConsoleUser,
    /// The user of the console, or a person at a terminal. It is also the default for any harm that a node states without this field.
    #[default]
    AnyPerson,
}

/// What a change would do now. It is harmless only if `effects` and `unknown` are both empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Harm {
    /// All of the harm, as sentences whose subject is the change.
    pub effects: Vec<String>,
    /// What the node could not find out, and why.
    pub unknown: Vec<String>,
    /// Whether it gives up messages or widens permissions as a side effect, or may do so. Commands then need a yes.
    #[serde(default)]
    pub needs_confirmation: bool,
    /// Who is asked first. A script is not asked, unless `needs_confirmation` is true.
    #[serde(default)]
    pub ask: Ask,
    /// Connections that it closes.
    pub connections: u64,
    /// Whether they are so many that a person should confirm it.
    pub many: bool,
    /// Sessions that it gives up.
    pub sessions: u64,
    /// Waiting messages that it gives up. A message counts once for each receiver.
    pub messages: u64,
    /// Owed dead letters that it gives up.
    #[serde(default)]
    pub dead_letters: u64,
    /// Whether a count of messages or dead letters has ended early, so that there may be more.
    pub messages_are_more: bool,
    /// Disabled users that it lets in again.
    pub enabled_users: u64,
}

impl Harm {
    /// Whether the change is known to do no harm.
    pub fn is_none(&self) -> bool {
        self.effects.is_empty() && self.unknown.is_empty()
    }
}
