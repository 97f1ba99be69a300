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

/// What becomes of the next records of a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Admission {
    /// They are stored.
    #[default]
    Store,
    /// The hub refuses them. That lasts while any record is unsettled, even if the disk has got room: clients send the refused
    /// messages again, and later ones must not be stored before them.
    Refuse,
    /// They wait until all records are settled, because a refusal has come. Under steady load the refusals would never end otherwise.
    Wait,
}

/// Records of this turn for one partition, and earlier ones that are not settled.
#[derive(Debug, Default)]
pub(crate) struct PartitionBatch {
    /// Records of this turn whose client has published just before.
    pub(super) quick_records: u32,
    pub(crate) entries: Vec<PackedRecords>,
    /// The paths that they depend on.
    pub(crate) paths: PathMasks,
    /// It also holds for `entries`: they are refused unless it is [`Admission::Store`].
    pub(crate) admission: Admission,
    /// Connections whose deferred publishes wait for the end of [`Admission::Wait`].
    pub(crate) waiting: Vec<ConnectionKey>,
    /// Bytes of the first entry of the last turn. The next one gets that much memory, so it is seldom moved.
    pub(crate) last_bytes: usize,
    /// One for each record that is not settled, in order.
    pub(crate) unsettled: VecDeque<UnsettledRecord>,
}

impl PartitionBatch {
    /// Decides what becomes of the next record. `is_full` says whether the partition lacks room now.
    #[inline]
    pub(crate) fn admit(&mut self, is_full: impl Fn() -> bool) -> Admission {
        self.admission = match self.admission {
            Admission::Store if self.entries.is_empty() && is_full() => Admission::Refuse,
            Admission::Refuse if self.unsettled.is_empty() && !is_full() => Admission::Store,
            unchanged => unchanged,
        };
        self.admission
    }
}
