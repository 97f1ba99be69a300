//! Lanes of a link. Frames of different lanes do not wait for each other.
//!
//! | queue | lane | bytes in the queue | bytes in the peer's inbox | when full |
//! | --- | --- | --- | --- | --- |
//! | 0 | control | 1 MiB | 64 MiB | dropped, Raft sends again |
//! | 1, 2 | append, by group | 16 MiB each | 48 MiB | dropped, Raft sends again |
//! | 3 | rpc | 16 MiB | 40 MiB | refused, the caller keeps the frame |
//! | 4 | feed | 16 MiB | 32 MiB | refused, the reader falls back to its cursor |
//! | 5 | QoS 0 | 16 MiB | 24 MiB | dropped and counted |
//! | 6 | bulk | 32 MiB | 16 MiB | refused, the sender waits |
//!
//! An empty queue accepts a frame of any size. The fourth column is the total of all lanes: from this size on, the peer
//! does not read the lane, and QUIC flow control stops the sender.

use holdfast_log::GroupId;

/// Kind of a frame, which selects its queue and stream. Frames of one lane (and group) arrive in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Lane {
    /// Votes and heartbeats. Sent before all other lanes.
    Control,
    /// Appended entries of this group and the responses.
    Append(GroupId),
    /// Proposals to leaders and requests between nodes.
    Rpc,
    /// Committed records for nodes without a replica.
    Feed,
    /// QoS 0 messages.
    Qos0,
    /// Snapshots and copied history. Uses a connection of its own.
    Bulk,
}

/// Number of queues per peer. Each has its own stream.
pub const QUEUES: usize = 7;
/// Number of append queues. A lost packet delays only the groups of one of them.
const APPENDS: u32 = 2;
pub(super) const BULK: usize = 6;

impl Lane {
    /// Index of the lane's queue and stream.
    pub fn queue_index(self) -> usize {
        match self {
            Self::Control => 0,
            Self::Append(group) => 1 + (group.get() % APPENDS) as usize,
            Self::Rpc => 3,
            Self::Feed => 4,
            Self::Qos0 => 5,
            Self::Bulk => BULK,
        }
    }
}

/// Name of each queue in metrics.
pub const QUEUE_NAMES: [&str; QUEUES] = ["control", "append", "append", "rpc", "feed", "live", "bulk"];

const MIB: usize = 1 << 20;

/// Maximum size of each queue in bytes. A LAN carries it in well under a second, so frames are not outdated when
/// they arrive.
pub(super) const QUEUE_BYTES_MAX: [usize; QUEUES] =
    [MIB, 16 * MIB, 16 * MIB, 16 * MIB, 16 * MIB, 16 * MIB, 32 * MIB];

/// Size of the inbox, in bytes, from which a queue's stream is not read. The more urgent a lane, the higher its
/// limit.
pub(super) const UNREAD_BYTES_MAX: [usize; QUEUES] =
    [64 * MIB, 48 * MIB, 48 * MIB, 40 * MIB, 32 * MIB, 24 * MIB, 16 * MIB];

/// Priority of each stream. QUIC always sends the highest first.
pub(super) const PRIORITIES: [i32; QUEUES] = [7, 5, 5, 4, 3, 1, 0];
