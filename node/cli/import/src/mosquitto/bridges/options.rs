//! The options of a bridge. Where one is missing, the default of mosquitto is written, which often is not that of Holdfast.

use serde_json::{Value, json};

use super::document::try_change;
use crate::mosquitto::conf::{Directive, Section};
use crate::report::{Outcome, Report};

/// The default of `max_queued_messages`.
const QUEUED_MESSAGES: i64 = 1_000;

fn number(section: &Section, name: &'static str, taken_as: &str) -> Option<i64> {
    section.get(name)?.taken(taken_as).number()
}

/// Adds what the CONNECT has.
pub(super) fn add_protocol(section: &Section, document: &mut Value) {
    let version = section.get("bridge_protocol_version").and_then(|directive| {
        let is_5 = directive.word() == "mqttv50";
        directive.taken(if is_5 { "mqtt_version, without a fallback to 3.1.1" } else { "mqtt_version" }).ok(
            match directive.word() {
                "mqttv31" => Ok(3),
                "mqttv311" => Ok(4),
                "mqttv50" => Ok(5),
                _ => Err("expected mqttv31, mqttv311 or mqttv50"),
            },
        )
    });
    document["mqtt_version"] = version.unwrap_or(4).into();
    if version == Some(5) {
        let seconds = number(section, "bridge_session_expiry_interval", "session_expiry").unwrap_or(0);
        document["session_expiry"] = format!("{}s", seconds.clamp(0, 3_650 * 86_400)).into();
    } else {
        document["try_private"] = section.switch("try_private", "try_private").unwrap_or(true).into();
    }
    let keep_alive = number(section, "keepalive_interval", "keep_alive").unwrap_or(60);
    document["keep_alive"] = format!("{}s", keep_alive.clamp(5, 18 * 3_600)).into();
}

/// Adds what happens during and after an outage.
pub(super) fn add_outages(section: &Section, global: &Section, document: &mut Value) {
    let is_clean = section.switch("cleansession", "clean_start and drop_backlog").unwrap_or(false);
    document["clean_start"] = is_clean.into();
    document["drop_backlog"] =
        section.switch("local_cleansession", "drop_backlog").unwrap_or(is_clean).into();
    document["resend_retained"] = true.into();
    let is_lazy = section.get("start_type").is_some_and(|start| start.word() == "lazy");
    let queues_qos0 = is_lazy || global.get("queue_qos0_messages").is_some_and(Directive::is_on);
    document["qos0"] = if queues_qos0 { "forward" } else { "connected" }.into();
    document["retry"] = json!({ "delay_max": "30s" });
    if let Some(timeout) = section.get("restart_timeout")
        && let Some(base) = timeout.taken("retry").number()
    {
        let cap = timeout.value.split_whitespace().nth(1).and_then(|cap| cap.parse().ok()).unwrap_or(base);
        let [delay, delay_max] = [base, cap].map(|seconds| format!("{}s", seconds.clamp(1, 3_600)));
        document["retry"] = json!({ "delay": delay, "delay_max": delay_max });
    }
}

/// Adds the limits of outgoing messages.
pub(super) fn add_limits(section: &Section, global: &Section, document: &mut Value) {
    if section.switch("bridge_outgoing_retain", "retain") == Some(false) {
        document["retain"] = "drop_outgoing".into();
    }
    if let Some(bytes @ 1..) = number(section, "bridge_max_packet_size", "packet_bytes_max") {
        document["packet_bytes_max"] = bytes.into();
    }
    // More than the default gains only speed, and a mosquitto at the other end drops QoS 2 messages beyond its own.
    if let Some(count @ 1..20) = global.get("max_inflight_messages").and_then(Directive::number) {
        document["inflight_max"] = count.into();
    }
}

pub(super) fn add_notifications(section: &Section, connection: &Directive, document: &mut Value) {
    if section.switch("notifications", "notifications") == Some(false) {
        return;
    }
    let is_local = section.switch("notifications_local_only", "notifications") == Some(true);
    let topic = section.get("notification_topic").map(|topic| topic.taken("notification_topic"));
    try_change(document, topic.unwrap_or(connection), |document| {
        document["notifications"] = if is_local { "local" } else { "both" }.into();
        if let Some(topic) = topic {
            document["notification_topic"] = topic.value.clone().into();
        }
    });
}

/// Adds the options of the TLS handshake.
pub(super) fn add_handshake(section: &Section, document: &mut Value) {
    if document.get("tls").is_none() {
        for unused in section.all("bridge_insecure bridge_require_ocsp bridge_tls_version bridge_alpn") {
            unused.mark(Outcome::NotNeeded, "the bridge has no TLS");
        }
        return;
    }
    if let Some(version) = section.get("bridge_tls_version").filter(|version| version.word() == "tlsv1.3") {
        version.taken("tls_version_min");
        document["tls_version_min"] = "1.3".into();
    }
    if let Some(alpn) = section.get("bridge_alpn") {
        try_change(document, alpn.taken("alpn"), |document| document["alpn"] = alpn.value.clone().into());
    }
}

/// Reports how the queue of a bridge differs. A limit below the default was chosen to drop messages, so it needs consent.
pub(super) fn report_queue(global: &Section, connection: &Directive, document: &Value, report: &mut Report) {
    let is_queued = |mapping: &Value| mapping["qos_max"] != 0 || document["qos0"] == "forward";
    let has_queue = document["out"].as_array().is_some_and(|mappings| mappings.iter().any(is_queued));
    if !has_queue || document["drop_backlog"] == true {
        return;
    }
    let text =
        "a bridge queues without a limit, also across restarts; to set one, use backlog_age or backlog_max";
    report.note(&connection.place, text);
    for (name, strict) in [("max_queued_messages", 1..QUEUED_MESSAGES), ("max_queued_bytes", 1..i64::MAX)] {
        if let Some(limit) = global.get(name)
            && limit.number().is_some_and(|value| strict.contains(&value))
        {
            limit.mark(Outcome::NeedsConsent, text);
        }
    }
}
