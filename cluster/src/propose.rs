//! Proposals of this boot: numbered per group, and kept until they are committed.
//!
//! Invariant: the proposals of a group are sent in sequence order, and none overtakes an earlier one that is
//! pending. A leader accepts them only in that order. After a loss, sending resumes at the first one that the
//! leader lacks, and each proposal is committed once.
//!
//! A proposal without a commit may only be slow. So the leader is asked what it lacks, by a **probe**: an empty proposal with a
//! sequence far ahead, which follows the others on their lane, and which every leader refuses with the sequence that it expects.
//! The leader also sends the results again that the proposer may have missed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use holdfast_log::{Body, BootEpoch, CommittedEntry, GroupId, NodeId, Proposal, Refusal, Sequence, Stamp};

/// Pause after a temporary refusal, before the leader is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// Time without a commit after which the leader may have lost the sent proposals.
const RESEND_AFTER: Duration = Duration::from_secs(2);
/// The sequence of a probe is this number plus that of the last proposal before it.
const PROBE_BASE: u64 = 1 << 62;

/// Whether a proposal with this sequence is a probe.
pub fn is_probe(sequence: Sequence) -> bool {
    sequence.get() >= PROBE_BASE
}

/// Proposals of one boot that are not committed yet. `T` is returned to the proposer at the commit.
#[derive(Debug)]
pub struct Proposals<T> {
    node: NodeId,
    boot: BootEpoch,
    queues: BTreeMap<GroupId, GroupQueue<T>>,
    /// Groups that may have pending proposals. [`Proposals::send`] visits only these.
    open: BTreeSet<GroupId>,
    /// The weight of a proposal, and the sum from which on those of a group wait for commits.
    window: (fn(&T) -> usize, usize),
    /// Number of proposals that had to be sent again.
    resent: u64,
}

#[derive(Debug)]
struct GroupQueue<T> {
    next: Sequence,
    /// Position of the first proposal to send next. Later ones were not sent, or the leader may have lost them.
    next_unsent: usize,
    pending: VecDeque<PendingProposal<T>>,
    /// Earliest time of the next send.
    paused_until: Duration,
    /// Time of the last send or commit.
    progress_at: Duration,
    /// The proposals that were in flight behind a refused one. Their refusals are still to come, and say nothing new.
    doomed: Option<RangeInclusive<Sequence>>,
}

/// A proposal that waits for its commit.
#[derive(Debug)]
pub struct PendingProposal<T> {
    /// Its number among the proposals of this boot for its group.
    pub sequence: Sequence,
    /// Content of the entry.
    pub body: Body,
    /// Value of the proposer.
    pub tag: T,
}

impl<T> Proposals<T> {
    /// Starts without proposals. `boot` is the epoch that the meta group granted to this process alone.
    pub fn new(node: NodeId, boot: BootEpoch) -> Self {
        Self { node, boot, queues: BTreeMap::new(), open: BTreeSet::new(), resent: 0, window: (|_| 0, 1) }
    }

    /// Sends no more proposals of a group while the weights of those that are sent reach `sum_max`.
    #[must_use]
    pub fn with_window(self, weight: fn(&T) -> usize, sum_max: usize) -> Self {
        Self { window: (weight, sum_max), ..self }
    }

    /// Queues a proposal for `group`. The next [`Proposals::send`] sends it.
    pub fn push(&mut self, group: GroupId, body: Body, tag: T) {
        let queue = self.queues.entry(group).or_insert_with(|| GroupQueue {
            next: Sequence::new(1),
            next_unsent: 0,
            pending: VecDeque::new(),
            paused_until: Duration::ZERO,
            progress_at: Duration::ZERO,
            doomed: None,
        });
        self.open.insert(group);
        let sequence = queue.next;
        queue.next = sequence.next();
        queue.pending.push_back(PendingProposal { sequence, body, tag });
    }

