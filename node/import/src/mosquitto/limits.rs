//! The limits of a configuration, as settings below `mqtt`.

use super::conf::Conf;
use super::settings::Settings;

/// Room for the topic and the properties, which `message_size_limit` does not count.
const HEADER_BYTES: i64 = 1_024;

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

pub(super) fn read(conf: &Conf, settings: &mut Settings) {
    let number = |name, taken_as: &str| conf.global.get(name)?.taken(taken_as).number();
    for (name, key, max, unit) in LIMITS {
        match number(name, key).filter(|value| *value > 0).map(|value| value.min(max)) {
            Some(value) if unit.is_empty() => settings.set(key, value),
            Some(value) => settings.set(key, format!("{value}{unit}")),
            None => {}
        }
    }
    let sizes = [
        ("max_packet_size", 0, "mqtt.packet_bytes_max, from 1 KiB; without a limit it is 8 MiB"),
        (
            "message_size_limit",
            HEADER_BYTES,
            "mqtt.packet_bytes_max, with 1 KiB more for the topic; without a limit it is 8 MiB",
        ),
    ];
    if let Some(bytes) = sizes
        .into_iter()
        .filter_map(|(name, more, text)| {
            Some(number(name, text).filter(|bytes| *bytes > 0)?.saturating_add(more))
        })
        .min()
    {
        settings.set("mqtt.packet_bytes_max", bytes.clamp(1 << 10, 256 << 20));
    }
    if let Some(interval) = number("sys_interval", "mqtt.sys_interval, up to an hour") {
        settings.set("mqtt.sys_interval", format!("{}s", interval.clamp(0, 3_600)));
    }
    if let Some(is_on) = conf.global.switch("retain_available", "mqtt.retained_available") {
        settings.set("mqtt.retained_available", is_on);
    }
    let taken_as = "mqtt.queue_qos0_subscriptions; a message that is published with QoS 0 is not queued";
    let queues_qos0 = conf.global.switch("queue_qos0_messages", taken_as);
    settings.set("mqtt.queue_qos0_subscriptions", queues_qos0.unwrap_or(false));
    let aliases = conf.listeners.iter().filter_map(|section| {
        section.get("max_topic_alias")?.taken("mqtt.topic_alias_max, the highest of all listeners").number()
    });
    if let Some(aliases) = aliases.max() {
        settings.set("mqtt.topic_alias_max", aliases.clamp(0, 65_535));
    }
    if let Some(expiry) = conf.global.get("persistent_client_expiration")
        && let Some(seconds) = expiry
            .taken("mqtt.session_expiry_max")
            .ok(seconds(expiry.word()).ok_or("expected a number with h, d, w, m or y"))
    {
        settings.set("mqtt.session_expiry_max", format!("{}s", seconds.min(u64::from(u32::MAX - 1))));
    }
}
