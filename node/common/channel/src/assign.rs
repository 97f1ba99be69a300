//! A message that a dispatcher has assigned, as the worker of its member keeps it.

use std::sync::Arc;

use holdfast_log::{Entry, GroupId};
use holdfast_node_base::routing::Partition;

use crate::ConnectionKey;

/// A message of a shared subscription for one member, in its worker.
#[derive(Debug)]
pub struct Assign {
    /// The member's connection.
    pub connection: ConnectionKey,
    /// `$share/name/filter`.
    pub share: Arc<str>,
    /// Its session group.
    pub group: GroupId,
    /// Term of the dispatcher.
    pub term: u64,
    /// Subscription options byte of the member.
    pub options: u32,
    /// Subscription Identifier, 0: none.
    pub id: u32,
    /// The message.
    pub body: AssignedMessage,
    /// Whether the member has to keep the order of the assignments across partitions and QoS.
    pub is_keyed: bool,
    /// Time for which the member is to hold no message of another shard beside this one, ms.
    pub alone_ms: u32,
}

/// Location of an assigned message.
#[derive(Debug)]
pub enum AssignedMessage {
    /// In the log.
    Log {
        /// Partition.
        partition: Partition,
        /// Offset.
        offset: u64,
        /// Entry that contains it; `None` until it is read.
        entry: Option<Arc<Entry>>,
        /// Whether the log reader was asked for the entry.
        reading: bool,
    },
    /// A QoS 0 message that is not in the log.
    Qos0 {
        /// The record.
        record: Vec<u8>,
        /// Group time of its arrival, ms.
        stamp: u64,
    },
}
