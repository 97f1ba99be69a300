//! Passes fetches between the reader threads of this node and of nodes with replicas. The hub reads no disk for them.
//!
//! Any replica may answer, because only committed records are read, and these never change.

mod open;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_cluster::link::Lane;
use holdfast_log::NodeId;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::{Fetch, FetchEvent, FetchId, FetchKind, FetchRequest, Mailbox};

use crate::Hub;
use crate::groups::table::Groups;
use crate::peers::fetch_message::{FetchBody, FetchMessage, FetchQuestion};
use crate::peers::leader_queries::{self, LeaderQuery, QueryOrigin};
use crate::peers::link::Peers;
use crate::peers::peer_message::PeerMessageKind;
use open::{IN_FLIGHT_MAX, OpenFetches, Replicas};

/// Fetches of one node that wait for the reader threads here. More are refused.
const ANSWERING_MAX: usize = 4 * IN_FLIGHT_MAX;
/// Time for which a leader is asked for the end of its partition.
const END_TIMEOUT: Duration = Duration::from_secs(5);

/// Fetches from and to this node.
#[derive(Debug)]
pub(crate) struct Fetches {
    open: OpenFetches,
    readers: BTreeMap<FetchKind, Arc<Mailbox<FetchEvent>>>,
    /// Numbers of the fetches that a reader thread here has not answered yet, by the node that asks.
    answering: BTreeMap<NodeId, BTreeSet<u64>>,
}

impl Fetches {
    /// `seed`: a random number of this process.
    pub(crate) fn new(seed: u64) -> Self {
        Self { open: OpenFetches::new(seed), readers: BTreeMap::new(), answering: BTreeMap::new() }
    }

    /// Passes a question to its reader thread, unless that has it already. `None`: it is refused.
    fn accept(&mut self, id: FetchId, question: FetchQuestion, groups: &Groups) -> Option<()> {
        let partition = groups.route.numbered(question.partition)?;
        let reader = self.readers.get(&FetchKind::try_from(question.kind).ok()?)?;
        groups.reader.bounds(partition.group()).filter(|(_, next)| next.get() >= question.below)?;
        let answering = self.answering.entry(id.node).or_default();
        if answering.len() >= ANSWERING_MAX {
            return None;
        }
        if answering.insert(id.number) {
            reader.send_one(FetchEvent::Asked(id, partition, question.content));
        }
        Some(())
    }

    /// The mailbox of the log reader, once that has started.
    pub(crate) fn log_reader(&self) -> Option<&Arc<Mailbox<FetchEvent>>> {
        self.readers.get(&FetchKind::Records)
    }

    fn notify(&self, fetch: &Fetch, answer: Option<Bytes>) {
        if let Some(reader) = self.readers.get(&fetch.kind) {
            reader.send_one(FetchEvent::Answered(fetch.tag, answer));
        }
    }
}

/// Handles a request of a reader thread.
pub(crate) fn handle(hub: &mut Hub, request: FetchRequest) {
    let fetches = &mut hub.fetches;
    match request {
        FetchRequest::Listen(kind, mailbox) => {
            if kind == FetchKind::Records {
                hub.retained_reads.reader_started(Arc::clone(&mailbox));
            }
            fetches.readers.insert(kind, mailbox);
        }
        FetchRequest::RetainedRead(number, hits) => {
            if let Some(then) = hub.retained_reads.finish(number) {
                then(hub, hits);
            }
        }
        FetchRequest::Cleaned(step) => hub.maintenance.retention.cleaning.step_done(step),
        FetchRequest::Ask(fetch) if fetch.below == Fetch::LEADERS_END => add_at_leaders_end(hub, fetch),
        FetchRequest::Ask(fetch) => fetches.open.add(fetch, hub.clock.monotonic()),
        FetchRequest::Answer(FetchId { node, number }, answer) => {
            fetches.answering.entry(node).or_default().remove(&number);
            send(&mut hub.peers, node, number, answer.map_or(FetchBody::Refused(()), FetchBody::Answer));
        }
    }
}

