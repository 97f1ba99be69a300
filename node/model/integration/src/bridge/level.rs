//! The settings of a bridge that nodes know only with `Feature::BridgeOptions`.

use holdfast_node_base::topic::bridge_state::SYS_ROOT;
use holdfast_node_base::units::duration;
use serde_json::{Map, Value};

const NEW_FIELDS: [&str; 12] = [
    "alpn",
    "clean_start",
    "drop_backlog",
    "fallback_servers",
    "literal_prefixes",
    "notification_topic",
    "notifications",
    "packet_bytes_max",
    "resend_retained",
    "round_robin",
    "tls_version_min",
    "try_private",
];

/// Whether nodes without `Feature::BridgeOptions` would refuse these settings of an integration.
pub fn uses_bridge_options(settings: &Map<String, Value>) -> bool {
    let reads_sys =
        |mapping: &Value| mapping["filter"].as_str().is_some_and(|filter| filter.starts_with(SYS_ROOT));
    let is_new = |(name, value): (&String, &Value)| match name.as_str() {
        "qos0" => value == "connected",
        "retain" => value == "drop_outgoing",
        "mqtt_version" => value == 3,
        "session_expiry" => value.as_str().and_then(duration).is_some_and(|time| time.as_secs() == 0),
        "out" => value.as_array().is_some_and(|mappings| mappings.iter().any(reads_sys)),
        name => NEW_FIELDS.contains(&name),
    };
    settings.get("kind").is_some_and(|kind| kind == "mqtt") && settings.iter().any(is_new)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn needs(kind: &str, name: &str, value: Value) -> bool {
        uses_bridge_options(&Map::from_iter([("kind".to_owned(), kind.into()), (name.to_owned(), value)]))
    }

    #[test]
    fn a_new_field_needs_the_level_whatever_its_value_is() {
        for name in NEW_FIELDS {
            assert!(needs("mqtt", name, Value::Null) && !needs("http", name, Value::Null), "{name}");
        }
    }

    #[test]
    fn a_released_field_needs_the_level_only_with_a_new_value() {
        for (name, released, new) in [
            ("qos0", json!("skip"), json!("connected")),
            ("retain", json!("drop"), json!("drop_outgoing")),
            ("mqtt_version", json!(4), json!(3)),
            ("session_expiry", json!("1s"), json!("0s")),
            ("out", json!([{ "filter": "$events/#" }]), json!([{ "filter": "a" }, { "filter": "$SYS/#" }])),
        ] {
            assert!(!needs("mqtt", name, released) && needs("mqtt", name, new), "{name}");
        }
    }
}
