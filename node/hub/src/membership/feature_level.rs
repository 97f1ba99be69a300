//! The feature level: what all nodes of the cluster know.
//!
//! The leader of the meta group raises it when the last node was upgraded. A node that knows a lower level does not
//! serve.

use std::time::Duration;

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
        Some(FeatureLevel { level })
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
