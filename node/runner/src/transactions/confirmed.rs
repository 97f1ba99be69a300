//! The offsets that the database has confirmed. The session keeps them, so each runner notices a server that lacks some.

use holdfast_node_integration::batch::MessageId;
use holdfast_node_state::session::record::{Position, TargetSession, WrittenRange};

/// The record for the session. It has a range for each partition, or none if rows are written at least once.
#[derive(Clone, Debug)]
pub(super) struct Confirmed(pub(super) TargetSession);

impl Confirmed {
    /// Continues from the record of the session. A partition that it lacks under this `name` begins a generation.
    pub(super) fn resume(stored: &TargetSession, name: String, epoch: u64, partitions: u16) -> Self {
        let written = (0..u32::from(partitions)).map(|partition| {
            let known = stored
                .written
                .iter()
                .find(|range| range.partition == partition)
                .filter(|_| stored.name == name);
            known.copied().unwrap_or(WrittenRange { partition, generation: epoch, first: None, next: 0 })
        });
        Self(TargetSession { written: written.collect(), name, epoch, ..TargetSession::default() })
    }

    /// The generation of each item of [`super::transaction::Claim::offsets`].
    pub(super) fn generations(&self) -> Vec<i64> {
        let of_offsets = self.0.written.iter().map(|range| range.generation.cast_signed());
        // These name their partitions, because a reshape moves them in the array.
        let of_stamps = self
            .0
            .written
            .iter()
            .map(|range| !(range.generation << 12 | u64::from(range.partition)).cast_signed());
        of_offsets.chain(of_stamps).collect()
    }

    /// The name of a message in the table of replays.
    pub(super) fn replay_id(&self, MessageId { partition, offset }: MessageId) -> Option<String> {
        Some(format!("{}-{partition}-{offset}", self.0.written.get(usize::from(partition))?.generation))
    }

    pub(super) fn add(&mut self, MessageId { partition, offset }: MessageId) {
        if let Some(range) = self.0.written.get_mut(usize::from(partition)) {
            range.first.get_or_insert(offset);
            range.next = range.next.max(offset + 1);
        }
    }

    /// Asks for a rewind of the partitions in which the database has less than it had confirmed. Returns whether there are any.
    pub(super) fn rewind_to(&mut self, in_database: &[i64]) -> bool {
        for (range, offset) in self.0.written.iter_mut().zip(in_database) {
            let next = offset.cast_unsigned().max(range.first.unwrap_or(0));
            if next < range.next {
                range.next = next;
                self.0.rewind.push(Position { partition: range.partition, next });
            }
        }
        !self.0.rewind.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written() -> Confirmed {
        let mut confirmed = Confirmed::resume(&TargetSession::default(), "a".to_owned(), 7, 3);
        for (partition, offset) in [(0, 10), (0, 19), (1, 50)] {
            confirmed.add(MessageId { partition, offset });
        }
        confirmed
    }

    #[test]
    fn lost_commits_rewind_once_and_never_before_the_first_message() {
        let mut confirmed = written();
        assert!(!confirmed.rewind_to(&[20, 99, 0]));
        assert!(confirmed.rewind_to(&[15, 0, 0]));
        assert_eq!(
            confirmed.0.rewind,
            [Position { partition: 0, next: 15 }, Position { partition: 1, next: 50 }]
        );
        assert!(!Confirmed::resume(&confirmed.0, "a".to_owned(), 8, 3).rewind_to(&[15, 0, 0]));
    }

    #[test]
    fn a_seek_and_another_cluster_begin_a_generation() {
        let mut stored = written().0;
        stored.written.remove(1);
        assert_eq!(Confirmed::resume(&stored, "a".to_owned(), 9, 3).generations()[..3], [7, 9, 7]);
        assert_eq!(Confirmed::resume(&stored, "b".to_owned(), 9, 3).generations()[..3], [9, 9, 9]);
    }
}
