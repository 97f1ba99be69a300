//! The lanes of what concerns a group. Leases wait only for the meta group, and sessions for no partition.

use holdfast_cluster::link::Lane;
use holdfast_log::{GroupId, Message};
use holdfast_node_base::routing::{META, Partition};

/// Lane of a Raft message. The offer of a snapshot must not overtake the appends before it.
pub(crate) fn of_raft(message: &Message) -> Lane {
    let group = message.group();
    match message.kind() {
        "append" | "snapshot" if group == META => Lane::Meta,
        "append" | "snapshot" if Partition::of_group(group).is_some() => Lane::Append(group),
        "append" | "snapshot" => Lane::Session,
        _ => Lane::Control,
    }
}

/// Lane of the proposals to a group.
pub(crate) fn of_proposal(group: GroupId) -> Lane {
    if Partition::of_group(group).is_some() { Lane::Publish } else { of_query(group) }
}

/// Lane of small queries about a group, and of their answers.
pub(crate) fn of_query(group: GroupId) -> Lane {
    if group == META { Lane::Meta } else { Lane::Rpc }
}
