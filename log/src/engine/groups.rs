//! Groups of a node. Each has a replica that takes part, or one that recovers.

use std::collections::{BTreeMap, BTreeSet};

use super::recovering::{Recovered, RecoveringReplica};
use super::transfer_queue::PeerFrame;
use crate::bulk::Bulk;
use crate::error::LogError;
use crate::group::{Contacts, GroupSpec, GroupStatus};
use crate::id::{GroupId, NodeId, ReplicaId};
use crate::progress::Progress;
use crate::replica::Replica;

/// Groups of a node. Each group is either running or recovering.
#[derive(Default)]
pub(super) struct Groups {
    /// Replicas that take part in their groups.
    running: BTreeMap<GroupId, Replica>,
    /// Running groups that may have output: they were changed since the last turn, or it has left them busy. A turn
    /// visits only these, so an idle group costs it nothing.
    changed: BTreeSet<GroupId>,
    /// Running groups whose output waits for a write.
    awaiting: BTreeSet<GroupId>,
    /// Replicas that need data from a peer, or replay their log.
    recovering: BTreeMap<GroupId, RecoveringReplica>,
}

impl Groups {
    /// All groups, in order.
    pub(super) fn ids(&self) -> Vec<GroupId> {
        let mut ids: Vec<_> = self.running.keys().chain(self.recovering.keys()).copied().collect();
        ids.sort_unstable();
        ids
    }

    /// Specification of a group; `None` if it is unknown.
    pub(super) fn spec(&self, group: GroupId) -> Option<&GroupSpec> {
        let running = self.running.get(&group).map(Replica::spec);
        running.or_else(|| self.recovering.get(&group).map(RecoveringReplica::spec))
    }

    /// Status of a group; `None` if it is unknown.
    pub(super) fn status(&self, group: GroupId) -> Option<GroupStatus> {
        let recovering = || self.recovering.get(&group).map(RecoveringReplica::status);
        self.running.get(&group).map(Replica::status).or_else(recovering)
    }

    /// Replicas that can be asked for data of a group.
    pub(super) fn contacts(&self, group: GroupId) -> Contacts {
        let recovering = || self.recovering.get(&group).map(|recovering| recovering.contacts().clone());
        self.running.get(&group).map(Replica::contacts).or_else(recovering).unwrap_or_default()
    }

    /// Node of a replica, if it is known.
    pub(super) fn node_of(&self, group: GroupId, replica: ReplicaId) -> Option<NodeId> {
        match self.running.get(&group) {
            Some(running) => running.node_of(replica),
            None => self.recovering.get(&group)?.contacts().get(&replica).copied(),
        }
    }

    /// Addresses a frame. `None` if the node of the receiver is unknown.
    pub(super) fn address(&self, PeerFrame { group, to, body }: PeerFrame) -> Option<Bulk> {
        let node = self.node_of(group, to)?;
        Some(Bulk { group, to, from: self.spec(group)?.replica, node: Some(node), body })
    }

    /// Replica of a running group.
    pub(super) fn running(&self, group: GroupId) -> Option<&Replica> {
        self.running.get(&group)
    }

    /// Replica of a running group. The next turn visits it.
    pub(super) fn running_mut(&mut self, group: GroupId) -> Option<&mut Replica> {
        let replica = self.running.get_mut(&group)?;
        self.changed.insert(group);
        Some(replica)
    }

    /// All running groups, in order.
    pub(super) fn all_running(&self) -> impl Iterator<Item = (GroupId, &Replica)> {
        self.running.iter().map(|(group, replica)| (*group, replica))
    }

    /// Changes all running groups, in order. The next turn visits those that have output then.
    pub(super) fn update_running(&mut self, mut update: impl FnMut(&mut Replica)) {
        for (group, replica) in &mut self.running {
            update(replica);
            if replica.is_busy() {
                self.changed.insert(*group);
            }
        }
    }

    /// Changes the groups whose output waits for a write, in order.
    pub(super) fn for_each_awaiting(&mut self, mut visit: impl FnMut(&mut Replica)) {
        for group in std::mem::take(&mut self.awaiting) {
            self.running_mut(group).map(&mut visit);
        }
    }

    /// Visits the changed groups, in order, until the first error.
    pub(super) fn try_for_each_changed(
        &mut self,
        mut visit: impl FnMut(&mut Replica) -> Result<(), LogError>,
    ) -> Result<(), LogError> {
        self.changed.iter().try_for_each(|group| self.running.get_mut(group).map_or(Ok(()), &mut visit))
    }

    /// Visits the changed groups, in order.
    pub(super) fn for_each_changed(&mut self, mut visit: impl FnMut(&mut Replica)) {
        for group in &self.changed {
            self.running.get_mut(group).map(&mut visit);
        }
    }

    /// Ends a turn: only groups that have more output count as changed.
    pub(super) fn forget_changes(&mut self) {
        self.changed.retain(|group| {
            let Some(replica) = self.running.get(group) else { return false };
            if replica.awaits_write() {
                self.awaiting.insert(*group);
            }
            replica.is_busy()
        });
        debug_assert!(
            self.all_running().all(|(group, replica)| self.changed.contains(&group) || !replica.is_busy()),
            "a replica gets output only by a change"
        );
    }

    /// Whether a running group has output.
    pub(super) fn is_any_busy(&self) -> bool {
        self.changed.iter().any(|group| self.running.get(group).is_some_and(Replica::is_busy))
    }

    /// Replica of a recovering group.
    pub(super) fn recovering(&self, group: GroupId) -> Option<&RecoveringReplica> {
        self.recovering.get(&group)
    }

    pub(super) fn recovering_mut(&mut self, group: GroupId) -> Option<&mut RecoveringReplica> {
        self.recovering.get_mut(&group)
    }

    /// All recovering groups, in order.
    pub(super) fn all_recovering(&self) -> impl Iterator<Item = (GroupId, &RecoveringReplica)> {
        self.recovering.iter().map(|(group, recovering)| (*group, recovering))
    }

    pub(super) fn all_recovering_mut(&mut self) -> impl Iterator<Item = &mut RecoveringReplica> {
        self.recovering.values_mut()
    }

    /// Progress of a group that runs or replays its log.
    pub(super) fn progress_mut(&mut self, group: GroupId) -> Option<&mut Progress> {
        match self.running.get_mut(&group) {
            Some(replica) => Some(&mut replica.progress),
            None => self.recovering.get_mut(&group)?.progress_mut(),
        }
    }

    /// Adds a group that recovers. A running replica of the group ends.
    pub(super) fn recover(&mut self, recovering: RecoveringReplica) {
        let group = recovering.spec().id;
        self.running.remove(&group);
        self.recovering.insert(group, recovering);
    }

    /// Ends the recovery of a group, which has replayed its log. [`Groups::run`] is next.
    pub(super) fn take_recovered(&mut self, group: GroupId) -> Recovered {
        self.recovering.remove(&group).expect("the group is recovering").into_recovered()
    }

    /// Adds a group that takes part.
    pub(super) fn run(&mut self, replica: Replica) {
        self.changed.insert(replica.spec().id);
        self.running.insert(replica.spec().id, replica);
    }

    /// Removes a group.
    pub(super) fn remove(&mut self, group: GroupId) {
        self.running.remove(&group);
        self.recovering.remove(&group);
    }
}