    /// Sends the queued proposals to the leaders. `send` forwards one or returns the leader's refusal. Proposals
    /// that are refused for now stay queued, in order. `now` is monotonic.
    ///
    /// # Errors
    /// A [`Refusal`] that is permanent: the boot is closed, or the group is unknown or stopped. The caller must
    /// give up this boot.
    pub fn send(
        &mut self,
        stamp: Stamp,
        now: Duration,
        mut send: impl FnMut(Proposal) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        self.open.retain(|group| !self.queues[group].pending.is_empty());
        for group in &self.open {
            let queue = self.queues.get_mut(group).expect("an open group has a queue");
            let (node, boot) = (self.node, self.boot);
            let proposal_of = |seq, body| Proposal { group: *group, node, boot, seq, body, stamp };
            if let Some(last) = queue.last_sent().filter(|_| now > queue.progress_at + RESEND_AFTER) {
                queue.progress_at = now;
                let probe = Sequence::new(PROBE_BASE + last.get());
                match send(proposal_of(probe, Body::Command(Bytes::new()))) {
                    // The lane is full of proposals that are still on their way.
                    Ok(()) | Err(Refusal::Full) => {}
                    Err(refusal) => self.resent += queue.refused(probe, refusal, now),
                }
            }
            let (weight, sum_max) = self.window;
            while now >= queue.paused_until
                && let Some(proposal) = queue.pending.get(queue.next_unsent)
            {
                let sent = queue.pending.range(..queue.next_unsent).map(|sent| weight(&sent.tag));
                if weight(&proposal.tag) > 0 && sent.sum::<usize>() >= sum_max {
                    break;
                }
                match send(proposal_of(proposal.sequence, proposal.body.clone())) {
                    Ok(()) | Err(Refusal::Repeat { .. }) => {
                        queue.next_unsent += 1;
                        queue.progress_at = now;
                    }
                    // Only a new leader can lack a proposal that was sent.
                    Err(Refusal::Gap { expected }) => {
                        self.resent += queue.rewind_to(expected);
                        break;
                    }
                    Err(Refusal::NotLeader { .. } | Refusal::NotReady | Refusal::Full) => break,
                    Err(refusal) => return Err(refusal),
                }
            }
        }
        Ok(())
    }

    /// Sends all pending proposals of `group` again, in order. To be called when its leader changed or is
    /// connected again.
    pub fn resend(&mut self, group: GroupId) {
        if let Some(queue) = self.queues.get_mut(&group) {
            self.resent += queue.rewind(0);
            queue.paused_until = Duration::ZERO;
            queue.doomed = None;
        }
    }

    /// Handles a remote leader's refusal of the proposal or probe with this sequence. Only what the leader lacks is sent again, once.
    /// Returns `true` if it is permanent because the boot is closed.
    pub fn refused(&mut self, group: GroupId, sequence: Sequence, refusal: Refusal, now: Duration) -> bool {
        let Some(queue) = self.queues.get_mut(&group) else { return false };
        if refusal == Refusal::Closed {
            return true;
        }
        self.resent += queue.refused(sequence, refusal, now);
        false
    }

    /// Whether the proposals are those of this node and boot.
    pub fn belong_to(&self, node: NodeId, boot: BootEpoch) -> bool {
        (self.node, self.boot) == (node, boot)
    }

    /// Removes the proposal that `entry` commits and returns its tag. `None` if the entry belongs to another
    /// proposer.
    pub fn committed(&mut self, entry: &CommittedEntry, now: Duration) -> Option<T> {
        let proposer = entry.entry().proposer;
        if !self.belong_to(proposer.node, proposer.boot) {
            return None;
        }
        let first = self.take_committed(entry.entry().group, proposer.sequence, now)?;
        assert_eq!(first.sequence, proposer.sequence, "entries of one proposer are committed in order");
        Some(first.tag)
    }

    /// Removes the oldest proposal of `group`, unless it comes after `through`, the last one known to be committed.
    pub fn take_committed(
        &mut self,
        group: GroupId,
        through: Sequence,
        now: Duration,
    ) -> Option<PendingProposal<T>> {
        let queue = self.queues.get_mut(&group)?;
        let first = queue.pending.pop_front_if(|first| first.sequence <= through)?;
        queue.next_unsent = queue.next_unsent.saturating_sub(1);
        queue.progress_at = now;
        Some(first)
    }

    /// Sequence of the last proposal of `group` that is no longer pending; 0 if there is none.
    pub fn completed(&self, group: GroupId) -> Sequence {
        let completed = |queue: &GroupQueue<T>| queue.next.get() - 1 - queue.pending.len() as u64;
        Sequence::new(self.queues.get(&group).map_or(0, completed))
    }

