//! An operator's reset of a shared subscription, until the dispatchers of all its shards have committed it.
//!
//! A dispatcher that begins meanwhile gets the question again, and so makes the reset that its predecessor may not have committed.

use std::time::Duration;

use holdfast_log::Term;
use holdfast_node_channel::ShareReset;
use holdfast_node_channel::query::ResetOutcome;
use tokio::sync::oneshot::Sender;

use crate::Hub;
use crate::peers::leader_queries;
use crate::sessions::session_questions::{DispatcherTask, TaskState, ask_dispatchers};

/// Pause between two questions to the dispatchers.
const PAUSE: Duration = Duration::from_millis(20);
/// Time after which the reply is dropped, so that the operator gets an error. It covers an election and the start of a dispatcher.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// A reset that some shards have not committed.
struct OpenReset {
    /// Those shards, each with an id of its own.
    shards: Vec<ShareReset>,
    reply: Sender<ResetOutcome>,
    /// Monotonic time.
    deadline: Duration,
}

/// Resets these shards, and replies when that is committed.
pub(crate) fn begin(hub: &mut Hub, mut shards: Vec<ShareReset>, reply: Sender<ResetOutcome>) {
    for shard in &mut shards {
        shard.id = Some(hub.peers.queries.sent.take_number());
    }
    OpenReset { shards, reply, deadline: hub.clock.monotonic() + WAIT_MAX }.ask(hub);
}

impl OpenReset {
    fn ask(self, hub: &mut Hub) {
        let task = |shard: &ShareReset| DispatcherTask::Reset {
            share: shard.share.clone(),
            id: shard.id.unwrap_or_default(),
            next: shard.next.iter().map(|at| (at.partition, at.next)).collect(),
            at_log_start: shard.at_log_start.clone(),
            known_term: hub.groups.leaders.term(hub.groups.route.share_group(&shard.share)).map(Term::get),
        };
        let tasks = self.shards.iter().map(task).collect();
        ask_dispatchers(hub, tasks, |hub, states| self.answered(hub, states));
        hub.workers.wake_hub();
    }

    /// `None`: a leader has not answered.
    fn answered(mut self, hub: &mut Hub, states: Option<Vec<TaskState>>) {
        let states = states.unwrap_or_else(|| vec![TaskState::Running; self.shards.len()]);
        for (shard, state) in std::mem::take(&mut self.shards).into_iter().zip(states) {
            if state == TaskState::Running {
                self.shards.push(shard);
            }
        }
        if self.shards.is_empty() {
            // The receiver may have given up.
            let _ = self.reply.send(ResetOutcome::Sent);
        } else if hub.clock.monotonic() < self.deadline {
            leader_queries::after(hub, PAUSE, |hub| self.ask(hub));
        }
    }
}
