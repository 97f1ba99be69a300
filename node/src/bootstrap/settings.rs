//! Settings of the parts of a node, from its configuration.

use holdfast_log::RocksConfig;
use holdfast_node_channel::MemoryBudgets;
use holdfast_node_channel::read_thresholds::ReadThresholds;
use holdfast_node_config::{Config, Fsync, HTTP_LISTENER};
use holdfast_node_context::settings::Settings;
use holdfast_node_hub::{PlacementSettings, StorageLimits};

use super::tiny_sizes::TinySizes;

/// Messages up to which the window of a quick member grows, unless `mqtt.shared_inflight_max` is set.
const SHARE_WINDOW_MAX: u32 = 1_024;
/// Chunks that `cluster.move_rate` allows in a second, at least. With larger chunks a receiver would give up waiting for them.
const CHUNKS_PER_SECOND_MIN: u64 = 16;
/// Bytes of a chunk. The hub installs one without a pause, and it may have 5,000 rows.
const CHUNK_BYTES_MAX: u64 = 256 * 1024;
/// Files on level 0 at which a compaction starts on a small disk, and files on the level below. Both fit the reserve together.
const SMALL_LEVEL_FILES: u8 = 4;
/// Unsettled publishes get this part of `memory_max`. Each has copies in its entry, a write batch and up to four memtables.
const OUTSTANDING_MEMORY_DIVISOR: u64 = 64;
/// Range of a worker's part of them.
const OUTSTANDING_BYTES_MIN: usize = 1024 * 1024;
const OUTSTANDING_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Output buffers and payloads of up to 1 MiB get this part of `memory_max`, and at least so many bytes.
const OUTPUTS_MEMORY_DIVISOR: u64 = 8;
const OUTPUTS_BYTES_MIN: usize = 16 * 1024 * 1024;
/// A smaller message is copied for each receiver, which is cheaper than a write of its own.
const SHARED_PAYLOAD_BYTES_MIN: usize = 32 * 1024;

/// The settings of a worker.
pub fn settings(config: &Config) -> Settings {
    let mqtt = &config.mqtt;
    let limits = packet_limits(config);
    let listeners = config.listeners.mqtt.iter().map(|listener| listener.name.clone());
    Settings {
        limits,
        allow_control_characters: mqtt.allow_control_characters,
        connect_bytes_max: mqtt.connect_bytes_max,
        connect_timeout_ms: u64::try_from(mqtt.connect_timeout.as_millis()).unwrap_or(u64::MAX),
        receive_maximum: mqtt.receive_maximum,
        receive_maximum_strict: mqtt.receive_maximum_strict,
        topic_alias_maximum: mqtt.topic_alias_max,
        topic_alias_out_max: mqtt.topic_alias_out_max,
        keep_alive_max: mqtt.keep_alive_max,
        shared_strategies: config.shared_strategies.clone(),
        session_expiry_max: u32::try_from(mqtt.session_expiry_max.as_secs()).unwrap_or(u32::MAX),
        inflight_max: mqtt.inflight_max,
        inflight_default: mqtt.inflight_default,
        queue_qos0_subscriptions: mqtt.queue_qos0_subscriptions,
        out_bytes_max: mqtt.outgoing_bytes_max,
        queued_qos0_bytes_max: if mqtt.queues_qos0 { mqtt.outgoing_node_bytes / 2 } else { 0 },
        large_outputs_bytes_max: mqtt.outgoing_node_bytes / 2,
        outputs_bytes_max: outputs_bytes_max(config),
        shared_payload_bytes_min: SHARED_PAYLOAD_BYTES_MIN,
        unfinished_bytes_max: mqtt.incoming_node_bytes / config.workers,
        connections_max: mqtt.connections_max.unwrap_or(usize::MAX),
        retained_available: mqtt.retained_available,
        sparkplug_aware: mqtt.sparkplug_aware,
        delayed_publish: mqtt.delayed_publish,
        bridge_states: mqtt.bridge_states,
        payload_bytes_max: mqtt.payload_bytes_max,
        replay: mqtt.replay,
        subscriptions_max: mqtt.subscriptions_max,
        subscribe_filters_max: mqtt.subscribe_filters_max,
        outstanding_bytes_max: outstanding_bytes_max(config),
        tail_bytes_max: tiny_sizes(config)
            .map_or(config.storage.memory.worker_tail as u64, TinySizes::worker_tail_bytes),
        share_window: u32::from(mqtt.shared_inflight_max),
        share_window_max: if mqtt.is_shared_inflight_max_set { 0 } else { SHARE_WINDOW_MAX },
        share_dispatchers: 1,
        listeners: listeners.chain([HTTP_LISTENER.to_owned()]).collect(),
        refused_3x: config.access.refused_3x,
        events: config.events,
        fault: config.fault,
    }
}

