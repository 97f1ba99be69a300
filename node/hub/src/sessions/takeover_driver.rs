//! Passes events of the hub to [`holdfast_node_takeover::Takeovers`], and carries out its actions.

use std::time::Duration;

use holdfast_codec::ReasonCode;
use holdfast_log::{GroupId, NodeId};
use holdfast_node_base::fault::Fault;
use holdfast_node_base::message::Dependencies;
use holdfast_node_channel::{self as channel, ConnectionKey, DrainId, Released};
use holdfast_node_state::partition::CommandKind;
use holdfast_node_state::producer::ProducerEpoch;
use holdfast_node_state::session::op::{Attach, Forget, Kind};
use holdfast_node_state::session::record::Owner;
use holdfast_node_state::session::{Outcome, Sessions};
use tokio::sync::oneshot;

use super::connect_checks;
use crate::Hub;
use crate::groups::table::Groups;
use crate::peers::leader_queries::{self, LeaderQuery, QueryOrigin};
use crate::peers::link::Peers;
use crate::peers::peer_message::PeerMessageKind;
use crate::proposals::on_commit::{OnApplied, OnCommit};
use crate::worker_queues::WorkerQueues;
use holdfast_node_takeover::message::{Batch, ConnectRefusal, Resumed};
use holdfast_node_takeover::{Action, Event, View};

/// Time for which an operator's request waits for a leader.
const OPERATOR_TIMEOUT: Duration = Duration::from_secs(4);

struct HubView<'a> {
    groups: &'a Groups,
    peers: &'a Peers,
    now: Duration,
}

impl View for HubView<'_> {
    fn now(&self) -> Duration {
        self.now
    }

    fn leader(&self, group: GroupId) -> Option<(u64, u64)> {
        Some((self.groups.leaders.leader(group)?.get(), self.groups.leaders.lead(group).term()))
    }

    fn led(&self, group: GroupId) -> Option<(u64, &Sessions)> {
        Some((self.groups.leaders.leads_in(group)?.get(), self.groups.machines.sessions_of(group)))
    }

    fn connected(&self) -> Vec<u64> {
        self.peers.connected_nodes().map(NodeId::get).collect()
    }

    fn is_serving(&self, node: u64) -> bool {
        self.peers.may_lead(NodeId::new(node))
    }

    fn acknowledgements(&self, node: u64) -> u64 {
        let figures = self.peers.figures();
        figures.iter().find(|peer| peer.node.get() == node).map_or(0, |peer| peer.acknowledgements)
    }

    fn publisher(&self, client_id: &str) -> u64 {
        self.groups.meta().publisher(client_id)
    }
}

/// A client has connected. `only_replaces`: it may only take the place of its own connection to this node.
pub(crate) fn connect(hub: &mut Hub, attach: Box<Attach>, only_replaces: bool) {
    handle(hub, Event::Connect { attach, only_replaces });
}

/// A resumed session has got its CONNACK, which its `connected` event waits for.
pub(crate) fn resumed(hub: &mut Hub, client_id: String, epoch: u64) {
    handle(hub, Event::Resumed(Resumed { client_id, epoch }));
}

/// A connection has read its input. If it is not `open`, the leader waits for its `Detach`.
pub(crate) fn input_drained(hub: &mut Hub, by: DrainId, open: bool) {
    if open {
        handle(hub, Event::InputDrained(by));
    }
}

/// A connection has ended that was told to close, or whose CONNECT was not answered in time.
pub(crate) fn released(hub: &mut Hub, released: Released) {
    handle(hub, Event::Released(released.owner, released.window));
}

/// Handles the messages of another node.
pub(crate) fn receive(hub: &mut Hub, from: NodeId, batch: Batch) {
    handle(hub, Event::Received(from.get(), batch));
}

/// A replica on this node has applied a session operation.
pub(crate) fn applied(hub: &mut Hub, group: GroupId, op: &Kind, outcome: &Outcome) {
    // A follower may lead when the client returns.
    if hub.groups.leads(group) || matches!(outcome, Outcome::WillsPublished(_)) {
        handle(hub, Event::Applied(group, op, outcome));
    }
}

