//! Input and output of the founding state machine.

use super::{Answer, FoundingConfig, FoundingError, FoundingRecord, Question, WaitReason};
use crate::ClusterRecord;
use crate::link::SharedName;

/// Clock readings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// Monotonic time in milliseconds.
    pub ms: u64,
    /// Wall-clock time in milliseconds since 1970.
    pub wall_ms: u64,
}

/// Settings of one start of the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setup {
    /// Settings that all founders must share.
    pub config: FoundingConfig,
    /// Node id that the operator set.
    pub node_id: Option<u64>,
    /// Random text, drawn at each start of the process. A node recognizes itself by it.
    pub nonce: String,
    /// 128 random bits, drawn at each start of the process. Cluster ids are derived from them.
    pub entropy: u128,
}

/// An event for the state machine.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// Time has passed. To be sent about ten times a second.
    Tick,
    /// A seed has answered a question.
    Answer {
        /// Address of the seed.
        seed: String,
        /// Answer of the seed.
        answer: Answer,
    },
    /// A question did not reach its seed, or was not answered.
    Failed {
        /// Address of the seed.
        seed: String,
        /// Short reason.
        reason: String,
    },
    /// A question has shown that a seed does not stand for one node. Its answer does not count.
    SharedName {
        /// Address of the seed.
        seed: String,
        /// Who has that name.
        name: SharedName,
    },
    /// Another node has asked a question.
    Question {
        /// Identifies the question in [`Effect::Reply`].
        ticket: u64,
        /// The question.
        question: Question,
    },
}

/// An action for the driver. Actions must be performed in order, each completed before the next.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Write and sync the record. If that fails, stop the process and perform no further action.
    Persist(FoundingRecord),
    /// Send a question to a seed. The result is [`Input::Answer`], [`Input::Failed`] or nothing.
    Ask {
        /// Address of the seed.
        seed: String,
        /// The question.
        question: Question,
    },
    /// Send the answer to a question.
    Reply {
        /// Ticket of the question.
        ticket: u64,
        /// The answer.
        answer: Answer,
    },
    /// The cluster is founded, and its record is on disk.
    Founded(ClusterRecord),
    /// The seeds belong to a cluster, which this node has to join.
    Join {
        /// A seed that belongs to the cluster.
        through: String,
        /// UUID of the cluster.
        cluster_id: String,
        /// UUID of this node.
        uuid: String,
    },
    /// Report to the operator why the founding waits. Repeated until it continues.
    Waiting(WaitReason),
    /// Report to the operator that the clock of a seed differs. Once per seed.
    Skewed {
        /// Address of the seed.
        seed: String,
        /// Milliseconds that the seed's clock is ahead of this node, negative if it is behind.
        ahead_ms: i64,
    },
    /// Stop the process: waiting cannot cure the error.
    Fatal(FoundingError),
}
