//! Members whose sessions have ended leave their shared subscriptions.
//!
//! The leave of the last member deletes the window, which alone says what becomes a dead letter. So a leave is proposed only when the
//! dead letters of its member are stored. Until then the outbox of the session keeps the task, also through a restart.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_log::GroupId;
use holdfast_node_state::session::op::{Kind, OutboxDone, RequestNumber, ShareLeave};

use crate::Hub;
use crate::peers::leader_queries;
use crate::proposals::on_commit::OnApplied;
use crate::sessions::session_questions::{DispatcherTask, TaskState, ask_dispatchers};

/// Pause between two questions to a dispatcher.
const PAUSE: Duration = Duration::from_millis(100);
/// Answers after which a member leaves all the same. A full disk may refuse the dead letters until the backlog is deleted.
const ANSWERS_MAX: u32 = 300;
/// Members of one question.
const MEMBERS_MAX: usize = 128;

/// A leave, and what follows its commit.
type Leave = (ShareLeave, OnApplied);

/// Begins the leaves that the outboxes have started in this turn.
pub(crate) fn begin_started(hub: &mut Hub) {
    if let Some(serving) = &mut hub.serving {
        let started = std::mem::take(&mut serving.outbox.ended_members);
        begin(hub, started);
    }
}

/// Proposes the leaves of members without a session, each when its dead letters are stored.
pub(crate) fn begin(hub: &mut Hub, leaves: Vec<Leave>) {
    // A group without a leader must not hold up the others.
    let mut by_group: BTreeMap<GroupId, Vec<Leave>> = BTreeMap::new();
    for leave in leaves {
        by_group.entry(hub.groups.route.share_group(&leave.0.share)).or_default().push(leave);
    }
    for (group, mut leaves) in by_group {
        while !leaves.is_empty() {
            let last = leaves.split_off(leaves.len().saturating_sub(MEMBERS_MAX));
            WaitingLeaves { group, boot: hub.boot(), leaves: last, answers: 0 }.ask(hub);
        }
    }
}

/// Leaves of shared subscriptions of one session group.
struct WaitingLeaves {
    group: GroupId,
    /// The next boot starts the outboxes anew.
    boot: Option<u64>,
    leaves: Vec<Leave>,
    /// Number of the answers so far.
    answers: u32,
}

impl WaitingLeaves {
    fn ask(self, hub: &mut Hub) {
        let task = |(leave, _): &Leave| {
            let ShareLeave { share, client_id, at: RequestNumber { epoch, number } } = leave.clone();
            DispatcherTask::StoreDeadLetters { share, client_id, epoch, number }
        };
        let tasks = self.leaves.iter().map(task).collect();
        ask_dispatchers(hub, tasks, |hub, states| self.answered(hub, states));
        hub.workers.wake_hub();
    }

    /// `None`: the group has no leader, so it could not commit a leave either.
    fn answered(mut self, hub: &mut Hub, states: Option<Vec<TaskState>>) {
        if hub.boot() != self.boot {
            return;
        }
        let Some(states) = states else { return self.ask(hub) };
        self.answers += 1;
        for ((leave, then), state) in std::mem::take(&mut self.leaves).into_iter().zip(states) {
            if state == TaskState::Done || self.answers == ANSWERS_MAX {
                hub.push_op(self.group, Kind::ShareLeave(leave), then);
            } else if !hub.is_paused() {
                self.leaves.push((leave, then));
            } else if let OnApplied::Outbox { group, number } = then {
                // A reshape stores nothing, and waits for the outboxes. Afterwards the member is found as an orphan.
                hub.push_op(group, Kind::OutboxDone(OutboxDone::new(number)), OnApplied::Nothing);
            }
        }
        hub.workers.wake_hub();
        if !self.leaves.is_empty() {
            leader_queries::after(hub, PAUSE, |hub| self.ask(hub));
        }
    }
}
