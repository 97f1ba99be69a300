//! Results that this node has to send to proposers without a replica.
//!
//! Invariant: a result names only entries that this node has applied, so they are committed. Results are cumulative: a
//! later one replaces a lost one, and a repeated proposal or a probe is answered again.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_log::{BootEpoch, GroupId, NodeId, Proposer, Refusal, Sequence};
use holdfast_node_state::session::EntryOutcomes;

/// Results of one turn for one node.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct ProposalResults {
    #[prost(message, repeated, tag = "1")]
    pub(crate) groups: Vec<GroupResult>,
}

/// The committed proposals of one proposer in one group.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct GroupResult {
    /// Number of the group.
    #[prost(uint32, tag = "1")]
    pub(crate) group: u32,
    /// Boot epoch that the proposals carry.
    #[prost(uint64, tag = "2")]
    pub(crate) boot: u64,
    /// All proposals up to this sequence are committed.
    #[prost(uint64, tag = "3")]
    pub(crate) through: u64,
    /// The outcomes that a session group keeps for the proposer.
    #[prost(message, repeated, tag = "4")]
    pub(crate) outcomes: Vec<EntryOutcomes>,
}

/// Results that are due.
#[derive(Debug, Default)]
pub(crate) struct ResultQueue {
    /// Nodes whose last proposal for a group asked for its result.
    requested: BTreeSet<(GroupId, NodeId)>,
    due: BTreeMap<(NodeId, GroupId, BootEpoch), Sequence>,
}

impl ResultQueue {
    /// Notes that this node has got a proposal, and whether it has appended it.
    pub(crate) fn proposed(
        &mut self,
        group: GroupId,
        by: Proposer,
        wants_result: bool,
        admitted: Result<(), Refusal>,
    ) {
        if !wants_result {
            self.requested.remove(&(group, by.node));
        } else if matches!(admitted, Ok(()) | Err(Refusal::Repeat { .. })) {
            self.requested.insert((group, by.node));
        }
        if admitted == Err(Refusal::Repeat { committed: true }) {
            self.applied(group, by);
        }
    }

    /// Notes that a proposer may have missed its results. `applied` is its last applied proposal.
    pub(crate) fn request_again(&mut self, group: GroupId, applied: Proposer) {
        self.requested.insert((group, applied.node));
        self.applied(group, applied);
    }

    /// Notes that an entry is applied.
    pub(crate) fn applied(&mut self, group: GroupId, by: Proposer) {
        if self.requested.contains(&(group, by.node)) {
            let through = self.due.entry((by.node, group, by.boot)).or_default();
            *through = by.sequence.max(*through);
        }
    }

    /// Ends the results of a group that this node no longer leads. Proposers repeat their proposals to the next leader.
    pub(crate) fn stop(&mut self, group: GroupId) {
        self.requested.retain(|(of, _)| *of != group);
    }

    /// Takes the last committed proposal of each proposer and group whose result is due.
    pub(crate) fn take_due(&mut self) -> impl Iterator<Item = (GroupId, Proposer)> + use<> {
        let due = std::mem::take(&mut self.due).into_iter();
        due.map(|((node, group, boot), sequence)| (group, Proposer { node, boot, sequence }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId::new(1);

    fn by(sequence: u64) -> Proposer {
        Proposer { node: NodeId::new(2), boot: BootEpoch::new(3), sequence: Sequence::new(sequence) }
    }

    #[test]
    fn a_result_is_sent_only_for_a_committed_entry() {
        let mut queue = ResultQueue::default();
        (1..=3).for_each(|sequence| queue.proposed(GROUP, by(sequence), true, Ok(())));
        queue.proposed(GROUP, by(1), true, Err(Refusal::Repeat { committed: false }));
        assert_eq!(queue.take_due().count(), 0);
        (1..=2).for_each(|sequence| queue.applied(GROUP, by(sequence)));
        assert_eq!(Vec::from_iter(queue.take_due()), [(GROUP, by(2))]);
    }

    #[test]
    fn a_new_leader_answers_what_the_last_one_has_committed_or_appended() {
        let mut queue = ResultQueue::default();
        queue.applied(GROUP, by(1));
        assert_eq!(queue.take_due().count(), 0, "a follower sends no results");
        queue.proposed(GROUP, by(1), true, Err(Refusal::Repeat { committed: true }));
        queue.proposed(GROUP, by(2), true, Err(Refusal::Repeat { committed: false }));
        assert_eq!(Vec::from_iter(queue.take_due()), [(GROUP, by(1))]);
        queue.applied(GROUP, by(2));
        assert_eq!(Vec::from_iter(queue.take_due()), [(GROUP, by(2))]);
    }

    #[test]
    fn a_proposer_with_a_replica_gets_no_results() {
        let mut queue = ResultQueue::default();
        queue.proposed(GROUP, by(1), false, Ok(()));
        queue.applied(GROUP, by(1));
        assert_eq!(queue.take_due().count(), 0);
    }
}
