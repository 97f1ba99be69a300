//! Creates the `Config`, and checks settings that depend on each other.

use std::num::NonZeroU32;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::time::Duration;

use holdfast_node_base::events::{EventKind, EventKinds};
use holdfast_node_base::fault::{Fault, Pretence};
use holdfast_node_base::networks::Networks;
use holdfast_node_base::strategy::{SharedStrategies, SharedStrategy};
use holdfast_node_base::topic::RoutingRules;

use crate::disk::{DiskSizing, RESERVE_BYTES_MAX};
use crate::layers::Layers;
use crate::memory::{MemorySettings, memory_limit};
use crate::mistake::{Mistakes, Origin};
use crate::oidc::{Oidc, is_protected};
use crate::schedule::Schedule;
use crate::value::Value;
use crate::{
    Config, Fsync, Http, Listener, Listeners, LogFormat, Mqtt, Retention, Sources, Storage, description,
};

mod access;
mod integrations;
mod cluster;
mod limits;
mod listeners;

/// Creates the configuration; `None` if a setting has an invalid value.
pub(crate) fn finish(layers: &Layers, sources: &Sources, mistakes: &mut Mistakes) -> Option<Config> {
    let for_clients = listeners::finish(layers, mistakes);
    check_open_addresses(layers, &for_clients, mistakes);
    check_hosts(layers, mistakes);
    let events = events(layers, mistakes);
    let routing_rules = routing_rules(layers, mistakes);
    let shared_strategies = shared_strategies(layers, mistakes);
    let backup_schedule = backup_schedule(layers, mistakes);
    let http = http(layers, mistakes);
    access::check(layers, "access", mistakes);
    let integrations = integrations::finish(layers, mistakes);
    cluster::check(layers, mistakes);
    check_retention(layers, mistakes);
    let cores = || std::thread::available_parallelism().map_or(1, usize::from);
    let workers = Some(wide(layers.number("workers")?)).filter(|n| *n > 0).unwrap_or_else(cores);
    let memory_settings = memory_settings(layers)?;
    let memory_max = memory_settings.memory_max.or_else(memory_limit).unwrap_or(u64::MAX);
    let (fault, pretence) = fault(sources, mistakes);
    Some(Config {
        node_id: NonZeroU64::new(layers.number_or_zero("node_id")?),
        data_dir: PathBuf::from(layers.text("data_dir")?),
        listeners: Listeners {
            mqtt: for_clients,
            http: layers.address("listeners.http")?,
            cluster: layers.address("listeners.cluster")?,
        },
        http: http?,
        cluster: cluster::finish(layers)?,
        partitions: narrow(layers.number("partitions")?),
        session_groups: narrow(layers.number("session_groups")?),
        routing_rules,
        shared_strategies,
        replicas: narrow(layers.number("replicas")?),
        allow_anonymous: access::is_anonymous_allowed(layers),
        access: access::finish(layers)?,
        integrations,
        limits: limits::finish(layers)?,
        workers,
        memory_max,
        memory_settings,
        log_format: if layers.text("log.format")? == "json" { LogFormat::Json } else { LogFormat::Human },
        shutdown_grace: layers.time("shutdown.grace")?,
        mqtt: mqtt(layers, &memory_settings, memory_max)?,
        events,
        retention: retention(layers)?,
        storage: storage(layers, workers, &memory_settings, memory_max)?,
        metrics: layers.switch("metrics.enabled")?,
        backup_schedule,
        fault,
        pretence,
        ignore_local_replicas: ignores_local_replicas(sources, mistakes),
        housekeeping_speed: housekeeping_speed(sources, mistakes),
        tiny_sizes: tiny_sizes(sources, mistakes),
        settings: description::settings(layers),
        warnings: layers.warnings.iter().cloned().chain(unreadable_oidc_files(layers)).collect(),
        sources: sources.clone(),
    })
}

fn http(layers: &Layers, mistakes: &mut Mistakes) -> Option<Http> {
    let tls = layers.switch("http.tls")?;
    Some(Http {
        hosts: layers.list("http.hosts")?,
        tls: tls.then(|| listeners::own_tls(layers, "tls", "http.tls", mistakes)),
        plain_login: layers.switch("http.plain_login")?,
        oidc: oidc(layers, mistakes),
        ca: layers.text("tls.ca").map(PathBuf::from),
    })
}

