//! Metrics of a node: one table with names, units and help texts, and functions to record them.
//!
//! Frequent counters are plain numbers that a worker owns and publishes in batches ([`Counters`]). Latencies are
//! histograms ([`Latencies`]). Gauges are set once a second ([`set_levels`], [`set_partition`]). Client ids and
//! topics are never labels. Values that are recorded before [`Metrics::install`] are dropped, except in the series of a
//! [`SeriesOwner`].

use std::time::Duration;

use metrics::{Gauge, Histogram, gauge};
use metrics_exporter_prometheus::{BuildError, PrometheusBuilder, PrometheusHandle, PrometheusRecorder};

mod authentication;
mod catch_up;
mod cluster;
mod device_requests;
mod links;
mod totals;
mod activity;
mod counter;
mod health;
mod integration;
pub mod kafka;
pub mod delayed;
mod process;
pub mod topic_rules;

mod named;
mod table;

pub use activity::Activity;
pub use authentication::{count_provider_answer, record_authentication};
pub use catch_up::{CatchUpMeter, CatchUpReport};
pub use cluster::{
    ClusterGauges, Direction, GroupKind, Traffic, count_lost_entries, count_producer_fences, forget_peer,
    set_cluster_gauges, set_peer,
};
pub use counter::{Closed, Connect, Counters, Dropped, Limited};
pub use device_requests::{count_device_request, record_device_answer, set_open_device_requests};
pub use health::{
    count_ack_timeouts, count_cleaning_copies, count_order_timeouts, count_shared_dead_letters,
    count_torn_writes, count_window_commits, set_busy_ratio, set_certificate_end, set_cleaning_round,
    set_commit_interval, set_findings, set_findings_muted, set_last_backup, set_lease_ended,
    set_memory_limit, set_memory_low, set_retained_index_bytes, set_retention, set_stall,
};
pub use health::{set_backup_status, set_client_wait, set_thread_stuck};
pub use integration::{IntegrationMetrics, IntegrationState, MessageResult, RequestOutcome};
pub use links::{LinkMeter, LinkReport};
pub use named::{SeriesOwner, retain_series};
pub use process::{DESCRIPTORS, Descriptors, cpu_seconds, resident_bytes};
pub use table::{METRICS, Metric, Sort};
pub use totals::{COUNTS, Count, Counts, NodeTotals};

/// Open connections of the listener with this name.
pub fn listener_connections(listener: &str) -> Gauge {
    gauge!("holdfast_listener_connections", "listener" => listener.to_owned())
}

/// Upper bounds of the latency histograms in seconds, from a write to the page cache to a stalled disk.
const BUCKETS: [f64; 16] = [
    0.000_05, 0.000_1, 0.000_2, 0.000_5, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 10.0,
];

/// Interval between two calls of [`Metrics::upkeep`], so that histograms do not grow without scrapes.
pub const UPKEEP: Duration = Duration::from_secs(5);

/// The metrics recorder of this process.
#[derive(Clone)]
pub struct Metrics {
    handle: PrometheusHandle,
}

impl Metrics {
    /// Installs the recorder of this process. Called once.
    ///
    /// # Errors
    /// [`BuildError`] if there is a recorder already. The caller ends the process.
    pub fn install() -> Result<Self, BuildError> {
        let recorder = recorder()?;
        let handle = recorder.handle();
        metrics::set_global_recorder(recorder)?;
        table::describe();
        gauge!("holdfast_build_info", "version" => env!("CARGO_PKG_VERSION")).set(1);
        Ok(Self { handle })
    }

    /// All series in the text format of Prometheus, with the current figures of the process.
    pub fn render(&self) -> String {
        let mut text = without_ended(&self.handle.render());
        named::render(&mut text);
        kafka::render(&mut text);
        process::render(&mut text);
        text
    }

    /// Processes the collected values of the histograms; see [`UPKEEP`].
    pub fn upkeep(&self) {
        self.handle.run_upkeep();
    }
}

/// Leaves out the series that have ended. The recorder cannot remove one, so it has the value NaN. The series of a peer end with
/// its `holdfast_peer_up`.
fn without_ended(text: &str) -> String {
    let peers: Vec<&str> = text
        .lines()
        .filter_map(|line| line.strip_prefix("holdfast_peer_up{")?.strip_suffix("} NaN"))
        .collect();
    let is_ended = |line: &str| line.ends_with(" NaN\n") || peers.iter().any(|label| line.contains(label));
    text.split_inclusive('\n').filter(|line| !is_ended(line)).collect()
}

fn recorder() -> Result<PrometheusRecorder, BuildError> {
    Ok(PrometheusBuilder::new().set_buckets(&BUCKETS)?.build_recorder())
}

/// Latency histograms, in seconds. The handles are cheap to clone and can be used by any thread.
#[derive(Clone)]
pub struct Latencies {
    /// Time to collect one batch of log entries from all groups.
    pub append: Histogram,
    /// Time from receiving a batch of requests until it is committed and applied.
    pub commit: Histogram,
    /// Time to apply one batch of committed entries.
    pub apply: Histogram,
    /// Time to write one batch to the log and sync it.
    pub fsync: Histogram,
    /// Time from a batch of events at a worker to its last write to a socket.
    pub deliver: Histogram,
}

