//! Series of the Kafka listener. Clients name their groups, so the series of a group end with it.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::{Mutex, PoisonError};

use metrics::{counter, gauge};

use super::named::SeriesOwner;
use super::table::find;

const GROUP_SERIES: [&str; 3] =
    ["holdfast_kafka_group_behind", "holdfast_kafka_group_age_seconds", "holdfast_kafka_group_lost_total"];

/// By the number of the session group.
static LAGS: Mutex<BTreeMap<u32, Vec<GroupLag>>> = Mutex::new(BTreeMap::new());

/// How far a consumer group is behind in a view.
#[derive(Debug)]
pub struct GroupLag {
    /// Id of the group, without control characters.
    pub group: String,
    /// Name of the view.
    pub view: String,
    /// Offsets.
    pub behind: u64,
    /// Age of the oldest unread record.
    pub age_seconds: u64,
    /// Offsets that retention has passed.
    pub lost: u64,
}

/// Replaces the series of the consumer groups of a session group.
pub fn set_group_lags(session_group: u32, lags: Vec<GroupLag>) {
    LAGS.lock().unwrap_or_else(PoisonError::into_inner).insert(session_group, lags);
}

/// Sets the number of open connections.
pub fn set_connections(count: usize) {
    gauge!("holdfast_kafka_connections").set(count as f64);
}

/// Counts an answer with this error, or a connection that is closed for it.
pub fn count_error(error: &'static str) {
    counter!("holdfast_kafka_errors_total", "error" => error).increment(1);
}

/// Counts what a fetch has got of a view, and the removed offsets that it has passed.
pub fn count_fetched(view: &str, records: u64, bytes: u64, skipped: u64) {
    let counter = |metric| SeriesOwner::View.counter(view, metric, None);
    counter("holdfast_kafka_records_total").increment(records);
    counter("holdfast_kafka_bytes_total").increment(bytes);
    counter("holdfast_kafka_skipped_offsets_total").increment(skipped);
}

pub(super) fn render(text: &mut String) {
    let lags = LAGS.lock().unwrap_or_else(PoisonError::into_inner);
    for (at, name) in
        GROUP_SERIES.into_iter().enumerate().filter(|_| lags.values().any(|lags| !lags.is_empty()))
    {
        find(name).render_head(text);
        for GroupLag { group, view, behind, age_seconds, lost } in lags.values().flatten() {
            let (group, value) =
                (group.replace('\\', r"\\").replace('"', "\\\""), [behind, age_seconds, lost][at]);
            // A string takes all text.
            let _ = writeln!(text, "{name}{{group=\"{group}\",view=\"{view}\"}} {value}");
        }
    }
}