/// These files are read at each login, so a missing one does not stop the node.
fn unreadable_oidc_files(layers: &Layers) -> impl Iterator<Item = String> {
    ["oidc.client_secret_file", "oidc.ca"].into_iter().filter_map(move |key| {
        let path = layers.text(key)?;
        let error = std::fs::File::open(path).err()?;
        Some(format!("{key}: single sign-on fails until {path} can be read: {error}"))
    })
}

fn oidc(layers: &Layers, mistakes: &mut Mistakes) -> Option<Oidc> {
    layers.text("oidc.issuer").or(layers.text("oidc.client_id"))?;
    let (text, list) =
        (|key| layers.text(key).unwrap_or_default().to_owned(), |key| layers.list(key).unwrap_or_default());
    let path = |key| layers.text(key).map(PathBuf::from);
    let oidc = Oidc {
        issuer: text("oidc.issuer"),
        client_id: text("oidc.client_id"),
        client_secret_file: path("oidc.client_secret_file"),
        redirect_url: text("oidc.redirect_url"),
        ca: path("oidc.ca"),
        scopes: list("oidc.scopes"),
        groups_claim: text("oidc.groups_claim"),
        admin_groups: list("oidc.admin_groups"),
        operator_groups: list("oidc.operator_groups"),
        viewer_groups: list("oidc.viewer_groups"),
        payloads_groups: list("oidc.payloads_groups"),
    };
    let url = "single sign-on needs a URL with https://; http:// is allowed only on this machine";
    let has_groups = [&oidc.admin_groups, &oidc.operator_groups, &oidc.viewer_groups]
        .iter()
        .any(|groups| !groups.is_empty());
    for (key, is_good, text) in [
        ("oidc.issuer", is_protected(&oidc.issuer), url),
        ("oidc.redirect_url", is_protected(&oidc.redirect_url), url),
        ("oidc.client_id", !oidc.client_id.is_empty(), "is missing; single sign-on needs it"),
        ("oidc.admin_groups", has_groups, "nobody could log in: name a group for at least one role"),
    ] {
        if !is_good {
            mistakes.add(layers.origin(key), key, text);
        }
    }
    Some(oidc)
}

fn events(layers: &Layers, mistakes: &mut Mistakes) -> EventKinds {
    let names = layers.list("events.publish").unwrap_or_default();
    for name in names.iter().filter(|name| EventKind::named(name).is_none()) {
        let text = format!("`{name}` is not one of {}", EventKind::ALL.map(EventKind::name).join(", "));
        mistakes.add(layers.origin("events.publish"), "events.publish", text);
    }
    names.iter().filter_map(|name| EventKind::named(name)).collect()
}

fn backup_schedule(layers: &Layers, mistakes: &mut Mistakes) -> Option<Schedule> {
    const KEY: &str = "backup.schedule";
    Schedule::parse(layers.text(KEY)?).map_err(|mistake| mistakes.add(layers.origin(KEY), KEY, mistake)).ok()
}

fn routing_rules(layers: &Layers, mistakes: &mut Mistakes) -> RoutingRules {
    RoutingRules::new(layers.list("routing_rules").unwrap_or_default()).unwrap_or_else(|error| {
        mistakes.add(layers.origin("routing_rules"), "routing_rules", error.to_string());
        RoutingRules::default()
    })
}

fn shared_strategies(layers: &Layers, mistakes: &mut Mistakes) -> SharedStrategies {
    const KEY: &str = "mqtt.shared_strategies";
    let default = layers.text("mqtt.shared_strategy").and_then(SharedStrategy::named).unwrap_or_default();
    let mut all = SharedStrategies { default, ..SharedStrategies::default() };
    for text in layers.list(KEY).unwrap_or_default() {
        let (name, strategy) = text.rsplit_once('=').unwrap_or_default();
        let name = name.trim();
        let mistake = match SharedStrategy::named(strategy.trim()) {
            None => format!("{text:?} is not NAME=STRATEGY with one of {}", SharedStrategy::NAMES.join(", ")),
            Some(_) if name.is_empty() || name.contains(['/', '+', '#']) => {
                format!("{name:?} is not a share name; in $share/workers/jobs the share name is workers")
            }
            Some(strategy) if all.by_name.insert(name.to_owned(), strategy).is_some() => {
                format!("{name:?} is named twice")
            }
            Some(_) => continue,
        };
        mistakes.add(layers.origin(KEY), KEY, mistake);
    }
    all
}

