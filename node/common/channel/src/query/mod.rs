//! Interface between the HTTP server and the broker: queries, and plain values as answers.

pub mod access_answer;
pub mod append;
pub mod backup;
pub mod dead_letters;
pub mod delayed;
pub mod harm;
pub mod integration;
pub mod publish_outcome;
pub mod nodes;
pub mod status;
pub mod subscription;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use holdfast_codec::Qos;
use holdfast_node_access::Policy;
use holdfast_node_access::logins::Refusal;
use holdfast_node_api::answer::{Client, ClientFilter, Cluster, Reason, Retained, SharedSubscription, Time};
use holdfast_node_api::page::{Page, PageQuery};
use holdfast_node_base::limits::Limits;
use holdfast_node_base::message::{Extension, Record};
use holdfast_node_state::access::{
    AccessKind, AccessOp, AccessOutcome, AuditRecord, AuditedAction, AuditedChange, Author,
};
use holdfast_node_state::session::record::Position;
use tokio::sync::oneshot;

use crate::history::Watch;
use access_answer::AccessAnswer;
use backup::BackupQuery;
use integration::IntegrationQuery;
use nodes::NodesQuery;
use status::StatusQuery;
use subscription::{RecordedSubscriptions, SubscriptionRequest, SubscriptionSearch};

/// An operator's action on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeAction {
    /// Drains the node, or makes it a full member again. A drained node gives up its clients, its leaders and, if
    /// other nodes can take them, its votes.
    Drain {
        /// Whether to drain the node.
        on: bool,
    },
    /// Moves the replicas of a dead node to other nodes now.
    Replace,
    /// Begins or ends its maintenance, during which it gets no replica and is not replaced automatically.
    Maintain {
        /// Length of the maintenance from now on. Zero ends it.
        length: std::time::Duration,
    },
    /// Removes the node permanently.
    Remove {
        /// Also if it is alive or still votes.
        force: bool,
    },
}

/// Reason why an action is not carried out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeRefusal {
    /// The cluster has no node with this number.
    Unknown(u64),
    /// The action would do harm, for this reason.
    Refused(String),
    /// The asked node does not serve, so it cannot propose the action.
    NotServing,
}

/// Reply to an action, sent when it is committed.
pub type NodeReply = oneshot::Sender<Result<(), NodeRefusal>>;

