//! `$SYS/broker/connection/ID/state`: whether a bridge is connected, under the name that mosquitto uses.
//!
//! The states are retained messages in the log. All other topics of `$SYS` are statistics, which are never stored.

use super::relation::overlaps;

/// Start of the states and of the statistics.
pub const SYS_ROOT: &str = "$SYS/";

const PREFIX: &str = "$SYS/broker/connection/";
const ALL: &str = "$SYS/broker/connection/#";
const SUFFIX: &str = "/state";

/// The topic for the state of the bridge with this client id.
pub fn topic(client_id: &str) -> String {
    [PREFIX, client_id, SUFFIX].concat()
}

/// The client id whose state a topic is.
pub fn client_id(topic: &str) -> Option<&str> {
    topic.strip_prefix(PREFIX)?.strip_suffix(SUFFIX).filter(|id| !id.is_empty())
}

/// Whether a filter may match a state.
pub fn reads_states(filter: &str) -> bool {
    overlaps(ALL, filter)
}

/// Whether a topic is one of the statistics, or a filter may match one. Such a subscription has no backlog.
#[inline]
pub fn reads_statistics(filter: &str) -> bool {
    filter.starts_with(SYS_ROOT) && !filter.starts_with(PREFIX)
}