fn memory_settings(layers: &Layers) -> Option<MemorySettings> {
    let given = |key| Some(Some(layers.number_or_zero(key)?).filter(|bytes| *bytes > 0));
    Some(MemorySettings {
        memory_max: given("memory_max")?,
        storage: given("storage.memory")?,
        tail_cache: given("storage.tail_cache_bytes")?,
        retained_index: given("storage.retained_index_bytes")?,
        outgoing: layers.number("mqtt.outgoing_node_bytes"),
        incoming: layers.number("mqtt.incoming_node_bytes"),
    })
}

fn mqtt(layers: &Layers, sizes: &MemorySettings, memory_max: u64) -> Option<Mqtt> {
    Some(Mqtt {
        packet_bytes_max: narrow(layers.number("mqtt.packet_bytes_max")?.min(partition_bytes(layers))),
        connect_bytes_max: narrow(
            layers.number("mqtt.connect_bytes_max")?.min(layers.number("mqtt.packet_bytes_max")?),
        ),
        connect_timeout: layers.time("mqtt.connect_timeout")?,
        receive_maximum: short(layers.number("mqtt.receive_maximum")?),
        receive_maximum_strict: layers.switch("mqtt.receive_maximum_strict")?,
        topic_alias_max: short(layers.number("mqtt.topic_alias_max")?),
        topic_alias_out_max: short(layers.number("mqtt.topic_alias_out_max")?),
        keep_alive_max: short(layers.time("mqtt.keep_alive_max")?.as_secs()),
        tcp_keep_alive: Some(layers.time("mqtt.tcp_keep_alive")?).filter(|time| !time.is_zero()),
        session_expiry_max: layers.time("mqtt.session_expiry_max")?,
        inflight_max: short(layers.number("mqtt.inflight_max")?),
        inflight_default: short(layers.number("mqtt.inflight_default")?),
        shared_inflight_max: short(layers.number("mqtt.shared_inflight_max")?),
        is_shared_inflight_max_set: layers.origin("mqtt.shared_inflight_max") != Origin::Default,
        queue_qos0_subscriptions: layers.switch("mqtt.queue_qos0_subscriptions")?,
        client_id_bytes_max: wide(layers.number("mqtt.client_id_bytes_max")?),
        topic_levels_max: wide(layers.number("mqtt.topic_levels_max")?),
        allow_control_characters: layers.switch("mqtt.allow_control_characters")?,
        outgoing_bytes_max: wide(layers.number("mqtt.outgoing_bytes_max")?),
        queues_qos0: layers.origin("mqtt.outgoing_bytes_max") == Origin::Default,
        outgoing_node_bytes: sizes.outgoing_node_bytes(memory_max),
        incoming_node_bytes: sizes.incoming_node_bytes(memory_max),
        subscriptions_max: wide(layers.number("mqtt.subscriptions_max")?),
        subscribe_filters_max: wide(layers.number("mqtt.subscribe_filters_max")?),
        connections_max: Some(wide(layers.number("mqtt.connections_max")?)).filter(|max| *max > 0),
        retained_available: layers.switch("mqtt.retained_available")?,
        sparkplug_aware: layers.switch("mqtt.sparkplug_aware")?,
        delayed_publish: layers.switch("mqtt.delayed_publish")?,
        bridge_states: layers.switch("mqtt.bridge_states")?,
        payload_bytes_max: layers.number("mqtt.payload_bytes_max").map_or(usize::MAX, wide),
        replay: layers.switch("mqtt.replay")?,
        sys_interval: layers.time("mqtt.sys_interval")?,
    })
}

fn retention(layers: &Layers) -> Option<Retention> {
    Some(Retention {
        age: layers.time("retention.age")?,
        node_bytes: layers.number("retention.node_bytes"),
        bytes: partition_bytes(layers),
        hard_bytes: hard_bytes(layers),
        drops_oldest: layers.text("retention.when_full")? == "drop_oldest",
    })
}

/// `retention.bytes`, or the hard limit if it is unset.
fn partition_bytes(layers: &Layers) -> u64 {
    layers.number("retention.bytes").unwrap_or_else(|| hard_bytes(layers))
}

fn hard_bytes(layers: &Layers) -> u64 {
    layers.number("retention.hard_bytes").unwrap_or(u64::MAX)
}