    /// Tag of the newest pending proposal of `group`, for work that has to wait until it is committed.
    pub fn last_tag(&mut self, group: GroupId) -> Option<&mut T> {
        self.queues.get_mut(&group)?.pending.back_mut().map(|proposal| &mut proposal.tag)
    }

    /// Number of pending proposals of `group`.
    pub fn pending(&self, group: GroupId) -> usize {
        self.queues.get(&group).map_or(0, |queue| queue.pending.len())
    }

    /// Number of pending proposals of all groups.
    pub fn pending_total(&self) -> usize {
        self.queues.values().map(|queue| queue.pending.len()).sum()
    }

    /// Number of proposals that were sent again since the last call.
    pub fn take_resent(&mut self) -> u64 {
        std::mem::take(&mut self.resent)
    }
}

impl<T> GroupQueue<T> {
    /// Sequence of the last proposal that was sent and is not committed.
    fn last_sent(&self) -> Option<Sequence> {
        Some(self.pending.get(self.next_unsent.checked_sub(1)?)?.sequence)
    }

    /// Resumes sending where a refusal demands it. Returns how many sent proposals that repeats.
    fn refused(&mut self, sequence: Sequence, refusal: Refusal, now: Duration) -> u64 {
        if is_probe(sequence) {
            return self.probe_refused(Sequence::new(sequence.get() - PROBE_BASE), refusal);
        }
        // Refusals come in the order of the proposals, so a lower sequence belongs to a later attempt.
        let doomed = self.doomed.take().filter(|doomed| doomed.contains(&sequence));
        if let Some(doomed) = doomed {
            self.doomed = Some(sequence.next()..=*doomed.end());
            return 0;
        }
        let first_missing = match refusal {
            Refusal::Repeat { .. } => return 0,
            Refusal::Gap { expected } => expected,
            // The leader keeps what it has accepted before.
            Refusal::Full | Refusal::NotReady => sequence,
            _ => Sequence::new(0),
        };
        if !matches!(refusal, Refusal::Gap { .. }) {
            self.paused_until = now + RETRY_PAUSE;
        }
        self.doomed = self.last_sent().map(|last| sequence.next()..=last);
        self.rewind_to(first_missing)
    }

    /// Handles the answer to a probe that has followed proposal `last`.
    fn probe_refused(&mut self, last: Sequence, refusal: Refusal) -> u64 {
        self.doomed = None;
        match refusal {
            Refusal::Gap { expected } if expected > last => 0,
            Refusal::Gap { expected } => self.rewind_to(expected),
            // The proposals meet the same refusal, or find a leader that is ready.
            _ => self.rewind(0),
        }
    }

    /// Resumes sending at sequence `expected`, which the leader lacks. Returns how many sent proposals that
    /// repeats.
    fn rewind_to(&mut self, expected: Sequence) -> u64 {
        let at = self.pending.iter().position(|proposal| proposal.sequence >= expected);
        self.rewind(at.unwrap_or(self.pending.len()))
    }