/// Adds a fetch that only a replica with all records of the leader may answer. It fails if no leader tells its end.
fn add_at_leaders_end(hub: &mut Hub, fetch: Fetch) {
    let (group, timeout) = (fetch.partition.group(), fetch.timeout.unwrap_or(END_TIMEOUT));
    leader_queries::ask(hub, group, &EndQuery {}, timeout, move |hub, end: Option<u64>| {
        let Some(below) = end else { return hub.fetches.notify(&fetch, None) };
        hub.fetches.open.add(Fetch { below, ..fetch }, hub.clock.monotonic());
        hub.workers.wake_hub();
    });
}

/// Handles a message of a node, which may be this one.
pub(crate) fn receive(hub: &mut Hub, from: NodeId, message: FetchMessage) {
    let (fetches, number) = (&mut hub.fetches, message.number);
    match message.body {
        Some(FetchBody::Question(question)) => {
            let accepted = fetches.accept(FetchId { node: from, number }, question, &hub.groups);
            if accepted.is_none() {
                send(&mut hub.peers, from, number, FetchBody::Refused(()));
            }
        }
        Some(FetchBody::Answer(answer)) => {
            if let Some(fetch) = fetches.open.finish(number) {
                fetches.notify(&fetch, Some(answer));
            }
        }
        Some(FetchBody::Refused(())) => {
            if let Some(partition) = fetches.open.refused(from, number, hub.clock.monotonic()) {
                let confirmed = move |hub: &mut Hub, end: Option<u64>| {
                    hub.fetches.open.end_confirmed(number, end);
                };
                leader_queries::ask(hub, partition.group(), &EndQuery {}, END_TIMEOUT, confirmed);
            }
        }
        None => {}
    }
}

/// Sends and repeats fetches.
pub(crate) fn advance(hub: &mut Hub) {
    let fetches = &mut hub.fetches;
    if fetches.open.is_empty() {
        return;
    }
    let mut nodes = Nodes { groups: &hub.groups, peers: &mut hub.peers };
    for fetch in fetches.open.advance(hub.clock.monotonic(), &mut nodes) {
        fetches.notify(&fetch, None);
    }
}

fn send(peers: &mut Peers, to: NodeId, number: u64, body: FetchBody) {
    let message = PeerMessageKind::Fetch(FetchMessage { number, body: Some(body) });
    // Old records must not delay new ones or proposals. The node that asks repeats a fetch that finds no room.
    let _ = peers.send_on(to, Lane::Bulk, message);
}

/// The nodes that fetches go to.
struct Nodes<'a> {
    groups: &'a Groups,
    peers: &'a mut Peers,
}

impl Replicas for Nodes<'_> {
    /// The leader first, then the other members in turn; all nodes if none is known. A node without a replica refuses.
    fn choose(&self, partition: Partition, attempt: usize) -> NodeId {
        let mut nodes: Vec<NodeId> = self.peers.connected_nodes().chain([self.groups.node]).collect();
        let (leader, members) =
            (self.groups.leaders.leader(partition.group()), self.groups.members(partition.group()));
        let has_replica =
            |node: &NodeId| Some(*node) == leader || members.iter().any(|member| member.node == *node);
        if nodes.iter().any(has_replica) {
            nodes.retain(has_replica);
        }
        let first = nodes.iter().position(|node| Some(*node) == leader).unwrap_or(partition.index());
        nodes[(first + attempt) % nodes.len()]
    }

    fn is_reachable(&self, node: NodeId) -> bool {
        node == self.groups.node || self.peers.is_up(node)
    }

    fn is_sending(&self, node: NodeId) -> bool {
        self.peers.bulk_senders().contains(&node)
    }

    fn send(&mut self, to: NodeId, number: u64, fetch: &Fetch) {
        let (kind, partition) = (fetch.kind.into(), fetch.partition.get().into());
        let question = FetchQuestion { kind, partition, below: fetch.below, content: fetch.question.clone() };
        send(self.peers, to, number, FetchBody::Question(question));
    }
}

/// Asks the leader of a partition for its next offset.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct EndQuery {}

impl LeaderQuery for EndQuery {
    const KIND: u32 = 80;
    type Answer = u64;

    fn answer(self, origin: QueryOrigin, hub: &mut Hub) -> u64 {
        hub.groups.reader.bounds(origin.group).map_or(u64::MAX, |(_, next)| next.get())
    }
}
