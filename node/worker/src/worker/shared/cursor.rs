//! The cursor of a shared subscription: the next offset that its dispatcher reads in each partition.

use std::collections::BTreeSet;

use holdfast_node_backlog::Backlog;
use holdfast_node_base::routing::Partition;
use holdfast_node_session::Lag;
use holdfast_node_state::session::order::Ahead;
use holdfast_node_state::session::position;
use holdfast_node_state::session::record::Position;
use holdfast_node_tail::Tails;
use holdfast_node_tail::origin::LogPosition;

/// The next offset in each partition, and exceptions from it.
#[derive(Debug)]
pub(super) struct ShareCursor {
    /// Number of the request with which the dispatcher waits until the feeds have its filter. Meanwhile the cursor stays
    /// at the committed offsets.
    pub(super) awaits_feeds: Option<u64>,
    /// The partitions whose feeds lack its filter although it has begun to read. It lags there, at the committed offsets.
    pub(super) unfed: Vec<Partition>,
    /// Partitions in which the dispatcher is behind the tail of its worker.
    pub(super) lags: Vec<Lag>,
    /// Partitions in which the committed window is ahead of the tail of this worker, with their next offsets.
    ahead_of_tail: Vec<LogPosition>,
    /// Messages that an earlier dispatcher assigned and this one has not read yet.
    assigned_earlier: BTreeSet<LogPosition>,
    /// Next offsets as they were committed last.
    committed: Vec<Position>,
    /// Whether this cursor has committed all its offsets once, so that later commits need only the changed ones.
    pub(super) has_committed: bool,
    /// What it has in memory of the partitions in which it lags. `None` only while it is read.
    pub(super) backlog: Option<Box<Backlog>>,
}

impl ShareCursor {
    /// The next offset of a partition as it was committed last.
    pub(super) fn committed_in(&self, partition: u32) -> Option<u64> {
        position(&self.committed, partition)
    }

    /// Whether a commit has an offset for each partition. A dispatcher that finds none begins at the end, and skips messages.
    pub(super) fn has_all_offsets(&self) -> bool {
        self.awaits_feeds.is_none()
            && self.unfed.iter().all(|partition| self.committed_in(partition.get().into()).is_some())
    }

    /// Continues from the committed next offsets. A partition without one begins at the tail.
    pub(super) fn new(
        committed: &[Position],
        partitions: impl Iterator<Item = Partition>,
        tails: &Tails,
    ) -> Self {
        let mut cursor = Self {
            awaits_feeds: None,
            unfed: Vec::new(),
            lags: Vec::new(),
            ahead_of_tail: Vec::new(),
            assigned_earlier: BTreeSet::new(),
            committed: committed.to_vec(),
            has_committed: false,
            backlog: Some(Box::default()),
        };
        partitions.for_each(|partition| cursor.begin(partition.get(), tails));
        cursor
    }

    /// Begins to read a partition at its committed offset, or else at the tail.
    fn begin(&mut self, partition: u16, tails: &Tails) {
        let tail = tails.next(partition);
        let next = self.committed_in(partition.into()).unwrap_or(tail);
        if next < tail {
            self.lags.push(Lag { fed_from: tail, ..Lag::new(partition, next) });
        } else if next > tail {
            self.ahead_of_tail.push(LogPosition::new(partition, next));
        }
    }

    /// Lets a new cursor stay at the committed offsets of partitions whose feeds lack the filter, while it reads the others.
    pub(super) fn stay_in(&mut self, unfed: Vec<Partition>, tails: &Tails) {
        for partition in unfed.iter().copied().map(Partition::get) {
            self.lags.retain(|lag| lag.partition != partition);
            self.ahead_of_tail.retain(|ahead| ahead.partition != partition);
            let next = self.committed_in(partition.into()).unwrap_or(tails.next(partition));
            self.lags.push(Lag::stalled(partition, next));
        }
        self.unfed = unfed;
    }

    /// Begins to read the unfed partitions that are no longer `open`.
    pub(super) fn follow_late_feeds(&mut self, open: &[Partition], tails: &Tails) {
        let fed: Vec<_> = self.unfed.extract_if(.., |partition| !open.contains(partition)).collect();
        for partition in fed.into_iter().map(Partition::get) {
            self.lags.retain(|lag| lag.partition != partition);
            self.backlog().lag_started(partition);
            self.begin(partition, tails);
        }
    }

