//! Dispatching of shared subscriptions by this node, while it leads their session groups.
//!
//! When its term as leader begins, the node requests all members from every node. Messages are dispatched when all
//! nodes have reported theirs, or at a timeout.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use holdfast_log::{GroupId, NodeId};
use holdfast_node_base::routing::dispatcher;
use holdfast_node_channel::{
    Event, MembersRequest, ShareMember, ShareMessageDone, ShareMessageKind, ShareReset,
};
use holdfast_node_state::session::Share;
use holdfast_node_state::session::op::{Assignment, RequestNumber, ShareLeave, ShareWindow};
use holdfast_node_state::session::record::Position;

use crate::groups::table::Groups;
use crate::sessions::session_questions::{DispatcherTask, TaskState};
use crate::worker_queues::WorkerQueues;

/// Time that a node has to report its members. Messages that the members of a silent node hold at QoS 1 may then be
/// delivered twice.
const MEMBERS_TIMEOUT: Duration = Duration::from_millis(500);
/// Resets that a term remembers, so that a repeated question does not begin one again. The oldest is forgotten.
const RESETS_MAX: usize = 1_024;

/// Session groups whose shared subscriptions this node dispatches.
#[derive(Debug, Default)]
pub(crate) struct DispatcherTerms {
    terms: BTreeMap<GroupId, DispatcherTerm>,
}

#[derive(Debug, Default)]
struct DispatcherTerm {
    term: u64,
    /// Nodes that have not reported their members.
    waiting: BTreeSet<NodeId>,
    deadline: Duration,
    /// Messages are dispatched.
    ready: bool,
    /// Shared subscriptions whose dispatcher has got the committed window.
    started: BTreeSet<String>,
    /// The last resets, by their ids.
    resets: VecDeque<(u64, TaskState)>,
}

impl DispatcherTerm {
    /// Notes that a reset begins. If it must not, the error is the answer to its question.
    fn begin_reset(&mut self, id: u64, known_term: Option<u64>) -> Result<(), TaskState> {
        if let Some((_, state)) = self.resets.iter().find(|(known, _)| *known == id) {
            return Err(*state);
        }
        // An earlier leader may have confirmed it since, and a second reset would skip the messages after that.
        // A node that still waits asks again in this term.
        if known_term.is_some_and(|known| known < self.term) {
            return Err(TaskState::Running);
        }
        if self.resets.len() == RESETS_MAX {
            self.resets.pop_front();
        }
        self.resets.push_back((id, TaskState::Running));
        Ok(())
    }
}

impl DispatcherTerms {
    /// Begins to dispatch the shared subscriptions of `group` in `term`. The caller requests the members of `nodes`.
    pub(crate) fn start(&mut self, group: GroupId, term: u64, nodes: BTreeSet<NodeId>, now: Duration) {
        let deadline = now + MEMBERS_TIMEOUT;
        let term = DispatcherTerm { term, waiting: nodes, deadline, ..DispatcherTerm::default() };
        self.terms.insert(group, term);
    }

    /// Ends the dispatching for `group`. Returns whether there was any.
    pub(crate) fn stop(&mut self, group: GroupId) -> bool {
        self.terms.remove(&group).is_some()
    }

    /// Whether this node dispatches nothing.
    pub(crate) fn is_empty(&self) -> bool {
        self.terms.is_empty()
    }

    /// Session groups whose shared subscriptions this node dispatches.
    pub(crate) fn groups(&self) -> impl Iterator<Item = GroupId> {
        self.terms.keys().copied()
    }

    /// Requests for a node that has connected.
    pub(crate) fn requests(&self) -> Vec<MembersRequest> {
        let terms = self.terms.iter();
        terms.map(|(group, term)| MembersRequest { group: group.get(), term: term.term }).collect()
    }

    fn dispatches(&self, group: GroupId, term: u64) -> bool {
        self.terms.get(&group).is_some_and(|current| current.term == term)
    }

    /// Whether this node assigns the messages of `group` in `term`: it waits for no more members.
    pub(crate) fn is_ready(&self, group: GroupId, term: u64) -> bool {
        self.terms.get(&group).is_some_and(|current| current.term == term && current.ready)
    }

