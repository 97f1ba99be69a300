//! The operator of a simulated cluster with more nodes than replicas: nodes join, are drained, die for good, and are
//! replaced. At the end each group has to be on exactly as many disks as it has replicas.

use std::sync::{Arc, OnceLock};

use holdfast_chaos_checkers::history::EventKind;
use holdfast_chaos_net::seed::Seed;
use holdfast_cluster::Member;
use holdfast_cluster::founding::{JoinAnswer, JoinGrant, JoinOutcome, JoinRequest};
use holdfast_cluster::link::{Frame, Reply};
use holdfast_cluster::shape::ClusterShape;
use holdfast_node_base::routing::{META, Routing};
use holdfast_node_channel::query::{NodeAction, NodeRefusal, Query};
use tokio::sync::oneshot;

use super::Sim;
use super::host::{Host, Presence};
use super::node_config::{REPLICAS, address_of};
use super::reshapes::newest_shape;
use super::rot::Rot;
use super::world::World;
use crate::rows;

/// Added to the seed, to get another random stream.
const STREAM: u64 = 0x6d6f_7665;
/// Interval between two repetitions of a request, in microseconds.
const REPEAT_MICROS: u64 = 300_000;
/// Actions on nodes in a storm, at most.
const ACTIONS_MAX: u64 = 8;

/// State of the operator.
pub(super) struct Operator {
    seed: Seed,
    actions: u64,
    /// The node that may be lost for good. Only its disk has damaged entries, so no entry loses two copies.
    node_to_lose: Option<usize>,
    /// Whether the node with the highest number joins first.
    joins_downwards: bool,
    /// Whether the next node wants to join.
    is_join_due: bool,
    /// The members, once the cluster has added that node.
    granted: Arc<OnceLock<Vec<Member>>>,
    /// Whether the storm is over.
    is_calm: bool,
    repeat_at: u64,
    /// Receivers of all requests to drained nodes. A node gives up a request that nobody waits for.
    undrains: Vec<oneshot::Receiver<Result<(), NodeRefusal>>>,
}

impl Operator {
    pub(super) fn draw(sim: &Sim) -> Operator {
        let mut seed = Seed::new(sim.seed ^ STREAM);
        let has_spare = usize::from(sim.nodes) > REPLICAS;
        let actions = if has_spare { 1 + seed.below(ACTIONS_MAX) } else { 0 };
        let node_to_lose = (has_spare && seed.below(3) == 0).then(|| Rot::draw(sim).host());
        Operator {
            seed,
            actions,
            node_to_lose,
            joins_downwards: sim.seed % 2 == 1,
            is_join_due: false,
            granted: Arc::default(),
            is_calm: false,
            repeat_at: 0,
            undrains: Vec::new(),
        }
    }

    /// Acts at random. Called once in each of the `steps` of a storm.
    pub(super) fn inject(&mut self, world: &mut World, steps: u64) {
        self.is_join_due |= self.seed.below(steps) < 4;
        if self.seed.below(steps) < self.actions {
            let host = self.seed.below(world.hosts.len() as u64) as usize;
            let action = match self.seed.below(5) {
                0 | 1 => NodeAction::Drain { on: true },
                2 | 3 => NodeAction::Drain { on: false },
                _ => NodeAction::Replace,
            };
            world.counts.add("actions on nodes");
            world.recorder.record(EventKind::Struck(format!("{action:?} for node {}", host + 1)));
            self.request(world, host, action);
        }
        if let Some(host) = self.node_to_lose.filter(|host| world.hosts[*host].is_serving())
            && self.seed.below(steps) < 2
        {
            world.counts.add("nodes lost for good");
            world.recorder.record(EventKind::Struck(format!("node {} is lost for good", host + 1)));
            world.crash(host);
            world.hosts[host].presence = Presence::Lost;
        }
        self.repeat_requests(world);
    }

    /// Whether the operator acts in this simulation.
    pub(super) fn is_active(&self) -> bool {
        self.actions > 0
    }

    /// Ends the storm: all nodes join, drains end, and a lost node is removed.
    pub(super) fn end_storm(&mut self) {
        self.is_calm = true;
    }

    /// Repeats the requests that may not have been carried out yet.
    pub(super) fn repeat_requests(&mut self, world: &mut World) {
        if !self.is_active() || world.now() < self.repeat_at {
            return;
        }
        self.repeat_at = world.now() + REPEAT_MICROS;
        self.join_next(world);
        if !self.is_calm {
            return;
        }
        for host in 0..world.hosts.len() {
            match world.hosts[host].presence {
                Presence::Lost => self.request(world, host, NodeAction::Remove { force: false }),
                Presence::Member if !world.hosts.iter().any(Host::is_serving) => self.undrain_at(world, host),
                Presence::Member if !world.hosts[host].is_serving() => {
                    self.request(world, host, NodeAction::Drain { on: false });
                }
                Presence::Member | Presence::Joining => {}
            }
        }
    }

