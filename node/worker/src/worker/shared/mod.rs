//! Shared subscriptions: those that this worker dispatches, and the members that are connected to it. MQTT 5.0, 4.8.2.
//!
//! The node that leads the session group of a shared subscription dispatches it, on the worker that its name hashes to.
//! [`Dispatcher`] reads the log as a session does and assigns each message to one member that has room, on any node.
//! [`MemberSide`] tells the dispatchers which members are connected here and which messages they have finished. A
//! message of QoS 1 is free again when its member's connection ends. One of QoS 2 stays bound to its member's session:
//! the binding is committed before the message is sent, and its end is committed before the member forgets it.
//!
//! A subscription with several dispatchers is divided into shards. To a dispatcher each is a shared subscription with fewer partitions.
//!
//! Invariant: the state of a dispatcher begins with the committed window and the messages that the members report, and
//! ends with the term. It assigns nothing until all nodes have reported their members, or have had time to.

mod context;
mod cursor;
mod window;
mod runs;
mod members;
mod failures;
mod unfinished;
mod held;
mod buckets;
mod dead_letters;
mod subscription;
mod membership;
mod assigning;
mod redelivery;
mod timers;
mod reading;
mod work_list;
mod idle_commits;
mod dispatcher;
mod received;
mod shard_trials;
mod joined_shards;
mod recently_finished;
mod member_side;
mod joins;
mod denials;
mod deadlines;

#[cfg(test)]
mod order_tests;
#[cfg(test)]
mod topic_order_tests;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use holdfast_log::GroupId;
use holdfast_node_base::message::Excerpt;
use holdfast_node_base::routing::hash;
use holdfast_node_channel::{
    Assign, AssignedMessage, ConnectionKey, Event, Request, ShareAssign, ShareDoneRecorded, ShareHeld,
    ShareJoined, ShareMessageKind,
};
use holdfast_node_context::environment::Environment;
use holdfast_node_state::session::record::Owner;
use holdfast_node_tail::origin::LogPosition;

pub(crate) use context::ShareContext;
pub(crate) use deadlines::AckDeadlines;
pub(crate) use denials::{commit_last_window, return_unwritten};
pub(crate) use dispatcher::Dispatcher;
pub(crate) use member_side::{Finished, MemberSide};
pub(crate) use membership::MemberFinished;
pub(crate) use received::position_of_assigned;

/// A message of a dispatcher to a member.
#[derive(Debug)]
enum MemberEvent {
    /// The dispatcher knows the member of this shared subscription.
    Joined(Arc<str>),
    /// The member gets a message. Its record goes along if the node of the member may have no replica.
    Assign(Box<Assign>, Option<Excerpt>),
    /// The end of a QoS 2 message is recorded.
    DoneRecorded { position: LogPosition, share_hash: u64 },
}

impl MemberEvent {
    fn done_recorded(share: &str, position: LogPosition) -> Self {
        Self::DoneRecorded { position, share_hash: hash(share.as_bytes()) }
    }

    /// Sends it to a member on this node or another one.
    fn send(self, env: &mut Environment, to: Owner) {
        let connection = ConnectionKey::from_number(to.connection);
        if to.node == env.context.node {
            let Some(peer) = env.out.peers.get_mut(to.worker as usize) else { return };
            peer.push(match self {
                Self::Joined(share) => Event::ShareJoined { connection, share },
                Self::Assign(assign, _) => Event::Assign(assign),
                Self::DoneRecorded { position, share_hash } => {
                    Event::ShareDoneRecorded { connection, done: position.into(), share_hash }
                }
            });
            return;
        }
        let kind = match self {
            Self::Joined(share) => {
                ShareMessageKind::Joined(ShareJoined { owner: to, share: share.to_string() })
            }
            Self::Assign(assign, excerpt) => ShareMessageKind::Assign(for_other_node(*assign, to, excerpt)),
            Self::DoneRecorded { position: LogPosition { partition, offset }, share_hash } => {
                let partition = u32::from(partition);
                ShareMessageKind::DoneRecorded(ShareDoneRecorded { owner: to, partition, offset, share_hash })
            }
        };
        env.out.requests.push(Request::ShareMessage { to: to.node, message: Box::new(kind) });
    }
}

/// An assigned message for a member on another node.
fn for_other_node(assign: Assign, owner: Owner, excerpt: Option<Excerpt>) -> ShareAssign {
    let (partition, offset, qos0_record, stamp) = match assign.body {
        AssignedMessage::Log { partition, offset, .. } => (u32::from(partition.get()), offset, None, 0),
        AssignedMessage::Qos0 { record, stamp } => (0, 0, Some(record), stamp),
    };
    let (share, options, id, term) = (assign.share.to_string(), assign.options, assign.id, assign.term);
    ShareAssign {
        owner,
        share,
        options,
        id,
        partition,
        offset,
        qos0_record,
        stamp,
        term,
        excerpt,
        is_keyed: assign.is_keyed,
        alone_ms: assign.alone_ms,
    }
}

/// Index of a session group in tables with one row for each group.
fn row(group: GroupId) -> usize {
    group.get() as usize - 1
}

fn position_of(held: &ShareHeld) -> LogPosition {
    LogPosition::new(u16::try_from(held.partition).unwrap_or(u16::MAX), held.offset)
}