    /// Stops waiting for the members of a node that is no longer connected.
    pub(crate) fn node_disconnected(&mut self, node: NodeId, workers: &mut WorkerQueues) {
        for (group, term) in &mut self.terms {
            term.reported(*group, node, workers);
        }
    }

    /// Stops waiting for nodes that have not reported their members in time.
    pub(crate) fn check_deadlines(&mut self, now: Duration, workers: &mut WorkerQueues) {
        for (group, term) in &mut self.terms {
            if !term.ready && now >= term.deadline {
                term.waiting.clear();
                term.set_ready_if_complete(*group, workers);
            }
        }
    }

    /// Handles a message of a member, or of the node of members, to the dispatcher.
    pub(crate) fn receive(
        &mut self,
        from: NodeId,
        message: ShareMessageKind,
        groups: &Groups,
        workers: &mut WorkerQueues,
    ) {
        match message {
            ShareMessageKind::MembersReported(report) => {
                let group = GroupId::new(report.group);
                if let Some(term) = self.terms.get_mut(&group).filter(|term| term.term == report.term) {
                    term.reported(group, from, workers);
                }
            }
            ShareMessageKind::Member(member) => self.add_member(from, member, groups, workers),
            ShareMessageKind::Gone(gone) => {
                if self.dispatches(groups.route.share_group(&gone.share), gone.term) {
                    let dispatcher = dispatcher(&gone.share, workers.len());
                    workers.send(dispatcher, Event::ShareMemberGone(Box::new(gone)));
                }
            }
            ShareMessageKind::Done(done) => self.message_done(done, groups, workers),
            ShareMessageKind::DoneRun(run) => {
                self.start_share(&run.share, run.term, groups, workers);
                if self.dispatches(groups.route.share_group(&run.share), run.term) {
                    workers.send(dispatcher(&run.share, workers.len()), Event::ShareDoneRun(Box::new(run)));
                }
            }
            // Messages to members and requests to their nodes.
            ShareMessageKind::RequestMembers(_)
            | ShareMessageKind::Joined(_)
            | ShareMessageKind::Assign(_)
            | ShareMessageKind::AssignRun(_)
            | ShareMessageKind::DoneRecorded(_) => {}
        }
    }

    /// Adds a member if its membership is committed. Otherwise it is ignored.
    fn add_member(&mut self, from: NodeId, member: ShareMember, groups: &Groups, workers: &mut WorkerQueues) {
        let group = groups.route.share_group(&member.share);
        if member.owner.node != from.get() || !self.dispatches(group, member.term) {
            return;
        }
        let Some(share) = groups.machines.sessions_of(group).share(&member.share) else { return };
        let committed = share.members.get(&member.client_id);
        if committed.is_none_or(|known| known.incarnation != member.incarnation) {
            return;
        }
        self.start_share(&member.share, member.term, groups, workers);
        workers.send(dispatcher(&member.share, workers.len()), Event::ShareMember(Box::new(member)));
    }

    fn message_done(&mut self, done: ShareMessageDone, groups: &Groups, workers: &mut WorkerQueues) {
        // The first message of a member may be about a message that an earlier dispatcher assigned.
        self.start_share(&done.share, done.term, groups, workers);
        if self.dispatches(groups.route.share_group(&done.share), done.term) {
            let event = Event::ShareMessageDone {
                share: done.share.as_str().into(),
                client_id: done.client_id.as_str().into(),
                done: (u16::try_from(done.partition).unwrap_or(u16::MAX), done.offset),
                notify: done.notify.map(Box::new),
                outcome: done.outcome.into(),
            };
            workers.send(dispatcher(&done.share, workers.len()), event);
        }
    }

    /// Passes an operator's reset to the dispatcher, if it is here.
    fn reset(&mut self, reset: ShareReset, groups: &Groups, workers: &mut WorkerQueues) {
        let group = groups.route.share_group(&reset.share);
        if let Some(term) = self.terms.get(&group).map(|current| current.term) {
            self.start_share(&reset.share, term, groups, workers);
            let dispatcher = dispatcher(&reset.share, workers.len());
            workers.send(dispatcher, Event::ShareReset(Box::new(reset)));
        }
    }

