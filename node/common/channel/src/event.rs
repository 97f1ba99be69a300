//! Events: messages to a worker from the hub, the log reader, the password pool and other workers.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_codec::ReasonCode;
use holdfast_log::{Entry, GroupId};
use holdfast_node_access::{FoundCredential, ProviderAnswer};
use holdfast_node_base::message::{Path, PathPoint};
use holdfast_node_base::routing::Partition;
use holdfast_node_state::session::op::ShareWindow;
use holdfast_node_state::session::record::Owner;
use holdfast_node_state::session::{Attached, Outcome};

use crate::arrivals::{Arrivals, SelectedRecords};
use crate::byte_count::Charge;
use crate::history::{HistoryPage, HistoryQuery, Watch};
use crate::query::status::SlowConsumerSearch;
use crate::query::subscription::SubscriptionRequest;
use crate::retained_hit::RetainedHit;
use crate::share_runs::{AssignRun, ShareDoneRun};
use crate::sockets::Permit;
use crate::sys_topics::Value;
use crate::{
    AccessChanged, Assign, ConnectionKey, CountSubscribers, DrainId, FeedRequest, Qos0Batch, ReadConnections,
    ReadSubscriptions, Refused, ReplyTo, RetainedPosition, SecretResult, ShareMember, ShareMemberGone,
    ShareReset,
};

/// A new connection.
#[derive(Debug)]
pub struct Accepted {
    /// Its socket.
    pub stream: std::net::TcpStream,
    /// Address of the other end.
    pub peer: std::net::SocketAddr,
    /// Permit that counts the socket.
    pub permit: Permit,
    /// Number of the listener.
    pub listener: u16,
    /// `None`: nothing bounds how many such connections wait for the worker.
    pub place: Option<crate::intake::Place>,
}

/// The partitions whose QoS 0 messages wait in their sessions, because a leader is about to move.
#[derive(Debug, Default)]
pub struct Qos0Pause {
    /// Counts the notices of the hub.
    pub number: u64,
    /// They replace those of the last notice.
    pub partitions: BTreeSet<Partition>,
    /// Groups that are about to move, with their terms. Their dispatchers assign nothing more, and commit their windows before the
    /// worker confirms the notice.
    pub closing: BTreeSet<(GroupId, u64)>,
}

