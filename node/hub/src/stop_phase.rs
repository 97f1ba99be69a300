//! Progress of the stop of a node. It gives up its leaders first, so that no client waits for an election.

use std::time::Duration;

/// Time that a stopping node waits for others to take over the groups that it leads.
pub(crate) const HAND_OVER_MAX: Duration = Duration::from_secs(2);

/// Progress of the stop of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StopPhase {
    /// The node is not stopping.
    #[default]
    Running,
    /// It is about to stop: it leads nothing if others can, and still serves its clients. Only the end of the process ends this.
    HandingOver,
    /// The hub ends.
    Stopping,
}

impl StopPhase {
    /// Whether the node should lead nothing.
    pub(crate) fn is_leaving(self) -> bool {
        self != Self::Running
    }
}
