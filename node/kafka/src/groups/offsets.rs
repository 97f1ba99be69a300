//! The position of a consumer group in one view: commits, the floor `needed`, and lag.
//!
//! Many clients commit the offset after their last record. In a narrow view that stands still, so searches move `needed` on.
//! Invariant: from the last commit up to `needed` the log has no record of the view.

use holdfast_node_api::answer::Time;
use holdfast_node_api::kafka::{PartitionPosition, ViewLag};
use holdfast_node_base::offsets::messages_between;
use holdfast_node_channel::view::View;
use holdfast_node_state::session::consumer_groups::{OffsetsRow, PartitionOffsets};

use crate::reads::Page;
use crate::wire::CommittedOffset;

/// What the last search has seen of a partition.
#[derive(Clone, Copy, Default)]
struct Backlog {
    end: u64,
    behind: u64,
    bytes: u64,
    oldest_stamp: Option<u64>,
}

/// Times are group time, ms.
pub(super) struct Offsets {
    pub(super) row: OffsetsRow,
    backlogs: Vec<Backlog>,
}

impl Offsets {
    pub(super) fn load(row: OffsetsRow) -> Self {
        Self { backlogs: vec![Backlog::default(); row.partitions.len()], row }
    }

    /// Before the first commit. It needs each partition from its start, because a member may still be reading there.
    pub(super) fn new(view_created: u64, starts: impl Iterator<Item = u64>) -> Self {
        let partitions =
            starts.map(|needed| PartitionOffsets { needed, ..PartitionOffsets::default() }).collect();
        Self::load(OffsetsRow { view_created, partitions, ..OffsetsRow::default() })
    }

    /// Whether a commit goes back, so that the log has to be held first. No offset stands for the start.
    pub(super) fn goes_back(&self, partition: usize, offset: Option<u64>) -> bool {
        self.row.partitions.get(partition).is_some_and(|position| offset < position.committed)
    }

    /// `start`: the first offset of the log.
    pub(super) fn commit(&mut self, partition: usize, commit: CommittedOffset, start: u64, now: u64) {
        let (goes_back, offset) = (self.goes_back(partition, commit.offset), commit.offset.unwrap_or(0));
        let Some(position) = self.row.partitions.get_mut(partition) else { return };
        let lost = messages_between(partition as u32, position.needed, start.min(offset));
        position.needed = offset.max(if goes_back { start } else { position.needed });
        (position.committed, position.metadata, self.row.committed_at) =
            (commit.offset, commit.metadata, now);
        self.count_lost(lost, now);
    }

    fn count_lost(&mut self, lost: u64, now: u64) {
        if lost > 0 {
            (self.row.lost, self.row.lost_at) = (self.row.lost + lost, Some(now));
        }
    }

    /// A search from `from` has found a page, behind which the log has `bytes`. It moves nothing that a commit has moved meanwhile.
    pub(super) fn searched(&mut self, partition: usize, from: u64, (page, bytes): (Page, u64), now: u64) {
        let behind = messages_between(partition as u32, page.next, page.end);
        self.backlogs[partition] = Backlog { end: page.end, behind, bytes, oldest_stamp: page.unread_stamp };
        if self.row.partitions[partition].needed == from {
            self.row.partitions[partition].needed = page.next;
            self.count_lost(page.skipped, now);
        }
    }

    fn bytes(&self) -> u64 {
        self.backlogs.iter().map(|backlog| backlog.bytes).sum()
    }

    /// Above the limit, each partition may keep its share of it. One without a backlog is not cut for the others.
    pub(super) fn share_limit(&mut self, bytes_max: u64) {
        let all = self.bytes();
        for (position, backlog) in self.row.partitions.iter_mut().zip(&self.backlogs) {
            let share = || (u128::from(backlog.bytes) * u128::from(bytes_max) / u128::from(all)) as u64;
            position.bytes_max = (all > bytes_max && backlog.bytes > 0).then(share);
        }
    }

    pub(super) fn lag(&self, name: &str, view: &View, with_partitions: bool, now: u64) -> ViewLag {
        let age = now.saturating_sub(
            self.backlogs.iter().filter_map(|backlog| backlog.oldest_stamp).min().unwrap_or(now),
        );
        let partitions =
            (0..).zip(self.row.partitions.iter().zip(&self.backlogs)).take_while(|_| with_partitions);
        ViewLag {
            view: name.to_owned(),
            behind: self.backlogs.iter().map(|backlog| backlog.behind).sum(),
            bytes: self.bytes(),
            age_seconds: age / 1_000,
            near_limit: self.bytes() > view.backlog_bytes / 2 || age > view.backlog_ms / 2,
            lost: self.row.lost,
            last_loss: self.row.lost_at.map(Time),
            last_commit: Time(self.row.committed_at),
            partitions: partitions
                .map(
                    |(
                        partition,
                        (&PartitionOffsets { committed, needed, .. }, &Backlog { end, behind, .. }),
                    )| PartitionPosition { partition, committed, needed, end, behind },
                )
                .collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commit(offsets: &mut Offsets, offset: u64, start: u64) -> u64 {
        offsets.commit(0, CommittedOffset { offset: Some(offset), metadata: String::new() }, start, 1);
        offsets.row.partitions[0].needed
    }

    fn found(next: u64, skipped: u64) -> (Page, u64) {
        (Page { next, skipped, end: 900, ..Page::default() }, 900 - next)
    }

    #[test]
    fn only_a_commit_below_the_last_one_lowers_what_is_needed() {
        let offsets = &mut Offsets::new(1, [5].into_iter());
        assert_eq!(commit(offsets, 20, 5), 20);
        offsets.searched(0, 20, found(500, 0), 1);
        assert_eq!([20, 30, 29, 0].map(|offset| commit(offsets, offset, 9)), [500, 500, 29, 9]);
        offsets.searched(0, 500, found(800, 0), 1);
        assert_eq!((offsets.row.partitions[0].needed, offsets.row.lost), (9, 0));
    }

    #[test]
    fn a_loss_counts_once_whether_a_search_or_a_commit_finds_it() {
        let offsets = &mut Offsets::new(1, [0].into_iter());
        offsets.searched(0, 0, found(100, 100), 1);
        commit(offsets, 150, 100);
        commit(offsets, 400, 300);
        offsets.searched(0, 150, found(300, 150), 1);
        assert_eq!(offsets.row.lost, 100 + 150);
    }

    #[test]
    fn partitions_share_the_limit_by_their_backlogs() {
        let mut offsets = Offsets::new(1, [0; 3].into_iter());
        (0..)
            .zip([0, 600, 900])
            .for_each(|(partition, next)| offsets.searched(partition, 0, found(next, 0), 1));
        for (limit, shares) in [(400, [Some(300), Some(100), None]), (1_200, [None; 3])] {
            offsets.share_limit(limit);
            assert!(offsets.row.partitions.iter().map(|position| position.bytes_max).eq(shares));
        }
    }
}