/// A query to the broker, with the channel for its reply. The broker drops the channel if it is stopping, or
/// if the leader of a group does not answer.
#[derive(Debug)]
pub enum Query {
    /// Reasons why this node is not ready. Empty if it is.
    Ready {
        /// Channel for the reply.
        reply: oneshot::Sender<Vec<Reason>>,
    },
    /// The cluster as this node sees it.
    Cluster {
        /// Channel for the reply.
        reply: oneshot::Sender<Cluster>,
    },
    /// An action on a node.
    Node {
        /// Number of the node.
        node: u64,
        /// The action.
        action: NodeAction,
        /// Channel for the reply.
        reply: NodeReply,
    },
    /// Pause the moves of replicas, or resume them.
    PauseMoves {
        /// Whether no move may begin.
        paused: bool,
        /// Channel for the reply.
        reply: NodeReply,
    },
    /// Disconnect clients of this node, so that they connect to others.
    MoveClients {
        /// Which ones.
        selection: crate::client_moves::ClientSelection,
        /// Time from now for which the node refuses new clients, and is not ready.
        refuse_for: std::time::Duration,
        /// Channel for their number.
        reply: oneshot::Sender<u64>,
    },
    /// Begin a reshape.
    Reshape {
        /// The present shape, and the new one.
        plan: holdfast_node_state::meta::reshape::ReshapePlan,
        /// Channel for the reply.
        reply: NodeReply,
    },
    /// Give up all leaders, and report until the end of the process that this node is not ready.
    HandOver {
        /// Channel for the reply when it has begun.
        reply: oneshot::Sender<()>,
    },
    /// A query of a backup.
    Backup(BackupQuery),
    /// A query about delayed messages.
    Delayed(delayed::DelayedQuery),
    /// A query for the harm of a planned change.
    Harm(harm::HarmQuery),
    /// A query about dead letters.
    DeadLetters(dead_letters::LetterQuery),
    /// A query about integrations.
    Integration(IntegrationQuery),
    /// A query about Kafka consumers.
    Kafka(crate::kafka::KafkaQuery),
    /// Sessions in the order of their client ids.
    Clients {
        /// Selects the sessions.
        filter: ClientFilter,
        /// Part of the list. The key is the client id. The answer of any list may contain fewer items.
        page: PageQuery,
        /// Channel for the reply.
        reply: oneshot::Sender<Page<Client>>,
    },
    /// Sessions that are furthest behind, in this order.
    FurthestBehind {
        /// Part of the list. The broker chooses the key.
        page: PageQuery,
        /// Channel for the reply.
        reply: oneshot::Sender<Page<Client>>,
    },
    /// Store messages that are admitted.
    Append(append::Append),
    /// Remove a session, unless another user has taken its client id meanwhile.
    EndSession {
        /// Client Identifier.
        client_id: String,
        /// The owner of the session.
        subject: String,
        /// Channel for the reply: whether it was removed.
        reply: oneshot::Sender<bool>,
    },
    /// Disconnect a client.
    Disconnect {
        /// Client Identifier.
        client_id: String,
        /// Also remove the session.
        forget: bool,
        /// Channel for the reply when it is done; `false` if there is no such session.
        reply: oneshot::Sender<bool>,
    },
    /// Add a subscription to a session, or remove one.
    ChangeSubscription(Box<SubscriptionRequest>),
    /// Subscriptions in the order of client id and filter, as the session groups know them.
    Subscriptions {
        /// Selects the subscriptions.
        search: SubscriptionSearch,
        /// Part of the list. The broker chooses the key.
        page: PageQuery,
        /// Channel for the reply; `None` if the search names a client without a session.
        reply: oneshot::Sender<Option<RecordedSubscriptions>>,
    },
    /// The present state of this node or of single sessions.
    Status(StatusQuery),
    /// A question between the admin threads of the nodes.
    Nodes(NodesQuery),
    /// Number of the subscribers on this node.
    Subscribers {
        /// Topic Names.
        topics: Vec<String>,
        /// Channel for the reply: a number for each topic.
        reply: oneshot::Sender<Vec<u64>>,
    },
    /// Shared subscriptions in the order of their names.
    SharedSubscriptions {
        /// Part of the list. The key is the name, with `$share/`.
        page: PageQuery,
        /// Channel for the reply.
        reply: oneshot::Sender<Page<SharedSubscription>>,
    },
    /// Let a shared subscription continue elsewhere.
    ResetShare {
        /// `$share/name/filter`.
        share: String,
        /// The next offsets. Empty: with new messages.
        next: Vec<Position>,
        /// Channel for the reply.
        reply: oneshot::Sender<ResetOutcome>,
    },
    /// Make a dead letter of a message that has failed in a shared subscription.
    GiveUpShared {
        /// `$share/name/filter`.
        share: String,
        /// Partition of the message.
        partition: u32,
        /// Its offset.
        offset: u64,
        /// Channel for the reply, which follows the commit.
        reply: oneshot::Sender<()>,
    },
    /// Retained messages in the order of their topics.
    Retained {
        /// Only topics that this filter matches.
        filter: Option<String>,
        /// Part of the list. The broker chooses the key.
        page: PageQuery,
        /// Channel for the reply.
        reply: oneshot::Sender<Page<Retained>>,
    },
    /// One row of access control.
    AccessRow {
        /// Kind of the row.
        kind: AccessKind,
        /// Name of the row.
        name: String,
        /// Channel for the reply; `None` if there is no such row.
        reply: oneshot::Sender<Option<AccessDocument>>,
    },
    /// Rows of access control in byte order of their names.
    AccessRows {
        /// Kind of the rows.
        kind: AccessKind,
        /// Only names with this prefix; empty for all.
        prefix: String,
        /// Part of the list. The key is the name.
        page: PageQuery,
        /// Channel for the reply.
        reply: oneshot::Sender<Page<AccessDocument>>,
    },
    /// Changes of access control, the newest first.
    Audit {
        /// Part of the list. The broker chooses the key.
        page: PageQuery,
        /// Channel for the reply.
        reply: oneshot::Sender<Page<AuditEntry>>,
    },
    /// Client ids of publishers.
    Publishers {
        /// Their hashes, as records have them.
        hashes: BTreeSet<u64>,
        /// Channel for the reply: hash and client id of those whose session exists.
        reply: oneshot::Sender<HashMap<u64, String>>,
    },
    /// Show messages to a reader as they come.
    Watch(Watch),
    /// Hash of a client id, as records have it.
    PublisherHash {
        /// Client Identifier.
        client_id: String,
        /// Channel for the reply.
        reply: oneshot::Sender<u64>,
    },
    /// The users and rules in force.
    Policy {
        /// Channel for the reply; `None`: there are none.
        reply: oneshot::Sender<Option<Arc<Policy>>>,
    },
    /// The rate limits in force on this node.
    Limits {
        /// Channel for the reply.
        reply: oneshot::Sender<Arc<Limits>>,
    },
    /// Change access control.
    ChangeAccess {
        /// The changes. Those of credentials belong to one session group, and go without others.
        op: AccessOp,
        /// Whether the reply comes when the changes are in force on all nodes, or as soon as they are committed.
        confirm: bool,
        /// Channel for the reply.
        reply: ChangeReply,
    },
    /// Wait until rows of access control are in force on all nodes as they are now, also if they do not exist. Nothing is changed.
    ConfirmAccess {
        /// The rows.
        scope: AccessScope,
        /// Channel for the reply: the nodes that have not confirmed it, for each group of the rows.
        reply: oneshot::Sender<Result<Vec<oneshot::Receiver<ChangeResult>>, AccessError>>,
    },
    /// Clients that this node has refused, the last one first.
    Refusals {
        /// Forget them after the reply.
        forget: bool,
        /// Channel for the reply.
        reply: oneshot::Sender<Vec<Refusal>>,
    },
}

