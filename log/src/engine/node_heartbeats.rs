//! The node heartbeats that this node sends; see `heartbeat.rs`.

use std::collections::BTreeMap;

use super::groups::Groups;
use crate::config::Config;
use crate::heartbeat::{GroupHeartbeat, NodeHeartbeat};
use crate::id::{GroupId, NodeId, ReplicaId};
use crate::replica::hibernation;

/// The node heartbeats of this node.
#[derive(Default)]
pub(super) struct NodeHeartbeats {
    /// Whether the groups that this node leads may hibernate.
    is_allowed: bool,
    /// Ticks since the last node heartbeat.
    elapsed_ticks: u32,
    /// Node heartbeats that the next turn sends, by receiver.
    pub(super) outgoing: BTreeMap<NodeId, NodeHeartbeat>,
}

impl NodeHeartbeats {
    /// Lets groups hibernate, if the election timeout leaves room for it. Raft's heartbeats and node heartbeats are not
    /// sent at the same tick, so a follower may wait two intervals when its group changes between them.
    pub(super) fn allow(&mut self, config: &Config) {
        self.is_allowed = config.election_ticks.start() / 3 >= config.heartbeat_ticks;
    }

    /// Advances all replicas by one tick, and queues node heartbeats every `heartbeat_ticks` ticks.
    pub(super) fn tick(&mut self, groups: &mut Groups, heartbeat_ticks: u32) {
        groups.update_running(|replica| {
            replica.tick();
            if self.is_allowed {
                hibernation::drop_raft_heartbeats(replica);
            }
        });
        self.elapsed_ticks = (self.elapsed_ticks + 1) % heartbeat_ticks;
        if self.is_allowed && self.elapsed_ticks == 0 {
            for (node, request) in
                groups.all_running().flat_map(|(_, replica)| hibernation::requests(replica))
            {
                self.outgoing.entry(node).or_default().requests.push(request);
            }
        }
    }

    /// Moves the response to a request of node `from` into the node heartbeat for it. Raft has processed the request.
    pub(super) fn respond(&mut self, groups: &mut Groups, from: NodeId, request: GroupHeartbeat) {
        let (replica, leader) =
            (groups.running_mut(GroupId::new(request.group)), ReplicaId::new(request.from));
        if let Some(response) = replica.and_then(|replica| hibernation::take_response(replica, leader)) {
            self.outgoing.entry(from).or_default().responses.push(response);
        }
    }
}
