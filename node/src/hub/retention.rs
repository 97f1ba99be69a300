//! Retention: removes the start of the partitions' logs, as far as age and size allow it and no session needs it.

use std::time::Duration;

use holdfast_log::{GroupId, Offset, Stamp};

use super::disk_space::StorageLimits;
use super::end_offsets::EndOffsetHistory;
use super::group_time::{Now, millis};
use super::groups::Groups;
use crate::state::session::FloorSearch;

/// Interval between two checks.
const RETENTION_INTERVAL: Duration = Duration::from_secs(10);
/// Sessions that are searched in one turn, so that the search delays nothing else.
const SEARCHED_MAX: usize = 512;

/// The state of retention.
#[derive(Debug)]
pub(super) struct Retention {
    next_check: Duration,
    /// Search for the lowest offsets that the sessions need. The logs are cut when it is done.
    search: Option<FloorSearch>,
    end_offsets: EndOffsetHistory,
}

impl Retention {
    /// `subscribe_time_max`: longest time from a SUBSCRIBE to its SUBACK.
    pub(super) fn new(subscribe_time_max: Duration) -> Self {
        Self {
            next_check: RETENTION_INTERVAL,
            search: None,
            end_offsets: EndOffsetHistory::new(subscribe_time_max),
        }
    }

    /// Makes the next check due at once.
    pub(super) fn check_soon(&mut self) {
        self.next_check = Duration::ZERO;
    }

    /// Notes the next offsets of the partitions. Returns whether a check is due: the caller reads all session groups,
    /// then calls [`Retention::begin`].
    pub(super) fn is_check_due(&mut self, now: Duration, next_offsets: &[u64]) -> bool {
        self.end_offsets.sample(now, next_offsets);
        let due = now >= self.next_check;
        if due {
            self.next_check = now + RETENTION_INTERVAL;
        }
        due
    }

    /// Begins to search for the offsets that the sessions need. The session groups are up to date, so a subscription
    /// that is not committed yet starts at one of the recent end offsets or later.
    /// `kept` are the floors of the integrations, one for each partition.
    pub(super) fn begin(&mut self, kept: &[u64]) {
        let ends = self.end_offsets.oldest().map(<[u64]>::to_vec);
        let ends = ends.unwrap_or_else(|| vec![0; kept.len()]).into_iter().zip(kept);
        self.search = Some(FloorSearch::new(ends.map(|(end, kept)| end.min(*kept)).collect()));
    }

    /// Whether a search is not finished.
    pub(super) fn is_searching(&self) -> bool {
        self.search.is_some()
    }

    /// Continues the search. When it is done, returns the new log start of each group that this node leads and whose
    /// log can be cut.
    pub(super) fn search(
        &mut self,
        now: Now,
        limits: &StorageLimits,
        groups: &Groups,
    ) -> Vec<(GroupId, Offset)> {
        let Some(mut search) = self.search.take() else { return Vec::new() };
        let sessions = &groups.machines.sessions;
        let Some(floors) = search.step(sessions, groups.route, SEARCHED_MAX) else {
            self.search = Some(search);
            return Vec::new();
        };
        log_starts(floors, now, limits, groups)
    }
}

/// New starts of the logs by age and size. A log is not cut beyond what a session needs, except by the hard limit.
fn log_starts(floors: &[u64], now: Now, limits: &StorageLimits, groups: &Groups) -> Vec<(GroupId, Offset)> {
    let engine = &groups.engine;
    let older_than = Stamp::new(now.group.saturating_sub(millis(limits.age)));
    let statuses = groups.route.all_partitions().filter_map(|partition| engine.status(partition.group()));
    let sizes = statuses.map(|status| status.log_bytes).collect();
    let bytes = limits.bytes.min(partition_bytes_max(sizes, limits.node_bytes.unwrap_or(u64::MAX)));
    let mut starts = Vec::new();
    for partition in groups.route.all_partitions() {
        let group = partition.group();
        let soft = engine.log_start_for(group, older_than, bytes).map_or(0, Offset::get);
        let hard = engine.log_start_for(group, Stamp::new(0), limits.hard_bytes).map_or(0, Offset::get);
        let start = soft.min(floors[partition.index()]).max(hard);
        let first = engine.status(group).map_or(0, |status| status.first_offset.get());
        if start > first && groups.leads(group) {
            starts.push((group, Offset::new(start)));
        }
    }
    starts
}

/// The size to which the largest partitions are cut so that all together have `total` bytes (max-min fairness).
fn partition_bytes_max(mut sizes: Vec<u64>, mut total: u64) -> u64 {
    sizes.sort_unstable();
    for (at, size) in sizes.iter().enumerate() {
        let share = total / (sizes.len() - at) as u64;
        if *size > share {
            return share;
        }
        total -= size;
    }
    u64::MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_partitions_share_what_the_small_ones_leave() {
        assert_eq!(partition_bytes_max(vec![10, 80, 10], 100), u64::MAX);
        assert_eq!(partition_bytes_max(vec![10, 500, 0], 100), 90);
        assert_eq!(partition_bytes_max(vec![60, 500, 10], 100), 45);
    }
}
