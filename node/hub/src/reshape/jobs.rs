//! The work of a stage in the groups that this node leads.
//!
//! Invariant: nothing is done in a group, and it is not done, before it has closed the boots of earlier stages.

use std::collections::BTreeMap;

use holdfast_log::{Body, BootEpoch, GroupId, NodeId, Term};
use holdfast_node_base::routing::{META, Partition};
use holdfast_node_state::meta::reshape::ReshapeStage;
use holdfast_node_state::partition::CommandKind;
use holdfast_node_state::session::op::ReshapeStep;

use super::moves::{self, MoveState};
use crate::Hub;
use crate::groups::table::Groups;
use crate::proposals::on_commit::OnCommit;
use crate::proposals::queue::ReshapeEntry;

/// Groups that have a page under way. Each page takes about a megabyte.
const MOVING_MAX: usize = 8;
/// Messages that one entry removes from a sealed partition.
const CLEARED_MAX: u32 = 2_048;

/// By group.
#[derive(Debug, Default)]
pub(super) struct Jobs(BTreeMap<GroupId, Job>);

/// The work in one group. It ends with the term, because the replica may be replaced then.
#[derive(Debug)]
struct Job {
    term: Term,
    has_closed_boots: bool,
    /// Groups with proposals of the job, each with the number of the last one.
    awaited: Vec<(GroupId, u64)>,
    /// Whether it waits for the disk or for other leaders.
    is_reading: bool,
    moving: MoveState,
}

/// Whether the reshape concerns a group. It leaves the partitions alone that an earlier one has sealed.
pub(super) fn takes_part(group: GroupId, groups: &Groups) -> bool {
    let earlier = groups.meta().reshapes().last.plan.from.sealed.iter().map(|sealed| sealed.ends.len());
    group != META && Partition::of_group(group).is_none_or(|partition| partition.index() >= earlier.sum())
}

/// The boots of earlier stages that are still open in a group.
fn open_boots(group: GroupId, groups: &Groups) -> impl Iterator<Item = (NodeId, BootEpoch)> {
    let closed = groups.meta().reshapes().last.closed_boots.iter().filter(|(_, boot)| **boot > 0);
    let closed = closed.map(|(node, boot)| (NodeId::new(*node), BootEpoch::new(*boot)));
    closed.filter(move |(node, boot)| groups.engine.closed(group, *node) < Some(*boot))
}

/// Whether a group that this node leads has finished the stage.
pub(super) fn is_done(hub: &Hub, group: GroupId, stage: ReshapeStage) -> bool {
    let groups = &hub.groups;
    if open_boots(group, groups).next().is_some() {
        return false;
    }
    let sessions = || groups.machines.sessions_of(group);
    match (stage, Partition::of_group(group)) {
        (ReshapeStage::Drain, None) => sessions().is_frozen() && sessions().outbox().lowest_open().is_none(),
        (ReshapeStage::Drain, Some(_)) | (ReshapeStage::Seal, _) => true,
        (ReshapeStage::Move, _) => {
            let job = hub.reshape.jobs.0.get(&group);
            !moves::is_source(group, groups) || job.is_some_and(|job| job.is_idle() && job.moving.is_done())
        }
        (ReshapeStage::Open, None) => !sessions().is_frozen(),
        (ReshapeStage::Open, Some(partition)) => {
            !groups.is_sealed(group) || !groups.machines.partitions[partition.index()].has_messages()
        }
    }
}

pub(super) fn advance(hub: &mut Hub, stage: ReshapeStage) {
    let Hub { groups, serving: Some(serving), reshape, .. } = hub else { return };
    let jobs = &mut reshape.jobs.0;
    jobs.retain(|group, job| groups.leaders.leads_in(*group) == Some(job.term));
    for (group, term) in groups.led().filter(|(group, _)| takes_part(*group, groups)) {
        let job = jobs.entry(group).or_insert_with(|| Job::new(term));
        job.awaited.retain(|(group, last)| serving.proposals.completed_entries(*group) < *last);
    }
    let idle: Vec<GroupId> = jobs.iter().filter(|(_, job)| job.is_idle()).map(|(group, _)| *group).collect();
    let mut busy = jobs.len() - idle.len();
    for group in idle {
        if open_boots(group, &hub.groups).next().is_some() {
            close_boots(hub, group);
        } else if !is_done(hub, group, stage) && (stage != ReshapeStage::Move || busy < MOVING_MAX) {
            take_step(hub, group, stage);
            busy += 1;
        }
    }
}

impl Job {
    fn new(term: Term) -> Self {
        Self {
            term,
            has_closed_boots: false,
            awaited: Vec::new(),
            is_reading: false,
            moving: MoveState::default(),
        }
    }

    fn is_idle(&self) -> bool {
        self.awaited.is_empty() && !self.is_reading
    }
}

/// Each node closes its own boots, but it may be dead.
fn close_boots(hub: &mut Hub, group: GroupId) {
    let Hub { groups, serving: Some(serving), reshape, nodes, workers, .. } = hub else { return };
    let Some(job) = reshape.jobs.0.get_mut(&group).filter(|job| !job.has_closed_boots) else { return };
    job.has_closed_boots = true;
    for (node, boot) in open_boots(group, groups) {
        nodes.watermarks.copy_before_close(group, node, &mut serving.proposals);
        serving.proposals.push(group, Body::CloseBoot { node, boot }, OnCommit::Nothing);
    }
    workers.wake_hub();
}

fn take_step(hub: &mut Hub, group: GroupId, stage: ReshapeStage) {
    let entry = match (stage, Partition::of_group(group)) {
        (ReshapeStage::Move, _) => return read_page(hub, group),
        (ReshapeStage::Open, Some(_)) => ReshapeEntry::Partition(CommandKind::Clear(CLEARED_MAX)),
        (ReshapeStage::Open, None) => ReshapeEntry::Sessions(ReshapeStep::Thaw(())),
        (ReshapeStage::Drain, None) if !hub.groups.machines.sessions_of(group).is_frozen() => {
            ReshapeEntry::Sessions(ReshapeStep::Freeze(()))
        }
        (ReshapeStage::Drain, None) => return hub.start_outbox(group),
        (ReshapeStage::Drain | ReshapeStage::Seal, _) => return,
    };
    propose(hub, group, vec![(group, entry)]);
}

fn read_page(hub: &mut Hub, group: GroupId) {
    let Some(job) = hub.reshape.jobs.0.get_mut(&group) else { return };
    job.is_reading = true;
    let (boot, term, state) = (hub.reshape.boot, job.term, job.moving.clone());
    moves::read_page(hub, group, state, move |hub, page| {
        let is_current = hub.boot() == Some(boot) && hub.groups.leaders.leads_in(group) == Some(term);
        let Some(job) = hub.reshape.jobs.0.get_mut(&group).filter(|_| is_current) else { return };
        job.is_reading = false;
        if let Some(page) = page {
            job.moving = page.next;
            propose(hub, group, page.entries);
        }
    });
}

/// Proposes entries for which the job of `source` waits.
fn propose(hub: &mut Hub, source: GroupId, entries: Vec<(GroupId, ReshapeEntry)>) {
    let (Some(serving), Some(job)) = (&mut hub.serving, hub.reshape.jobs.0.get_mut(&source)) else { return };
    for (group, entry) in entries {
        job.awaited.push((group, serving.proposals.push_reshape(group, entry)));
    }
    hub.workers.wake_hub();
}
