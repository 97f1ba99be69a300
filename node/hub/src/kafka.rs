//! What the hub does for the Kafka thread: it describes the cluster, asks leaders, proposes, and passes calls on. It neither
//! matches records nor coordinates groups.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::groups::table::Groups;
use crate::peers::link::Peers;
use holdfast_cluster::link::Lane;
use holdfast_log::NodeId;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::kafka::{Endpoint, GroupPlace, KafkaEvent, KafkaRequest, Topology, WriteReply};
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_state::access::AccessKind;
use holdfast_node_state::session::Sessions;
use holdfast_node_state::session::op::Kind;

use crate::integrations::MeasureLog;
use crate::peers::leader_queries::ask_all_until;
use crate::peers::peer_message::PeerMessageKind;
use crate::proposals::on_commit::OnApplied;
use crate::serving::Serving;
use crate::storage::log_bounds::ReadBounds;
use crate::worker_queues::WorkerQueues;

const TOPOLOGY_INTERVAL: Duration = Duration::from_millis(200);
/// Time that the leader of a partition has to answer.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// Size from which on a call must not delay proposals.
const LARGE_BYTES: usize = 16 * 1024;

/// What the Kafka thread has said, and has been told.
#[derive(Default)]
pub(crate) struct KafkaRelay {
    pub(crate) endpoints: Vec<Endpoint>,
    topology: Topology,
    had_views: bool,
    due_at: Duration,
}

impl KafkaRelay {
    pub(crate) fn handle(
        &mut self,
        request: KafkaRequest,
        serving: Option<&mut Serving>,
        peers: &mut Peers,
        now: Duration,
    ) {
        // The receiver of a reply may have given up, and a call that is lost ends by its timeout.
        match request {
            KafkaRequest::Advertise(endpoints) => {
                (self.endpoints, self.due_at) = (endpoints, Duration::ZERO);
                peers.send_status_soon();
            }
            KafkaRequest::Bounds(partition, hold_offset, reply) => {
                let query = vec![(partition.group(), ReadBounds::holding(hold_offset))];
                ask_all_until(&mut peers.queries.sent, query, now + ANSWER_MAX, |_, answers| {
                    let _ = answers.map(|bounds| reply.send(bounds[0].first..bounds[0].next));
                });
            }
            KafkaRequest::Removals(partition, reply) => {
                let query = vec![(partition.group(), ReadBounds::default())];
                ask_all_until(&mut peers.queries.sent, query, now + ANSWER_MAX, |_, answers| {
                    let _ = answers.map(|mut bounds| reply.send(bounds.remove(0).view_removals));
                });
            }
            KafkaRequest::RemovalsFound(..) => unreachable!("retention gets it"),
            KafkaRequest::Measure(partition, from, reply) => {
                ask_all_until(
                    &mut peers.queries.sent,
                    vec![(partition.group(), MeasureLog { from })],
                    now + ANSWER_MAX,
                    |_, answers| {
                        let _ = answers.map(|sizes| reply.send(sizes[0].bytes));
                    },
                );
            }
            KafkaRequest::Write(group, op, reply) => {
                if let Some(serving) = serving.filter(|_| self.topology.coordinated.contains_key(&group)) {
                    serving.proposals.push_op(
                        group,
                        Kind::ConsumerGroups(op),
                        OnApplied::ConsumerGroups(reply),
                    );
                }
            }
            KafkaRequest::Call(node, call) => {
                let lane = if call.body.len() < LARGE_BYTES { Lane::Rpc } else { Lane::Feed };
                let _ = peers.send_on(NodeId::new(node), lane, PeerMessageKind::Kafka(call));
            }
        }
    }

    /// Tells the Kafka thread what has changed. Only a view starts coordinators, so they have their feature level.
    pub(crate) fn send_topology(
        &mut self,
        now: Duration,
        groups: &Groups,
        peers: &Peers,
        workers: &WorkerQueues,
    ) {
        let has_views = groups.meta().access().count(AccessKind::View) > 0;
        if now < self.due_at && has_views == self.had_views {
            return;
        }
        (self.due_at, self.had_views) = (now + TOPOLOGY_INTERVAL, has_views);
        let endpoints = peers
            .connected_nodes()
            .map(|node| (node, peers.kafka_endpoints(node)))
            .chain([(groups.node, &*self.endpoints)]);
        let needs_coordinator = |group| {
            groups.is_session_group(group)
                && (has_views || !groups.machines.sessions_of(group).consumer_groups.groups.is_empty())
        };
        let place = |group| GroupPlace {
            leader: groups.leaders.leader(group).map(NodeId::get),
            replicas: groups
                .members(group)
                .iter()
                .filter(|member| member.votes)
                .map(|member| member.node.get())
                .collect(),
            start: Partition::of_group(group)
                .and_then(|_| groups.figures(group))
                .map_or(0, |figures| figures.first_offset),
        };
        let topology = Topology {
            endpoints: endpoints.map(|(node, endpoints)| (node.get(), endpoints.to_vec())).collect(),
            groups: groups
                .route
                .all_groups()
                .filter(|group| has_views || groups.is_session_group(*group))
                .map(|group| (group, place(group)))
                .collect(),
            coordinated: groups
                .led()
                .filter(|(group, _)| needs_coordinator(*group))
                .map(|(group, term)| (group, term.get()))
                .collect(),
        };
        if topology != self.topology {
            self.topology = topology.clone();
            workers.send_to_kafka(KafkaEvent::Topology(topology));
        }
    }
}

/// A partition has new records.
#[inline]
pub(crate) fn wake_fetches(shared: &SharedState, workers: &WorkerQueues) {
    if shared.kafka_waits.load(Ordering::SeqCst) && shared.kafka_waits.swap(false, Ordering::SeqCst) {
        workers.send_to_kafka(KafkaEvent::Appended);
    }
}

/// An operation of a coordinator has counted.
pub(crate) fn answer_write(sessions: &Sessions, op: &Kind, reply: WriteReply) {
    let stored = &sessions.consumer_groups;
    if let Kind::ConsumerGroups(op) = op
        && op.coordinator == stored.coordinator
    {
        // The coordinator may have ended.
        let _ = reply.send(if op.takes_over { stored.groups.clone() } else { Default::default() });
    }
}
