//! Input and output of the takeover protocol.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use holdfast_log::GroupId;
use holdfast_node_base::routing::Routing;
use holdfast_node_channel::DrainId;
use holdfast_node_state::producer::ProducerEpoch;
use holdfast_node_state::session::op::{Attach, Kind};
use holdfast_node_state::session::record::{Owner, Window};
use holdfast_node_state::session::{Attached, Outcome, Sessions};
use prost::Message as _;

use crate::message::{Batch, ConnectRefusal, Message, MessageKind, Resumed};

/// Interval at which a question without an answer is repeated.
pub(super) const REPEAT_INTERVAL: Duration = Duration::from_millis(100);
/// Bytes of messages from which a batch takes no more.
const BATCH_BYTES: usize = 256 * 1024;

/// The cluster, as far as a node without replicas can know it.
pub trait View {
    /// Monotonic time.
    fn now(&self) -> Duration;
    /// Node and term of the leader of a group.
    fn leader(&self, group: GroupId) -> Option<(u64, u64)>;
    /// Term and state of a session group that this node leads.
    fn led(&self, group: GroupId) -> Option<(u64, &Sessions)>;
    /// The other nodes that are connected, in rising order.
    fn connected(&self) -> Vec<u64>;
    /// Whether another node has lately reported that it serves.
    fn is_serving(&self, node: u64) -> bool;
    /// Number of acknowledgements by the link of another node. A slow disk does not delay them.
    fn acknowledgements(&self, node: u64) -> u64;
    /// Hash of a client id, as records contain it.
    fn publisher(&self, client_id: &str) -> u64;
}

/// Input of [`super::Takeovers`].
#[derive(Debug)]
pub enum Event<'a> {
    /// A client has connected here.
    Connect {
        /// What the session group has to commit for it.
        attach: Box<Attach>,
        /// Whether it may only take the place of its own connection to this node.
        only_replaces: bool,
    },
    /// Result of [`Action::Admit`].
    Admitted(u64, Result<Box<Attach>, ConnectRefusal>),
    /// A resumed session here has got its CONNACK.
    Resumed(Resumed),
    /// A connection here has read its input and is still open.
    InputDrained(DrainId),
    /// A connection here has ended with this window, and its publishes are settled.
    Released(Owner, Option<Window>),
    /// An operation is applied in a group that this node leads.
    Applied(GroupId, &'a Kind, &'a Outcome),
    /// The replica of a session group on this node has closed a boot, or has another role.
    GroupChanged(GroupId),
    /// A session group has another leader, or its leader is connected again.
    LeaderChanged(GroupId),
    /// One partition has committed the fence of [`Action::Fence`].
    PartitionFenced(ProducerEpoch),
    /// A partition that this node leads has refused records of a fenced producer epoch.
    RecordsRefused(ProducerEpoch),
    /// A batch has arrived from this node.
    Received(u64, Batch),
    /// Time has passed.
    Tick,
    /// Send the messages that were collected.
    Flush,
}

/// Output of [`super::Takeovers`].
#[derive(Debug)]
pub enum Action {
    /// Send a batch to this node.
    Send(u64, Batch),
    /// Check user and session limit for the CONNECT with this request number. Answered by [`Event::Admitted`].
    Admit(u64, Box<Attach>),
    /// Propose an operation.
    Propose(GroupId, Box<Kind>),
    /// Propose a fence to each partition.
    Fence(ProducerEpoch),
    /// Answer a CONNECT here.
    Accept(Owner, Box<Attached>),
    /// Refuse a CONNECT here.
    Refuse(Owner, ConnectRefusal),
    /// Publish the `connected` event of a resumed session, if this node leads its group.
    PublishConnected(Resumed),
    /// Read the input of a connection here.
    DrainInput(Owner, DrainId),
    /// Close a connection here. Answered by [`Event::Released`].
    Close {
        /// The connection.
        owner: Owner,
        /// Whether another connection has taken its session.
        taken_over: bool,
    },
    /// Close the connections of a session group.
    GroupStale(GroupId),
    /// End the boot: its producer epoch is fenced, and it gets no other.
    StopServing,
}

/// The way to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Route {
    pub(super) to: u64,
    /// The next node on the way.
    pub(super) via: u64,
}

impl Route {
    pub(super) fn direct(to: u64) -> Self {
        Self { to, via: to }
    }

    pub(super) fn is_direct(self) -> bool {
        self.to == self.via
    }
}

/// Messages that are not sent yet.
#[derive(Debug, Default)]
pub(super) struct Outgoing {
    local: VecDeque<MessageKind>,
    remote: BTreeMap<Route, Vec<Message>>,
    /// Number of the last batch.
    last_number: u64,
    /// Number of the last report of a group.
    pub(super) last_report: u64,
}

impl Outgoing {
    /// The next message of this node to itself.
    pub(super) fn next_local(&mut self) -> Option<MessageKind> {
        self.local.pop_front()
    }

    /// Packs the messages for other nodes into batches.
    pub(super) fn flush(&mut self, own: ProducerEpoch, actions: &mut Vec<Action>) {
        // Direct batches get the lower numbers: a request must not count as newer than the release of its connection.
        let mut remote: Vec<_> = std::mem::take(&mut self.remote).into_iter().collect();
        remote.sort_by_key(|(route, _)| !route.is_direct());
        for (Route { to, via }, all) in remote {
            let mut all = all.into_iter().peekable();
            while all.peek().is_some() {
                let (mut messages, mut bytes) = (Vec::new(), 0);
                while let Some(message) = all.next_if(|_| bytes < BATCH_BYTES) {
                    bytes += message.encoded_len();
                    messages.push(message);
                }
                self.last_number += 1;
                let batch = Batch { from: own.node, boot: own.boot, number: self.last_number, to, messages };
                actions.push(Action::Send(via, batch));
            }
        }
    }
}

/// View and output while one event is handled.
pub(super) struct Context<'a> {
    pub(super) view: &'a dyn View,
    pub(super) now: Duration,
    /// Producer epoch of this node.
    pub(super) own: ProducerEpoch,
    pub(super) route: Routing,
    pub(super) actions: &'a mut Vec<Action>,
    pub(super) outgoing: Outgoing,
}

impl Context<'_> {
    /// Queues a message for a node, which may be this one.
    pub(super) fn send(&mut self, route: Route, kind: MessageKind) {
        if route.to == self.own.node {
            self.outgoing.local.push_back(kind);
        } else {
            self.outgoing.remote.entry(route).or_default().push(Message { kind: Some(kind) });
        }
    }

    pub(super) fn propose(&mut self, group: GroupId, op: Kind) {
        self.actions.push(Action::Propose(group, Box::new(op)));
    }

    /// Whether a connection belongs to this node and boot.
    pub(super) fn is_own(&self, owner: Owner) -> bool {
        (owner.node, owner.boot) == (self.own.node, self.own.boot)
    }

    /// The other nodes that serve, except one.
    pub(super) fn serving_except(&self, except: u64) -> Vec<u64> {
        let mut nodes = self.view.connected();
        nodes.retain(|node| *node != except && self.view.is_serving(*node));
        nodes
    }
}