/// An event for a worker.
#[derive(Debug)]
pub enum Event {
    /// The next committed entry of a local partition.
    Entry(Partition, Arc<Entry>),
    /// The next records of a partition that match the interest of this node.
    Selected(Arc<SelectedRecords>),
    /// Several of those two kinds. The hub sends only this one.
    Arrivals(Arc<Arrivals>),
    /// The worker receives the feeds of the partitions from now on. Contains the next offset of each.
    FeedStarted(Arc<[u64]>),
    /// The oldest `count` outstanding records of the worker in a partition were committed or refused.
    Settled {
        /// The partition.
        partition: Partition,
        /// Number of records.
        count: u32,
        /// Reason why they were not appended; `None`: they were committed.
        refused: Option<Refused>,
    },
    /// A CONNECT is committed, and no other connection holds the session any more.
    Attached(ConnectionKey, Box<Attached>),
    /// The CONNECT is refused: the session of its client id belongs to another user, or there are too many sessions.
    ConnectRefused(ConnectionKey, ReasonCode),
    /// The secret of a client that connects was verified.
    SecretChecked {
        /// The connection.
        connection: ConnectionKey,
        /// The result.
        result: SecretResult,
    },
    /// An HTTP service has answered about a client that connects.
    ServiceAnswered {
        /// The connection.
        connection: ConnectionKey,
        /// The answer.
        answer: ProviderAnswer,
    },
    /// Users, rules or credentials have changed.
    AccessChanged(Box<AccessChanged>),
    /// The stored credentials by which a client that connects may authenticate, in the order in which they are tried.
    CredentialsFound {
        /// The connection.
        connection: ConnectionKey,
        /// The credentials. `None`: the node cannot tell now, because its replica is too old.
        found: Option<Vec<FoundCredential>>,
    },
    /// A session operation is committed.
    OpCommitted {
        /// The connection.
        connection: ConnectionKey,
        /// Number of the operation.
        tag: u64,
        /// Result, or the reason why it was refused.
        outcome: Result<Outcome, Refused>,
    },
    /// Answer to a barrier: start of a subscription. The worker has got the feeds up to there, and perhaps further.
    BarrierPassed {
        /// The connection.
        connection: ConnectionKey,
        /// Number of the request.
        tag: u64,
        /// Start by partition. The offsets of partitions that the barrier does not cover have no meaning.
        starts: Arc<[u64]>,
    },
    /// A barrier takes long, and has passed in all but some partitions. One of its two answers follows.
    BarrierDelayed {
        /// The connection.
        connection: ConnectionKey,
        /// Number of the request.
        tag: u64,
        /// As in [`Event::BarrierPassed`]. The offsets of the open partitions have no meaning.
        starts: Arc<[u64]>,
        /// The partitions that it still waits for, also for other requests.
        open: Arc<[Partition]>,
    },
    /// Answer to a barrier: a partition has no leader.
    BarrierFailed {
        /// The connection.
        connection: ConnectionKey,
        /// Number of the request.
        tag: u64,
    },
    /// Boot epoch under which the node serves from now on; 0: it does not serve. Connections of other boots are closed,
    /// and their requests are not answered any more.
    Boot(u64),
    /// The hub asks for the next offsets of the partitions that durable sessions read, for the delivery watermark.
    ReportDelivery {
        /// Boot epoch, for the answer.
        boot: u64,
    },
    /// The leader of a session group has not answered for too long: connections of its sessions are closed.
    GroupStale(GroupId),
    /// Retained messages.
    Retained(Box<RetainedPage>),
    /// Closes a connection, because another one takes over the session or an operator ends it. Answered by `Released`.
    CloseConnection {
        /// The connection.
        connection: ConnectionKey,
        /// Whether another connection takes over the session.
        taken_over: bool,
    },
    /// Reads the remaining input of a connection before another one takes over its session. Answered by `InputDrained`.
    DrainInput {
        /// The connection.
        connection: ConnectionKey,
        /// Identifies the request.
        by: DrainId,
    },
    /// Entries read from the log.
    Read(Box<ReadAnswer>),
    /// Messages of the log that are replayed for a subscription.
    Replay(Box<ReplayPage>),
    /// QoS 0 messages from another worker or another node.
    Qos0(Qos0Batch),
    /// The workers have got so many bytes of this one's [`crate::Request::RouteQos0`].
    Qos0Routed(usize),
    /// A notice of the paused partitions. Answered by `Qos0Paused`.
    Qos0Pause(Arc<Qos0Pause>),
    /// The worker has got all that it will get on these paths up to these points.
    PathsReached(Arc<[(Path, PathPoint)]>),
    /// QoS 0 messages of former leaders are no longer waited for, so they have to be dropped.
    RoutersReplaced,
    /// New values of the `$SYS` topics.
    SysTopics(Arc<[Value]>),
    /// Term in which the worker dispatches those shared subscriptions of a session group that hash to it; 0: no longer.
    DispatcherTerm(GroupId, u64),
    /// All nodes have reported the members of this group and term to the dispatcher: it may assign messages.
    ShareGroupReady(GroupId, u64),
    /// These nodes have begun to dispatch the shared subscriptions of session groups, and request their members.
    MembersRequested(Arc<[(u64, crate::MembersRequest)]>),
    /// Committed window from which this worker continues a shared subscription that it dispatches.
    ShareStarted(Box<ShareWindow>),
    /// From here on the feeds have all records for the shared subscription with this number.
    ShareFed(u64),
    /// The same for all but these partitions, which take long.
    ShareFedExcept(u64, Arc<[Partition]>),
    /// The routers of QoS 0 have the filter of the shared subscription with this number, or are no longer waited for.
    ShareRouted(u64),
    /// A member of a shared subscription that this worker dispatches.
    ShareMember(Box<ShareMember>),
    /// A member's connection has left a shared subscription: its unfinished QoS 1 messages can be assigned again.
    ShareMemberGone(Box<ShareMemberGone>),
    /// A member has left a shared subscription permanently: messages bound to its session are dropped.
    ShareMemberLeft {
        /// `$share/name/filter`.
        share: String,
        /// The member's client id.
        client_id: String,
    },
    /// A node cannot be reached, or its boots up to this one have ended: its members are gone.
    ShareNodeLost {
        /// The node.
        node: u64,
        /// The boot.
        boot: u64,
    },
    /// A shared subscription has no members left on any node.
    ShareRemoved(String),
    /// A shared subscription continues elsewhere.
    ShareReset(Box<ShareReset>),
    /// An operator gives up a message of a shared subscription.
    ShareGiveUp {
        /// Name of the shard.
        share: String,
        /// Partition and offset.
        position: (u16, u64),
    },
    /// The window of a shared subscription with this tag is committed.
    ShareWindowCommitted(u64),
    /// A message of a shared subscription for a connection of this worker.
    Assign(Box<Assign>),
    /// Several such messages.
    AssignRun(Box<AssignRun>),
    /// A member has acknowledged several messages.
    ShareDoneRun(Box<ShareDoneRun>),
    /// A member has finished a message of a shared subscription.
    ShareMessageDone {
        /// `$share/name/filter`.
        share: Arc<str>,
        /// The member's client id.
        client_id: Arc<str>,
        /// Partition and offset of the message.
        done: (u16, u64),
        /// Connection to notify when the end of a QoS 2 message is recorded.
        notify: Option<Box<Owner>>,
        /// How the member has finished it.
        outcome: crate::MessageOutcome,
    },
    /// The dispatcher of a shared subscription has registered a member of this worker.
    ShareJoined {
        /// The member's connection.
        connection: ConnectionKey,
        /// `$share/name/filter`.
        share: Arc<str>,
    },
    /// The dispatcher has recorded that a QoS 2 message is finished, so the member may forget it.
    ShareDoneRecorded {
        /// The member's connection.
        connection: ConnectionKey,
        /// Partition and offset of the message.
        done: (u16, u64),
        /// Hash of `$share/name/filter`. A session may have the same message from several shared subscriptions.
        share_hash: u64,
    },
    /// Count the sessions that get the messages of some topics.
    CountSubscribers(CountSubscribers),
    /// Counts the connections that a change of access would close.
    CountClosed(Arc<crate::CountClosed>),
    /// Sends clients to other nodes.
    MoveClients(Arc<crate::client_moves::MoveClients>),
    /// Answer to a request for the retained messages of an owner.
    OwnedRetained {
        /// The connection that has asked.
        connection: ConnectionKey,
        /// The tag of its request.
        tag: u64,
        /// `None`: a leader has not answered.
        found: Option<Arc<holdfast_node_state::partition::OwnedRetained>>,
    },
    /// The topics of a [`crate::Request::FindRetained`] that are not known to have a retained message.
    RetainedMissing(ConnectionKey, Box<[String]>),
    /// The admin API asks for the status of connections.
    Connections(Box<ReadConnections>),
    /// The admin API looks for slow consumers.
    SlowConsumers(SlowConsumerSearch),
    /// A reader of the admin API that sees messages as they come.
    Watch(Box<Watch>),
    /// A request of the integration thread.
    Feed(FeedRequest),
    /// A new connection for this worker.
    Accepted(Accepted),
    /// For the Kafka thread only.
    Kafka(Box<crate::kafka::KafkaEvent>),
    /// Request of the admin API for subscriptions that only the worker knows, because their sessions are not in the
    /// log.
    Subscriptions(Box<ReadSubscriptions>),
    /// An operator changes a subscription of a connection.
    ChangeSubscription(ConnectionKey, Box<SubscriptionRequest>),
    /// The memory limit of the node has changed.
    MemoryLimitChanged(Box<crate::MemoryBudgets>),
    /// Closes all connections with 0x8B (server shutting down), then ends the worker.
    Stop,
}

