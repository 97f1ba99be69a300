//! Numbers and texts in JSON.

use serde_json::Value;

#[track_caller]
pub(super) fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_else(|| panic!("{value} is no number"))
}

/// One field of each item.
pub(super) fn column(items: &[Value], field: &str) -> Vec<Value> {
    items.iter().map(|item| item[field].clone()).collect()
}

/// Whether a value has this text at any depth.
pub(super) fn mentions(value: &Value, part: &str) -> bool {
    value.to_string().contains(part)
}

#[track_caller]
pub(super) fn assert_mentions(value: &Value, part: &str) {
    assert!(mentions(value, part), "{value} lacks {part:?}");
}
