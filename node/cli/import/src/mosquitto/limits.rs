//! The limits of a configuration, as settings below `mqtt`.

use super::conf::Conf;
use super::settings::Settings;
use crate::report::Outcome;

/// Room for the topic and the properties, which `message_size_limit` does not count.
const HEADER_BYTES: i64 = 1_024;

/// The lowest, the default and the highest value of `mqtt.packet_bytes_max`.
const PACKET_BYTES_MIN: i64 = 1 << 10;
const PACKET_BYTES_DEFAULT: i64 = 8 << 20;
const PACKET_BYTES_MAX: i64 = 256 << 20;

/// Directive, setting, the highest value, and its unit. With 0 or less mosquitto has no limit.
const LIMITS: [(&str, &str, i64, &str); 4] = [
    ("max_keepalive", "mqtt.keep_alive_max", 65_535, "s"),
    ("max_inflight_messages", "mqtt.inflight_max", 65_535, ""),
    ("global_max_connections", "mqtt.connections_max", 100_000_000, ""),
    ("global_max_clients", "mqtt.sessions_max", 1_000_000_000, ""),
];

fn seconds(text: &str) -> Option<u64> {
    let units =
        [('s', 1), ('h', 3_600), ('d', 86_400), ('w', 7 * 86_400), ('m', 30 * 86_400), ('y', 365 * 86_400)];
    units
        .into_iter()
        .find_map(|(unit, seconds)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(seconds))
        .filter(|seconds| *seconds > 0)
}

/// A packet above `max_packet_size` closes its connection. A payload above `message_size_limit` is only dropped.
fn read_sizes(conf: &Conf, settings: &mut Settings) {
    let limit = |name, key: &str| {
        let directive =
            conf.global.get(name)?.taken(format!("{key}; without a limit a packet has at most 8 MiB"));
        let bytes = directive.number().filter(|bytes| *bytes > 0)?;
        Some((directive, bytes.min(PACKET_BYTES_MAX)))
    };
    if let Some((_, bytes)) = limit("message_size_limit", "mqtt.payload_bytes_max") {
        settings.set("mqtt.payload_bytes_max", bytes);
        if bytes + HEADER_BYTES > PACKET_BYTES_DEFAULT {
            settings.set("mqtt.packet_bytes_max", PACKET_BYTES_MAX.min(bytes + HEADER_BYTES));
        }
    }
    if let Some((directive, bytes)) = limit("max_packet_size", "mqtt.packet_bytes_max") {
        settings.set("mqtt.packet_bytes_max", bytes.max(PACKET_BYTES_MIN));
        if bytes < PACKET_BYTES_MIN {
            directive
                .mark(Outcome::NeedsConsent, "packets of up to 1 KiB are accepted; use message_size_limit");
        }
    }
}

/// Of the two cases that mosquitto queues, a node has only one: a message with QoS 1 or 2 for a subscription with QoS 0.
fn read_qos0(conf: &Conf, settings: &mut Settings) {
    let key = "mqtt.queue_qos0_subscriptions";
    let queues_qos0 = conf.global.switch("queue_qos0_messages", key) == Some(true);
    if queues_qos0 && let Some(directive) = conf.global.get("queue_qos0_messages") {
        settings.set(key, true);
        let text = format!(
            "an absent session gets no message that was published with QoS 0, so publish with QoS 1; \
             {key} keeps those also for a subscription with QoS 0, and only a bridge queues both"
        );
        directive.mark(Outcome::Note, text);
    }
}

fn read_aliases(conf: &Conf, settings: &mut Settings) {
    let of_listeners = |name: &'static str, taken_as: &'static str| {
        conf.listeners.iter().filter_map(move |section| section.get(name)?.taken(taken_as).number())
    };
    let from_clients = of_listeners("max_topic_alias", "mqtt.topic_alias_max, the highest of all listeners");
    if let Some(aliases) = from_clients.max() {
        settings.set("mqtt.topic_alias_max", aliases.clamp(0, 65_535));
    }
    // A listener that turns them off has devices that cannot take them.
    let to_clients =
        of_listeners("max_topic_alias_broker", "mqtt.topic_alias_out_max, the lowest of all listeners");
    if let Some(aliases) = to_clients.min() {
        settings.set("mqtt.topic_alias_out_max", aliases.clamp(0, 65_535));
    }
}

pub(super) fn read(conf: &Conf, settings: &mut Settings) {
    let number = |name, taken_as: &str| conf.global.get(name)?.taken(taken_as).number();
    for (name, key, max, unit) in LIMITS {
        match number(name, key).filter(|value| *value > 0).map(|value| value.min(max)) {
            Some(value) if unit.is_empty() => settings.set(key, value),
            Some(value) => settings.set(key, format!("{value}{unit}")),
            None => {}
        }
    }
    if let Some(directive) = conf.global.get("max_keepalive")
        && directive.number().is_some_and(|seconds| seconds > 0)
    {
        let text = "mqtt.keep_alive_max applies only to MQTT 5.0; an older client keeps a longer Keep Alive, or none, and is not refused";
        directive.mark(Outcome::Note, text);
    }
    read_sizes(conf, settings);
    if let Some(interval) = number("sys_interval", "mqtt.sys_interval, up to an hour") {
        settings.set("mqtt.sys_interval", format!("{}s", interval.clamp(0, 3_600)));
    }
    if let Some(is_on) = conf.global.switch("retain_available", "mqtt.retained_available") {
        settings.set("mqtt.retained_available", is_on);
    }
    read_qos0(conf, settings);
    read_aliases(conf, settings);
    if let Some(expiry) = conf.global.get("persistent_client_expiration")
        && let Some(seconds) = expiry
            .taken("mqtt.session_expiry_max")
            .ok(seconds(expiry.word()).ok_or("expected a number with h, d, w, m or y"))
    {
        settings.set("mqtt.session_expiry_max", format!("{}s", seconds.min(u64::from(u32::MAX - 1))));
    }
}
