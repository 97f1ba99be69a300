//! Why a node must stop after a rollback, and what its operator can do.

use holdfast_log::GroupId;

const OLD_COPY_ADVICE: &str = "Replace it with the current directory, or run `holdfast set-aside`, start this node \
    again, and run `holdfast remove` for its old node id. If most nodes were restored from snapshots, stop all and run `holdfast \
    recover`";
const CONFLICT_ADVICE: &str = "The directory keeps its data, which may include acknowledged messages that the \
    cluster lacks. To read them, run `holdfast recover` on a copy and start the copy as a single node. To rejoin, \
    run `holdfast set-aside`, start this node again, and run `holdfast remove` for its old node id";

/// Evidence that a node has run from an old copy of its data directory. This node must not take part any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RollbackError {
    /// A peer has seen a later state of this directory.
    #[error("it is an old copy: node {witness} has seen a later state of it. {OLD_COPY_ADVICE}")]
    OldCopy {
        /// The peer.
        witness: u64,
    },
    /// A leader has an acknowledgement of entries that this directory lacks.
    #[error("it is an old copy: it lacks entries of group {} that this node has acknowledged. {OLD_COPY_ADVICE}", .group.get())]
    ForgottenEntries {
        /// The group.
        group: GroupId,
    },
    /// This node has seen a later state of a peer, with which a majority has continued.
    #[error(
        "it conflicts with the cluster, which has continued from an old copy of node {node} while this node was away. {CONFLICT_ADVICE}"
    )]
    ClusterContinued {
        /// The peer.
        node: u64,
    },
    /// A leader lacks entries that are committed here.
    #[error(
        "its committed entries of group {} conflict with those of the leader, so some node has run from an old copy. {CONFLICT_ADVICE}", .group.get()
    )]
    Diverged {
        /// The group.
        group: GroupId,
    },
}
