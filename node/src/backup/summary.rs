//! The result of a command about a backup.

use serde_json::Value;

/// What a command prints.
#[derive(Debug)]
pub struct Summary {
    /// For a person.
    pub message: String,
    /// For `--json`. It has the message too.
    pub fields: Value,
}

impl Summary {
    pub(super) fn new(message: String, mut fields: Value) -> Self {
        fields["message"] = message.clone().into();
        Self { message, fields }
    }
}
