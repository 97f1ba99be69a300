//! What the metrics and the log say about messages.

use serde_json::Value;

use crate::helpers::cluster::{Cluster, Node, seconds};
use crate::helpers::recording::{Log, Series};

/// The value of a counter, when the workers have published their counts.
#[track_caller]
pub(crate) fn counted(cluster: &Cluster, series: &Series, name: &str) -> usize {
    cluster.sleep(seconds(1));
    series.value(name).expect("the series exists") as usize
}

/// The messages that were dropped for this reason.
#[track_caller]
pub(crate) fn dropped(cluster: &Cluster, series: &Series, reason: &str) -> usize {
    counted(cluster, series, &format!("holdfast_messages_dropped_total{{reason=\"{reason}\"}}"))
}

/// The waits for an earlier message that were given up.
#[track_caller]
pub(crate) fn order_timeouts(cluster: &Cluster, series: &Series) -> usize {
    counted(cluster, series, "holdfast_order_timeouts_total")
}

/// Whether one line has all these parts.
pub(crate) fn has_line(log: &Log, parts: &[&str]) -> bool {
    log.text().lines().any(|line| parts.iter().all(|part| line.contains(part)))
}

/// Waits until a refusal with this text is in the list and in the log, and returns its row.
#[track_caller]
pub(crate) fn refusal(node: &Node, log: &Log, text: &str) -> Value {
    node.until(|| has_line(log, &[text, "peer=127.0.0."]), |is_logged| *is_logged);
    node.refusal_with(text)
}
