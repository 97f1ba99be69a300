//! The result of a publish that no client has sent.

use tokio::sync::oneshot;

/// Result of a publish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PublishOutcome {
    /// It is on the disks of a majority.
    Stored,
    /// The disk of a node is full.
    Full,
    /// The asked node does not serve.
    NotServing,
}

/// Reply to a publish.
pub type PublishReply = oneshot::Sender<PublishOutcome>;
