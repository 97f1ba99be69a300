//! Delivery watermarks: the positions of all durable sessions of a node that keep up.
//!
//! A node commits its watermark in one session group, its home group, and sends it to all nodes. The leader of a
//! session group copies it into that group before an entry that ends live delivery, and now and then so that floors
//! advance. An old copy loses nothing: more messages of QoS 1 come again.

mod known;
mod rounds;

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_log::{GroupId, NodeId};
use holdfast_node_base::routing::{META, Partition, Routing};
use holdfast_node_channel::{DeliveryProgress, Event};
use holdfast_node_state::session::Sessions;
use holdfast_node_state::session::op::{Attach, Configure, Kind, Watermark};

use crate::Hub;
use crate::groups::table::Groups;
use crate::peers::leader_queries::{self, LeaderQuery, QueryOrigin};
use crate::peers::peer_message::PeerMessageKind;
use crate::proposals::queue::ProposalQueue;
use known::READ_INTERVAL;
use rounds::{ProposedOps, ROUND_INTERVAL, RoundAction, Rounds};

pub(crate) use known::KnownWatermarks;

/// Intervals of rounds between two copies of a node's watermark for floors, at least. One node is copied in each
/// interval, so the writes of a group do not grow with the number of nodes.
const COPY_CYCLE_MIN: usize = 8;

/// The watermarks that this node proposes under one boot epoch.
#[derive(Debug, Default)]
pub(crate) struct WatermarkCommits {
    rounds: Rounds,
    /// Version of the last proposed watermark, by group and node.
    proposed: BTreeMap<(GroupId, u64), (u64, u64)>,
    /// Index of the node that was copied last for floors.
    copied: usize,
    next_copy_at: Duration,
}

impl WatermarkCommits {
    /// Proposes a watermark to a group, once. It comes before the other operations of this turn.
    fn propose(&mut self, group: GroupId, watermark: &Watermark, proposals: &mut ProposalQueue) {
        if self.proposed.insert((group, watermark.node), watermark.version()) != Some(watermark.version()) {
            proposals.push_op_first(group, Kind::Watermark(watermark.clone()));
        }
    }
}

impl KnownWatermarks {
    /// Proposes the watermark of a node, if `group` is a session group. The caller then closes the node's boots there.
    pub(crate) fn copy_before_close(&self, group: GroupId, node: NodeId, proposals: &mut ProposalQueue) {
        if let (Some(watermark), None) = (self.get(node.get()), Partition::of_group(group)) {
            proposals.push_op_first(group, Kind::Watermark(watermark.clone()));
        }
    }
}

/// The proposals of this node for session groups.
struct SessionProposals<'a> {
    proposals: &'a ProposalQueue,
    route: Routing,
}

impl ProposedOps for SessionProposals<'_> {
    fn open(&self) -> Vec<(GroupId, u64)> {
        let Self { proposals, route } = self;
        let open = route.all_session_groups().filter(|group| proposals.pending(*group) > 0);
        open.map(|group| (group, proposals.completed_entries(group) + proposals.pending(group) as u64))
            .collect()
    }

    fn is_committed(&self, group: GroupId, entries: u64) -> bool {
        self.proposals.completed_entries(group) >= entries
    }
}

/// The session group in which a node commits its watermark.
fn home_group(route: Routing, node: u64) -> GroupId {
    let at = node % u64::from(route.session_groups());
    route.all_session_groups().nth(at as usize).expect("below the number of groups")
}

/// The state of a session group that this node leads.
fn led_sessions(groups: &Groups, group: GroupId) -> Option<&Sessions> {
    let is_led = group != META && Partition::of_group(group).is_none() && groups.leads(group);
    is_led.then(|| groups.machines.sessions_of(group))
}

/// Handles a message of a worker.
pub(crate) fn worker_progressed(hub: &mut Hub, progress: DeliveryProgress) {
    let Some(serving) = &mut hub.serving else { return };
    let rounds = &mut serving.watermarks.rounds;
    match progress {
        DeliveryProgress::Advanced => rounds.worker_advanced(),
        DeliveryProgress::Report { boot, next } if boot == serving.boot => rounds.worker_reported(&next),
        DeliveryProgress::Report { .. } => {}
    }
}

/// Keeps a watermark that a node has sent, or that was read from its home group.
pub(crate) fn receive(hub: &mut Hub, watermark: Watermark) {
    let is_member = hub.groups.meta().node(watermark.node).is_some();
    if is_member && watermark.cluster_id == hub.nodes.local.identity.cluster_id {
        hub.nodes.watermarks.insert(watermark, hub.clock.monotonic());
    }
}

/// Does what is due. Called when the requests of the turn are proposed.
pub(crate) fn advance(hub: &mut Hub) {
    let now = hub.clock.monotonic();
    read_missing(hub, now);
    advance_round(hub, now);
    copy_for_floors(hub, now);
}

