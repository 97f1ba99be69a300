//! Interface between a backup and the broker.

use std::sync::Weak;
use std::sync::mpsc::{Receiver, SyncSender};

use holdfast_log::GroupId;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use utoipa::ToSchema;

/// A part of a backup. Sessions are copied first, so that no session is ahead of the messages. The meta group is copied
/// last, so that it includes every node start that the other parts refer to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackupPart {
    /// The session groups.
    Sessions,
    /// The partitions.
    Partitions,
    /// The meta group.
    Meta,
}

/// The groups that a backup asks one node for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupRequest {
    /// Their kind.
    pub part: BackupPart,
    /// Their numbers among the groups of this kind, from 0. `None`: all of them.
    pub ids: Option<Vec<u32>>,
}

/// A query of a backup, which reads the store on a thread of its own.
#[derive(Debug)]
pub enum BackupQuery {
    /// Reply when this node has everything that any node has acknowledged before.
    CatchUp {
        /// The groups that count.
        groups: Vec<GroupId>,
        /// Channel for the reply; `false` if a group cannot be read. Dropped while this node does not serve.
        reply: oneshot::Sender<bool>,
    },
    /// Write nothing for a moment, in which the backup takes a view of the store.
    StandStill {
        /// Exists as long as the backup reads. Logs are not cut meanwhile.
        reader: Weak<()>,
        /// Gets a message when the moment begins.
        begun: SyncSender<()>,
        /// Ends the moment.
        end: Receiver<()>,
    },
}

/// Function that writes a part of a backup in pieces, as long as its argument returns true. Returns the reason if it
/// cannot.
pub type BackupReader =
    Box<dyn Fn(&BackupRequest, &mut dyn FnMut(Vec<u8>) -> bool) -> Result<(), String> + Send + Sync>;
