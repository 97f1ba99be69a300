//! Check for a directory that the reachable nodes refuse, and whose node would wait forever to serve: it belongs to another
//! cluster, or is a copy of a node that runs.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_cluster::Identity;
use holdfast_cluster::link::{CloseCode, Frame, Link};
use holdfast_node_base::clock::Clock;
use holdfast_node_config::Config;

use super::NodeError;
use super::formation::Membership;

/// Interval between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Time for which only foreign nodes must be reachable. The nodes of this cluster may start later.
const FOREIGN_MAX: Duration = Duration::from_secs(5);

/// Check of a node that does not serve yet.
pub(super) struct ForeignClusterCheck {
    link: Option<Arc<Link>>,
    identity: Identity,
    /// Whether the directory names other members. A recovered node does not, and its seeds may be of its former cluster.
    has_other_members: bool,
    /// Seeds that are no known members. They are checked as well.
    seeds: Vec<String>,
    clock: Arc<dyn Clock>,
    looked_at: Duration,
    /// Time since which only foreign nodes are reachable.
    since: Option<Duration>,
}

impl ForeignClusterCheck {
    pub(super) fn new(membership: &Membership, config: &Config, clock: &Arc<dyn Clock>) -> Self {
        let known = |seed: &&String| {
            **seed == membership.advertised
                || membership.members.iter().any(|member| member.address == **seed)
        };
        Self {
            link: membership.link.clone(),
            has_other_members: membership.members.len() > 1,
            identity: membership.identity.clone(),
            seeds: config.cluster.seeds.iter().filter(|seed| !known(seed)).cloned().collect(),
            clock: Arc::clone(clock),
            looked_at: Duration::ZERO,
            since: None,
        }
    }

    /// Checks the reachable nodes at intervals.
    ///
    /// # Errors
    /// [`NodeError::OtherCluster`] if only nodes of another cluster are reachable, [`NodeError::Duplicate`] if the
    /// original of this directory runs. The caller stops the node.
    pub(super) fn check(&mut self) -> Result<(), NodeError> {
        let now = self.clock.monotonic();
        let Some(link) = self.link.as_ref().filter(|_| now >= self.looked_at + CHECK_INTERVAL) else {
            return Ok(());
        };
        self.looked_at = now;
        let isolated = !link.figures().iter().any(|peer| peer.up);
        let foreign = link.refusals().into_iter().find(|(_, code)| match code {
            CloseCode::OtherCluster => self.has_other_members,
            code => *code == CloseCode::Duplicate,
        });
        let Some((through, code)) = foreign.filter(|_| isolated) else {
            self.since = None;
            if isolated && self.has_other_members {
                for seed in self.seeds.iter().filter(|seed| !link.is_asking(seed)) {
                    // Only the cluster of the answering node matters, not its answer.
                    link.ask(seed.clone(), Frame::App(Bytes::new()));
                }
            }
            return Ok(());
        };
        if now < *self.since.get_or_insert(now) + FOREIGN_MAX {
            return Ok(());
        }
        if code == CloseCode::Duplicate {
            return Err(NodeError::Duplicate { node: self.identity.node_id, through });
        }
        Err(NodeError::OtherCluster { through, cluster_id: self.identity.cluster_id.clone() })
    }
}
