//! What a worker has on its way to the log of one partition.

use std::collections::VecDeque;

use holdfast_node_base::message::{PackedRecords, PathMasks};
use holdfast_node_base::metrics::Dropped;
use holdfast_node_channel::ConnectionKey;

/// The party that waits until a record is settled.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Waiter {
    /// The client that has published it.
    Client {
        key: ConnectionKey,
        /// Its number in the session's order of acknowledgements.
        number: u64,
        /// Whether the record is kept, to be delivered even if the log refuses it.
        is_retained_qos0: bool,
    },
    /// Nobody. A refused record is counted for this reason.
    Nobody(Dropped),
}

/// A record that is not settled.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnsettledRecord {
    pub(crate) waiter: Waiter,
    pub(crate) bytes: u32,
}

/// Records of this turn for one partition, and earlier ones that are not settled.
#[derive(Debug, Default)]
pub(crate) struct PartitionBatch {
    pub(crate) entries: Vec<PackedRecords>,
    /// The paths that they depend on.
    pub(crate) paths: PathMasks,
    /// Number of refusals that the hub has reported.
    pub(crate) refusals: u64,
    /// That number when the first record of `entries` was added. The hub refuses them if it has risen since.
    pub(crate) refusals_at_first: u64,
    /// Whether records from before a refusal are not settled. No record is added then: the hub would refuse it too, and
    /// under steady load the refusals would never end.
    pub(crate) is_refusing: bool,
    /// Connections whose deferred publishes wait for the end of `is_refusing`.
    pub(crate) waiting: Vec<ConnectionKey>,
    /// Bytes of the first entry of the last turn. The next one gets that much memory, so it is seldom moved.
    pub(crate) last_bytes: usize,
    /// One for each record that is not settled, in order.
    pub(crate) unsettled: VecDeque<UnsettledRecord>,
}
