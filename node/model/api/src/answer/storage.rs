//! What a node stores, and which limit it has reached.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::format::size;

/// The parts of a node's `stored_bytes`, and their limits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeStorage {
    /// Bytes of the messages in its partitions: history and backlogs.
    pub message_bytes: u64,
    /// Bytes of its state, such as sessions, retained messages and indexes.
    pub state_bytes: u64,
    /// Bytes of other files, such as the write-ahead log and deleted messages whose space is not free yet.
    pub other_bytes: u64,
    /// The setting `storage.bytes_max`, or `null` if there is no such limit.
    #[schema(required)]
    pub bytes_max: Option<u64>,
    /// The value of `storage.reserve_bytes` that is in force.
    pub reserve_bytes: u64,
    /// The limit because of which the node stores no new messages, or `null`.
    #[schema(required)]
    pub limit_reached: Option<StorageLimit>,
}

/// A setting that limits what a node stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum StorageLimit {
    /// The data directory has reached `storage.bytes_max`.
    BytesMax,
    /// The free space of the file system has fallen to `storage.reserve_bytes`.
    ReserveBytes,
}

impl NodeStorage {
    /// The limit that is reached, as a predicate: `has reached storage.bytes_max (256 MiB)`.
    pub fn limit(&self) -> Option<String> {
        Some(match self.limit_reached? {
            StorageLimit::BytesMax => format!("has reached storage.bytes_max ({})", size(self.bytes_max?)),
            StorageLimit::ReserveBytes => {
                format!("has filled its disk up to storage.reserve_bytes ({})", size(self.reserve_bytes))
            }
        })
    }

    /// The same with the node as its subject.
    pub fn cause(&self, node: impl std::fmt::Display) -> Option<String> {
        Some(format!("node {node} {}", self.limit()?))
    }

    /// The parts in words.
    pub fn contents(&self) -> String {
        let [messages, state, other] = [self.message_bytes, self.state_bytes, self.other_bytes].map(size);
        format!("{messages} of messages, {state} of state and {other} of other files")
    }
}