fn storage(layers: &Layers, workers: usize, sizes: &MemorySettings, memory_max: u64) -> Option<Storage> {
    let always = layers.text("storage.fsync")? == "always";
    let mut memory = sizes.storage(memory_max, workers);
    let reserve_bytes = layers.number("storage.reserve_bytes");
    let memtable_bytes = Some(layers.number_or_zero("storage.memtable_bytes")?).filter(|bytes| *bytes > 0);
    if let Some(bytes) = memtable_bytes {
        memory.memtable = wide(bytes);
    }
    let commit_interval = layers.time("storage.commit_interval");
    Some(Storage {
        bytes_max: Some(layers.number("storage.bytes_max")?).filter(|max| *max > 0),
        reserve_bytes: reserve_bytes.unwrap_or(RESERVE_BYTES_MAX),
        disk: DiskSizing {
            is_memtable_set: memtable_bytes.is_some(),
            is_reserve_set: reserve_bytes.is_some(),
            file_bytes: None,
        },
        low_percent: layers.number("storage.low")?,
        memory,
        retained_index_bytes: sizes.retained_index_bytes(memory_max),
        tail_cache_age: layers.time("storage.tail_cache_age")?,
        flush_step_bytes: layers.number("storage.flush_step_bytes")?,
        commit_interval: commit_interval.unwrap_or_else(|| default_commit_interval(layers)),
        is_commit_interval_set: commit_interval.is_some(),
        stall_timeout: layers.time("storage.stall_timeout")?,
        fsync: if always { Fsync::Always } else { Fsync::UnsafeNone },
    })
}

/// The commit interval of a fleet, unless it is set. In a cluster each entry also costs packets, and a sync on each replica.
fn default_commit_interval(layers: &Layers) -> Duration {
    let has_seeds = layers.list("cluster.seeds").is_some_and(|seeds| !seeds.is_empty());
    Duration::from_millis(if has_seeds { 16 } else { 7 })
}

/// Refuses listeners that other machines can reach without authentication, unless that is configured.
fn check_open_addresses(layers: &Layers, mqtt: &[Listener], mistakes: &mut Mistakes) {
    if layers.switch("allow_anonymous").is_some() || access::is_configured(layers) {
        return;
    }
    let http = layers.address("listeners.http").map(|address| ("listeners.http".to_owned(), address));
    let addresses = mqtt
        .iter()
        .filter(|listener| listener.access.anonymous.is_none())
        .map(|listener| (listener.key(), listener.address))
        .chain(http);
    for (key, address) in addresses {
        if !address.ip().is_loopback() {
            let text = format!(
                "{address} is open to other machines, and the settings do not say who may connect; require a \
                 login with allow_anonymous = false or access.password_file, or let everybody in with --allow-anonymous"
            );
            mistakes.add(layers.origin(&key), &key, text);
        }
    }
}

fn check_hosts(layers: &Layers, mistakes: &mut Mistakes) {
    for host in layers.list("http.hosts").unwrap_or_default() {
        if !cluster::is_host_and_port(&host) && !cluster::is_host_and_port(&format!("{host}:80")) {
            let text = format!("`{host}` is neither HOST nor HOST:PORT");
            mistakes.add(layers.origin("http.hosts"), "http.hosts", text);
        }
    }
}

fn check_retention(layers: &Layers, mistakes: &mut Mistakes) {
    let soft = partition_bytes(layers);
    let hard = hard_bytes(layers);
    if hard < soft {
        let text =
            format!("{hard} bytes is less than retention.bytes ({soft} bytes); raise this hard limit too");
        mistakes.add(layers.origin("retention.hard_bytes"), "retention.hard_bytes", text);
    }
    let (Some(packet), Some(connect)) =
        (layers.number("mqtt.packet_bytes_max"), layers.number("mqtt.connect_bytes_max"))
    else {
        return;
    };
    // The default is lowered instead.
    if packet > soft && layers.origin("mqtt.packet_bytes_max") != Origin::Default {
        let text = format!("{packet} bytes is more than a whole partition stores (retention.bytes, {soft})");
        mistakes.add(layers.origin("mqtt.packet_bytes_max"), "mqtt.packet_bytes_max", text);
    }
    if connect > packet && layers.origin("mqtt.connect_bytes_max") != Origin::Default {
        let text = format!("{connect} bytes is more than mqtt.packet_bytes_max ({packet})");
        mistakes.add(layers.origin("mqtt.connect_bytes_max"), "mqtt.connect_bytes_max", text);
    }
}

fn ignores_local_replicas(sources: &Sources, mistakes: &mut Mistakes) -> bool {
    let given = sources.environment.iter().find(|(name, _)| name == "HOLDFAST_IGNORE_LOCAL_REPLICAS");
    let Some((name, text)) = given else { return false };
    if text != "0" && text != "1" {
        mistakes.add(Origin::Environment(name.clone()), "", format!("`{text}` is neither 0 nor 1"));
    }
    text == "1"
}

