//! The operator's changes of roles, credentials, policies and rules: one at a time, each repeated until it is answered.
//!
//! Invariant: a request that arrives late changes nothing, because each names the version that its predecessor has left.

use std::collections::{BTreeMap, VecDeque};

use holdfast_node_channel::query::{AccessError, ChangeResult, Query};
use holdfast_node_state::access::{AccessChange, AccessKind, AccessOp, AccessOutcome};
use tokio::sync::oneshot::{self, error::TryRecvError};

use crate::sim::ledger::Condition;
use crate::sim::node::Node;
use crate::sim::world::World;

/// A role that nobody has. Each change of the meta group writes it, because a row that is deleted has no version.
const SERIAL_ROLE: &str = "serial";
/// Time after which an unanswered request is repeated, in microseconds.
pub(super) const ANSWER_MICROS_MAX: u64 = 2_000_000;
/// Pause after a refusal, in microseconds.
const PAUSE_MICROS: u64 = 50_000;

/// Rows that change together: one credential, or rows of the meta group.
#[derive(Default)]
pub(super) struct Change {
    pub(super) rows: Vec<AccessChange>,
    /// Conditions that have ended when all nodes have confirmed it.
    pub(super) ends: Vec<Condition>,
}

#[derive(Default)]
pub(super) struct Changes {
    queue: VecDeque<Change>,
    /// The answer to the last request for the first of them.
    answer: Option<oneshot::Receiver<ChangeResult>>,
    /// Time of the next request, in microseconds.
    ask_at: u64,
    /// The versions of the credentials and of [`SERIAL_ROLE`].
    versions: BTreeMap<String, u64>,
}

impl Changes {
    pub(super) fn push(&mut self, mut change: Change) {
        if change.rows.first().is_none_or(|row| row.kind() != AccessKind::Credential) {
            change.rows.insert(0, AccessChange::new(AccessKind::Role, SERIAL_ROLE, Some("{}".to_owned())));
        }
        self.queue.push_back(change);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Takes the answer if there is one, and sends the request that is due.
    pub(super) fn advance(&mut self, world: &mut World) {
        match self.answer.as_mut().map(oneshot::Receiver::try_recv) {
            None | Some(Err(TryRecvError::Empty)) => {}
            Some(answer) => {
                self.answer = None;
                self.ask_at = world.now() + PAUSE_MICROS;
                answer.into_iter().for_each(|result| self.answered(world, result));
            }
        }
        let Some(change) = self.queue.front().filter(|_| world.now() >= self.ask_at) else { return };
        let mut changes = change.rows.clone();
        changes[0].expected = Some(self.versions.get(&changes[0].name).copied().unwrap_or(0));
        let (reply, answer) = oneshot::channel();
        let op = AccessOp { changes, ..AccessOp::default() };
        ask(world, Query::ChangeAccess { op, confirm: !change.ends.is_empty(), reply });
        self.answer = Some(answer);
        self.ask_at = world.now() + ANSWER_MICROS_MAX;
    }

    fn answered(&mut self, world: &mut World, result: ChangeResult) {
        let Some(change) = self.queue.front() else { return };
        let (version, is_done) = match result {
            Ok(answer) => (answer.version, answer.pending.is_empty()),
            Err(AccessError::Refused(AccessOutcome::OtherVersion { found, .. })) => {
                (found.unwrap_or(0), false)
            }
            Err(_) => return,
        };
        self.versions.insert(change.rows[0].name.clone(), version);
        self.ask_at = 0;
        if is_done {
            let now = world.recorder.at();
            change.ends.iter().for_each(|condition| world.recorder.ledger.end(condition, now));
            self.queue.pop_front();
        }
    }
}

/// Passes a query to any node that serves. If there is none, its channel is closed.
pub(super) fn ask(world: &mut World, query: Query) {
    if let Some(node) = any_serving_node(world) {
        node.ask(query);
    }
}

pub(super) fn any_serving_node(world: &mut World) -> Option<&Node> {
    let serving: Vec<_> = world.hosts.iter().filter(|host| host.is_running() && host.is_serving()).collect();
    serving.get(world.seed.below(serving.len() as u64) as usize)?.node.as_ref()
}
