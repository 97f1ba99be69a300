//! The part of one replica in node heartbeats; see `heartbeat.rs`.

use raft::ProgressState;
use smallvec::SmallVec;

use super::Replica;
use crate::heartbeat::GroupHeartbeat;
use crate::id::{NodeId, ReplicaId};

/// The followers towards which a leader hibernates, with their nodes. Empty for any other replica.
fn followers(leader: &Replica) -> SmallVec<(ReplicaId, NodeId), 4> {
    let raft = leader.raft.state();
    let last = raft.raft_log.last_index();
    // An applied change of members has its commit index on disk, so a heartbeat may reveal that index.
    let is_idle = leader.raft.is_leader()
        && !leader.is_stopped()
        && leader.progress.applied.get() == last
        && raft.lead_transferee.is_none()
        && leader.is_history_whole();
    if !is_idle {
        return SmallVec::new();
    }
    let is_complete = |follower: ReplicaId| {
        let progress = raft.prs().get(follower.get());
        progress.is_some_and(|one| one.matched == last && one.state != ProgressState::Snapshot)
            && leader.peers.is_history_whole(follower) == Some(true)
    };
    let members = leader.progress.members.all().map(|(replica, node, _)| (replica, node));
    members.filter(|(one, _)| *one != leader.spec.replica && is_complete(*one)).collect()
}

/// Drops the heartbeats that the last tick has queued for hibernating followers. Those that confirm a read stay.
pub(crate) fn drop_raft_heartbeats(replica: &mut Replica) {
    if !replica.raft.state().msgs.is_empty() {
        for (follower, _) in followers(replica) {
            replica.raft.drop_heartbeats(follower);
        }
    }
}

/// The heartbeats for the hibernating followers, with their nodes.
pub(crate) fn requests(replica: &Replica) -> impl Iterator<Item = (NodeId, GroupHeartbeat)> {
    followers(replica).into_iter().map(|(to, node)| (node, group_heartbeat(replica, to)))
}

/// Takes the response to a heartbeat of `leader`, if it is all that the replica has to send or write. Any other response
/// leaves as a Raft message.
pub(crate) fn take_response(replica: &mut Replica, leader: ReplicaId) -> Option<GroupHeartbeat> {
    (replica.is_history_whole()
        && !replica.unsynced.is_blocked()
        && replica.raft.take_only_heartbeat_response(leader))
    .then(|| group_heartbeat(replica, leader))
}

fn group_heartbeat(from: &Replica, to: ReplicaId) -> GroupHeartbeat {
    GroupHeartbeat {
        group: from.spec.id.get(),
        from: from.spec.replica.get(),
        to: to.get(),
        term: from.raft.term().get(),
        committed: from.raft.state().raft_log.committed,
        stored_by_all: from.stored_by_all_now().get(),
    }
}
