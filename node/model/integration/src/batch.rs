//! The input of a target: messages as borrowed from the log, in batches.

use holdfast_codec::Qos;

use crate::failure::Failure;

/// Position of a message in the log. It is the same in each repetition of the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct MessageId {
    /// Number of its partition.
    pub partition: u16,
    /// Its offset in that partition.
    pub offset: u64,
}

impl MessageId {
    /// The `id` that receivers see: `cluster-partition-offset`.
    pub fn text(self, cluster: &str) -> String {
        format!("{cluster}-{}-{}", self.partition, self.offset)
    }
}

/// A message for a target. It borrows from the entry of the log.
#[derive(Clone, Copy, Debug)]
pub struct Message<'a> {
    /// Its position in the log.
    pub id: MessageId,
    /// Time at which the log took it. Unit: ms since 1970.
    pub timestamp: u64,
    /// Topic Name.
    pub topic: &'a str,
    /// Payload.
    pub payload: &'a [u8],
    /// Properties to forward, as on the wire.
    pub properties: &'a [u8],
    /// QoS it was published with.
    pub qos: Qos,
    /// RETAIN flag it was published with.
    pub retain: bool,
    /// Client Identifier of the publisher, if the log has it.
    pub client_id: Option<&'a str>,
    /// User name of the publisher, if the log has it.
    pub user: Option<&'a str>,
    /// Common Name of the publisher's certificate, if the log has it.
    pub common_name: Option<&'a str>,
}

/// Messages that succeed or fail together.
#[derive(Clone, Copy)]
pub struct Batch<'a> {
    /// The messages, in the order in which they must arrive.
    pub messages: &'a [Message<'a>],
    /// Whether this runner may still send. The target asks before each request, after it has connected.
    pub may_send: MaySend<'a>,
}

/// Facts about the runner that a target needs.
#[derive(Clone, Debug)]
pub struct TargetContext {
    /// Name of the integration.
    pub integration: String,
    /// Id of the cluster: the first part of each message id.
    pub cluster: String,
    /// Id of this node.
    pub node: u64,
    /// Epoch of the runner.
    pub epoch: u64,
    /// `batch.messages_max`. Above 1 a JSON body is always an array.
    pub messages_max: usize,
    /// Number of partitions of the log.
    pub partitions: u16,
    /// That number before each reshape, oldest first.
    pub former_partitions: Vec<u16>,
}

impl TargetContext {
    /// The number of partitions at the time when this one was open.
    pub(crate) fn partitions_with(&self, partition: u16) -> u16 {
        self.former_partitions.iter().copied().find(|count| partition < *count).unwrap_or(self.partitions)
    }
}

/// Says whether this runner may start a request now.
pub type MaySend<'a> = &'a (dyn Fn() -> bool + Sync);

/// Fails if this runner must not start a request.
pub fn check_may_send(may_send: MaySend<'_>) -> Result<(), Failure> {
    if may_send() { Ok(()) } else { Err(Failure::unavailable("this node no longer runs the integration")) }
}
