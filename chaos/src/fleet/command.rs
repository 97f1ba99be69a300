//! What the run and the process of a node say to each other: one line of JSON each.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

/// Each is answered with a [`Status`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Command {
    Status,
    /// The same, with the numbers of the received messages.
    Received,
    /// Sets all counters to zero. Only messages of this round count from now on.
    Begin {
        round: u32,
    },
    Connect(Range<u32>, Kind),
    /// The devices of the node send the messages with these numbers in turn, so many a second.
    Publish {
        pattern: Pattern,
        numbers: Range<u32>,
        rate: u32,
    },
    /// Devices acknowledge after so many milliseconds.
    DelayAcks(u64),
    /// All clients disconnect. Their sessions end at this time, ms since 1970, or a second after they have left.
    Leave(u64),
}

/// Kinds of clients.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Kind {
    /// It has a durable session and subscribes to its own topic; with `is_wide` also to a wildcard filter that all have.
    NewDevice { is_wide: bool },
    /// It expects its session.
    ReturningDevice,
    /// A member of the shared subscription to the messages of all devices.
    Member,
    /// It logs in with this password.
    User(String),
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Pattern {
    FanIn,
    /// To the device that is half of all these further on.
    Pairs {
        devices: u32,
    },
    Broadcast,
}

/// Counts since the start of a round.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Status {
    /// Clients that have connected and subscribed.
    pub(super) ready: u64,
    /// Attempts that the node has refused or closed before that.
    pub(super) retries: u64,
    /// Ready clients that the node has closed.
    pub(super) closed: u64,
    /// DISCONNECT packets of one node, by their reason code.
    pub(super) disconnects: BTreeMap<u8, u64>,
    /// Publishes with a PUBACK.
    pub(super) acked: u64,
    /// Different messages that were received and acknowledged. Of a broadcast: different devices.
    pub(super) received: u64,
    /// A bit for each of them.
    pub(super) numbers: Vec<u64>,
    /// Longest turns, in microseconds of the thread's processor time.
    pub(super) hub_micros: u64,
    pub(super) worker_micros: u64,
    /// The first wrong answer.
    pub(super) fault: Option<String>,
}
