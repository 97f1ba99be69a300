//! Lanes of a link. Frames of different lanes do not wait for each other.
//!
//! The lanes with data have one priority, so they share a thin link in turns. All others are sent before them.
//! [`SPECS`] has the sizes. An empty queue accepts a frame of any size.
//!
//! | lane | when its queue is full |
//! | --- | --- |
//! | control, meta | the frame is dropped; Raft and queries send again |
//! | session, append | the same. The budget of the log keeps these queues from filling |
//! | rpc, publish | the frame is refused, and the caller keeps it |
//! | feed | the frame is refused, and the reader falls back to its cursor |
//! | QoS 0 | the frame is dropped and counted |
//! | bulk | the frame is dropped, and its receiver asks again |

use holdfast_log::GroupId;

/// Kind of a frame, which selects its queue and stream. Frames of one lane (and group) arrive in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Lane {
    /// Votes, heartbeats and the responses to appends. Sent before all other lanes.
    Control,
    /// Appended entries of this partition.
    Append(GroupId),
    /// Requests between nodes, and proposals to session groups.
    Rpc,
    /// Committed records for nodes without a replica.
    Feed,
    /// QoS 0 messages.
    Qos0,
    /// Snapshots and copied history. Uses a connection of its own.
    Bulk,
    /// Entries, proposals and queries of the meta group. Leases depend on them.
    Meta,
    /// Appended entries of session groups.
    Session,
    /// Proposals to partitions, and messages for the members of shared subscriptions.
    Publish,
}

/// Number of queues per peer. Each has its own stream.
pub const QUEUES: usize = 10;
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
            Self::Meta => 7,
            Self::Session => 8,
            Self::Publish => 9,
        }
    }

    /// Priority of the lane's stream. The highest is sent first, and equal ones in turns.
    pub fn priority(self) -> i32 {
        SPECS[self.queue_index()].priority
    }

    /// Size of the lane's queue in bytes.
    pub fn queue_bytes_max(self) -> usize {
        SPECS[self.queue_index()].queue_bytes_max
    }
}

/// Name of each queue in metrics.
pub const QUEUE_NAMES: [&str; QUEUES] =
    ["control", "append", "append", "rpc", "feed", "live", "bulk", "meta", "session", "publish"];

/// How the frames of one queue are sent.
pub(super) struct QueueSpec {
    pub priority: i32,
    pub queue_bytes_max: usize,
    /// The first byte of its stream: an index of [`UNREAD_BYTES_MAX`]. Several streams may have the same class.
    pub class: u8,
}

const MIB: usize = 1 << 20;
const DATA_PRIORITY: i32 = 3;
/// Room for the budget of the log, and for the largest entry beyond it.
const APPEND_BYTES_MAX: usize = 32 * MIB;

/// The queues, by index.
pub(super) const SPECS: [QueueSpec; QUEUES] = [
    QueueSpec { priority: 7, queue_bytes_max: MIB, class: 0 },
    QueueSpec { priority: DATA_PRIORITY, queue_bytes_max: APPEND_BYTES_MAX, class: 1 },
    QueueSpec { priority: DATA_PRIORITY, queue_bytes_max: APPEND_BYTES_MAX, class: 2 },
    QueueSpec { priority: 5, queue_bytes_max: 16 * MIB, class: 3 },
    QueueSpec { priority: DATA_PRIORITY, queue_bytes_max: 16 * MIB, class: 4 },
    QueueSpec { priority: DATA_PRIORITY, queue_bytes_max: 16 * MIB, class: 5 },
    QueueSpec { priority: 0, queue_bytes_max: 32 * MIB, class: 6 },
    QueueSpec { priority: 6, queue_bytes_max: APPEND_BYTES_MAX, class: 0 },
    QueueSpec { priority: 5, queue_bytes_max: APPEND_BYTES_MAX, class: 1 },
    QueueSpec { priority: DATA_PRIORITY, queue_bytes_max: 16 * MIB, class: 3 },
];

/// Size of the inbox, in bytes, from which a stream of each class is not read, so that QUIC stops its sender. The more urgent a
/// class, the higher its limit. Version 2 of the link has these seven classes, and closes a connection with any other.
pub(super) const UNREAD_BYTES_MAX: [usize; 7] =
    [64 * MIB, 48 * MIB, 48 * MIB, 40 * MIB, 32 * MIB, 24 * MIB, 16 * MIB];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leases_and_sessions_are_sent_before_data_and_data_in_turns() {
        let data = [Lane::Append(GroupId::new(0)), Lane::Append(GroupId::new(1)), Lane::Feed, Lane::Qos0];
        assert_eq!(data.map(Lane::priority), [Lane::Publish.priority(); 4]);
        let falling = [Lane::Control, Lane::Meta, Lane::Session, Lane::Publish].map(Lane::priority);
        assert!(falling.is_sorted_by(|first, second| first > second));
        assert_eq!(Lane::Rpc.priority(), Lane::Session.priority());
    }

    #[test]
    fn each_stream_has_a_class_that_released_nodes_read_on_its_connection() {
        for (index, spec) in SPECS.iter().enumerate() {
            assert!(spec.class < 7);
            assert_eq!(spec.class == 6, index == BULK);
        }
    }
}
