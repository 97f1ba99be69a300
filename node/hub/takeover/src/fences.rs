//! Fences against the producer epochs of silent nodes.
//!
//! The leaders of session groups ask the same node to propose a fence, so each partition gets one entry. This
//! coordinator keeps nothing that has to last: if it does not finish, they ask the next node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_log::GroupId;
use holdfast_node_state::producer::{HighestEpochs, ProducerEpoch};
use holdfast_node_state::session::op::Kind;

use super::context::{Action, Context, REPEAT_INTERVAL, Route};
use crate::message::MessageKind;

/// Time after which the next node is asked to coordinate a fence.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(2);

/// Fences that this node waits for, coordinates, or knows to be complete.
#[derive(Debug, Default)]
pub(super) struct Fences {
    requested: BTreeMap<ProducerEpoch, RequestedFence>,
    coordinated: BTreeMap<ProducerEpoch, CoordinatedFence>,
    complete: HighestEpochs,
    /// Complete fences that this node has proposed to each session group.
    recorded: BTreeMap<GroupId, HighestEpochs>,
}

#[derive(Debug)]
struct RequestedFence {
    since: Duration,
    next_at: Duration,
}

#[derive(Debug)]
struct CoordinatedFence {
    /// Number of partitions that have not committed it.
    missing: u16,
    requesters: BTreeSet<u64>,
}

impl Fences {
    /// Whether all partitions are known to refuse a producer epoch.
    pub(super) fn is_complete(&self, producer: ProducerEpoch) -> bool {
        self.complete.includes(producer)
    }

    /// A session group needs a fence: requests it, or proposes to the group that it is complete. The caller repeats
    /// the call until the group has committed that.
    pub(super) fn require(&mut self, group: GroupId, producer: ProducerEpoch, cx: &mut Context<'_>) {
        if self.is_complete(producer) {
            if self.recorded.entry(group).or_default().raise(producer) {
                cx.propose(group, Kind::ProducerFenced(producer));
            }
            return;
        }
        let requested =
            self.requested.entry(producer).or_insert(RequestedFence { since: cx.now, next_at: cx.now });
        if cx.now < requested.next_at {
            return;
        }
        requested.next_at = cx.now + REPEAT_INTERVAL;
        let mut nodes = cx.serving_except(producer.node);
        nodes.push(cx.own.node);
        nodes.sort_unstable();
        let timeouts = (cx.now - requested.since).as_secs() / COORDINATOR_TIMEOUT.as_secs();
        let coordinator = nodes[usize::try_from(timeouts).unwrap_or(0) % nodes.len()];
        cx.send(Route::direct(coordinator), MessageKind::FenceProducer(producer));
    }

    /// A coordinator reports that a fence is complete. Returns whether that is new.
    pub(super) fn completed(&mut self, producer: ProducerEpoch) -> bool {
        let is_new = self.complete.raise(producer);
        self.requested.retain(|requested, _| !self.complete.includes(*requested));
        is_new
    }

    /// Proposes a fence to all partitions for `requester`, unless this node has done so.
    pub(super) fn coordinate(&mut self, producer: ProducerEpoch, requester: u64, cx: &mut Context<'_>) {
        if self.is_complete(producer) {
            return cx.send(Route::direct(requester), MessageKind::ProducerFenced(producer));
        }
        let fence = self.coordinated.entry(producer).or_insert_with(|| {
            cx.actions.push(Action::Fence(producer));
            let missing = cx.route.partitions() - cx.route.first_open();
            CoordinatedFence { missing, requesters: BTreeSet::from([cx.own.node]) }
        });
        fence.requesters.insert(requester);
    }

    /// One partition has committed a fence that this node coordinates.
    pub(super) fn committed(&mut self, producer: ProducerEpoch, cx: &mut Context<'_>) {
        let Some(fence) = self.coordinated.get_mut(&producer) else { return };
        fence.missing -= 1;
        if fence.missing == 0 {
            for node in &fence.requesters {
                cx.send(Route::direct(*node), MessageKind::ProducerFenced(producer));
            }
            self.coordinated.remove(&producer);
        }
    }
}