impl Latencies {
    /// Creates handles of this process's recorder. Called after it is installed.
    pub fn new() -> Self {
        Self {
            append: metrics::histogram!("holdfast_append_seconds"),
            commit: metrics::histogram!("holdfast_commit_seconds"),
            apply: metrics::histogram!("holdfast_apply_seconds"),
            fsync: metrics::histogram!("holdfast_fsync_seconds"),
            deliver: metrics::histogram!("holdfast_deliver_seconds"),
        }
    }
}

impl Default for Latencies {
    fn default() -> Self {
        Self::new()
    }
}

/// Gauges of one partition on this node.
#[derive(Debug, Clone, Copy, Default)]
pub struct PartitionLevels {
    /// Term of the leader.
    pub term: u64,
    /// Whether this node leads.
    pub leads: bool,
    /// Committed index.
    pub committed: u64,
    /// Applied index.
    pub applied: u64,
    /// Number of entries that the slowest replica lacks, if this node leads.
    pub replica_lag: u64,
    /// Offset of the first stored message.
    pub first_offset: u64,
    /// Offset of the next message.
    pub next_offset: u64,
}

/// Sets the gauges of one partition.
pub fn set_partition(partition: u32, levels: &PartitionLevels) {
    for (name, value) in partition_gauges(levels) {
        gauge!(name, "partition" => partition.to_string()).set(value as f64);
    }
}

/// Removes the values of a partition that has moved to other nodes. With 0 its return would look like many messages.
pub fn forget_partition(partition: u32) {
    for (name, _) in partition_gauges(&PartitionLevels::default()) {
        gauge!(name, "partition" => partition.to_string()).set(f64::NAN);
    }
}

fn partition_gauges(levels: &PartitionLevels) -> [(&'static str, u64); 8] {
    [
        ("holdfast_partition_term", levels.term),
        ("holdfast_partition_leader", u64::from(levels.leads)),
        ("holdfast_partition_committed_index", levels.committed),
        ("holdfast_partition_applied_index", levels.applied),
        ("holdfast_partition_lag_entries", levels.committed.saturating_sub(levels.applied)),
        ("holdfast_partition_replica_lag_entries", levels.replica_lag),
        ("holdfast_partition_first_offset", levels.first_offset),
        ("holdfast_partition_next_offset", levels.next_offset),
    ]
}

/// Gauges of the whole node.
#[derive(Debug, Clone, Copy, Default)]
pub struct Levels {
    /// Sessions with a connection.
    pub sessions_connected: u64,
    /// Sessions without one.
    pub sessions_disconnected: u64,
    /// Subscriptions of all sessions.
    pub subscriptions: u64,
    /// Retained messages.
    pub retained: u64,
    /// Messages after the cursors of durable sessions.
    pub backlog: u64,
    /// Messages after the cursors of shared subscriptions.
    pub backlog_shared: u64,
    /// Secrets in the verification cache.
    pub verified_secrets: u64,
    /// Bytes of the data directory.
    pub storage_bytes: u64,
    /// Free bytes of its file system.
    pub storage_free_bytes: u64,
    /// RocksDB: bytes in memory that are not in a table file yet.
    pub rocksdb_memtable_bytes: u64,
    /// Bytes of the newest entries in memory.
    pub tail_cache_bytes: u64,
    /// RocksDB: bytes of table files in memory.
    pub block_cache_bytes: u64,
    /// RocksDB: bytes of table files.
    pub rocksdb_table_bytes: u64,
    /// RocksDB: bytes that wait for compaction.
    pub rocksdb_compaction_bytes: u64,
}

/// Sets the bytes of one part of the memory.
pub fn set_memory_bytes(part: &'static str, bytes: u64) {
    gauge!("holdfast_memory_bytes", "part" => part).set(bytes as f64);
}

/// Sets the gauges of the whole node.
pub fn set_levels(levels: &Levels) {
    let part = |name: &'static str, label: &'static str, state: &'static str, value: u64| {
        gauge!(name, label => state).set(value as f64);
    };
    part("holdfast_sessions", "state", "connected", levels.sessions_connected);
    part("holdfast_sessions", "state", "disconnected", levels.sessions_disconnected);
    part("holdfast_backlog_messages", "of", "sessions", levels.backlog);
    part("holdfast_backlog_messages", "of", "shared_subscriptions", levels.backlog_shared);
    part("holdfast_rocksdb_bytes", "part", "memtable", levels.rocksdb_memtable_bytes);
    part("holdfast_rocksdb_bytes", "part", "table", levels.rocksdb_table_bytes);
    part("holdfast_rocksdb_bytes", "part", "compaction_pending", levels.rocksdb_compaction_bytes);
    set_memory_bytes("tail_cache", levels.tail_cache_bytes);
    set_memory_bytes("memtables", levels.rocksdb_memtable_bytes);
    set_memory_bytes("block_cache", levels.block_cache_bytes);
    let set = |name: &'static str, value: u64| gauge!(name).set(value as f64);
    set("holdfast_subscriptions", levels.subscriptions);
    set("holdfast_retained_messages", levels.retained);
    set("holdfast_verified_secrets", levels.verified_secrets);
    set("holdfast_storage_bytes", levels.storage_bytes);
    set("holdfast_storage_free_bytes", levels.storage_free_bytes);
}

#[cfg(test)]
mod tests;
