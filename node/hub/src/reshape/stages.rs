//! The changes of the stage. The leader of the meta group proposes one when the leaders of all groups are done.

use std::time::Duration;

use holdfast_cluster::placement::{MemberState, choose_voters, voter_count_in_zones};
use holdfast_log::{GroupId, NodeId};
use holdfast_node_base::routing::{META, Partition, Routing};
use holdfast_node_channel::query::NodeRefusal;
use holdfast_node_state::meta::reshape::{NewGroup, ReshapeOp, ReshapePlan, ReshapeStage};
use holdfast_node_state::meta::{Meta, MetaKind};

use super::jobs;
use crate::Hub;
use crate::peers::leader_queries::{LeaderQuery, QueryOrigin, ask_all};
use crate::proposals::on_commit::OnCommit;

/// Time between two rounds of queries, and after which a round is given up.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// The queries of the leader of the meta group.
#[derive(Debug, Default)]
pub(super) struct Poll {
    /// Monotonic time of the next round. It is never due while one is open, or once the next stage is proposed.
    due_at: Duration,
}

/// The operation that begins a reshape.
///
/// # Errors
/// [`NodeRefusal::Refused`] with the reason for the operator.
pub(crate) fn first_operation(mut plan: ReshapePlan, meta: &Meta) -> Result<MetaKind, NodeRefusal> {
    let refuse = |reason: &str| Err(NodeRefusal::Refused(reason.to_owned()));
    if meta.reshapes().stage().is_some() {
        return refuse("the cluster is being reshaped already");
    }
    // The caller knows the numbers of groups, but not the ends of the sealed ones.
    match meta.founding().filter(|founding| founding.groups() == plan.from.groups()) {
        Some(founding) => plan.from = founding.shape(),
        None => return refuse("the cluster has been reshaped meanwhile"),
    }
    let changes = meta.reshapes().last.changes;
    Ok(MetaKind::Reshape(ReshapeOp { changes, plan: Some(plan), ..ReshapeOp::default() }))
}

/// Asks the leader of a group whether it has finished a stage.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct ReadProgress {
    /// Identifies the stage: the number of changes that have led to it.
    #[prost(uint64, tag = "1")]
    changes: u64,
}

/// Answer to [`ReadProgress`].
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Progress {
    /// The next offset of a partition, or the counter of a session group. `None`: the stage is not finished.
    #[prost(uint64, optional, tag = "1")]
    end: Option<u64>,
}

impl LeaderQuery for ReadProgress {
    const KIND: u32 = 120;
    type Answer = Progress;

    fn answer(self, QueryOrigin { group, .. }: QueryOrigin, hub: &mut Hub) -> Progress {
        let groups = &hub.groups;
        // The jobs of this node belong to the stage of its boot.
        let is_in_stage = groups.meta().reshapes().last.changes == self.changes
            && groups.has_current_shape()
            && hub.boot() == Some(hub.reshape.boot);
        let stage = groups.meta().reshapes().stage().filter(|_| is_in_stage && group != META);
        let is_done = stage.is_some_and(|stage| jobs::is_done(hub, group, stage));
        let end = is_done.then(|| match Partition::of_group(group) {
            Some(partition) => groups.machines.next_offsets[partition.index()],
            None => groups.machines.sessions_of(group).counter(),
        });
        Progress { end }
    }
}

pub(super) fn poll_leaders(hub: &mut Hub, stage: ReshapeStage) {
    if !hub.groups.leads(META) || hub.clock.monotonic() < hub.reshape.poll.due_at {
        return;
    }
    hub.reshape.poll.due_at = Duration::MAX;
    let (boot, changes) = (hub.reshape.boot, hub.groups.meta().reshapes().last.changes);
    let asked = hub.groups.route.all_groups().filter(|group| jobs::takes_part(*group, &hub.groups));
    let queries = asked.map(|group| (group, ReadProgress { changes })).collect();
    ask_all(hub, queries, ANSWER_MAX, move |hub, answers: Option<Vec<Progress>>| {
        if hub.boot() != Some(boot) {
            return;
        }
        let ends: Option<Vec<u64>> = answers.and_then(|answers| answers.iter().map(|one| one.end).collect());
        let Some(ends) = ends else {
            hub.reshape.poll.due_at = hub.clock.monotonic() + POLL_INTERVAL;
            return;
        };
        let op = if stage == ReshapeStage::Seal { change_of_shape(hub, &ends) } else { ReshapeOp::default() };
        if let Some(serving) = &mut hub.serving {
            serving.proposals.push_meta(MetaKind::Reshape(ReshapeOp { changes, ..op }), OnCommit::Nothing);
        }
        hub.workers.wake_hub();
    });
}

/// The operation that gives the cluster its new shape. `answers` are those of the session groups, and then of the open partitions.
fn change_of_shape(hub: &Hub, answers: &[u64]) -> ReshapeOp {
    let (former, plan) = (hub.groups.route, &hub.groups.meta().reshapes().last.plan);
    let (counters, ends) = answers.split_at(former.session_groups().into());
    let route =
        Routing::of_shape(&plan.shape(ends)).expect("the rules were checked before the reshape began");
    let new_group = |group: GroupId| {
        // All sessions of a new group come from the one whose number it has modulo their former count.
        let parent_counter = || counters[(group.get() as usize - 1) % counters.len()];
        let start = Partition::of_group(group).map_or_else(parent_counter, |_| route.first_offset());
        let nodes = founders(hub, route.ordinal(group)).into_iter().map(NodeId::get).collect();
        NewGroup { group: group.get(), nodes, start, stamp: 0 }
    };
    let groups = route.all_groups().filter(|group| !former.has_group(*group)).map(new_group).collect();
    ReshapeOp { ends: ends.to_vec(), groups, ..ReshapeOp::default() }
}

/// The founders of the group at this place among all. A node that has failed meanwhile is one only if the others are too few.
fn founders(hub: &Hub, ordinal: usize) -> Vec<NodeId> {
    let meta = hub.groups.meta();
    let mut members = meta.member_view();
    let wanted = voter_count_in_zones(hub.nodes.replicas(meta) as usize, false, &members);
    let runs = |node: NodeId| node == hub.groups.node || hub.peers.node_figures(node).is_some();
    for (node, state) in &mut members.states {
        if *state == MemberState::Full && !runs(*node) {
            *state = MemberState::Draining;
        }
    }
    let mut others: Vec<NodeId> = members.states.keys().copied().collect();
    others.sort_by_key(|node| !runs(*node));
    choose_voters(&members, &others, ordinal, wanted)
}
