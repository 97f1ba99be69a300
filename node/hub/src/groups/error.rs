//! Errors that end the process: of the disk, or of a log that this version must not continue.

use holdfast_cluster::rollback::RollbackError;
use holdfast_cluster::shape::ClusterShape;
use holdfast_log::{Fault, GroupId, LogError, Refusal, StoreError};

use super::state_machines::StateMachineError;

/// An error after which the hub cannot continue. The caller ends the process.
#[derive(Debug, thiserror::Error)]
pub enum HubError {
    /// This node would put topics into other partitions than its cluster does.
    #[error(
        "the cluster has version {version} of the slot table, {partitions} partitions and the routing rules {rules:?}; \
         the file IDENTITY of this node says otherwise: restore it"
    )]
    OtherRouting {
        /// Version of the cluster's slot table.
        version: u64,
        /// Its number of partitions.
        partitions: u32,
        /// Its routing rules.
        rules: Vec<String>,
    },
    /// The cluster has another shape now. This is no failure: the caller writes it to the identity file, and opens the hub again.
    #[error("the cluster has been reshaped; start this node again")]
    Reshaped(Box<ClusterShape>),
    /// The log engine failed. After a failed write or sync the content of the disk is unknown.
    #[error("the log engine failed")]
    Log(#[from] LogError),
    /// A proposal was refused permanently.
    #[error("a proposal was refused: {0}")]
    Refused(Refusal),
    /// A committed entry cannot be applied.
    #[error(transparent)]
    Machine(#[from] StateMachineError),
    /// The state store failed.
    #[error("the state store failed")]
    Store(#[from] StoreError),
    /// The thread that flushes derived state cannot be started.
    #[error("cannot start a thread to flush on")]
    Thread(#[source] std::io::Error),
    /// The number of this node belongs to another data directory.
    #[error(
        "this cluster knows node {node} by another directory ({uuid}); a directory that was lost or copied must not \
         serve under its old number"
    )]
    OtherDirectory {
        /// Number of the node.
        node: u64,
        /// UUID of the directory that has the number.
        uuid: String,
    },
    /// This node was removed from the cluster.
    #[error(
        "node {node} was removed from its cluster; to rejoin as a new node, run `holdfast set-aside` and start it again"
    )]
    Removed {
        /// Number of the node.
        node: u64,
    },
    /// The cluster uses a feature level that this version does not know.
    #[error(
        "the cluster is at feature level {found}, and this version knows levels up to {known}; start this node with a \
         version that knows it"
    )]
    Level {
        /// Feature level of the cluster.
        found: u32,
        /// Highest feature level that this version knows.
        known: u32,
    },
    /// The log belongs to another cluster than the identity file.
    #[error("the data belongs to cluster {found}, the identity file says {wanted}")]
    OtherCluster {
        /// Cluster id in the log.
        found: String,
        /// Cluster id in the identity file.
        wanted: String,
    },
    /// A replica found something in its log that it must not skip.
    #[error("replica of {group} stopped: {fault}")]
    Stopped {
        /// The group.
        group: GroupId,
        /// Description of the fault.
        fault: String,
    },
    /// The data directory of this node, or that of another one, is an old copy.
    #[error(transparent)]
    Rollback(#[from] RollbackError),
}

impl HubError {
    /// The error for a replica that has stopped.
    pub(crate) fn of_replica(group: GroupId, fault: &Fault) -> Self {
        match fault {
            Fault::ForgottenEntries { .. } => RollbackError::ForgottenEntries { group }.into(),
            Fault::Diverged { .. } => RollbackError::Diverged { group }.into(),
            _ => Self::Stopped { group, fault: fault.to_string() },
        }
    }
}