/// A replica on this node has closed a boot, or has another role.
pub(crate) fn group_changed(hub: &mut Hub, group: GroupId) {
    if hub.groups.is_session_group(group) {
        handle(hub, Event::GroupChanged(group));
    }
}

/// A group has another leader, or its leader is connected again.
pub(crate) fn leader_changed(hub: &mut Hub, group: GroupId) {
    if hub.groups.is_session_group(group) {
        handle(hub, Event::LeaderChanged(group));
    }
}

/// A partition has committed a fence that this node proposed.
pub(crate) fn partition_fenced(hub: &mut Hub, producer: ProducerEpoch) {
    handle(hub, Event::PartitionFenced(producer));
}

/// Does what is due by the clock, and informs the nodes whose records were refused here.
pub(crate) fn tick(hub: &mut Hub) {
    for producer in hub.groups.machines.take_refused_producers() {
        handle(hub, Event::RecordsRefused(producer));
    }
    handle(hub, Event::Tick);
}

/// Sends the messages that were collected, one frame for each node.
pub(crate) fn flush(hub: &mut Hub) {
    handle(hub, Event::Flush);
}

fn handle(hub: &mut Hub, event: Event<'_>) {
    let Some(serving) = &mut hub.serving else { return };
    let view = HubView { groups: &hub.groups, peers: &hub.peers, now: hub.clock.monotonic() };
    let mut actions = Vec::new();
    serving.takeovers.handle(event, &view, &mut actions);
    for action in actions {
        carry_out(hub, action);
    }
}

fn carry_out(hub: &mut Hub, action: Action) {
    match action {
        // A lost message is repeated.
        Action::Send(to, batch) => drop(hub.peers.send(NodeId::new(to), PeerMessageKind::Takeover(batch))),
        Action::Admit(request, attach) => admit(hub, request, *attach),
        Action::Propose(group, op) => hub.push_op(group, *op, OnApplied::Nothing),
        Action::Fence(producer) => fence(hub, producer),
        Action::Accept(owner, attached) => {
            let Some(serving) = &mut hub.serving else { return };
            serving.proposals.push_closed_boots(attached.unfenced_boots.iter().copied(), &hub.groups);
            if !Fault::OvertakeWill.is_in(hub.groups.fault) {
                serving
                    .proposals
                    .paths
                    .follow_wills(Dependencies(&attached.will_place), hub.clock.monotonic());
            }
            send_to_worker(&mut hub.workers, owner, |connection| {
                channel::Event::Attached(connection, attached)
            });
        }
        Action::Refuse(owner, refusal) => {
            let reason = match refusal {
                ConnectRefusal::NotAuthorized => ReasonCode::NotAuthorized,
                ConnectRefusal::QuotaExceeded => ReasonCode::QuotaExceeded,
            };
            send_to_worker(&mut hub.workers, owner, |connection| {
                channel::Event::ConnectRefused(connection, reason)
            });
        }
        Action::PublishConnected(Resumed { client_id, epoch }) => {
            if let Some(serving) = &mut hub.serving {
                serving.outbox.session_resumed(&client_id, epoch, &hub.groups);
            }
        }
        Action::DrainInput(owner, by) => {
            send_to_worker(&mut hub.workers, owner, |connection| channel::Event::DrainInput {
                connection,
                by,
            });
        }
        Action::Close { owner, taken_over: true } if Fault::KeepOldOwner.is_in(hub.groups.fault) => {
            handle(hub, Event::Released(owner, None));
        }
        Action::Close { owner, taken_over } => {
            send_to_worker(&mut hub.workers, owner, |connection| channel::Event::CloseConnection {
                connection,
                taken_over,
            });
        }
        Action::GroupStale(group) => {
            tracing::warn!(%group, "no contact with a session group for a whole lease period: disconnecting its clients");
            hub.workers.send_to_all(|| channel::Event::GroupStale(group));
        }
        Action::StopServing => hub.stop_serving("it was fenced, and a session group does not respond"),
    }
}