    /// The feeds have the filter from their present offsets on: the cursor begins to read.
    pub(super) fn follow_feeds(&mut self, partitions: impl Iterator<Item = Partition>, tails: &Tails) {
        let assigned_earlier = std::mem::take(&mut self.assigned_earlier);
        *self = Self {
            assigned_earlier,
            backlog: self.backlog.take(),
            ..Self::new(&self.committed, partitions, tails)
        };
    }

    /// The feed of a partition has skipped the offsets from `next` on, so the dispatcher reads them from the log.
    pub(super) fn start_lag(&mut self, partition: u16, next: u64) {
        if self.follows_tail(partition) {
            self.backlog().lag_started(partition);
            let ahead = self.ahead_of_tail.iter().find(|ahead| ahead.partition == partition);
            self.lags.push(Lag::new(partition, ahead.map_or(next, |ahead| ahead.offset.max(next))));
        }
    }

    /// Whether the dispatcher takes the records of a partition as they come.
    pub(super) fn follows_tail(&self, partition: u16) -> bool {
        self.awaits_feeds.is_none() && self.lags.iter().all(|lag| lag.partition != partition)
    }

    /// The offsets up to which the dispatcher has to read to have all records that are committed now.
    pub(super) fn unread_ends(&self, tails: &Tails) -> Vec<LogPosition> {
        if self.awaits_feeds.is_none() {
            return tails.ends_of(&self.lags, &self.unfed);
        }
        // Neither lags nor tails are current yet, so it has to reach the end of each partition.
        let partitions = self.committed.iter().filter_map(|position| u16::try_from(position.partition).ok());
        partitions.map(|partition| LogPosition::new(partition, u64::MAX)).collect()
    }

    pub(super) fn backlog(&mut self) -> &mut Backlog {
        self.backlog.get_or_insert_default()
    }

    /// Frees the memory of the records that it has read and not assigned.
    pub(super) fn rewind(&mut self) {
        self.backlog.get_or_insert_default().rewind(&mut self.lags);
    }

    /// The next offset in a partition.
    pub(super) fn next(&self, partition: u16, tails: &Tails) -> u64 {
        if self.awaits_feeds.is_some() {
            return position(&self.committed, u32::from(partition)).unwrap_or(0);
        }
        if let Some(lag) = self.lags.iter().find(|lag| lag.partition == partition) {
            return lag.next;
        }
        let ahead = self.ahead_of_tail.iter().find(|ahead| ahead.partition == partition);
        ahead.map_or(0, |ahead| ahead.offset).max(tails.next(partition))
    }

    /// Remembers that an earlier dispatcher assigned a message, unless it is below the cursor. Returns whether it is
    /// not.
    pub(super) fn add_assigned(&mut self, position: LogPosition, tails: &Tails) -> bool {
        let ahead = position.offset >= self.next(position.partition, tails);
        if ahead {
            self.assigned_earlier.insert(position);
        }
        ahead
    }

    /// Whether a message that is read now was assigned before, or is below the committed window.
    pub(super) fn is_assigned_already(&mut self, position: LogPosition) -> bool {
        if let Some(at) = self.ahead_of_tail.iter().position(|ahead| ahead.partition == position.partition) {
            if position.offset < self.ahead_of_tail[at].offset {
                return true;
            }
            self.ahead_of_tail.swap_remove(at);
        }
        !self.assigned_earlier.is_empty() && self.assigned_earlier.remove(&position)
    }

    /// Whether the tails have moved since the last commit.
    pub(super) fn is_behind(&self, tails: &Tails) -> bool {
        self.committed.iter().any(|position| {
            let partition = u16::try_from(position.partition).unwrap_or(u16::MAX);
            position.next < tails.next(partition)
        })
    }