    /// Passes a task to its dispatcher unless it is done, and returns how far it is. This node leads its group.
    pub(crate) fn advance_task(
        &mut self,
        task: DispatcherTask,
        groups: &Groups,
        workers: &mut WorkerQueues,
    ) -> TaskState {
        let group = groups.route.share_group(task.share());
        // The local replica of another group may be behind, or absent.
        if !groups.leads(group) {
            return TaskState::Running;
        }
        let Some(committed) = groups.machines.sessions_of(group).share(task.share()) else {
            return TaskState::Done;
        };
        match task {
            DispatcherTask::StoreDeadLetters { share, client_id, epoch, number } => {
                if !owes_dead_letters(committed, &client_id, RequestNumber { epoch, number }) {
                    return TaskState::Done;
                }
                if let Some(term) = self.terms.get(&group).map(|current| current.term) {
                    self.start_share(&share, term, groups, workers);
                    let dispatcher = dispatcher(&share, workers.len());
                    workers.send(dispatcher, Event::ShareMemberLeft { share, client_id });
                }
            }
            DispatcherTask::GiveUp { share, partition, offset } => {
                let is_open = |one: &Assignment| {
                    let is_tried = one.failure.as_ref().is_some_and(|failure| !failure.is_given_up);
                    one.partition == partition && one.offset == offset && one.client_id.is_empty() && is_tried
                };
                if !committed.window.assignments.iter().any(is_open) {
                    return TaskState::Done;
                }
                if let Some(term) = self.terms.get(&group).map(|current| current.term) {
                    self.start_share(&share, term, groups, workers);
                    let dispatcher = dispatcher(&share, workers.len());
                    let position = (u16::try_from(partition).unwrap_or(u16::MAX), offset);
                    workers.send(dispatcher, Event::ShareGiveUp { share, position });
                }
            }
            DispatcherTask::Reset { share, id, next, at_log_start, known_term } => {
                let Some(term) = self.terms.get_mut(&group) else { return TaskState::Running };
                if let Err(state) = term.begin_reset(id, known_term) {
                    return state;
                }
                let next = next.into_iter().map(|(partition, next)| Position { partition, next }).collect();
                self.reset(ShareReset { share, next, at_log_start, id: Some(id) }, groups, workers);
            }
        }
        TaskState::Running
    }

    /// A window of the current term is committed, which has the resets with these ids.
    pub(crate) fn resets_committed(&mut self, group: GroupId, ids: &[u64]) {
        let Some(term) = self.terms.get_mut(&group) else { return };
        for id in ids {
            if let Some((_, state)) = term.resets.iter_mut().find(|(known, _)| known == id) {
                *state = TaskState::Done;
            }
        }
    }

    /// Gives the dispatcher of a shared subscription the committed window, once in a term.
    fn start_share(&mut self, name: &str, term: u64, groups: &Groups, workers: &mut WorkerQueues) {
        let group = groups.route.share_group(name);
        let current = self.terms.get_mut(&group).filter(|current| current.term == term);
        let Some(current) = current.filter(|current| !current.started.contains(name)) else { return };
        let Some(share) = groups.machines.sessions_of(group).share(name) else { return };
        current.started.insert(name.to_owned());
        let dispatcher = dispatcher(name, workers.len());
        workers.send(dispatcher, Event::ShareStarted(Box::new(share.window.clone())));
        // These sessions ended before the last dispatcher had committed that.
        let bound = share.window.assignments.iter().map(|assignment| &assignment.client_id);
        let ended: BTreeSet<_> = bound
            .filter(|client_id| !client_id.is_empty() && !share.members.contains_key(*client_id))
            .collect();
        for client_id in ended {
            workers.send(
                dispatcher,
                Event::ShareMemberLeft { share: name.to_owned(), client_id: client_id.clone() },
            );
        }
    }

    /// Starts the shared subscriptions of a group that may have to store dead letters while no member is connected.
    pub(crate) fn start_unfinished(
        &mut self,
        group: GroupId,
        term: u64,
        groups: &Groups,
        workers: &mut WorkerQueues,
    ) {
        for (name, share) in groups.machines.sessions_of(group).shares_after("") {
            if share.window.has_dead_letters && !share.window.assignments.is_empty() {
                self.start_share(name, term, groups, workers);
            }
        }
    }

