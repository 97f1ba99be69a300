//! Series about the process and its files.

use std::time::Duration;

use metrics::{counter, gauge};

/// Counts unfinished writes that the start has dropped.
pub fn count_torn_writes(writes: u64) {
    counter!("holdfast_log_torn_writes_total").increment(writes);
}

/// Sets the time for which the hub has made no progress.
pub fn set_stall(time: Duration) {
    gauge!("holdfast_stall_seconds").set(time);
}

/// Sets the time for which the threads with a name have been stuck; zero if none is.
pub fn set_thread_stuck(thread: &'static str, time: Duration) {
    gauge!("holdfast_thread_stuck_seconds", "thread" => thread).set(time);
}

/// Sets the longest recent wait of a client for one kind of answer.
pub fn set_client_wait(kind: &'static str, time: Duration) {
    gauge!("holdfast_client_wait_seconds", "kind" => kind).set(time);
}

/// Shows the end of the lease, which a stalled hub cannot do.
pub fn set_lease_ended() {
    gauge!("holdfast_serving").set(0);
    gauge!("holdfast_lease_left_seconds").set(0);
}

/// Sets the first end of a certificate in a file. Unit: seconds since 1970.
pub fn set_certificate_end(file: String, end: u64) {
    gauge!("holdfast_certificate_end_timestamp_seconds", "file" => file).set(end as f64);
}

/// Sets the number of the findings with a code.
pub fn set_findings(code: String, count: usize) {
    gauge!("holdfast_findings", "code" => code).set(count as f64);
}

/// Sets whether an operator has muted the findings with a code.
pub fn set_findings_muted(code: &'static str, is_muted: bool) {
    gauge!("holdfast_findings_muted", "code" => code).set(u8::from(is_muted));
}

/// Sets the time at which the last complete backup ended. Unit: seconds since 1970.
pub fn set_last_backup(seconds: u64) {
    gauge!("holdfast_last_backup_timestamp_seconds").set(seconds as f64);
}

/// Sets the number of backups that have failed since the last complete one, and the time by which the next has to be complete.
/// Unit: seconds since 1970; zero if none is expected.
pub fn set_backup_status(failures: u64, due_seconds: u64) {
    gauge!("holdfast_backup_failures").set(failures as f64);
    gauge!("holdfast_backup_due_timestamp_seconds").set(due_seconds as f64);
}

/// Sets the memory limit in force. Unit: bytes.
pub fn set_memory_limit(bytes: u64) {
    gauge!("holdfast_memory_limit_bytes").set(bytes as f64);
}

/// Sets whether this node is near its memory limit.
pub fn set_memory_low(is_low: bool) {
    gauge!("holdfast_memory_low").set(u8::from(is_low));
}

/// Sets the memory of the index of retained messages. Unit: bytes.
pub fn set_retained_index_bytes(bytes: u64) {
    gauge!("holdfast_retained_index_bytes").set(bytes as f64);
}

/// Sets the share of the time in which a thread was busy, from 0 to 1.
pub fn set_busy_ratio(thread: &'static str, ratio: f64) {
    gauge!("holdfast_thread_busy_ratio", "thread" => thread).set(ratio);
}

/// Sets the present length of the commit interval.
pub fn set_commit_interval(length: Duration) {
    gauge!("holdfast_commit_interval_seconds").set(length.as_secs_f64());
}

/// Counts commits of the windows of durable sessions.
pub fn count_window_commits(commits: u64) {
    counter!("holdfast_window_commits_total").increment(commits);
}

/// Counts waits for an earlier message of a connection that were given up.
pub fn count_order_timeouts(waits: u64) {
    counter!("holdfast_order_timeouts_total").increment(waits);
}

/// Sets how the logs of the led partitions divide, in bytes, and the largest share of the hard limit that is owed in one of them.
pub fn set_retention(history_bytes: u64, owed_bytes: u64, hard_limit_ratio: f64) {
    gauge!("holdfast_retention_bytes", "kind" => "history").set(history_bytes as f64);
    gauge!("holdfast_retention_bytes", "kind" => "owed").set(owed_bytes as f64);
    gauge!("holdfast_retention_hard_limit_ratio").set(hard_limit_ratio);
}

/// Counts the bytes that log cleaning has copied.
pub fn count_cleaning_copies(bytes: u64) {
    counter!("holdfast_cleaning_copied_bytes_total").increment(bytes);
}

/// Sets the duration of the last round of log cleaning, and the memory of its claims in bytes.
pub fn set_cleaning_round(time: std::time::Duration, claim_bytes: u64) {
    gauge!("holdfast_cleaning_round_seconds").set(time.as_secs_f64());
    gauge!("holdfast_cleaning_round_memory_bytes").set(claim_bytes as f64);
}

/// Counts stored dead letters of shared subscriptions.
pub fn count_shared_dead_letters(letters: u64) {
    counter!("holdfast_shared_dead_letters_total").increment(letters);
}

/// Counts members of shared subscriptions that have missed their deadline.
pub fn count_ack_timeouts(members: u64) {
    counter!("holdfast_shared_ack_timeouts_total").increment(members);
}
