//! What a worker has on its way to the log of one partition.

use std::collections::VecDeque;

use holdfast_node_base::message::PathMasks;
use holdfast_node_base::message::{Extension, Order, PackedRecords, Record};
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
        /// Whether the record is in [`PartitionBatch::retained_qos0`].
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
    /// Those of them that are QoS 0 messages with RETAIN, encoded. They are routed if the log refuses them.
    pub(crate) retained_qos0: VecDeque<Vec<u8>>,
}

impl PartitionBatch {
    /// The waiter for the next record of a client. Keeps the record if it has to be delivered even after a refusal.
    #[inline]
    pub(crate) fn add_waiter(&mut self, key: ConnectionKey, number: u64, record: &Record<'_>) -> Waiter {
        let is_retained_qos0 = record.is_retained_qos0() && !record.is_copy();
        if is_retained_qos0 {
            let mut bytes = Vec::new();
            Record { order: Order::default(), extension: Extension::default(), ..*record }.encode(&mut bytes);
            self.retained_qos0.push_back(bytes);
        }
        Waiter::Client { key, number, is_retained_qos0 }
    }
}