/// The speed of the tests. No higher one has been tried.
const HOUSEKEEPING_SPEED_MAX: u32 = 5;

fn housekeeping_speed(sources: &Sources, mistakes: &mut Mistakes) -> NonZeroU32 {
    let given = sources.environment.iter().find(|(name, _)| name == "HOLDFAST_HOUSEKEEPING_SPEED");
    let Some((name, text)) = given.filter(|_| cfg!(debug_assertions)) else { return NonZeroU32::MIN };
    let speed = text.parse().ok().filter(|speed: &NonZeroU32| speed.get() <= HOUSEKEEPING_SPEED_MAX);
    speed.unwrap_or_else(|| {
        let text = format!("`{text}` is no whole number from 1 to {HOUSEKEEPING_SPEED_MAX}");
        mistakes.add(Origin::Environment(name.clone()), "", text);
        NonZeroU32::MIN
    })
}

fn tiny_sizes(sources: &Sources, mistakes: &mut Mistakes) -> Option<u64> {
    let given = sources.environment.iter().find(|(name, _)| name == "HOLDFAST_TINY_SIZES");
    let (name, text) = given.filter(|_| cfg!(debug_assertions))?;
    let seed = text.parse().ok();
    if seed.is_none() {
        mistakes.add(Origin::Environment(name.clone()), "", format!("`{text}` is no whole number"));
    }
    seed
}

fn fault(sources: &Sources, mistakes: &mut Mistakes) -> (Option<Fault>, Pretence) {
    let none = (None, Pretence::default());
    let given = sources.environment.iter().find(|(name, _)| name == "HOLDFAST_FAULT");
    let Some((name, text)) = given.filter(|_| cfg!(debug_assertions)) else { return none };
    if let Some(fault) = Fault::named(text) {
        return (Some(fault), none.1);
    }
    let pretence = Pretence::named(text);
    if pretence.is_none() {
        mistakes.add(Origin::Environment(name.clone()), "", format!("no fault is called `{text}`"));
    }
    (None, pretence.unwrap_or_default())
}

/// Typed access; `None` if the setting is invalid or unset. `KEYS` determines the types.
impl Layers {
    fn value(&self, key: &str) -> Option<&Value> {
        self.values.get(key).map(|(value, _)| value)
    }

    fn origin(&self, key: &str) -> Origin {
        self.values.get(key).map_or(Origin::Default, |(_, origin)| origin.clone())
    }

    fn number(&self, key: &str) -> Option<u64> {
        if let Value::Number(number) = self.value(key)? { Some(*number) } else { None }
    }

    fn number_or_zero(&self, key: &str) -> Option<u64> {
        if *self.value(key)? == Value::Unset { Some(0) } else { self.number(key) }
    }

    fn text(&self, key: &str) -> Option<&str> {
        if let Value::Text(text) = self.value(key)? { Some(text) } else { None }
    }

    fn list(&self, key: &str) -> Option<Vec<String>> {
        match self.value(key)? {
            Value::List(list) => Some(list.clone()),
            Value::Unset => Some(Vec::new()),
            _ => None,
        }
    }

    fn switch(&self, key: &str) -> Option<bool> {
        if let Value::Switch(switch) = self.value(key)? { Some(*switch) } else { None }
    }

    fn time(&self, key: &str) -> Option<Duration> {
        if let Value::Time(time) = self.value(key)? { Some(*time) } else { None }
    }

    fn address(&self, key: &str) -> Option<std::net::SocketAddr> {
        if let Value::Address(address) = self.value(key)? { Some(*address) } else { None }
    }

    fn address_list(&self, key: &str) -> Option<Vec<std::net::SocketAddr>> {
        if let Value::Addresses(addresses) = self.value(key)? { Some(addresses.clone()) } else { None }
    }
}

/// The networks of a list, and a mistake for each entry that is not one.
fn networks(texts: &[String]) -> (Networks, Vec<String>) {
    let invalid = texts.iter().filter(|text| Networks::parse([text.as_str()]).is_err());
    let mistakes = invalid.map(|text| format!("`{text}` is not an address or a network such as 10.0.0.0/8"));
    (Networks::parse(texts.iter().map(String::as_str)).unwrap_or_default(), mistakes.collect())
}

fn narrow(number: u64) -> u32 {
    u32::try_from(number).expect("KEYS keeps it below 2^32")
}

fn short(number: u64) -> u16 {
    u16::try_from(number).expect("KEYS keeps it below 2^16")
}

fn wide(number: u64) -> usize {
    usize::try_from(number).expect("a node has 64 bits")
}