/// A page of the retained messages for a subscription.
#[derive(Debug)]
pub struct RetainedPage {
    /// The connection.
    pub connection: ConnectionKey,
    /// Number of the request.
    pub tag: u64,
    /// In byte order of their topics.
    pub hits: Vec<RetainedHit>,
    /// Position of the next page; `None`: this is the last one.
    pub next: Option<RetainedPosition>,
    /// Counts a large message until the worker has sent it or set it aside.
    pub charge: Option<Arc<Charge>>,
}

/// Request of a worker to read entries of the log.
#[derive(Debug)]
pub struct ReadRequest {
    /// Worker.
    pub worker: u32,
    /// Connection of the session; `None` for a shared subscription.
    pub connection: Option<ConnectionKey>,
    /// Number of the request, returned with the answer.
    pub tag: u64,
    /// The partition.
    pub partition: Partition,
    /// First offset.
    pub from: u64,
    /// Read only entries that may contain a message for one of these filters. Empty: read exactly `offsets`.
    pub filters: Arc<[String]>,
    /// Offsets to read, in ascending order. Used if `filters` is empty.
    pub offsets: Vec<u64>,
}

/// Request of a worker for a page of the log, which is replayed for a subscription.
#[derive(Debug)]
pub struct ReplayRequest {
    /// Connection that waits for the answer.
    pub from: ReplyTo,
    /// The question.
    pub query: HistoryQuery,
}

/// Answer to a [`ReplayRequest`].
#[derive(Debug)]
pub struct ReplayPage {
    /// The connection.
    pub connection: ConnectionKey,
    /// Number of the request.
    pub tag: u64,
    /// The messages; `None`: the log cannot be read now.
    pub page: Option<HistoryPage>,
}

/// Answer to a [`ReadRequest`].
#[derive(Debug)]
pub struct ReadAnswer {
    /// Connection of the session; `None` for a shared subscription.
    pub connection: Option<ConnectionKey>,
    /// Number of the request.
    pub tag: u64,
    /// The partition.
    pub partition: Partition,
    /// Entries in ascending order.
    pub entries: Vec<Arc<Entry>>,
    /// All entries below this offset were searched.
    pub through: u64,
    /// Of a read by filters: the messages from its first offset up to this one no longer exist.
    pub truncated: u64,
    /// Of a read by filters: below this offset it has only the messages that durable sessions and shared subscriptions are owed.
    pub cleaned_below: u64,
    /// Of a read by offsets: those that no longer exist, because they are truncated or no replica can read them.
    pub missing: Vec<u64>,
}

impl From<crate::kafka::KafkaEvent> for Event {
    fn from(event: crate::kafka::KafkaEvent) -> Self {
        Self::Kafka(Box::new(event))
    }
}
