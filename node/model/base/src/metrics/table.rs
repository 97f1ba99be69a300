//! Table of all series that `/metrics` serves.

use metrics::{Unit, describe_counter, describe_gauge, describe_histogram};

/// Type of a series.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sort {
    /// Grows until the process ends.
    Counter,
    /// Rises and falls.
    Gauge,
    /// A distribution.
    Histogram,
}

/// One series.
#[derive(Debug, Clone, Copy)]
pub struct Metric {
    /// Name. Its suffix is the unit.
    pub name: &'static str,
    /// Type of the series.
    pub sort: Sort,
    /// Unit of the values.
    pub unit: Unit,
    /// Description in one sentence, with the labels.
    pub help: &'static str,
}

impl Metric {
    /// Appends the lines that precede its values in the text format of Prometheus.
    pub(super) fn render_head(&self, text: &mut String) {
        let Self { name, help, .. } = self;
        let sort = match self.sort {
            Sort::Counter => "counter",
            Sort::Gauge => "gauge",
            Sort::Histogram => "histogram",
        };
        text.push_str(&format!("# HELP {name} {help}\n# TYPE {name} {sort}\n"));
    }
}

const fn metric(name: &'static str, sort: Sort, unit: Unit, help: &'static str) -> Metric {
    Metric { name, sort, unit, help }
}

const fn total(name: &'static str, help: &'static str) -> Metric {
    metric(name, Sort::Counter, Unit::Count, help)
}

const fn level(name: &'static str, help: &'static str) -> Metric {
    metric(name, Sort::Gauge, Unit::Count, help)
}

const fn seconds(name: &'static str, help: &'static str) -> Metric {
    metric(name, Sort::Histogram, Unit::Seconds, help)
}

const fn bytes(name: &'static str, sort: Sort, help: &'static str) -> Metric {
    metric(name, sort, Unit::Bytes, help)
}