    fn join_next(&mut self, world: &mut World) {
        let mut waiting =
            (0..world.hosts.len()).filter(|host| world.hosts[*host].presence == Presence::Joining);
        let Some(host) = (if self.joins_downwards { waiting.next_back() } else { waiting.next() }) else {
            return;
        };
        if let Some(members) = self.granted.get() {
            world.hosts[host].config.members.clone_from(members);
            (self.granted, self.is_join_due) = (Arc::default(), false);
            world.counts.add("nodes that joined");
            world.recorder.record(EventKind::Struck(format!("node {} joins", host + 1)));
            world.hosts[host].presence = Presence::Member;
        } else if self.is_join_due || self.is_calm {
            let (identity, granted) = (&world.hosts[host].config.identity, Arc::clone(&self.granted));
            let request = JoinRequest::new(
                identity.node_uuid.clone(),
                Some(identity.node_id),
                address_of(identity.node_id),
            );
            let file = Arc::clone(&world.hosts[host].environment.shape);
            let reply = Reply::new(move |frame| {
                let Frame::App(answer) = frame else { return };
                let Some(JoinOutcome::Joined(grant)) = JoinAnswer::outcome_of(&answer) else { return };
                let JoinGrant { partitions, session_groups, routing_rules, sealed, members, .. } = grant;
                if granted.set(members).is_ok() {
                    let shape = ClusterShape { partitions, session_groups, routing_rules, sealed };
                    file.lock().expect("no panic under the lock").get_or_insert(shape);
                }
            });
            if let (Some(network), Some(asked)) = (&world.network, self.serving_host(world)) {
                network.ask(asked, world.now(), request.encode(), reply);
            }
        }
    }

    /// Asks a node that serves for an action on another one. The request may be lost or refused.
    fn request(&mut self, world: &World, host: usize, action: NodeAction) {
        // Enough nodes have to serve, or the clients would check little.
        let serving = world.hosts.iter().filter(|host| host.is_serving()).count();
        if action == (NodeAction::Drain { on: true }) && serving <= REPLICAS {
            return;
        }
        if let Some(node) = self.serving_host(world).and_then(|asked| world.hosts[asked].node.as_ref()) {
            node.ask(Query::Node { node: host as u64 + 1, action, reply: oneshot::channel().0 });
        }
    }

    /// Asks a node to undo its own drain.
    fn undrain_at(&mut self, world: &World, host: usize) {
        let Some(node) = &world.hosts[host].node else { return };
        let (reply, answer) = oneshot::channel();
        node.ask(Query::Node { node: host as u64 + 1, action: NodeAction::Drain { on: false }, reply });
        self.undrains.push(answer);
    }

    fn serving_host(&mut self, world: &World) -> Option<usize> {
        let serving: Vec<usize> =
            (0..world.hosts.len()).filter(|host| world.hosts[*host].is_serving()).collect();
        serving.get(self.seed.below(serving.len().max(1) as u64) as usize).copied()
    }
}

/// The nodes whose disks have data of each session group and partition of a shape. `counts` selects the disks.
fn holders(
    world: &World,
    shape: ClusterShape,
    counts: impl Fn(&Host) -> bool,
) -> impl Iterator<Item = (u32, Vec<usize>)> {
    let groups = Routing::of_shape(&shape).expect("its rules are valid").all_groups();
    groups.filter(|group| *group != META).map(move |group| {
        // A replica has the commit index 0 until it has installed its first snapshot.
        let has_data =
            |host: &Host| matches!(rows::vote(&*host.environment.disk, group.get()), Ok(Some((_, 1..))));
        let hosts = (1..).zip(&world.hosts).filter(|(_, host)| counts(host) && has_data(host));
        (group.get(), hosts.map(|(node, _)| node).collect())
    })
}

/// Describes a group that is on fewer disks than it has replicas: one was deleted before its successor had the data.
pub(super) fn find_missing_replica(world: &World) -> Option<String> {
    let wanted = REPLICAS.min(world.hosts.len());
    // The founders of a later group may be down.
    let first_shape = world.hosts[0].config.identity.shape();
    let (group, nodes) = holders(world, first_shape, |_| true).find(|(_, nodes)| nodes.len() < wanted)?;
    Some(format!("group {group} is only on the nodes {nodes:?}"))
}

/// Describes a node that does not serve, or a group that is not on exactly as many running nodes as it has replicas.
pub(super) fn find_misplaced(world: &World) -> Option<String> {
    let is_left = |host: &Host| host.presence != Presence::Lost;
    if let Some(host) = world.hosts.iter().position(|host| is_left(host) && !host.is_serving()) {
        return Some(format!("node {} does not serve", host + 1));
    }
    let wanted = REPLICAS.min(world.hosts.len());
    let (group, nodes) =
        holders(world, newest_shape(&world.hosts), is_left).find(|(_, nodes)| nodes.len() != wanted)?;
    Some(format!("group {group} is on the nodes {nodes:?}"))
}
