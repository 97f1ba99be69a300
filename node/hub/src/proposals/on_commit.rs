//! Actions of the hub when one of its proposals is committed. Each proposal carries its action as a tag.

use holdfast_log::GroupId;
use holdfast_node_channel::kept_history::Keeper;
use holdfast_node_channel::query::NodeReply;
use holdfast_node_channel::query::publish_outcome::PublishReply;
use holdfast_node_channel::query::subscription::SubscriptionReply;
use holdfast_node_channel::{Refused, ReplyTo};
use holdfast_node_state::producer::ProducerEpoch;

use super::confirmations::ChangeAnswer;

/// Tag of one proposed entry.
#[derive(Debug)]
pub(crate) enum OnCommit {
    /// Publishes, in the order of their records.
    Publishes(Vec<RecordRun>),
    /// Session operations, one tag for each.
    Ops(Vec<OnApplied>),
    /// The entry completes these entries of a session group's outbox.
    Outbox(GroupId, Vec<u64>),
    /// The entry fences this producer epoch.
    Fence(ProducerEpoch),
    /// Another tag, and records that are in no entry but are settled after this one.
    WithSettled(Box<OnCommit>, Vec<RecordRun>),
    /// An action on a node, with the reply for the operator.
    NodeAction(NodeReply),
    /// A change of access control, with the reply for the operator.
    Access(ChangeAnswer),
    /// Nothing.
    Nothing,
}

/// Consecutive records of an entry that have the same origin.
#[derive(Debug)]
pub(crate) enum RecordRun {
    /// Records of a worker.
    Worker {
        /// The worker.
        worker: u32,
        /// Number of records.
        count: u32,
    },
    /// Records that are not in the entry, but are settled after those that are: the records of a worker are settled in
    /// the order in which it sent them.
    WithoutEntry {
        /// The worker.
        worker: u32,
        /// Number of records.
        count: u32,
        /// Reason of the refusal; `None` if the log already holds the records.
        refused: Option<Refused>,
    },
    /// A message of an operator, with the reply.
    Published(PublishReply),
    /// A will or an event from the outbox of a session group.
    Outbox {
        /// The session group.
        group: GroupId,
        /// Number of the outbox entry.
        number: u64,
        /// Whether it is a will, and not a lifecycle event.
        is_will: bool,
    },
}

/// The replays of the log that an operation begins.
#[derive(Debug)]
pub(crate) struct NewReplays {
    pub(crate) keeper: Keeper,
    /// Topic Filter and start of each. The start is a group time, ms.
    pub(crate) starts: Vec<(String, u64)>,
}

/// Tag of one session operation.
#[derive(Debug)]
pub(crate) enum OnApplied {
    /// Nothing.
    Nothing,
    /// A worker gets the outcome.
    Reply(ReplyTo),
    /// A worker gets the outcome when the logs are held for these replays.
    Replay(ReplyTo, Box<NewReplays>),
    /// The window of a shared subscription.
    ShareFlush {
        /// Worker that dispatches it.
        worker: u32,
        /// Tag of the worker's request.
        tag: u64,
        /// The ids of the resets that it confirms.
        resets: Vec<u64>,
    },
    /// The operation completes an outbox entry of another session group.
    Outbox {
        /// The session group.
        group: GroupId,
        /// Number of the outbox entry.
        number: u64,
    },
    /// The removal of a session, with the reply for the operator.
    Forget(tokio::sync::oneshot::Sender<bool>),
    /// A change of a subscription, with the reply for the operator.
    Subscription(SubscriptionReply),
    /// A change of credentials, with the reply for the operator.
    Access(ChangeAnswer),
    /// Answer the coordinator of consumer groups.
    ConsumerGroups(holdfast_node_channel::kafka::WriteReply),
}

/// Lengths of the runs of equal values.
pub(crate) fn runs(all: impl Iterator<Item = bool>) -> Vec<(u32, bool)> {
    let mut runs: Vec<(u32, bool)> = Vec::new();
    for one in all {
        match runs.last_mut().filter(|(_, last)| *last == one) {
            Some((count, _)) => *count += 1,
            None => runs.push((1, one)),
        }
    }
    runs
}