/// The rows of access control that a request is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccessScope {
    /// All rows except credentials.
    Meta,
    /// The credentials with these row names.
    Credentials(Vec<String>),
    /// All rows.
    All,
}

/// A message of an operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublishedMessage {
    /// Topic Name.
    pub topic: String,
    /// Payload.
    pub payload: Vec<u8>,
    /// QoS, from 0 to 2.
    pub qos: u8,
    /// Whether it is retained.
    pub retain: bool,
    /// Message Expiry Interval in seconds.
    pub expiry: Option<u32>,
    /// Properties to forward, as on the wire.
    pub properties: Vec<u8>,
    /// Whether it only deletes a retained message, and reaches no subscriber.
    pub is_silent: bool,
}

impl PublishedMessage {
    /// The record for the log. The hub sets its slot.
    pub fn record(&self, publisher: u64) -> Record<'_> {
        Record {
            order: Default::default(),
            qos: Qos::from_u8(self.qos).unwrap_or_default(),
            retain: self.retain,
            slot: 0,
            publisher,
            epoch: 0,
            expiry: self.expiry,
            token: None,
            extension: if self.is_silent { Extension::SILENT } else { Extension::default() },
            topic: &self.topic,
            properties: &self.properties,
            payload: &self.payload,
        }
    }
}

/// Result of a reset of a shared subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResetOutcome {
    /// Its dispatchers have committed the new position.
    Sent,
    /// There is no such shared subscription.
    Unknown,
    /// No node dispatches it now.
    NoDispatcher,
}

/// A row of access control.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessDocument {
    /// Name of the row.
    pub name: String,
    /// Version of the row.
    pub version: u64,
    /// Version with which the row began.
    pub created: u64,
    /// Time of its last change.
    pub changed: Time,
    /// The JSON document.
    pub document: Box<str>,
}

/// A change of access control.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditEntry {
    /// Time of the change.
    pub time: Time,
    /// Who asked for it.
    pub author: Author,
    /// The changed rows, without their documents.
    pub changes: Vec<AuditedChange>,
    /// Actions that changed no row.
    pub actions: Vec<AuditedAction>,
}

impl From<&AuditRecord> for AuditEntry {
    fn from(record: &AuditRecord) -> Self {
        let AuditRecord { stamp, author, changes, actions } = record.clone();
        Self { time: Time(stamp), author: author.unwrap_or_default(), changes, actions }
    }
}

/// Reason why access control was not changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccessError {
    /// The asked node does not serve, so it cannot propose the change.
    NotServing,
    /// The password file has this user, and only the file can change it.
    InFile,
    /// There were too many changes in this second.
    TooMany,
    /// The cluster has refused it.
    Refused(AccessOutcome),
}

/// Result of a change of access control.
pub type ChangeResult = Result<AccessAnswer, AccessError>;

/// Reply to a change of access control.
pub type ChangeReply = oneshot::Sender<ChangeResult>;
