//! The feature level: what all nodes of the cluster know.
//!
//! The leader of the meta group raises it when the last node was upgraded. A node that knows a lower level does not
//! serve.
//!
//! This version writes the forms of [`PREVIOUS_LEVEL`] without asking. So in a cluster below that level it requests no boot epoch,
//! and links only to nodes of its own version. A majority of those raises the level at once, and the others stay shut out.

use std::time::Duration;

use holdfast_cluster::link::PROTOCOLS;
use holdfast_log::NodeId;
use holdfast_node_base::feature::PREVIOUS_LEVEL;
use holdfast_node_state::meta::{FeatureLevel, Meta};

use crate::groups::error::HubError;

/// Time after which a leader proposes a level again that was not accepted: a node may have been downgraded meanwhile.
const PROPOSE_INTERVAL: Duration = Duration::from_secs(2);

/// The feature level of this node, compared with that of the cluster.
#[derive(Debug)]
pub(crate) struct KnownLevel {
    /// Highest feature level that this node knows.
    known: u32,
    /// The meta group refused a boot epoch because the level of this node is too low.
    refused: bool,
    proposed_at: Option<Duration>,
}

impl KnownLevel {
    pub(crate) fn new(known: u32) -> Self {
        Self { known, refused: false, proposed_at: None }
    }

    /// Highest feature level that this node knows.
    pub(crate) fn get(&self) -> u32 {
        self.known
    }

    /// The meta group refused a boot epoch because the level of this node is too low.
    pub(crate) fn refused(&mut self) {
        self.refused = true;
    }

    /// The level that the leader of the meta group proposes now, if all nodes know a higher one than the cluster uses.
    pub(crate) fn proposal(&mut self, now: Duration, meta: &Meta) -> Option<FeatureLevel> {
        let level = meta.common_level();
        if level <= meta.level() || self.proposed_at.is_some_and(|at| now <= at + PROPOSE_INTERVAL) {
            return None;
        }
        self.proposed_at = Some(now);
        Some(FeatureLevel { level, forced_below: 0 })
    }

    /// The raise that has to come before a boot epoch of `node`, if an earlier release has left the cluster below [`PREVIOUS_LEVEL`].
    pub(crate) fn forced_raise(&self, meta: &Meta, node: NodeId) -> Option<FeatureLevel> {
        // A new cluster is at level 1 too, but none of its nodes has reported less than this one knows.
        let is_old = meta.level() < PREVIOUS_LEVEL && meta.presumed_level() < self.known;
        (is_old && has_reached_join(meta, node))
            .then_some(FeatureLevel { level: self.known, forced_below: PREVIOUS_LEVEL })
    }

    /// Checks that this node knows the feature level of the cluster.
    ///
    /// # Errors
    /// [`HubError::Level`] if not. The caller ends the process, before it meets an entry that it does not know.
    pub(crate) fn check(&self, meta: &Meta) -> Result<(), HubError> {
        let (found, known) = (meta.level(), self.known);
        if found > known || self.refused { Err(HubError::Level { found, known }) } else { Ok(()) }
    }
}

/// The oldest protocol version that the peers of `node` may speak. It is the newest one whenever [`KnownLevel::forced_raise`] is due.
pub(crate) fn protocol_min(meta: &Meta, node: NodeId) -> u32 {
    let may_have_previous_release = meta.level() == PREVIOUS_LEVEL || !has_reached_join(meta, node);
    if may_have_previous_release { PROTOCOLS.0 } else { PROTOCOLS.1 }
}

/// Whether this replica has the row of its own node. Until then a node that has joined may see a level of long ago.
fn has_reached_join(meta: &Meta, node: NodeId) -> bool {
    meta.node(node.get()).is_some()
}

/// Why a node does not serve while it waits for [`KnownLevel::forced_raise`], and what the operator can do.
pub(crate) fn full_stop_advice(meta: &Meta) -> String {
    format!(
        "the cluster is at feature level {}, and a rolling upgrade needs level {PREVIOUS_LEVEL}: stop all nodes and start this \
         version on each, or start the earlier version on this node again",
        meta.level()
    )
}