/// The sizes that a running node can change.
pub(super) fn memory_budgets(config: &Config) -> MemoryBudgets {
    let worker = settings(config);
    MemoryBudgets {
        tail_cache_bytes: log_config(config).tail_cache_bytes,
        retained_index_bytes: config.storage.retained_index_bytes,
        retained_cache_bytes: config.storage.memory.retained_cache as u64,
        worker_tail_bytes: worker.tail_bytes_max,
        queued_qos0_bytes_max: worker.queued_qos0_bytes_max,
        large_outputs_bytes_max: worker.large_outputs_bytes_max,
        outputs_bytes_max: worker.outputs_bytes_max,
        unfinished_bytes_max: worker.unfinished_bytes_max,
        outstanding_bytes_max: worker.outstanding_bytes_max,
    }
}

fn outputs_bytes_max(config: &Config) -> usize {
    usize::try_from(config.memory_max / OUTPUTS_MEMORY_DIVISOR).unwrap_or(usize::MAX).max(OUTPUTS_BYTES_MIN)
}

/// Bytes of unsettled publishes at which every PUBLISH of a worker waits.
fn outstanding_bytes_max(config: &Config) -> usize {
    // What is under way when the disk becomes full is written twice, and has to fit the reserve.
    let by_disk = config.storage.disk.file_bytes.map_or(u64::MAX, |bytes| 2 * bytes);
    let node_bytes = by_disk.min(config.memory_max / OUTSTANDING_MEMORY_DIVISOR);
    let worker_bytes = usize::try_from(node_bytes).unwrap_or(usize::MAX) / config.workers;
    worker_bytes.clamp(OUTSTANDING_BYTES_MIN, OUTSTANDING_BYTES_MAX)
}

/// The limits of the storage.
pub fn limits(config: &Config) -> StorageLimits {
    let least = config.storage.reserve_bytes_needed();
    if config.storage.reserve_bytes < least {
        tracing::warn!(least, "storage.reserve_bytes is small: a disk that runs full may stop the node");
    }
    StorageLimits {
        age: config.retention.age,
        queues_qos0: config.mqtt.queue_qos0_subscriptions,
        bytes: config.retention.bytes,
        node_bytes: config.retention.node_bytes,
        hard_bytes: config.retention.hard_bytes,
        drops_oldest: config.retention.drops_oldest,
        retained_index_bytes: config.storage.retained_index_bytes,
        retained_cache_bytes: config.storage.memory.retained_cache as u64,
        store_bytes_max: config.storage.bytes_max.unwrap_or(0),
        reserve_bytes: config.storage.reserve_bytes,
        low_percent: config.storage.low_percent,
    }
}

/// The settings of the planner that places replicas.
pub fn placement(config: &Config) -> PlacementSettings {
    let cluster = &config.cluster;
    PlacementSettings {
        zone: cluster.zone.clone(),
        replace_after: cluster.replace_after,
        bytes_per_second: cluster.move_rate,
    }
}

/// The settings of the log engine.
pub fn log_config(config: &Config) -> holdfast_log::Config {
    let (heartbeat_ticks, election_ticks) = config.cluster.ticks();
    let defaults = holdfast_log::Config::default();
    let usual = holdfast_log::Config {
        tick: config.cluster.tick,
        heartbeat_ticks,
        election_ticks,
        tail_cache_bytes: config.storage.memory.tail_cache as u64,
        tail_cache_age: config.storage.tail_cache_age,
        state_flush_bytes: config.storage.memory.state_flush as u64,
        bulk_bytes_per_tick: config.cluster.move_rate
            * u64::try_from(config.cluster.tick.as_millis()).expect("KEYS keeps it small")
            / 1_000,
        chunk_bytes: CHUNK_BYTES_MAX.min(config.cluster.move_rate / CHUNKS_PER_SECOND_MIN),
        ..defaults
    };
    tiny_sizes(config).into_iter().fold(usual, |usual, tiny| tiny.log(usual))
}