/// All series.
pub const METRICS: &[Metric] = &[
    level("holdfast_build_info", "Always 1; the version is a label."),
    level("holdfast_connections", "Open MQTT connections."),
    level("holdfast_listener_connections", "Open MQTT connections, by listener name."),
    total("holdfast_connects_total", "Completed connection attempts, by result."),
    total(
        "holdfast_auth_total",
        "Client authentication attempts, by provider and result (success, failure, skipped, unavailable).",
    ),
    seconds("holdfast_auth_seconds", "Time from a CONNECT until its client is authenticated or refused."),
    total(
        "holdfast_device_requests_total",
        "Requests to devices, by result (answered, absent, forbidden, undelivered, unanswered, timeout, busy, failed).",
    ),
    seconds("holdfast_device_request_seconds", "Time from a request to a device until its answer."),
    level("holdfast_device_requests_open", "Requests that wait for the answer of a device."),
    level(
        "holdfast_verified_secrets",
        "Cached secrets that this node or another has verified. Their clients reconnect without another slow hash.",
    ),
    total(
        "holdfast_integration_messages_total",
        "Messages that integrations have finished processing, by integration and result (delivered, dead_letter, skipped, expired, lost).",
    ),
    total(
        "holdfast_integration_requests_total",
        "Requests to targets, by integration and outcome (success, unavailable, misconfigured, refused, unclear).",
    ),
    total(
        "holdfast_integration_outputs_total",
        "Messages that republish integrations have published, by integration.",
    ),
    total(
        "holdfast_integration_when_errors_total",
        "Messages for which `when` has failed with an error, by integration.",
    ),
    seconds("holdfast_integration_request_seconds", "Duration of requests to targets, by integration."),
    level(
        "holdfast_integration_state",
        "1 for the current state of an integration, on the node that runs it.",
    ),
    level(
        "holdfast_integration_lag_messages",
        "Backlog of an integration: messages in progress or not yet read, by integration.",
    ),
    metric(
        "holdfast_integration_lag_seconds",
        Sort::Gauge,
        Unit::Seconds,
        "Age of the oldest message in the backlog, by integration.",
    ),
    total("holdfast_disconnects_total", "Closed connections, by reason."),
    level(
        "holdfast_sessions",
        "Sessions in the groups that this node leads, by state (connected, disconnected).",
    ),
    total("holdfast_packets_total", "MQTT packets, by type and direction (in, out)."),
    bytes(
        "holdfast_packet_bytes_total",
        Sort::Counter,
        "Bytes of MQTT packets, by type and direction (in, out).",
    ),
    total("holdfast_messages_total", "Application messages, by QoS and direction (in, out)."),
    total("holdfast_messages_dropped_total", "Messages that were not delivered to a subscriber, by reason."),
    total("holdfast_topic_rule_refused_total", "Messages that a topic rule refused, by rule."),
    total(
        "holdfast_limited_total",
        "Times that a limit throttled a client or refused a packet or a connection, by limit.",
    ),
    level("holdfast_subscriptions", "Subscriptions in the session groups that this node leads."),
    level("holdfast_retained_messages", "Retained messages in the partitions that this node leads."),
    level(
        "holdfast_backlog_messages",
        "Backlog of durable sessions and shared subscriptions in the groups that this node leads: messages after their committed cursors, including those that match no filter.",
    ),
    seconds("holdfast_append_seconds", "Time to gather one batch for the log from all groups."),
    seconds(
        "holdfast_fsync_seconds",
        "Time to write one batch to the log and sync it; one sync serves all groups.",
    ),
    seconds(
        "holdfast_commit_seconds",
        "Time from proposing messages or changes of sessions to their commit, including the wait for other nodes.",
    ),
    seconds("holdfast_apply_seconds", "Time to apply one batch of committed entries."),
    seconds(
        "holdfast_deliver_seconds",
        "Time from a batch of events at a worker to the last write to a socket.",
    ),
    level("holdfast_partition_term", "Raft term, by partition."),
    level("holdfast_partition_leader", "1 where this node leads, by partition."),
    level("holdfast_partition_committed_index", "Committed index, by partition."),
    level("holdfast_partition_applied_index", "Applied index, by partition."),
    level("holdfast_partition_lag_entries", "Entries committed and not yet applied, by partition."),
    level(
        "holdfast_partition_replica_lag_entries",
        "Entries by which the slowest replica lags, by partition; 0 where this node is not the leader.",
    ),
    level("holdfast_partition_first_offset", "Offset of the oldest stored message, by partition."),
    level("holdfast_partition_next_offset", "Offset of the next message, by partition."),
    level("holdfast_serving", "1 while this node serves clients."),
    metric(
        "holdfast_lease_left_seconds",
        Sort::Gauge,
        Unit::Seconds,
        "Time until this node stops serving unless it renews its lease; only in a cluster of several nodes.",
    ),
    level("holdfast_nodes", "Nodes of the cluster, by state (alive, dead, draining) as this node knows it."),
    level("holdfast_groups_led", "Groups that this node leads, by group (meta, session, partition)."),
    level("holdfast_groups_without_leader", "Groups for which this node knows no leader, by group."),
    level(
        "holdfast_groups_without_room",
        "Groups that refuse new data because too many of their disks are full.",
    ),
    level("holdfast_replicas", "Groups of which this node has a replica."),
    bytes(
        "holdfast_catch_up_bytes",
        Sort::Gauge,
        "Committed bytes that the replicas of this node lack while it is catching up, otherwise 0.",
    ),
    metric(
        "holdfast_catch_up_left_seconds",
        Sort::Gauge,
        Unit::Seconds,
        "Estimated time until this node has caught up. NaN while its backlog is not shrinking.",
    ),
    level(
        "holdfast_moves",
        "Groups of the cluster that have to move, by state (running, waiting, unplaceable).",
    ),
    bytes("holdfast_moves_bytes", Sort::Gauge, "Bytes of the replicas that these moves copy."),
    metric(
        "holdfast_moves_left_seconds",
        Sort::Gauge,
        Unit::Seconds,
        "Estimated time that the moves take at cluster.move_rate.",
    ),
    level("holdfast_moves_paused", "1 while an operator has paused the moves."),
    level(
        "holdfast_replacement_blocked",
        "1 while so many nodes are down that automatic replacement is suspended.",
    ),
    level(
        "holdfast_disk_slow",
        "1 while this node leads no group because its disk is much slower than the others.",
    ),
    total("holdfast_leader_changes_total", "Leader changes that this node has seen, by group."),
    total("holdfast_elections_won_total", "Times that this node became leader, by group."),
    level("holdfast_proposals_open", "Proposals of this node that are not committed yet."),
    total(
        "holdfast_proposals_resent_total",
        "Proposals that were sent again, because a leader changed or may have lost them.",
    ),
    total(
        "holdfast_raft_messages_total",
        "Raft messages and pieces of snapshots and history, by kind and direction (in, out).",
    ),
    bytes(
        "holdfast_raft_bytes_total",
        Sort::Counter,
        "Bytes of Raft messages, snapshots and history, by kind and direction (in, out).",
    ),
    total("holdfast_forwarded_messages_total", "QoS 0 messages between nodes, by direction (in, out)."),
    total(
        "holdfast_log_torn_writes_total",
        "Unfinished writes that this node discarded at startup. None was acknowledged.",
    ),
    metric(
        "holdfast_commit_interval_seconds",
        Sort::Gauge,
        Unit::Seconds,
        "How long a message may now wait to share a sync with others. It follows the load unless storage.commit_interval is set.",
    ),
    metric(
        "holdfast_thread_busy_ratio",
        Sort::Gauge,
        Unit::Count,
        "Fraction of the last five seconds in which a thread (hub, writer, link) was busy, from 0 to 1.",
    ),
    total(
        "holdfast_order_timeouts_total",
        "Times that delivery stopped waiting for an earlier message of the same connection, which may then arrive out of order.",
    ),
    total(
        "holdfast_window_commits_total",
        "Commits of the position and the unfinished messages of a connected durable session.",
    ),
    metric(
        "holdfast_stall_seconds",
        Sort::Gauge,
        Unit::Seconds,
        "How long the node has made no progress, for example because a sync hangs.",
    ),
    metric(
        "holdfast_thread_stuck_seconds",
        Sort::Gauge,
        Unit::Seconds,
        "How long a thread has had work without finishing a step. It is 0 until that has lasted 30 seconds.",
    ),
    metric(
        "holdfast_client_wait_seconds",
        Sort::Gauge,
        Unit::Seconds,
        "Longest wait of a client for an answer in the last ten seconds, by kind (connect, subscribe, publish, read).",
    ),
    metric(
        "holdfast_certificate_end_timestamp_seconds",
        Sort::Gauge,
        Unit::Seconds,
        "Earliest expiry time of the certificates of the listeners, the cluster link and its CA, by file.",
    ),
    bytes(
        "holdfast_memory_limit_bytes",
        Sort::Gauge,
        "The memory limit in force: memory_max, or else that of the container or the machine.",
    ),
    level(
        "holdfast_memory_low",
        "1 while this node is near its memory limit, so that the cluster refuses new durable sessions, subscriptions and retained messages.",
    ),
    level("holdfast_delayed_messages", "Delayed messages that wait in the partitions that this node leads."),
    bytes(
        "holdfast_delayed_bytes",
        Sort::Gauge,
        "Topics, properties and payloads of the delayed messages that wait in the partitions that this node leads.",
    ),
    metric(
        "holdfast_delayed_overdue_seconds",
        Sort::Gauge,
        Unit::Seconds,
        "Longest time for which a delayed message in a partition that this node leads has been due.",
    ),
    total(
        "holdfast_delayed_finished_total",
        "Delayed messages that no longer wait, by outcome: published, forbidden or cancelled.",
    ),
    bytes(
        "holdfast_retained_index_bytes",
        Sort::Gauge,
        "Memory used by the index of retained topics on this node; limited by storage.retained_index_bytes.",
    ),
    bytes(
        "holdfast_retention_bytes",
        Sort::Gauge,
        "Estimated size of the partitions that this node leads, by kind: history, or owed to sessions.",
    ),
    level("holdfast_findings", "Findings in the health of the cluster as this node sees it, by code."),
    level("holdfast_findings_muted", "1 while an operator has muted the findings with this code."),
    metric(
        "holdfast_last_backup_timestamp_seconds",
        Sort::Gauge,
        Unit::Seconds,
        "Time at which the last complete backup ended. It is missing until one was made.",
    ),
    level("holdfast_backup_failures", "Backups that have failed since the last complete one."),
    metric(
        "holdfast_backup_due_timestamp_seconds",
        Sort::Gauge,
        Unit::Seconds,
        "Time by which backup.schedule expects the next complete backup; 0 without a schedule.",
    ),
    total(
        "holdfast_shared_dead_letters_total",
        "Messages of shared subscriptions that were stored as dead letters.",
    ),
    total(
        "holdfast_shared_ack_timeouts_total",
        "Members of shared subscriptions that were disconnected for missing their deadline.",
    ),
    level(
        "holdfast_retention_hard_limit_ratio",
        "Owed messages as a share of retention.hard_bytes, in the fullest partition that this node leads.",
    ),
    bytes(
        "holdfast_cleaning_copied_bytes_total",
        Sort::Counter,
        "Owed messages that were copied so that retention could delete the others.",
    ),
    metric(
        "holdfast_cleaning_round_seconds",
        Sort::Gauge,
        Unit::Seconds,
        "Duration of the last round of log cleaning.",
    ),
    bytes(
        "holdfast_cleaning_round_memory_bytes",
        Sort::Gauge,
        "Estimated memory that the last round of log cleaning used for subscriptions.",
    ),
    level("holdfast_peer_up", "1 while the other node is connected, by peer."),
    metric(
        "holdfast_peer_rtt_seconds",
        Sort::Gauge,
        Unit::Seconds,
        "Round-trip time to the other node, by peer.",
    ),
    bytes("holdfast_peer_window_bytes", Sort::Gauge, "Congestion window to the other node, by peer."),
    total("holdfast_peer_packets_sent_total", "UDP packets to the other node, by peer."),
    total("holdfast_peer_packets_lost_total", "UDP packets to the other node that were lost, by peer."),
    total(
        "holdfast_peer_congestion_events_total",
        "Congestion events on the connection to the other node, by peer.",
    ),
    metric(
        "holdfast_peer_saturated_seconds_total",
        Sort::Counter,
        Unit::Seconds,
        "Time that data for the other node spent waiting for the network, by peer.",
    ),
    level("holdfast_peer_saturated", "1 while the link to the other node is saturated, by peer."),
    level("holdfast_peer_lossy", "1 while the link to the other node keeps losing packets, by peer."),
    bytes("holdfast_peer_bytes_total", Sort::Counter, "Bytes of frames, by peer and direction (in, out)."),
    bytes("holdfast_peer_queue_bytes", Sort::Gauge, "Bytes queued for the other node, by peer and lane."),
    total(
        "holdfast_peer_frames_dropped_total",
        "Frames dropped because the queue was full or the connection was lost, by peer and lane.",
    ),
    total(
        "holdfast_producer_fences_total",
        "Times that a node was fenced because it did not release a session in time. Only one node counts each fence.",
    ),
    total(
        "holdfast_log_lost_entries_total",
        "Entries of the log that no replica can read. Their messages are lost.",
    ),
    level("holdfast_kafka_connections", "Open connections of Kafka clients."),
    total("holdfast_kafka_errors_total", "Errors that Kafka clients got, and malformed requests, by error."),
    total("holdfast_kafka_records_total", "Records sent to Kafka consumers, by view."),
    bytes("holdfast_kafka_bytes_total", Sort::Counter, "Bytes of records sent to Kafka consumers, by view."),
    total(
        "holdfast_kafka_skipped_offsets_total",
        "Offsets that fetches skipped because the log no longer had them, by view.",
    ),
    level(
        "holdfast_kafka_group_behind",
        "Consumer lag: offsets from the first unread record to the end, by group and view.",
    ),
    metric(
        "holdfast_kafka_group_age_seconds",
        Sort::Gauge,
        Unit::Seconds,
        "Age of the oldest unread record, by group and view.",
    ),
    total(
        "holdfast_kafka_group_lost_total",
        "Offsets that were deleted before they were committed, by group and view.",
    ),
    bytes("holdfast_storage_bytes", Sort::Gauge, "Bytes of the data directory."),
    bytes("holdfast_storage_free_bytes", Sort::Gauge, "Free bytes of the data directory's file system."),
    bytes(
        "holdfast_memory_bytes",
        Sort::Gauge,
        "Memory by part (tail_cache, memtables, block_cache, outputs, client_events, topic_rates, verified_secrets).",
    ),
    bytes(
        "holdfast_rocksdb_bytes",
        Sort::Gauge,
        "RocksDB: bytes by part (memtable, table, compaction_pending).",
    ),
    metric(
        "holdfast_process_cpu_seconds_total",
        Sort::Counter,
        Unit::Seconds,
        "CPU time of the process, user and system.",
    ),
    bytes("holdfast_process_resident_bytes", Sort::Gauge, "Resident memory of the process."),
    level(
        "holdfast_process_open_fds",
        "Open file descriptors. Before Linux 6.2 it is an estimate while more than 1,000 clients are connected.",
    ),
    level("holdfast_process_max_fds", "Limit of open file descriptors."),
];

/// Registers help and unit of all series.
pub(super) fn describe() {
    for metric in METRICS {
        match metric.sort {
            Sort::Counter => describe_counter!(metric.name, metric.unit, metric.help),
            Sort::Gauge => describe_gauge!(metric.name, metric.unit, metric.help),
            Sort::Histogram => describe_histogram!(metric.name, metric.unit, metric.help),
        }
    }
}

/// Row of the series with this name.
pub(super) fn find(name: &str) -> &'static Metric {
    METRICS.iter().find(|metric| metric.name == name).expect("only series of the table are recorded")
}
