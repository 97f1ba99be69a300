//! Commit notices: appends without entries, which tell a follower a new commit index.
//!
//! A follower that waits for none of the committed entries needs no notice. The next append or heartbeat has the index too.
//! Raft permits the loss of any message, so a notice that is left out only delays that follower.

use std::collections::BTreeMap;

use raft::eraftpb::{self, EntryType, MessageType};

use crate::entry::Entry;
use crate::id::{GroupId, NodeId};
use crate::message::Message;

/// The appends that the leaders of this node have sent, by group and node of the follower.
#[derive(Debug, Default)]
pub struct CommitNotices {
    followers: BTreeMap<(GroupId, NodeId), Follower>,
}

/// The appends to one follower in one term.
#[derive(Debug, Default)]
struct Follower {
    term: u64,
    /// Index of the last entry that the follower waits for.
    last_awaited_index: u64,
    /// Highest commit index of an append that was sent.
    sent_commit: u64,
    /// Highest commit index of any append, also of one that was left out.
    offered_commit: u64,
}

impl CommitNotices {
    /// Removes the notices that no follower waits for. It has to see all outgoing messages, in order. `awaits` says whether a
    /// node waits for the commit of an entry; every node waits for Raft's own entries.
    pub fn drop_unawaited(
        &mut self,
        messages: &mut Vec<Message>,
        mut awaits: impl FnMut(NodeId, &Entry) -> bool,
    ) {
        messages.retain(|message| {
            let (Some(node), raft) = (message.node(), message.raft()) else { return true };
            if raft.get_msg_type() != MessageType::MsgAppend {
                return true;
            }
            let follower = self.followers.entry((message.group(), node)).or_default();
            follower.note_append(raft, |entry| awaits(node, entry))
        });
    }
}

impl Follower {
    /// Notes an append, and returns whether it has to be sent.
    fn note_append(&mut self, append: &eraftpb::Message, mut awaits: impl FnMut(&Entry) -> bool) -> bool {
        if self.term != append.term {
            *self = Self { term: append.term, last_awaited_index: append.index, ..Self::default() };
        }
        let mut is_awaited = |raft: &&eraftpb::Entry| {
            raft.get_entry_type() != EntryType::EntryNormal
                || Entry::decode_unchecked(raft.data.clone()).ok().is_none_or(|entry| awaits(&entry))
        };
        if let Some(last) = append.entries.iter().rfind(|raft| is_awaited(raft)) {
            self.last_awaited_index = self.last_awaited_index.max(last.index);
        }
        // An append that repeats a commit index, or ends below it, is no notice: it probes for lost messages.
        let is_notice =
            append.entries.is_empty() && append.commit > self.offered_commit && append.commit <= append.index;
        self.offered_commit = self.offered_commit.max(append.commit);
        let is_needed = !is_notice || self.last_awaited_index > self.sent_commit;
        if is_needed {
            // A follower commits no further than the append reaches.
            let reached = append.entries.last().map_or(append.index, |last| last.index);
            self.sent_commit = self.sent_commit.max(append.commit.min(reached));
        }
        is_needed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::envelope::{Header, Kind};
    use crate::id::{BootEpoch, Index, Offset, Proposer, Sequence, Stamp, Term};

    const AWAITED: &[u8] = b"awaited";
    const OTHER: &[u8] = b"other";

    /// The appends of a leader to one follower.
    #[derive(Default)]
    struct Leader {
        follower: Follower,
        term: u64,
        last: u64,
        commit: u64,
    }

    impl Leader {
        /// A leader whose first entry is committed.
        fn new() -> Self {
            let mut leader = Self::default();
            leader.begin_term();
            leader
        }

        fn begin_term(&mut self) {
            self.term += 1;
            self.append(None);
            assert!(self.commit(self.last), "every follower waits for the first entry of a term");
        }

        /// Appends an entry with a payload, or one of Raft's.
        fn append(&mut self, payload: Option<&[u8]>) {
            let (term, index) = (self.term, self.last + 1);
            let header = Header {
                kind: Kind::Records,
                group: GroupId::new(1),
                term: Term::new(term),
                index: Index::new(index),
                proposer: Proposer {
                    node: NodeId::new(1),
                    boot: BootEpoch::new(1),
                    sequence: Sequence::new(index),
                },
                base: Offset::new(index),
                count: 1,
                stamp: Stamp::new(1),
            };
            let data = payload.map(|payload| header.encode(payload)).unwrap_or_default();
            assert!(self.sends(vec![eraftpb::Entry { term, index, data, ..Default::default() }]));
            self.last = index;
        }

        /// Returns whether the follower gets an append without entries.
        fn commit(&mut self, index: u64) -> bool {
            self.commit = index;
            self.sends(Vec::new())
        }

        fn sends(&mut self, entries: Vec<eraftpb::Entry>) -> bool {
            let Self { term, last: index, commit, .. } = *self;
            let append =
                eraftpb::Message { term, index, commit, entries: entries.into(), ..Default::default() };
            self.follower.note_append(&append, |entry| entry.payload == AWAITED)
        }
    }

    #[test]
    fn a_follower_gets_notices_until_it_knows_the_commit_of_the_entry_that_it_waits_for() {
        let mut leader = Leader::new();
        leader.append(Some(OTHER));
        assert!(!leader.commit(2));
        [OTHER, AWAITED, OTHER].into_iter().for_each(|payload| leader.append(Some(payload)));
        assert_eq!([3, 4, 5].map(|index| leader.commit(index)), [true, true, false]);
    }

    #[test]
    fn an_append_that_probes_for_lost_messages_is_sent() {
        let mut leader = Leader::new();
        leader.append(Some(OTHER));
        assert_eq!([2, 2, 2].map(|index| leader.commit(index)), [false, true, true]);
    }

    #[test]
    fn a_probe_of_a_follower_that_lags_is_sent_although_the_commit_index_rises() {
        let mut leader = Leader::new();
        assert_eq!([5, 6, 7].map(|index| leader.commit(index)), [true; 3]);
    }

    #[test]
    fn indexes_of_an_earlier_term_do_not_count() {
        let mut leader = Leader::new();
        (0..5).for_each(|_| leader.append(Some(AWAITED)));
        leader.last = 1;
        leader.begin_term();
        leader.append(Some(OTHER));
        assert!(!leader.commit(3));
    }
}
