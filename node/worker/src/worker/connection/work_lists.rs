//! The connections that have something to do at the end of a turn, or at a later time.

use std::collections::VecDeque;

use holdfast_node_channel::ConnectionKey;

/// The lists of one worker. A listed connection may have ended since.
#[derive(Debug, Default)]
pub(super) struct WorkLists {
    /// Connections with something to write.
    pub(super) with_output: Vec<u32>,
    /// Connections whose session may read on in the log.
    pub(super) catching_up: VecDeque<u32>,
    /// Durable sessions with something to commit.
    pub(super) changed_windows: Vec<ConnectionKey>,
    /// Those of them whose commit leaves with this turn.
    pub(super) urgent_windows: Vec<ConnectionKey>,
    /// Connections to close, because an answer was larger than their client accepts.
    pub(super) unanswerable: Vec<ConnectionKey>,
    /// Connections whose reads may go on.
    pub(super) resumed_readers: Vec<ConnectionKey>,
    /// Connections that wait for a rate limit, with the time at which they are looked at again.
    pub(super) limited: Vec<(u64, ConnectionKey)>,
}