    /// The next offsets of these partitions that are to be committed: at first all, then those that have changed.
    /// `ahead` gets all offsets above them that were assigned.
    pub(super) fn commit(
        &mut self,
        partitions: impl Iterator<Item = Partition>,
        tails: &Tails,
        ahead: &mut Vec<Ahead>,
    ) -> Vec<Position> {
        let (cursor, mut unread) = (&*self, self.backlog.as_ref().expect("it is not being read").unread());
        let next = move |partition| {
            let unread = unread(partition, cursor.next(partition, tails));
            ahead.extend(Ahead::new(partition, unread.ahead));
            Position { partition: u32::from(partition), next: unread.next }
        };
        // The tail of an unfed partition is out of date, so it is no place to begin.
        let has_offset = |partition: &Partition| {
            !cursor.unfed.contains(partition) || cursor.committed_in(partition.get().into()).is_some()
        };
        let mut next: Vec<Position> = partitions.filter(has_offset).map(Partition::get).map(next).collect();
        if self.awaits_feeds.is_some() {
            return self.committed.clone();
        }
        self.assigned_earlier.retain(|earlier| {
            position(&next, earlier.partition.into()).is_none_or(|next| earlier.offset >= next)
        });
        let old = std::mem::replace(&mut self.committed, next.clone());
        if std::mem::replace(&mut self.has_committed, true) {
            next.retain(|new| position(&old, new.partition) != Some(new.next));
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tails(next: u64) -> Tails {
        let mut tails = Tails::new(3, u64::MAX);
        tails.start(&[next; 3]);
        tails
    }

    #[test]
    fn a_cursor_continues_behind_at_or_ahead_of_the_tail() {
        let committed = [(0, 4), (1, 12)].map(|(partition, next)| Position { partition, next });
        let partitions = || (0..3).map(Partition::new);
        let mut cursor = ShareCursor::new(&committed, partitions(), &tails(9));
        assert_eq!([0, 1, 2].map(|partition| cursor.next(partition, &tails(9))), [4, 12, 9]);
        assert!(cursor.is_assigned_already(LogPosition::new(1, 11)), "below the committed window");
        assert!(!cursor.is_assigned_already(LogPosition::new(1, 12)));
        assert!(cursor.is_behind(&tails(9)) && cursor.is_behind(&tails(10)));
        assert_eq!(cursor.commit(partitions(), &tails(9), &mut Vec::new()).len(), 3);
        assert_eq!(cursor.commit(partitions(), &tails(9), &mut Vec::new()), [], "nothing has changed");
        assert!(cursor.is_behind(&tails(9)), "the lag of partition 0 is behind the tail");
    }

    #[test]
    fn a_cursor_stays_at_its_window_until_the_feeds_have_its_filter() {
        let (committed, partitions) = ([Position { partition: 0, next: 4 }], || (0..3).map(Partition::new));
        let mut cursor =
            ShareCursor { awaits_feeds: Some(1), ..ShareCursor::new(&committed, partitions(), &tails(0)) };
        assert!(
            !cursor.follows_tail(0) && cursor.commit(partitions(), &tails(7), &mut Vec::new()) == committed
        );
        cursor.follow_feeds(partitions(), &tails(9));
        assert!(matches!(cursor.lags[..], [Lag { partition: 0, next: 4, fed_from: 9, .. }]));
        cursor.start_lag(1, 9);
        assert_eq!([0, 1, 2].map(|partition| cursor.next(partition, &tails(20))), [4, 9, 20]);
    }

    #[test]
    fn a_cursor_reads_the_fed_partitions_and_stays_at_its_window_in_the_others() {
        let committed = [(0, 4), (1, 5)].map(|(partition, next)| Position { partition, next });
        let partitions = || (0..3).map(Partition::new);
        let mut cursor = ShareCursor::new(&committed, partitions(), &tails(4));
        cursor.stay_in(partitions().skip(1).collect(), &tails(4));
        assert_eq!([0, 1, 2].map(|partition| cursor.follows_tail(partition)), [true, false, false]);
        let window = cursor.commit(partitions(), &tails(7), &mut Vec::new());
        assert_eq!(window, [Position { partition: 0, next: 7 }, committed[1]]);
        cursor.follow_late_feeds(&[Partition::new(2)], &tails(8));
        assert!(matches!(cursor.lags[1], Lag { partition: 1, next: 5, fed_from: 8, reading: false, .. }));
        cursor.follow_late_feeds(&[], &tails(9));
        assert!(cursor.follows_tail(2) && cursor.unfed.is_empty());
    }

    #[test]
    fn a_message_that_an_earlier_dispatcher_assigned_is_passed_over_once() {
        let mut cursor = ShareCursor::new(&[], (0..3).map(Partition::new), &tails(9));
        assert!(!cursor.add_assigned(LogPosition::new(0, 8), &tails(9)), "it is below the cursor");
        assert!(cursor.add_assigned(LogPosition::new(0, 10), &tails(9)));
        assert!(!cursor.is_assigned_already(LogPosition::new(0, 9)));
        assert!(cursor.is_assigned_already(LogPosition::new(0, 10)));
        assert!(!cursor.is_assigned_already(LogPosition::new(0, 10)));
    }
}