pub(super) fn store_config(config: &Config, open_files_max: usize) -> RocksConfig {
    let memory = &config.storage.memory;
    let file_bytes = config.storage.disk.file_bytes;
    let defaults = RocksConfig::default();
    let usual = RocksConfig {
        open_files_max,
        sync: config.storage.fsync == Fsync::Always,
        log_memtable_bytes: memory.memtable,
        flush_step_bytes: config.storage.flush_step_bytes,
        wal_bytes_max: 3 * memory.memtable as u64,
        state_memtable_bytes: 4 * memory.state_flush,
        block_cache_bytes: memory.block_cache,
        log_level0_files: file_bytes.map_or(defaults.log_level0_files, |_| SMALL_LEVEL_FILES.into()),
        compaction_bytes: file_bytes.map(|bytes| bytes * u64::from(SMALL_LEVEL_FILES)),
        ..defaults
    };
    tiny_sizes(config).into_iter().fold(usual, |usual, tiny| tiny.store(usual))
}

pub(super) fn read_thresholds(config: &Config) -> ReadThresholds {
    let Some(tiny) = tiny_sizes(config) else { return ReadThresholds::default() };
    let thresholds = tiny.readers();
    tracing::warn!(?thresholds, "thresholds are tiny, for a test (HOLDFAST_TINY_SIZES)");
    thresholds
}

fn tiny_sizes(config: &Config) -> Option<TinySizes> {
    config.tiny_sizes.map(TinySizes)
}

pub(super) fn fsync_name(fsync: Fsync) -> &'static str {
    match fsync {
        Fsync::Always => "always",
        Fsync::UnsafeNone => "unsafe-none",
    }
}

/// The limits of one packet of a client.
pub(super) fn packet_limits(config: &Config) -> holdfast_codec::Limits {
    holdfast_node_admin::message_limits(config).packet
}

#[cfg(test)]
mod tests {
    use holdfast_node_config::Sources;

    use super::*;

    #[test]
    fn after_a_change_of_the_limit_a_worker_has_the_settings_of_a_start_with_it() {
        let load = |memory_max: &str| {
            let folder = tempfile::tempdir().expect("a folder");
            let file = folder.path().join("holdfast.toml");
            let text = format!("memory_max = '{memory_max}'\nworkers = 2\nmqtt.incoming_node_bytes = '5MiB'");
            std::fs::write(&file, text).expect("written");
            Config::load(&Sources { file: Some(file), ..Sources::default() }).expect("valid")
        };
        let (mut changed, small) = (load("8GiB"), load("256MiB"));
        let (mut worker, memtable) = (settings(&changed), changed.storage.memory.memtable);
        changed.set_memory_max(256 << 20);
        worker.set_budgets(&memory_budgets(&changed));
        assert_eq!(format!("{worker:?}"), format!("{:?}", settings(&small)));
        assert_eq!(memory_budgets(&changed), memory_budgets(&small));
        assert_eq!((changed.mqtt.incoming_node_bytes, changed.storage.memory.memtable), (5 << 20, memtable));
    }

    #[test]
    fn unsettled_publishes_follow_memory_disk_and_workers() {
        let mebibytes = |memory: u64, disk: u64, workers| {
            let defaults = Config::load(&Sources::default()).expect("the defaults are valid");
            let mut config = Config { memory_max: memory << 20, workers, ..defaults };
            config.storage.fit_to_disk(disk << 20);
            settings(&config).outstanding_bytes_max >> 20
        };
        assert_eq!([1, 2, 16].map(|workers| mebibytes(256, 100_000, workers)), [4, 2, 1]);
        assert_eq!([200, 100_000].map(|disk| mebibytes(8_192, disk, 2)), [3, 16]);
    }
}
