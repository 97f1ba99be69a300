//! Everything that exists only under one boot epoch. The hub drops it when the epoch ends.

use std::time::Duration;

use holdfast_log::{Body, BootEpoch, GroupId};

use super::barriers::Barriers;
use super::credentials::CredentialView;
use super::dispatcher_terms::DispatcherTerms;
use super::groups::Groups;
use super::on_commit::{OnApplied, OnCommit};
use super::outbox::OutboxProgress;
use super::proposals::ProposalQueue;
use super::reads::Reads;
use super::takeover::Takeovers;
use super::watermarks::{KnownWatermarks, WatermarkCommits};
use crate::channel::ShareFlush;
use crate::routing::META;
use crate::state::session::op::Kind;

/// State of one boot epoch, from its grant on.
#[derive(Debug)]
pub(super) struct Serving {
    /// The boot epoch, from 1.
    pub(super) boot: u64,
    pub(super) credentials: CredentialView,
    pub(super) proposals: ProposalQueue,
    pub(super) watermarks: WatermarkCommits,
    pub(super) barriers: Barriers,
    pub(super) reads: Reads,
    pub(super) outbox: OutboxProgress,
    pub(super) dispatchers: DispatcherTerms,
    pub(super) takeovers: Takeovers,
    /// Sequence of the proposal that closes the earlier boots in each group.
    closing: Vec<(GroupId, u64)>,
}

impl Serving {
    /// Begins the boot epoch, and proposes to close the earlier ones in every group.
    pub(super) fn new(boot: u64, lease: Duration, groups: &Groups, known: &KnownWatermarks) -> Self {
        let (node, route) = (groups.node, groups.route);
        let mut proposals = ProposalQueue::new(node, boot, route);
        let mut closing = Vec::new();
        for group in route.all_groups().filter(|group| *group != META) {
            known.copy_before_close(group, node, &mut proposals);
            let body = Body::CloseBoot { node, boot: BootEpoch::new(boot - 1) };
            proposals.push(group, body, OnCommit::Nothing);
            closing.push((group, proposals.pending(group) as u64));
        }
        Self {
            boot,
            credentials: CredentialView::new(lease),
            proposals,
            watermarks: WatermarkCommits::default(),
            barriers: Barriers::default(),
            reads: Reads::default(),
            outbox: OutboxProgress::new(route),
            dispatchers: DispatcherTerms::default(),
            takeovers: Takeovers::new(node.get(), boot, route, lease),
            closing,
        }
    }

    /// Whether the earlier boots of this node are closed in all groups. Later proposals do not count: a leader may
    /// always have CONNECTs of other nodes pending.
    pub(super) fn earlier_boots_closed(&self) -> bool {
        self.closing.iter().all(|&(group, sequence)| self.proposals.completed_entries(group) >= sequence)
    }

    /// Proposes the window of a shared subscription that this node dispatches.
    pub(super) fn propose_share_window(&mut self, flush: ShareFlush, groups: &Groups) {
        let ShareFlush { worker, boot, tag, window } = flush;
        if self.boot == boot && self.dispatchers.accepts(&window, groups) {
            let group = groups.route.session_group(&window.share);
            let on_applied = OnApplied::ShareFlush { worker, tag };
            self.proposals.push_op(group, Kind::ShareWindow(window), on_applied);
        }
    }

    /// Starts the new entries in the outbox of a session group, if this node leads it.
    pub(super) fn start_outbox(&mut self, group: GroupId, groups: &Groups) {
        self.outbox.start_new(group, groups, &mut self.proposals);
    }
}
