//! Everything that exists only under one boot epoch. The hub drops it when the epoch ends.

use std::time::Duration;

use holdfast_log::{Body, BootEpoch, GroupId, NodeId};
use holdfast_node_base::routing::META;
use holdfast_node_channel::ShareFlush;
use holdfast_node_state::meta::reshape::ReshapeStage;
use holdfast_node_state::session::op::{Kind, LastRenewal};

use crate::credentials::CredentialView;
use crate::delivery::barriers::Barriers;
use crate::delivery::retained_surveys::Surveys;
use crate::delivery::shared_pages::SharedPages;
use crate::groups::reads::Reads;
use crate::groups::table::Groups;
use crate::proposals::on_commit::{OnApplied, OnCommit};
use crate::proposals::queue::ProposalQueue;
use crate::sessions::outbox::OutboxProgress;
use crate::sessions::watermarks::{KnownWatermarks, WatermarkCommits};
use crate::shared::dispatcher_terms::DispatcherTerms;
use holdfast_node_takeover::Takeovers;

/// State of one boot epoch, from its grant on.
#[derive(Debug)]
pub(crate) struct Serving {
    /// The boot epoch, from 1.
    pub(crate) boot: u64,
    /// The stage of a reshape in which it was granted. Such a boot never serves clients.
    pub(crate) stage: Option<ReshapeStage>,
    pub(crate) credentials: CredentialView,
    pub(crate) proposals: ProposalQueue,
    pub(crate) watermarks: WatermarkCommits,
    pub(crate) barriers: Barriers,
    pub(crate) pages: SharedPages,
    pub(crate) surveys: Surveys,
    pub(crate) reads: Reads,
    pub(crate) outbox: OutboxProgress,
    pub(crate) dispatchers: DispatcherTerms,
    pub(crate) takeovers: Takeovers,
    /// Sequence of the proposal that closes the earlier boots in each group.
    closing: Vec<(GroupId, u64)>,
}

impl Serving {
    /// Begins the boot epoch, and proposes to close the earlier ones in every group that is not sealed. `earlier` is the
    /// last renewal of the boot before it.
    pub(crate) fn new(
        boot: u64,
        earlier: LastRenewal,
        lease: Duration,
        groups: &Groups,
        known: &KnownWatermarks,
    ) -> Self {
        let (node, route) = (groups.node, groups.route);
        let mut proposals = ProposalQueue::new(node, boot, route);
        let stage = groups.meta().reshapes().stage();
        if stage.is_some_and(|stage| stage != ReshapeStage::Drain) {
            proposals.restrict_to_reshape();
        }
        let mut closing = Vec::new();
        for group in route.all_groups().filter(|group| *group != META && !groups.is_sealed(*group)) {
            close_boots(group, earlier, groups, known, &mut proposals);
            closing.push((group, proposals.pending(group) as u64));
        }
        Self {
            boot,
            stage,
            credentials: CredentialView::new(lease),
            proposals,
            watermarks: WatermarkCommits::default(),
            barriers: Barriers::default(),
            pages: SharedPages::default(),
            surveys: Surveys::default(),
            reads: Reads::default(),
            outbox: OutboxProgress::new(route),
            dispatchers: DispatcherTerms::default(),
            takeovers: Takeovers::new(node.get(), boot, route, lease),
            closing,
        }
    }

    /// Whether the earlier boots of this node are closed in all groups. Later proposals do not count: a leader may
    /// always have CONNECTs of other nodes pending.
    pub(crate) fn earlier_boots_closed(&self) -> bool {
        self.closing.iter().all(|&(group, sequence)| self.proposals.completed_entries(group) >= sequence)
    }

    /// Proposes the window of a shared subscription that this node dispatches.
    pub(crate) fn propose_share_window(&mut self, flush: ShareFlush, groups: &Groups) {
        let ShareFlush { worker, boot, tag, window, resets } = flush;
        if self.boot == boot && self.dispatchers.accepts(&window, groups) {
            let group = groups.route.share_group(&window.share);
            let on_applied = OnApplied::ShareFlush { worker, tag, resets };
            self.proposals.push_op(group, Kind::ShareWindow(window), on_applied);
        }
    }

    /// Starts the new entries in the outbox of a session group, if this node leads it.
    pub(crate) fn start_outbox(&mut self, group: GroupId, groups: &Groups) {
        self.outbox.start_new(group, groups, &mut self.proposals);
    }
}

/// Proposes to close the boots of a node up to that of `last`. A session group first gets what its sessions need of that boot.
pub(crate) fn close_boots(
    group: GroupId,
    last: LastRenewal,
    groups: &Groups,
    known: &KnownWatermarks,
    proposals: &mut ProposalQueue,
) {
    let node = NodeId::new(last.node);
    known.copy_before_close(group, node, proposals);
    // A reshape closes the boots of nodes that are not dead.
    let may_have_wills = groups.is_session_group(group) && last.boot > 0 && !groups.is_reshaping();
    if may_have_wills {
        proposals.push_op_first(group, Kind::LastRenewal(last));
    }
    proposals.push(group, Body::CloseBoot { node, boot: BootEpoch::new(last.boot) }, OnCommit::Nothing);
}