    /// Resumes sending at position `at`. Returns how many sent proposals that repeats.
    fn rewind(&mut self, at: usize) -> u64 {
        let sent = self.next_unsent;
        self.next_unsent = sent.min(at);
        (sent - self.next_unsent) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId::new(1);

    /// Three proposals with their sequences as tags, which a leader has accepted.
    fn sent() -> Proposals<u64> {
        let mut proposals = Proposals::new(NodeId::new(1), BootEpoch::new(1));
        (1..=3).for_each(|tag| proposals.push(GROUP, Body::Command(Bytes::new()), tag));
        assert_eq!(send(&mut proposals, Duration::ZERO), [1, 2, 3]);
        proposals
    }

    /// The sequences that are sent now.
    fn send(proposals: &mut Proposals<u64>, now: Duration) -> Vec<u64> {
        let mut sequences = Vec::new();
        let accept = |proposal: Proposal| {
            sequences.push(proposal.seq.get());
            Ok(())
        };
        proposals.send(Stamp::new(0), now, accept).unwrap();
        sequences
    }

    /// The tags that a result completes.
    fn complete(proposals: &mut Proposals<u64>, through: u64) -> Vec<u64> {
        std::iter::from_fn(|| {
            Some(proposals.take_committed(GROUP, Sequence::new(through), Duration::ZERO)?.tag)
        })
        .collect()
    }

    #[test]
    fn the_next_leader_gets_what_a_leader_that_died_before_the_append_has_lost() {
        let mut proposals = sent();
        assert_eq!(complete(&mut proposals, 1), [1]);
        assert!(send(&mut proposals, Duration::ZERO).is_empty());
        proposals.resend(GROUP);
        assert_eq!(send(&mut proposals, Duration::ZERO), [2, 3]);
        assert!(!proposals.refused(
            GROUP,
            Sequence::new(0),
            Refusal::Gap { expected: Sequence::new(3) },
            Duration::ZERO
        ));
        assert_eq!(send(&mut proposals, Duration::ZERO), [3]);
    }

    #[test]
    fn a_lost_result_is_requested_again_and_completes_each_proposal_once() {
        let mut proposals = sent();
        assert_eq!(send(&mut proposals, RESEND_AFTER * 2), [PROBE_BASE + 3]);
        assert_eq!(complete(&mut proposals, 2), [1, 2]);
        assert_eq!((complete(&mut proposals, 1), complete(&mut proposals, 2)), (vec![], vec![]));
        assert_eq!(complete(&mut proposals, 3), [3]);
        assert_eq!((proposals.pending(GROUP), proposals.completed(GROUP)), (0, Sequence::new(3)));
    }

    #[test]
    fn slow_proposals_are_not_repeated_and_lost_ones_are() {
        let mut proposals = sent();
        let gap = |expected| Refusal::Gap { expected: Sequence::new(expected) };
        let probe = Sequence::new(PROBE_BASE + 3);
        assert_eq!(send(&mut proposals, RESEND_AFTER * 2), [probe.get()]);
        proposals.push(GROUP, Body::Command(Bytes::new()), 4);
        assert_eq!(send(&mut proposals, RESEND_AFTER * 2), [4]);
        proposals.refused(GROUP, probe, gap(4), RESEND_AFTER * 2);
        assert_eq!(send(&mut proposals, RESEND_AFTER * 2), [0; 0], "4 has left after the probe");
        proposals.refused(GROUP, probe, gap(3), RESEND_AFTER * 2);
        assert_eq!(send(&mut proposals, RESEND_AFTER * 2), [3, 4]);
    }

    #[test]
    fn the_refusals_of_one_attempt_repeat_each_proposal_once() {
        let mut proposals = sent();
        proposals.push(GROUP, Body::Command(Bytes::new()), 4);
        assert_eq!(send(&mut proposals, Duration::ZERO), [4]);
        let mut now = Duration::ZERO;
        let mut refuse = |sequence, refusal| {
            proposals.refused(GROUP, Sequence::new(sequence), refusal, now);
            now += RETRY_PAUSE;
            send(&mut proposals, now)
        };
        let gap = Refusal::Gap { expected: Sequence::new(2) };
        for _attempt in 0..2 {
            assert_eq!(refuse(2, Refusal::Full), [2, 3, 4]);
            assert_eq!([refuse(3, gap), refuse(4, gap)], [[0; 0]; 2]);
        }
        assert_eq!(refuse(4, Refusal::Full), [4]);
    }

    #[test]
    fn a_full_window_holds_proposals_until_one_is_committed() {
        let (group, now) = (GroupId::new(1), Duration::ZERO);
        let mut proposals =
            Proposals::new(NodeId::new(1), BootEpoch::new(1)).with_window(|tag: &usize| *tag, 4);
        [3, 3, 3, 3].into_iter().for_each(|weight| proposals.push(group, Body::Command("x".into()), weight));
        for wanted in [&[1, 2][..], &[3]] {
            let mut sent = Vec::new();
            proposals
                .send(Stamp::new(0), now, |proposal| {
                    sent.push(proposal.seq.get());
                    Ok(())
                })
                .unwrap();
            assert_eq!(sent, wanted);
            proposals.take_committed(group, Sequence::new(1), now);
        }
    }
}
