//! Table of all settings with their names, defaults and ranges.

use std::time::Duration;

use holdfast_node_base::strategy::SharedStrategy;

use crate::value::Kind;

/// One setting.
#[derive(Debug, Clone, Copy)]
pub struct Key {
    /// Dotted name in the file. In the environment it has the prefix `HOLDFAST_`, upper case letters, and `_` for dots.
    /// `*` stands for the name of a listener.
    pub name: &'static str,
    /// Flag of `holdfast start`, if there is one.
    pub flag: Option<&'static str>,
    /// Type and range of the value.
    pub kind: Kind,
    /// Default, in the form of the file; empty: unset.
    pub default: &'static str,
}

/// Start of the keys of a listener with a name.
pub(crate) const LISTENER: &str = "listener.";

impl Key {
    /// Name in the environment.
    pub fn environment(&self) -> String {
        format!("HOLDFAST_{}", self.name.to_uppercase().replace('.', "_"))
    }

    /// Whether the nodes of a cluster usually have different values: numbers, addresses and files of their own.
    pub fn is_per_node(&self) -> bool {
        matches!(self.kind, Kind::Address | Kind::Addresses)
            || matches!(self.name, "node_id" | "data_dir" | "cluster.advertise" | "http.hosts")
            || matches!(self.name.rsplit('.').next(), Some("cert" | "key" | "socket"))
    }

    /// The key of a dotted name.
    pub fn named(name: &str) -> Option<&'static Self> {
        let general = match name.strip_prefix(LISTENER).and_then(|rest| rest.rsplit_once('.')) {
            Some((listener, field)) if is_listener_name(listener) => format!("{LISTENER}*.{field}"),
            Some(_) => return None,
            None => name.to_owned(),
        };
        KEYS.iter().find(|key| key.name == general)
    }

    /// The key of a variable of the environment, and its dotted name.
    pub(crate) fn of_variable(variable: &str) -> Option<(&'static Self, String)> {
        if let Some(key) = KEYS.iter().find(|key| key.environment() == variable) {
            return Some((key, key.name.to_owned()));
        }
        let found = KEYS.iter().filter_map(|key| {
            let general = key.environment();
            let (start, end) = general.split_once('*')?;
            let name = variable.strip_prefix(start)?.strip_suffix(end)?.to_lowercase();
            is_listener_name(&name).then_some((key, name))
        });
        // CLIENT_KEY could be the field KEY of a listener with a longer name: the longest field counts.
        let (key, name) = found.min_by_key(|(_, name)| name.len())?;
        Some((key, key.name.replace('*', &name)))
    }
}

/// A name that can stand in the environment too, apart from `-`.
fn is_listener_name(name: &str) -> bool {
    let good = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '_' | '-');
    !name.is_empty() && name.chars().all(good)
}

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
const PIB: u64 = 1 << 50;
const DAY: u64 = 24 * 60 * 60;

const fn key(name: &'static str, kind: Kind, default: &'static str) -> Key {
    Key { name, flag: None, kind, default }
}

const fn flag(name: &'static str, flag: &'static str, kind: Kind, default: &'static str) -> Key {
    Key { name, flag: Some(flag), kind, default }
}

const fn count(min: u64, max: u64) -> Kind {
    Kind::Count { min, max }
}

const fn size(min: u64, max: u64) -> Kind {
    Kind::Size { min, max }
}

const fn seconds(min: u64, max: u64) -> Kind {
    Kind::Time { min: Duration::from_secs(min), max: Duration::from_secs(max) }
}

const fn millis(min: u64, max: u64) -> Kind {
    Kind::Time { min: Duration::from_millis(min), max: Duration::from_millis(max) }
}