fn advance_round(hub: &mut Hub, now: Duration) {
    let node = hub.node();
    let Some(serving) = &mut hub.serving else { return };
    let boot = serving.boot;
    let ops = SessionProposals { proposals: &serving.proposals, route: hub.groups.route };
    match serving.watermarks.rounds.advance(now, hub.workers.len(), &ops) {
        None => {}
        Some(RoundAction::AskWorkers) => hub.workers.send_to_all(|| Event::ReportDelivery { boot }),
        Some(RoundAction::Publish(number, next)) => {
            let home = home_group(hub.groups.route, node);
            let cluster_id = hub.nodes.local.identity.cluster_id.clone();
            let watermark = Watermark { node, boot, number, next, home_group: home.get(), cluster_id };
            serving.watermarks.propose(home, &watermark, &mut serving.proposals);
            for to in hub.peers.connected_nodes().collect::<Vec<NodeId>>() {
                // A node that misses it reads it from the home group.
                let _ = hub.peers.send(to, PeerMessageKind::Watermark(watermark.clone()));
            }
            hub.nodes.watermarks.insert(watermark, now);
            hub.workers.wake_hub();
        }
    }
}

/// Copies the watermark of the next node into the groups that this node leads, where sessions have followed it.
fn copy_for_floors(hub: &mut Hub, now: Duration) {
    let Some(serving) = hub.serving.as_mut().filter(|serving| now >= serving.watermarks.next_copy_at) else {
        return;
    };
    let (commits, mut known) = (&mut serving.watermarks, hub.nodes.watermarks.iter());
    commits.next_copy_at = now + ROUND_INTERVAL;
    commits.copied = (commits.copied + 1) % known.len().max(COPY_CYCLE_MIN);
    let Some(watermark) = known.nth(commits.copied) else { return };
    for group in hub.groups.route.all_session_groups() {
        if led_sessions(&hub.groups, group).is_some_and(|sessions| sessions.needs_watermark(watermark)) {
            commits.propose(group, watermark, &mut serving.proposals);
        }
    }
}

/// Proposes the watermarks that are followed by sessions which the operations of this turn take from their owners.
pub(crate) fn copy_before_takeovers(hub: &mut Hub) {
    let (groups, known) = (&hub.groups, &hub.nodes.watermarks);
    let Some(serving) = hub.serving.as_mut().filter(|_| known.iter().len() > 0) else { return };
    let needed = serving.proposals.queued_ops().filter_map(|op| {
        let (Kind::Attach(Attach { client_id, .. }) | Kind::Configure(Configure { client_id, .. })) = op
        else {
            return None;
        };
        let group = groups.route.session_group(client_id);
        let sessions = led_sessions(groups, group)?;
        let owner = sessions.get(client_id).filter(|record| record.window.follows_tail)?.core.owner?;
        Some((group, known.get(owner.node).filter(|watermark| sessions.needs_watermark(watermark))?))
    });
    for (group, watermark) in needed.collect::<Vec<_>>() {
        serving.watermarks.propose(group, watermark, &mut serving.proposals);
    }
}

/// Reads the watermarks of silent nodes. A node without a boot epoch reads those of closed boots too, and its own.
fn read_missing(hub: &mut Hub, now: Duration) {
    if hub.groups.leaders.leader(META).is_none() {
        return;
    }
    let (own, all) = (hub.node(), hub.serving.is_none());
    let nodes = hub.groups.meta().nodes();
    let nodes =
        nodes.filter(|(node, row)| if all { row.boot > 0 } else { *node != own && row.closed < row.boot });
    for node in hub.nodes.watermarks.start_reads(now, nodes.map(|(node, _)| node)) {
        let (boot, number) = hub.nodes.watermarks.get(node).map(Watermark::version).unwrap_or_default();
        let (group, query) = (home_group(hub.groups.route, node), ReadWatermark { node, boot, number });
        leader_queries::ask(hub, group, &query, READ_INTERVAL, |hub, answer| {
            hub.nodes.watermarks.read_ended();
            if let Some(NewerWatermark { watermark: Some(watermark) }) = answer {
                receive(hub, watermark);
            }
        });
    }
}

/// Asks the home group of a node for its watermark, if that is newer than the one with this boot and number.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct ReadWatermark {
    #[prost(uint64, tag = "1")]
    node: u64,
    #[prost(uint64, tag = "2")]
    boot: u64,
    #[prost(uint64, tag = "3")]
    number: u64,
}

/// Answer to [`ReadWatermark`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct NewerWatermark {
    #[prost(message, optional, tag = "1")]
    watermark: Option<Watermark>,
}

impl LeaderQuery for ReadWatermark {
    const KIND: u32 = 70;
    const LINEARIZABLE: bool = false;
    type Answer = NewerWatermark;

    fn answer(self, origin: QueryOrigin, hub: &mut Hub) -> NewerWatermark {
        let stored =
            led_sessions(&hub.groups, origin.group).and_then(|sessions| sessions.watermark(self.node));
        NewerWatermark {
            watermark: stored.filter(|stored| stored.version() > (self.boot, self.number)).cloned(),
        }
    }
}
