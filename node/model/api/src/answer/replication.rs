//! Nodes that are catching up, and saturated or lossy links, in the answers of the admin API.

use holdfast_node_base::metrics::{CatchUpReport, LinkReport};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::format::{duration, size};

/// Time for which a node may catch up before it serves, without needing attention.
const WAITING_SECONDS_MAX: u64 = 10;
/// The same for a node that serves meanwhile.
const BEHIND_SECONDS_MAX: u64 = 30;

/// Progress of a node whose replicas lag far behind their leaders.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CatchUp {
    /// Committed bytes that its replicas lack.
    pub bytes: u64,
    /// Highest value of `bytes` since it began to catch up.
    pub bytes_max: u64,
    /// Estimated remaining time. `null` in the first seconds, and while the backlog is not shrinking.
    #[schema(required)]
    pub left_seconds: Option<u64>,
    /// Time since it began to catch up.
    pub elapsed_seconds: u64,
    /// Whether it serves no clients until it has caught up.
    pub delays_serving: bool,
}

/// One direction of a link between two nodes that is saturated or lossy. The figures are those of the last 20 seconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LinkProblem {
    /// Number of the sending node.
    pub from: u64,
    /// Number of the receiving node.
    pub to: u64,
    /// Whether data waits for the network most of the time.
    pub saturated: bool,
    /// Whether the network keeps losing packets.
    pub lossy: bool,
    /// Rate of the data that was sent. For a saturated link this is about what it can carry.
    pub bytes_per_second: u64,
    /// Lost packets per thousand.
    #[schema(maximum = 1000)]
    pub lost_per_thousand: u64,
}

impl CatchUp {
    /// Whether it has lasted so long that a majority should not count on the node.
    pub fn is_prolonged(&self) -> bool {
        self.elapsed_seconds >= if self.delays_serving { WAITING_SECONDS_MAX } else { BEHIND_SECONDS_MAX }
    }

    /// What is left, in words: `150 MiB left, about 2 min`.
    pub fn remainder(&self) -> String {
        let time = self.left_seconds.map(|seconds| format!(", about {}", duration(seconds)));
        format!("{} left{}", size(self.bytes), time.unwrap_or_default())
    }
}

impl From<CatchUpReport> for CatchUp {
    fn from(report: CatchUpReport) -> Self {
        let CatchUpReport { bytes, bytes_max, left_seconds, elapsed_seconds, delays_serving } = report;
        Self { bytes, bytes_max, left_seconds, elapsed_seconds, delays_serving }
    }
}

impl LinkProblem {
    /// The link that the node `from` reports.
    pub fn new(from: u64, report: LinkReport) -> Self {
        let LinkReport { peer, saturated, lossy, bytes_per_second, lost_per_thousand } = report;
        Self { from, to: peer, saturated, lossy, bytes_per_second, lost_per_thousand }
    }
}
