//! A change of access control, from its proposal until all nodes have confirmed that they use it.

use std::collections::BTreeSet;

use holdfast_log::{GroupId, NodeId};
use holdfast_node_access::CredentialId;
use holdfast_node_base::routing::META;
use holdfast_node_channel::query::access_answer::AccessAnswer;
use holdfast_node_channel::query::{AccessError, AccessScope, ChangeResult};
use holdfast_node_state::access::{AccessOp, AccessOutcome};
use holdfast_node_state::meta::MetaKind;
use holdfast_node_state::session::op::Kind;
use tokio::sync::oneshot::{self, Receiver, Sender};

use super::queries;
use crate::peers::peer_message::{ChangeConfirmed, ConfirmChange, PeerMessageKind};
use crate::proposals::confirmations::{ChangeAnswer, Confirmed};
use crate::proposals::on_commit::{OnApplied, OnCommit};
use crate::{Hub, credentials};

impl Hub {
    /// Proposes a change of access control. The reply follows when it is in force.
    pub(crate) fn change_access(&mut self, mut op: AccessOp, answer: ChangeAnswer) {
        op.audits_fields = true;
        let group = queries::session_group(&op, &self.groups);
        let is_change = op.actions.is_empty() || !op.changes.is_empty();
        let refusal = match &mut self.serving {
            None => AccessError::NotServing,
            Some(_) if queries::is_in_file(&op, &self.groups) => AccessError::InFile,
            Some(_) if is_change && group.is_none() && !self.access.admit_change(self.clock.monotonic()) => {
                AccessError::TooMany
            }
            Some(serving) => {
                return match group {
                    Some(group) => {
                        serving.proposals.push_op(group, Kind::Access(op), OnApplied::Access(answer))
                    }
                    None => serving.proposals.push_meta(MetaKind::Access(op), OnCommit::Access(answer)),
                };
            }
        };
        answer.send(Err(refusal));
    }

    /// Lets the nodes confirm rows again that a request leaves as they are. Their last change may still be pending.
    pub(crate) fn confirm_access(
        &mut self,
        scope: AccessScope,
        reply: Sender<Result<Vec<Receiver<ChangeResult>>, AccessError>>,
    ) {
        if self.serving.is_none() {
            return drop(reply.send(Err(AccessError::NotServing)));
        }
        let route = self.groups.route;
        let session_groups: BTreeSet<GroupId> = match &scope {
            AccessScope::Meta => BTreeSet::new(),
            AccessScope::Credentials(names) => {
                let ids = names.iter().filter_map(|name| CredentialId::from_row_name(name));
                ids.map(|id| route.session_group(id.group_name())).collect()
            }
            AccessScope::All => route.all_session_groups().collect(),
        };
        credentials::read_versions(self, Vec::from_iter(session_groups), move |hub, mut versions| {
            if !matches!(scope, AccessScope::Credentials(_)) {
                // The request has read its rows from this replica.
                versions.push((META, hub.groups.meta().version_at(hub.groups.applied(META))));
            }
            let mut answers = Vec::new();
            for (group, version) in versions {
                let (reply, answer) = oneshot::channel();
                hub.access_changed(
                    group,
                    AccessOutcome::Applied(version),
                    ChangeAnswer { confirm: true, reply },
                );
                answers.push(answer);
            }
            hub.agenda.note_control_input();
            // The receiver may have given up.
            let _ = reply.send(Ok(answers));
        });
    }

    /// Answers an operator when a change is in force on all nodes that serve clients, or at once if it was refused.
    pub(crate) fn access_changed(&mut self, group: GroupId, outcome: AccessOutcome, answer: ChangeAnswer) {
        let AccessOutcome::Applied(version) = outcome else {
            return answer.send(Err(AccessError::Refused(outcome)));
        };
        credentials::changed(self, group, version);
        if !answer.confirm {
            return answer.send(Ok(AccessAnswer { version, pending: Vec::new() }));
        }
        let (now, own) = (self.clock.monotonic(), self.groups.node);
        let nodes: BTreeSet<NodeId> = self.lease.cluster.alive().chain([own]).collect();
        let others: Vec<NodeId> = nodes.iter().copied().filter(|node| *node != own).collect();
        let confirmations = &mut self.access.confirmations;
        let request = confirmations.request(version, answer.reply, nodes, now);
        confirmations.wait(Confirmed { node: own, request }, group, version);
        let message = ConfirmChange { request, group: group.get(), version };
        for node in others {
            // A node that cannot be reached is named in the answer, unless its lease ends before.
            let _ = self.peers.send(node, PeerMessageKind::ConfirmChange(message));
        }
    }

    /// Answers those who wait for a change of access control that is in force here now.
    pub(crate) fn confirm_access_changes(&mut self) {
        let now = self.clock.monotonic();
        // A change is known only when the actions that follow from it are done.
        credentials::advance(self);
        self.access.send_credentials(now, &mut self.workers);
        let is_known = |group: GroupId, version: u64| match group {
            META => self.groups.meta().version_at(self.groups.applied(META)) >= version,
            _ => self.serving.as_ref().is_none_or(|serving| serving.credentials.knows(group, version)),
        };
        // A change of an integration is in force only when its run has followed it.
        let confirmed =
            if self.integrations.is_changing() { Vec::new() } else { self.access.confirm(is_known) };
        for Confirmed { node, request } in confirmed {
            if node == self.groups.node {
                self.access.confirmations.confirmed(node, request);
            } else {
                // If the answer is lost, the operator is told that this node has not confirmed.
                let answer = PeerMessageKind::ChangeConfirmed(ChangeConfirmed { request });
                let _ = self.peers.send(node, answer);
            }
        }
        let (own, leases) = (self.groups.node, &self.lease.cluster);
        let serves = |node: NodeId| node == own || leases.is_alive(node.get());
        self.access.confirmations.check_deadlines(now, serves);
    }
}