fn send_to_worker(
    workers: &mut WorkerQueues,
    owner: Owner,
    event: impl FnOnce(ConnectionKey) -> channel::Event,
) {
    if workers.numbers().contains(&owner.worker) {
        workers.send(owner.worker, event(ConnectionKey::from_number(owner.connection)));
    }
}

fn admit(hub: &mut Hub, request: u64, attach: Attach) {
    connect_checks::check(hub, attach, move |hub, checked| {
        let refusal = |reason| match reason {
            ReasonCode::QuotaExceeded => ConnectRefusal::QuotaExceeded,
            _ => ConnectRefusal::NotAuthorized,
        };
        handle(hub, Event::Admitted(request, checked.map(Box::new).map_err(refusal)));
    });
}

fn fence(hub: &mut Hub, producer: ProducerEpoch) {
    if !producer.is_last() {
        tracing::warn!(node = producer.node, "fencing a node that has not released a session in time");
    }
    let fault = hub.groups.fault;
    for partition in hub.groups.route.open_partitions() {
        if Fault::SkipFence.is_in(fault) || Fault::SkipOneFence.is_in(fault) && partition.get() == 0 {
            partition_fenced(hub, producer);
        } else if let Some(serving) = &mut hub.serving {
            serving.proposals.push_command(
                partition,
                CommandKind::Fence(producer),
                OnCommit::Fence(producer),
            );
        }
    }
}

/// Asks for the owner of a session.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct FindOwner {
    #[prost(string, tag = "1")]
    client_id: String,
}

/// Answer to [`FindOwner`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct FoundOwner {
    #[prost(bool, tag = "1")]
    has_session: bool,
    #[prost(message, optional, tag = "2")]
    owner: Option<Owner>,
}

impl LeaderQuery for FindOwner {
    const KIND: u32 = 50;
    type Answer = FoundOwner;

    fn answer(self, origin: QueryOrigin, hub: &mut Hub) -> FoundOwner {
        if origin.group != hub.groups.route.session_group(&self.client_id) {
            return FoundOwner::default();
        }
        let record = hub.groups.sessions(&self.client_id).get(&self.client_id);
        FoundOwner { has_session: record.is_some(), owner: record.and_then(|record| record.core.owner) }
    }
}

/// Disconnects a client for an operator, and removes its session with `forget`. The reply tells whether there was a
/// session; it is dropped if no leader answers.
pub(crate) fn disconnect(hub: &mut Hub, client_id: String, forget: bool, reply: oneshot::Sender<bool>) {
    let forget = forget && !Fault::ForgetKeepsSession.is_in(hub.groups.fault);
    let group = hub.groups.route.session_group(&client_id);
    let query = FindOwner { client_id: client_id.clone() };
    leader_queries::ask(
        hub,
        group,
        &query,
        OPERATOR_TIMEOUT,
        move |hub: &mut Hub, found: Option<FoundOwner>| {
            let Some(FoundOwner { has_session, owner }) = found else { return };
            hub.workers.wake_hub();
            if has_session && forget {
                return hub.push_op(
                    group,
                    Kind::Forget(Forget { client_id, subject: None }),
                    OnApplied::Forget(reply),
                );
            }
            if let Some(owner) = owner {
                // A node that cannot be reached has no connections of clients either.
                let _ = hub.peers.send(NodeId::new(owner.node), PeerMessageKind::Disconnect(owner));
            }
            // The receiver may have given up.
            let _ = reply.send(has_session);
        },
    );
}

/// Removes a session if it still belongs to `subject`. The reply is dropped if no leader answers.
pub(crate) fn end(hub: &mut Hub, client_id: String, subject: String, reply: oneshot::Sender<bool>) {
    let group = hub.groups.route.session_group(&client_id);
    hub.push_op(group, Kind::Forget(Forget { client_id, subject: Some(subject) }), OnApplied::Forget(reply));
}

/// Closes a connection of this node for an operator.
pub(crate) fn close_for_operator(hub: &mut Hub, owner: Owner) {
    if hub.is_of_this_boot(owner) {
        carry_out(hub, Action::Close { owner, taken_over: false });
    }
}
