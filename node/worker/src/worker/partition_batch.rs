//! What a worker has on its way to the log of one partition.

use std::collections::VecDeque;

use holdfast_node_base::message::PackedRecords;
use holdfast_node_base::message::PathMasks;
use holdfast_node_base::metrics::Dropped;
use holdfast_node_channel::ConnectionKey;

/// The party that waits until a record is settled.
#[derive(Clone, Copy, Debug)]
pub(super) enum Waiter {
    /// The client that has published it.
    Client {
        key: ConnectionKey,
        /// Its number in the session's order of acknowledgements.
        number: u64,
    },
    /// Nobody. A refused record is counted for this reason.
    Nobody(Dropped),
}

/// A record that is not settled.
#[derive(Clone, Copy, Debug)]
pub(super) struct UnsettledRecord {
    pub(super) waiter: Waiter,
    pub(super) bytes: u32,
}

/// Records of this turn for one partition, and earlier ones that are not settled.
#[derive(Debug, Default)]
pub(super) struct PartitionBatch {
    pub(super) entries: Vec<PackedRecords>,
    /// The paths that they depend on.
    pub(super) paths: PathMasks,
    /// Number of refusals that the hub has reported.
    pub(super) refusals: u64,
    /// That number when the first record of `entries` was added. The hub refuses them if it has risen since.
    pub(super) refusals_at_first: u64,
    /// Whether records from before a refusal are not settled. No record is added then: the hub would refuse it too, and
    /// under steady load the refusals would never end.
    pub(super) is_refusing: bool,
    /// Connections whose deferred publishes wait for the end of `is_refusing`.
    pub(super) waiting: Vec<ConnectionKey>,
    /// Bytes of the first entry of the last turn. The next one gets that much memory, so it is seldom moved.
    pub(super) last_bytes: usize,
    /// One for each record that is not settled, in order.
    pub(super) unsettled: VecDeque<UnsettledRecord>,
}
