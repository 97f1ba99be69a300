//! Rounds that advance the delivery watermark of this node.
//!
//! ```text
//! Idle -- a worker has advanced --> Collecting -- all have reported --> Committing -- windows committed --> Idle
//! ```
//!
//! A worker reports the offsets that it had when the request came, behind the windows of its sessions with unfinished
//! messages. The request is in order with the entries, so a worker that reads a partition only later begins above them.
//!
//! Invariant: a watermark is published only after every session with an undelivered message below it has committed a
//! window of its own.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_log::GroupId;
use holdfast_node_state::session::record::{Position, Positions};

/// Shortest time between the starts of two rounds.
pub(super) const ROUND_INTERVAL: Duration = Duration::from_millis(500);

/// Progress of the operations that this node has proposed to session groups.
pub(super) trait ProposedOps {
    /// The groups with uncommitted entries, each with the number of its entries so far.
    fn open(&self) -> Vec<(GroupId, u64)>;
    /// Whether the first `entries` entries for a group are committed.
    fn is_committed(&self, group: GroupId, entries: u64) -> bool;
}

/// The rounds of one boot epoch.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    stage: Stage,
    /// Whether a worker has advanced since the last round began.
    is_wanted: bool,
    next_round_at: Duration,
    /// Offsets of the last watermark.
    published: Positions,
    /// Number of the last watermark.
    number: u64,
}

#[derive(Debug, Default)]
enum Stage {
    #[default]
    Idle,
    /// `missing` workers have not reported. `lowest` are the offsets of the others, by partition.
    Collecting { missing: usize, lowest: BTreeMap<u32, u64> },
    /// The offsets wait for these entries of session groups.
    Committing { next: Positions, open: Vec<(GroupId, u64)> },
}

/// Action that the hub carries out.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RoundAction {
    /// Ask all workers for their offsets.
    AskWorkers,
    /// Commit the watermark with this number, and send it to all nodes.
    Publish(u64, Positions),
}

impl Rounds {
    /// A worker has other offsets than it has reported.
    pub(super) fn worker_advanced(&mut self) {
        self.is_wanted = true;
    }

    /// A worker has answered [`RoundAction::AskWorkers`].
    pub(super) fn worker_reported(&mut self, positions: &Positions) {
        let Stage::Collecting { missing, lowest } = &mut self.stage else { return };
        *missing = missing.saturating_sub(1);
        for Position { partition, next } in positions.iter() {
            lowest.entry(partition).and_modify(|lowest| *lowest = next.min(*lowest)).or_insert(next);
        }
    }

    /// Continues the round. The caller has proposed all operations that came before the reports.
    pub(super) fn advance(
        &mut self,
        now: Duration,
        workers: usize,
        ops: &impl ProposedOps,
    ) -> Option<RoundAction> {
        if let Stage::Collecting { missing: 0, lowest } = &self.stage {
            let reported = lowest.iter().map(|(&partition, &next)| Position { partition, next });
            let next: Positions = self.published.iter().chain(reported.filter(|one| one.next > 0)).collect();
            self.stage = if next == self.published {
                Stage::Idle
            } else {
                Stage::Committing { next, open: ops.open() }
            };
        }
        match &mut self.stage {
            Stage::Idle if self.is_wanted && now >= self.next_round_at => {
                (self.is_wanted, self.next_round_at) = (false, now + ROUND_INTERVAL);
                self.stage = Stage::Collecting { missing: workers, lowest: BTreeMap::new() };
                Some(RoundAction::AskWorkers)
            }
            Stage::Idle | Stage::Collecting { .. } => None,
            Stage::Committing { next, open } => {
                open.retain(|(group, entries)| !ops.is_committed(*group, *entries));
                if !open.is_empty() {
                    return None;
                }
                self.published = std::mem::take(next);
                self.stage = Stage::Idle;
                self.number += 1;
                Some(RoundAction::Publish(self.number, self.published.clone()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Numbers of the proposed and of the committed entries of one group.
    struct Entries(u64, u64);

    impl ProposedOps for Entries {
        fn open(&self) -> Vec<(GroupId, u64)> {
            vec![(GroupId::new(1), self.0)]
        }

        fn is_committed(&self, _: GroupId, entries: u64) -> bool {
            entries <= self.1
        }
    }

    fn publish(number: u64, next: &[u64]) -> Option<RoundAction> {
        Some(RoundAction::Publish(number, Positions::from_dense(next)))
    }

    /// Runs a round of two workers at this second.
    fn round(rounds: &mut Rounds, second: u64, reports: [&[u64]; 2], ops: &Entries) -> Option<RoundAction> {
        let now = Duration::from_secs(second);
        rounds.worker_advanced();
        assert_eq!(rounds.advance(now, 2, ops), Some(RoundAction::AskWorkers));
        for report in reports {
            assert_eq!(rounds.advance(now, 2, ops), None, "a worker has not reported");
            rounds.worker_reported(&Positions::from_dense(report));
        }
        rounds.advance(now, 2, ops)
    }

    #[test]
    fn a_watermark_waits_for_the_windows_before_it_and_for_no_later_ones() {
        let mut rounds = Rounds::default();
        assert_eq!(round(&mut rounds, 1, [&[5], &[5]], &Entries(3, 1)), None);
        rounds.worker_advanced();
        assert_eq!(rounds.advance(Duration::from_secs(60), 2, &Entries(8, 2)), None);
        assert_eq!(rounds.advance(Duration::from_secs(60), 2, &Entries(9, 3)), publish(1, &[5]));
    }

    #[test]
    fn a_watermark_is_the_lowest_offset_of_the_workers_that_read_a_partition_and_never_falls() {
        let (mut rounds, ops) = (Rounds::default(), Entries(0, 0));
        assert_eq!(round(&mut rounds, 1, [&[5, 7, 9], &[6, 4]], &ops), publish(1, &[5, 4, 9]));
        assert_eq!(round(&mut rounds, 2, [&[8, 8], &[1]], &ops), publish(2, &[5, 8, 9]));
        assert_eq!(round(&mut rounds, 3, [&[5], &[]], &ops), None, "nothing has advanced");
    }

    #[test]
    fn rounds_keep_their_interval_and_none_begins_at_rest() {
        let (mut rounds, ops) = (Rounds::default(), Entries(0, 0));
        assert_eq!(rounds.advance(Duration::from_secs(9), 2, &ops), None);
        round(&mut rounds, 10, [&[1], &[1]], &ops);
        rounds.worker_advanced();
        assert_eq!(rounds.advance(Duration::from_millis(10_499), 2, &ops), None);
        assert_eq!(rounds.advance(Duration::from_millis(10_500), 2, &ops), Some(RoundAction::AskWorkers));
    }
}
