//! What an audit record says about the content of a change: names of fields, and never a value, which may be a secret.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::op::AccessKind;

/// Fields of one change. Further ones are left out.
const FIELDS_MAX: usize = 32;

/// The fields in which two documents of a row differ, in the words of the API. A switch is named by its new state.
pub(super) fn between(kind: AccessKind, before: &str, after: &str) -> Vec<String> {
    let before = fields_of(kind, before);
    let after = fields_of(kind, after);
    let names = before.keys().chain(after.keys()).filter(|name| before.get(*name) != after.get(*name));
    let is = |name: &str, value: bool| after.get(name) == Some(&value.into());
    // A node replaces a weak hash by a strong one of the same password.
    let is_rehashed = !before.contains_key("replaced_hash") && after.contains_key("replaced_hash");
    let words = names.filter_map(|name| match (kind, name.as_str()) {
        (AccessKind::Credential, "secret_changed" | "replaced_hash") => None,
        (AccessKind::Credential, "password") if is_rehashed => Some("password_hash"),
        (AccessKind::Credential, "scram" | "no_password") => Some("password"),
        (AccessKind::Credential, "disabled") => {
            Some(if is("disabled", true) { "disabled" } else { "enabled" })
        }
        (AccessKind::Provider, "enabled") => Some(if is("enabled", false) { "disabled" } else { "enabled" }),
        (_, name) => Some(name),
    });
    BTreeSet::from_iter(words).into_iter().take(FIELDS_MAX).map(str::to_owned).collect()
}

/// The name that an operator has given to a token. Its row has only an id.
pub(super) fn token_name(document: &str) -> Option<String> {
    Some(fields_of(AccessKind::Token, document).get("name")?.as_str()?.to_owned())
}

fn fields_of(kind: AccessKind, document: &str) -> Map<String, Value> {
    let mut fields: Map<String, Value> = serde_json::from_str(document).unwrap_or_default();
    match (kind, fields.remove("settings")) {
        // The rest of its row is the state of its commands.
        (AccessKind::Integration, Some(Value::Object(settings))) => settings,
        _ => fields,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_named_by_its_fields_and_a_switch_by_its_new_state() {
        let user = |after| between(AccessKind::Credential, r#"{"password":"a","secret_changed":1}"#, after);
        assert_eq!(user(r#"{"password":"b","secret_changed":2,"scram":[1]}"#), ["password"]);
        assert_eq!(user(r#"{"password":"b","secret_changed":1,"replaced_hash":"a"}"#), ["password_hash"]);
        assert_eq!(user(r#"{"password":"a","disabled":true,"roles":["r"]}"#), ["disabled", "roles"]);
        assert_eq!(between(AccessKind::Credential, r#"{"disabled":true}"#, "{}"), ["enabled"]);
        assert_eq!(between(AccessKind::Provider, "{}", r#"{"enabled":false}"#), ["disabled"]);
        let row = |url: &str| format!(r#"{{"settings":{{"kind":"http","url":"{url}"}},"starts":["{url}"]}}"#);
        assert_eq!(between(AccessKind::Integration, &row("a"), &row("b")), ["url"]);
    }
}
