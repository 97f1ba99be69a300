//! The one request that stores messages which belong to no connection.

use holdfast_node_ingress::AdmittedEntry;

use super::publish_outcome::PublishReply;

/// Stores all records of an entry, or none.
#[derive(Debug)]
pub struct Append {
    /// The records.
    pub entry: AdmittedEntry,
    /// Who has made them.
    pub writer: Writer,
    /// Channel for the reply.
    pub reply: PublishReply,
}

/// Decides what the records may use when the disks or the memory are full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writer {
    /// The admin API. It is refused as a client is.
    Api,
    /// The same with a delayed message, which takes memory until it is due.
    Delayed,
    /// An integration or a shared subscription with a dead letter or a reply. It releases a message when they are stored, so it
    /// may use the reserve and the headroom.
    Reader,
    /// An operator who retries dead letters. That frees nothing, so it gets only the reserve.
    Operator,
    /// A republish integration, which gets only the headroom.
    Republish,
}
