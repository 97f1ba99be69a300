//! Proposals between nodes: the leader appends them, and answers with a refusal or, after the commit, with a result.

use std::collections::BTreeMap;

use holdfast_cluster::link::{Frame, Lane, Proposed};
use holdfast_log::{Body, BootEpoch, GroupId, NodeId, Proposal, Proposer, Sequence, Stamp};
use holdfast_node_base::routing::Partition;
use holdfast_node_state::session::op::Ops;
use holdfast_node_state::session::{EntryOutcomes, Outcome};
use prost::Message;

use super::on_commit::OnCommit;
use crate::Hub;
use crate::groups::table::Groups;
use crate::peers::link::Peers;
use crate::peers::peer_message::PeerMessageKind;
use crate::peers::result_queue::{GroupResult, ProposalResults};
use holdfast_node_takeover::producer_gate::producer_of;

/// Appends a proposal of another node. It gets the group time of this node, if that is settled.
pub(crate) fn receive_proposal(hub: &mut Hub, from: NodeId, mut proposal: Proposal, wants_result: bool) {
    hub.workers.rounds.proposal_arrived(from, proposal.group, hub.peers.received_at);
    let has_boot = producer_of(&proposal).boot > 0;
    proposal.stamp = Stamp::new(hub.clock.stamp_for(proposal.stamp.get(), has_boot));
    let Proposal { group, node, seq, .. } = proposal;
    let boot = BootEpoch::new(producer_of(&proposal).boot);
    if let Err(refusal) = hub.peers.admit(&mut hub.groups, proposal, wants_result) {
        let answer = Frame::Proposed(Proposed { group, node, boot, seq, result: Err(refusal) });
        // If the answer is lost, the proposer asks again.
        let _ = hub.peers.send_frame(from, Lane::Rpc, &answer);
    }
}

/// Sends the results of this turn, one frame to each node.
pub(crate) fn send(groups: &Groups, peers: &mut Peers) {
    let mut frames: BTreeMap<NodeId, ProposalResults> = BTreeMap::new();
    for (group, last) in peers.results.take_due() {
        frames.entry(last.node).or_default().groups.push(result_through(groups, group, last));
    }
    for (node, results) in frames {
        // If the frame is lost, the proposer asks again.
        let _ = peers.send(node, PeerMessageKind::ProposalResults(results));
    }
}

/// The result of the proposals up to `last`, from this node's replica.
fn result_through(groups: &Groups, group: GroupId, last: Proposer) -> GroupResult {
    let outcomes = groups.machines.kept_outcomes(group, last);
    GroupResult { group: group.get(), boot: last.boot.get(), through: last.sequence.get(), outcomes }
}

/// Completes the proposals up to `last`, which this node's replica has applied.
pub(crate) fn complete_applied(hub: &mut Hub, group: GroupId, last: Proposer) {
    receive(hub, ProposalResults { groups: vec![result_through(&hub.groups, group, last)] });
}

/// Completes the proposals that a leader reports as committed.
pub(crate) fn receive(hub: &mut Hub, results: ProposalResults) {
    let now = hub.clock.now();
    for result in results.groups {
        let (group, through) = (GroupId::new(result.group), Sequence::new(result.through));
        while let Some(serving) = &mut hub.serving
            && serving.proposals.belong_to(hub.groups.node, BootEpoch::new(result.boot))
            && let Some(proposal) = serving.proposals.take_committed(group, through, now)
        {
            let outcomes = result.outcomes.iter().find(|entry| entry.sequence == proposal.sequence.get());
            complete(hub, group, proposal.tag, &proposal.body, outcomes);
        }
    }
}

/// Carries out the tag of a committed proposal.
fn complete(hub: &mut Hub, group: GroupId, tag: OnCommit, body: &Body, outcomes: Option<&EntryOutcomes>) {
    match (tag, body) {
        (OnCommit::WithSettled(tag, runs), _) => {
            complete(hub, group, *tag, body, outcomes);
            complete(hub, group, OnCommit::Publishes(runs), body, outcomes);
        }
        (OnCommit::Publishes(runs), _) => {
            if let (Some(partition), Some(serving)) = (Partition::of_group(group), &mut hub.serving) {
                serving.proposals.settle(partition, runs, &mut hub.workers);
            }
        }
        (OnCommit::Ops(tags), Body::Command(bytes)) => {
            hub.agenda.note_control_input();
            let ops = Ops::decode(&**bytes).expect("this node has encoded them").ops;
            for (ordinal, (op, tag)) in ops.into_iter().filter_map(|op| op.kind).zip(tags).enumerate() {
                let outcome = outcomes.map_or(Outcome::Done, |entry| entry.outcome(ordinal));
                hub.op_applied(group, &op, outcome, tag);
            }
        }
        (tag, _) => {
            hub.agenda.note_control_input();
            hub.command_applied(Some(tag));
        }
    }
}
