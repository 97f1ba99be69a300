//! Carries out a reshape. docs/internals/reshape.md has the protocol.
//!
//! The leader of each group does the work of the stage there. The leader of the meta group asks all of them, and commits the
//! next stage when they are done. All progress is in the groups or can be repeated, so any node may fail at any time.

mod stages;
mod jobs;
mod moves;

use holdfast_log::{GroupId, GroupSpec, NodeId, ReplicaId, Stamp};
use holdfast_node_base::routing::Partition;
use holdfast_node_state::meta::reshape::NewGroup;

use crate::Hub;
use crate::groups::error::HubError;
use jobs::Jobs;
use stages::Poll;

pub(crate) use stages::{ReadProgress, first_operation};

/// The part of this node in a reshape.
#[derive(Debug, Default)]
pub(crate) struct Reshape {
    /// Whether this process has looked for groups to found. A later shape comes with another process.
    has_founded: bool,
    /// The boot epoch to which `jobs` and `poll` belong.
    boot: u64,
    jobs: Jobs,
    poll: Poll,
}

/// Founds the groups that a reshape has placed on this node, once its meta group has reached the shape of this process.
///
/// # Errors
/// [`HubError`] if the disk failed. The caller ends the process.
pub(crate) fn found_groups(hub: &mut Hub) -> Result<(), HubError> {
    let groups = &mut hub.groups;
    let meta = &groups.machines.meta;
    if hub.reshape.has_founded
        || meta.founding().is_none()
        || !groups.has_current_shape()
        || hub.nodes.is_recovering(meta)
    {
        return Ok(());
    }
    hub.reshape.has_founded = true;
    let own = groups.node.get();
    let founding = |new: &NewGroup| {
        let id = GroupId::new(new.group);
        let voters = new.nodes.iter().map(|node| (ReplicaId::new(*node), NodeId::new(*node))).collect();
        let history = Partition::of_group(id).is_some();
        (GroupSpec { id, history, replica: ReplicaId::new(own), voters }, new.start, Stamp::new(new.stamp))
    };
    let new = meta.reshapes().new_groups().filter(|new| new.nodes.contains(&own)).map(founding).collect();
    Ok(groups.engine.found(new)?)
}

/// Does what is due in the stage of this boot epoch.
pub(crate) fn advance(hub: &mut Hub) {
    let Some((boot, Some(stage))) = hub.serving.as_ref().map(|serving| (serving.boot, serving.stage)) else {
        return;
    };
    if !hub.groups.has_current_shape() {
        return;
    }
    if std::mem::replace(&mut hub.reshape.boot, boot) != boot {
        hub.reshape.jobs = Jobs::default();
        hub.reshape.poll = Poll::default();
    }
    jobs::advance(hub, stage);
    stages::poll_leaders(hub, stage);
}