/// All settings, in the order of docs/reference/configuration.md.
pub const KEYS: &[Key] = &[
    flag("node_id", "--node-id", count(1, u32::MAX as u64), ""),
    flag("data_dir", "--data-dir", Kind::Text, "holdfast-data"),
    flag("listeners.mqtt", "--mqtt", Kind::Addresses, "127.0.0.1:1883"),
    flag("listeners.mqtts", "--mqtts", Kind::Addresses, ""),
    flag("listeners.ws", "--ws", Kind::Addresses, ""),
    flag("listeners.wss", "--wss", Kind::Addresses, ""),
    flag("listeners.http", "--http", Kind::Address, "127.0.0.1:8083"),
    flag("listeners.cluster", "--cluster", Kind::Address, "127.0.0.1:7883"),
    flag("tls.cert", "--tls-cert", Kind::List, ""),
    flag("tls.key", "--tls-key", Kind::List, ""),
    key("tls.ca", Kind::Text, ""),
    key("listener.*.kind", Kind::Choice(&["mqtt", "mqtts", "ws", "wss", "kafka", "kafkas"]), ""),
    key("listener.*.address", Kind::Address, ""),
    key("listener.*.socket", Kind::Text, ""),
    key("listener.*.path", Kind::Text, ""),
    key("listener.*.cert", Kind::List, ""),
    key("listener.*.key", Kind::List, ""),
    key("listener.*.client_certificate", Kind::Choice(&["none", "optional", "required"]), "none"),
    key("listener.*.client_ca", Kind::Text, ""),
    key("listener.*.client_crl", Kind::Text, ""),
    key("listener.*.tls_version_min", Kind::Choice(&["1.2", "1.3"]), "1.2"),
    key("listener.*.tls_record_bytes_max", size(256, 16 * KIB), ""),
    key("listener.*.proxy_from", Kind::List, ""),
    key("listener.*.forwarded_from", Kind::List, ""),
    key("listener.*.origins", Kind::List, ""),
    key("listener.*.header_bytes_max", size(8 * KIB, 32 * KIB), "8KiB"),
    key("listener.*.connections_max", count(0, 100_000_000), "0"),
    key("listener.*.messages_in", Kind::Rates, ""),
    key("listener.*.bytes_in", Kind::Rates, ""),
    key("listener.*.subscribes", Kind::Rates, ""),
    key("listener.*.messages_logged", Kind::Rates, ""),
    key("listener.*.messages_out", Kind::Rates, ""),
    key("listener.*.providers", Kind::List, ""),
    key("listener.*.allow_anonymous", Kind::Switch, ""),
    key("listener.*.password_file", Kind::Text, ""),
    key("listener.*.acl_file", Kind::Text, ""),
    key("listener.*.replay_users", Kind::List, ""),
    key("listener.*.mount_point", Kind::Text, ""),
    key("listener.*.session_id", Kind::Text, ""),
    key("listener.*.user_from_certificate", Kind::Switch, "false"),
    key("http.hosts", Kind::List, ""),
    key("http.tls", Kind::Switch, "false"),
    key("http.plain_login", Kind::Switch, "false"),
    flag("cluster.seeds", "--seeds", Kind::List, ""),
    key("cluster.advertise", Kind::Text, ""),
    flag("cluster.link_key_file", "--link-key-file", Kind::Text, ""),
    key("cluster.tls.ca", Kind::Text, ""),
    key("cluster.tls.cert", Kind::Text, ""),
    key("cluster.tls.key", Kind::Text, ""),
    key("cluster.tick", millis(5, 1_000), "50ms"),
    key("cluster.heartbeat", millis(5, 10_000), "100ms"),
    key("cluster.election_timeout_min", millis(20, 60_000), "500ms"),
    key("cluster.election_timeout_max", millis(20, 60_000), "1s"),
    key("cluster.lease", seconds(2, 600), "6s"),
    key("cluster.zone", Kind::Text, ""),
    key("cluster.replace_after", seconds(1, 3650 * DAY), "15m"),
    key("cluster.move_rate", size(64 * KIB, 16 * GIB), "32MiB"),
    flag("nodes_expected", "--nodes-expected", count(1, 512), ""),
    flag("partitions", "--partitions", count(1, 1024), "16"),
    key("session_groups", count(1, 512), "8"),
    key("routing_rules", Kind::List, ""),
    flag("replicas", "--replicas", count(1, 7), "3"),
    flag("allow_anonymous", "--allow-anonymous", Kind::Switch, ""),
    key("access.password_file", Kind::Text, ""),
    key("access.acl_file", Kind::Text, ""),
    key("access.replay_users", Kind::List, ""),
    key("access.admin_password_file", Kind::Text, ""),
    key("access.secrets_dir", Kind::Text, ""),
    key("access.key_file", Kind::Text, ""),
    key("access.partial", Kind::Choice(&["filter", "refuse"]), "filter"),
    key("access.refused_3x", Kind::Choice(&["auto", "acknowledge", "close"]), "auto"),
    key("integrations.dir", Kind::Text, ""),
    key("integrations.targets_allowed", Kind::List, ""),
    key("integrations.targets_denied", Kind::List, ""),
    key("limits.action", Kind::Choice(&["wait", "refuse"]), "wait"),
    key("limits.client.messages_in", Kind::Rates, ""),
    key("limits.client.bytes_in", Kind::Rates, ""),
    key("limits.client.subscribes", Kind::Rates, ""),
    key("limits.client.messages_logged", Kind::Rates, ""),
    key("limits.client.messages_out", Kind::Rates, ""),
    key("limits.connects.client_id", Kind::Rates, "100/10s"),
    key("limits.connects.address", Kind::Rates, ""),
    key("limits.connects.node", Kind::Rates, ""),
    key("limits.cluster.messages_in", Kind::Rates, ""),
    key("limits.cluster.messages_out", Kind::Rates, ""),
    key("workers", count(0, 1024), "0"),
    key("memory_max", size(64 * MIB, PIB), ""),
    key("log.format", Kind::Choice(&["human", "json"]), "human"),
    key("shutdown.grace", seconds(0, 600), "10s"),
    // MQTT allows packets up to 256 MiB.
    key("mqtt.packet_bytes_max", size(KIB, 256 * MIB), "8MiB"),
    key("mqtt.payload_bytes_max", size(1, 256 * MIB), ""),
    key("mqtt.incoming_node_bytes", size(MIB, 1024 * GIB), ""),
    key("mqtt.connect_bytes_max", size(KIB, 256 * MIB), "64KiB"),
    key("mqtt.connect_timeout", seconds(1, 600), "30s"),
    key("mqtt.receive_maximum", count(1, 65_535), "1000"),
    key("mqtt.receive_maximum_strict", Kind::Switch, "false"),
    key("mqtt.topic_alias_max", count(0, 65_535), "32"),
    key("mqtt.topic_alias_out_max", count(0, 65_535), "0"),
    key("mqtt.keep_alive_max", seconds(1, 65_535), "65535s"),
    // Linux allows at most 32767 seconds.
    key("mqtt.tcp_keep_alive", seconds(0, 9 * 60 * 60), "5m"),
    // One second less than the value that means "never".
    key("mqtt.shared_strategy", Kind::Choice(&SharedStrategy::NAMES), "round_robin"),
    key("mqtt.shared_strategies", Kind::List, ""),
    key("mqtt.session_expiry_max", seconds(0, u32::MAX as u64 - 1), "90d"),
    key("mqtt.inflight_max", count(1, 65_535), "65535"),
    key("mqtt.inflight_default", count(0, 65_535), "0"),
    key("mqtt.shared_inflight_max", count(1, 65_535), "64"),
    key("mqtt.queue_qos0_subscriptions", Kind::Switch, "false"),
    // Client ids of 23 bytes must be accepted [MQTT-3.1.3-5].
    key("mqtt.client_id_bytes_max", count(23, 65_535), "1024"),
    key("mqtt.topic_levels_max", count(1, 65_535), "128"),
    key("mqtt.allow_control_characters", Kind::Switch, "false"),
    key("mqtt.outgoing_bytes_max", size(64 * KIB, GIB), "1MiB"),
    key("mqtt.outgoing_node_bytes", size(MIB, 1024 * GIB), ""),
    key("mqtt.subscriptions_max", count(1, 10_000_000), "10000"),
    key("mqtt.subscribe_filters_max", count(1, 10_000_000), "10000"),
    key("mqtt.connections_max", count(0, 100_000_000), "0"),
    key("mqtt.sessions_max", count(0, 1_000_000_000_000), "0"),
    key("mqtt.retained_available", Kind::Switch, "true"),
    key("mqtt.sparkplug_aware", Kind::Switch, "true"),
    key("mqtt.delayed_publish", Kind::Switch, "true"),
    key("mqtt.bridge_states", Kind::Switch, "false"),
    key("mqtt.replay", Kind::Switch, "true"),
    key("mqtt.sys_interval", seconds(0, 3_600), "10s"),
    key("events.publish", Kind::List, ""),
    key("retention.age", seconds(60, 3650 * DAY), "7d"),
    key("retention.node_bytes", size(MIB, PIB), ""),
    key("retention.bytes", size(MIB, PIB), ""),
    key("retention.hard_bytes", size(MIB, PIB), ""),
    key("retention.when_full", Kind::Choice(&["refuse", "drop_oldest"]), "refuse"),
    key("storage.bytes_max", size(0, PIB), "0"),
    key("storage.reserve_bytes", size(0, PIB), ""),
    key("storage.low", count(1, 100), "80"),
    key("storage.memory", size(32 * MIB, 1024 * GIB), ""),
    key("storage.retained_index_bytes", size(1, PIB), ""),
    key("storage.tail_cache_bytes", size(MIB, 1024 * GIB), ""),
    key("storage.tail_cache_age", seconds(1, 3650 * DAY), "1m"),
    key("storage.memtable_bytes", size(MIB, GIB), ""),
    key("storage.flush_step_bytes", size(MIB / 16, 64 * MIB), "256KiB"),
    key("storage.commit_interval", millis(0, 20), ""),
    key("storage.stall_timeout", seconds(5, DAY), "1m"),
    key("storage.fsync", Kind::Choice(&["always", "unsafe-none"]), "always"),
    key("backup.schedule", Kind::Text, ""),
    key("metrics.enabled", Kind::Switch, "true"),
    key("oidc.issuer", Kind::Text, ""),
    key("oidc.client_id", Kind::Text, ""),
    key("oidc.client_secret_file", Kind::Text, ""),
    key("oidc.redirect_url", Kind::Text, ""),
    key("oidc.ca", Kind::Text, ""),
    key("oidc.scopes", Kind::List, ""),
    key("oidc.groups_claim", Kind::Text, "groups"),
    key("oidc.admin_groups", Kind::List, ""),
    key("oidc.operator_groups", Kind::List, ""),
    key("oidc.viewer_groups", Kind::List, ""),
    key("oidc.payloads_groups", Kind::List, ""),
    flag("listeners.kafka", "--kafka", Kind::Addresses, ""),
    flag("listeners.kafkas", "--kafkas", Kind::Addresses, ""),
    flag("listeners.kafka_advertise", "--kafka-advertise", Kind::Text, ""),
    key("listener.*.advertise", Kind::Text, ""),
];
