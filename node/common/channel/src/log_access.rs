//! What the hub gives to the threads that read the log.

use std::sync::Arc;

use holdfast_log::Reader;

use crate::shared_state::SharedState;
use crate::{Mailbox, Request};

/// The ways to the log of a partition, on this node or another one.
#[derive(Clone)]
pub struct LogAccess {
    /// Reads the replicas of this node.
    pub reader: Reader,
    /// Mailbox of the hub, which passes fetches on.
    pub hub: Arc<Mailbox<Request>>,
    /// Knows which partitions are local.
    pub shared: Arc<SharedState>,
}
