//! Measures `holdfast_commit_seconds`: the time from a proposal to its commit.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use holdfast_cluster::Proposals;
use holdfast_log::GroupId;
use holdfast_node_base::metrics::Latencies;

use crate::rounds::queueing_delay::QueueingDelay;

/// Sequence and time of the measured proposals that are pending, by group.
#[derive(Debug)]
pub(super) struct CommitTimes {
    proposed: BTreeMap<GroupId, VecDeque<(u64, Duration)>>,
    histogram: metrics::Histogram,
    pub(super) delay: QueueingDelay,
}

impl CommitTimes {
    pub(super) fn new() -> Self {
        Self {
            proposed: BTreeMap::new(),
            histogram: Latencies::new().commit,
            delay: QueueingDelay::default(),
        }
    }

    /// Begins to measure the newest proposal of a group.
    pub(super) fn begin<T>(&mut self, group: GroupId, proposals: &Proposals<T>, now: Duration) {
        let sequence = proposals.completed(group).get() + proposals.pending(group) as u64;
        self.proposed.entry(group).or_default().push_back((sequence, now));
    }

    /// Records the proposals of a group that are completed.
    pub(super) fn record<T>(&mut self, group: GroupId, proposals: &Proposals<T>, now: Duration) {
        let Some(proposed) = self.proposed.get_mut(&group) else { return };
        while let Some((_, at)) =
            proposed.pop_front_if(|(sequence, _)| *sequence <= proposals.completed(group).get())
        {
            let commit_time = now.saturating_sub(at);
            self.histogram.record(commit_time);
            self.delay.record(group, commit_time);
        }
    }
}
