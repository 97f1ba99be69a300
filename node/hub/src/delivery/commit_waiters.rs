//! Followers that wait for the commit of an entry. The others learn of it with the next append or heartbeat, so a
//! single message wakes only the replicas that have its publisher or a subscriber.

use holdfast_log::{Entry, Kind, Message, NodeId};
use holdfast_node_base::message::EntryFlags;
use holdfast_node_base::routing::Partition;

use super::feeds::PartitionFeeds;
use crate::groups::table::Groups;
use crate::peers::link::Peers;

/// Bytes of the largest payload whose records are matched. With larger ones, the notice costs less than the matching.
const MATCHED_BYTES_MAX: usize = 2_048;

/// Sends Raft messages and empties the list. It leaves out the commit notices that no follower waits for.
pub(crate) fn send_raft_messages(
    groups: &Groups,
    peers: &mut Peers,
    feeds: &mut PartitionFeeds,
    messages: &mut Vec<Message>,
) {
    peers.commit_notices.drop_unawaited(messages, |node, entry| awaits(node, entry, groups, feeds));
    peers.send_messages(messages);
}

/// Whether a node may wait for the commit of an entry.
fn awaits(node: NodeId, entry: &Entry, groups: &Groups, feeds: &mut PartitionFeeds) -> bool {
    let Some(partition) = Partition::of_group(entry.group) else { return true };
    // QoS 0 messages wait for retained records, whatever their topics are.
    let is_stateful = entry.payload.first().is_none_or(|flags| EntryFlags::from_byte(*flags).stateful());
    entry.kind != Kind::Records
        || entry.proposer.node == node
        || entry.payload.len() > MATCHED_BYTES_MAX
        || is_stateful
        || groups.has_all_partitions(node)
        || feeds.may_want(node, partition, entry)
}