    /// Whether a window is of the current term of its dispatcher.
    pub(crate) fn accepts(&self, window: &ShareWindow, groups: &Groups) -> bool {
        self.dispatches(groups.route.share_group(&window.share), window.term)
    }

    /// Informs the dispatcher that a member has left a shared subscription, or that the subscription has no members.
    pub(crate) fn member_left(&mut self, op: &ShareLeave, groups: &Groups, workers: &mut WorkerQueues) {
        let group = groups.route.share_group(&op.share);
        let Some(term) = self.terms.get_mut(&group) else { return };
        let share = op.share.clone();
        let event = if groups.machines.sessions_of(group).share(&share).is_none() {
            term.started.remove(&share);
            Event::ShareRemoved(share)
        } else {
            Event::ShareMemberLeft { share, client_id: op.client_id.clone() }
        };
        workers.send(dispatcher(&op.share, workers.len()), event);
    }
}

/// Whether the window has messages of a member that become dead letters when its session ends with the request `leave`.
fn owes_dead_letters(share: &Share, client_id: &str, leave: RequestNumber) -> bool {
    // A newer session of the client stays a member, and tells the dispatcher itself.
    let is_leaving = share.members.get(client_id).is_some_and(|member| member.at <= leave);
    let is_its = |assignment: &Assignment| {
        let failure = assignment.failure.as_ref();
        assignment.client_id == client_id
            || failure.is_some_and(|failure| failure.is_given_up && failure.member == client_id)
    };
    is_leaving && share.window.has_dead_letters && share.window.assignments.iter().any(is_its)
}

impl DispatcherTerm {
    /// Notes that `node` has reported its members.
    fn reported(&mut self, group: GroupId, node: NodeId, workers: &mut WorkerQueues) {
        self.waiting.remove(&node);
        self.set_ready_if_complete(group, workers);
    }

    fn set_ready_if_complete(&mut self, group: GroupId, workers: &mut WorkerQueues) {
        if self.waiting.is_empty() && !self.ready {
            self.ready = true;
            workers.send_to_all(|| Event::ShareGroupReady(group, self.term));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use holdfast_node_channel::Mailbox;

    use super::*;

    #[test]
    fn a_reset_begins_once_and_only_for_a_question_of_this_term() {
        let mut term = DispatcherTerm { term: 10, ..DispatcherTerm::default() };
        assert_eq!(term.begin_reset(1, Some(9)), Err(TaskState::Running));
        assert_eq!(term.begin_reset(1, Some(10)), Ok(()));
        assert_eq!(term.begin_reset(1, Some(10)), Err(TaskState::Running));
        assert_eq!(term.begin_reset(2, None), Ok(()));
    }

    #[test]
    fn messages_are_dispatched_when_all_nodes_have_reported_or_at_the_timeout() {
        let mailbox = Arc::new(Mailbox::blocking());
        let mut workers = WorkerQueues::sample(vec![Arc::clone(&mailbox)]);
        let ready = |workers: &mut WorkerQueues| {
            let mut events = Vec::new();
            workers.flush();
            mailbox.take(&mut events);
            events.len()
        };
        let [one, two] = [1, 2].map(NodeId::new);
        let mut terms = DispatcherTerms::default();
        terms.start(GroupId::new(1), 7, BTreeSet::from([one, two]), Duration::ZERO);
        terms.node_disconnected(one, &mut workers);
        assert_eq!(ready(&mut workers), 0);
        terms.node_disconnected(two, &mut workers);
        assert_eq!(ready(&mut workers), 1);
        terms.start(GroupId::new(2), 8, BTreeSet::from([one]), Duration::ZERO);
        terms.check_deadlines(MEMBERS_TIMEOUT / 2, &mut workers);
        assert_eq!(ready(&mut workers), 0);
        terms.check_deadlines(MEMBERS_TIMEOUT, &mut workers);
        terms.check_deadlines(MEMBERS_TIMEOUT, &mut workers);
        assert_eq!(ready(&mut workers), 1);
    }
}
