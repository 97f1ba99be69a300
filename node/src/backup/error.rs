//! The ways in which a backup or a restore fails.

use std::io;
use std::path::PathBuf;

use holdfast_log::CopyError;
use holdfast_node_cli::client::CallError;

use crate::recover::RecoverError;

/// Reason why a backup is not made, or cannot be used. The command prints it and ends.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The directory is in use.
    #[error("{0} is not empty; name a new directory, or before a restore run `holdfast set-aside`")]
    NotEmpty(PathBuf),
    /// The node refuses the backup, or does not answer.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The connection has ended too early, or the node sends something else.
    #[error("the copy is not complete")]
    Stream(#[from] io::Error),
    /// The address leads to several nodes.
    #[error("two different nodes responded; name the address of one node in --http")]
    TwoNodes,
    /// An archive or a directory cannot be written or read. The text says which, and what was tried.
    #[error("{what}")]
    Location {
        /// The action that has failed.
        what: String,
        /// Its cause.
        source: io::Error,
    },
    /// The directory cannot be written.
    #[error("cannot write the copy")]
    Write(#[from] CopyError),
    /// The nodes belong to different clusters.
    #[error("the named nodes belong to different clusters")]
    TwoClusters,
    /// The parts of the copy do not fit together.
    #[error("the cluster was reshaped during the backup; delete the copy, and try again")]
    Reshaped,
    /// A group is on other nodes.
    #[error("no named node has {group}, which is on the nodes {nodes:?}; name one of them in --other-http")]
    Elsewhere {
        /// Name of the group.
        group: String,
        /// The nodes that have it.
        nodes: Vec<u64>,
    },
    /// The copy cannot be used.
    #[error("the copy cannot be used")]
    Recover(#[from] RecoverError),
    /// A group is missing.
    #[error("the copy is not complete:\n{0}")]
    Incomplete(String),
    /// Retention has gone on while the command was suspended or cut off.
    #[error(
        "the backup was interrupted, and retention has deleted messages that the copied sessions may need; delete the copy, and try again"
    )]
    HoldLapsed,
}

impl BackupError {
    /// Makes the error for an action such as `write to` on a location.
    pub(super) fn of(action: &str, location: impl std::fmt::Display) -> impl Fn(io::Error) -> Self {
        let what = format!("cannot {action} {location}");
        move |source| Self::Location { what: what.clone(), source }
    }
}
