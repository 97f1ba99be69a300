//! The appends that a leader has in flight to its followers, and their part of the budgets in `append_budget.rs`.
//!
//! Raft limits the number of appends in flight, not their bytes. So it gets stored entries only in a turn of the group
//! (`storage.rs`), and otherwise sends appends without entries, which probe for losses and carry the commit index. Entries that
//! were just proposed it sends by itself; they are taken back if the budget is spent.
//!
//! Invariant: an entry is sent to a follower again only after that follower has rejected an append or was unreachable.

use std::collections::VecDeque;

use raft::eraftpb::{Message, MessageType};
use raft::{Progress, ProgressState};

use super::Replica;
use crate::append_budget::{AppendBudgets, AppendTurn, Destination, FREE_BYTES};
use crate::id::ReplicaId;

/// The appends in flight to one follower in one term.
pub(super) struct FollowerFlow {
    follower: ReplicaId,
    to: Destination,
    /// Oldest first.
    appends: VecDeque<SentAppend>,
    bytes: u64,
}

#[derive(Clone, Copy)]
struct SentAppend {
    last_index: u64,
    bytes: u64,
}

impl FollowerFlow {
    fn sent(&mut self, append: &Message, budgets: &mut AppendBudgets) {
        let Some(last) = append.entries.last() else { return };
        self.forget_after(append.index);
        let bytes = entry_bytes(append);
        self.appends.push_back(SentAppend { last_index: last.index, bytes });
        self.bytes += bytes;
        budgets.sent(self.to, bytes);
    }

    /// After a rejection Raft begins again below the appends that were lost.
    fn forget_after(&mut self, index: u64) {
        while let Some(lost) = self.appends.pop_back_if(|sent| sent.last_index > index) {
            self.bytes -= lost.bytes;
        }
    }

    fn acknowledged(&mut self, matched: u64, budgets: &mut AppendBudgets) {
        while let Some(append) = self.appends.pop_front_if(|sent| sent.last_index <= matched) {
            self.bytes -= append.bytes;
            budgets.acknowledged(self.to, append.bytes);
        }
    }
}

/// Frees what the followers have acknowledged, holds back new appends that exceed a budget, and asks for a turn for each
/// follower with unsent entries. Raft's output has to be collected before the next call.
pub(crate) fn regulate(replica: &mut Replica, budgets: &mut AppendBudgets) {
    if !replica.raft.is_leader() || replica.is_stopped() {
        return replica.flows.clear();
    }
    follow_progress(replica, budgets);
    admit_appends(replica, budgets);
    for flow in replica.flows.iter().filter(|flow| has_unsent(replica, flow.follower)) {
        budgets.wait(flow.to, replica.spec.id);
    }
}

/// Sends one append in the turn of the group. If Raft makes none, the group asks again when it next has output.
pub(crate) fn take_turn(replica: &mut Replica, turn: AppendTurn, budgets: &mut AppendBudgets) {
    let is_due = |flow: &FollowerFlow| flow.to == turn.to && has_unsent(replica, flow.follower);
    let Some(at) = replica.flows.iter().position(is_due) else { return };
    let follower = replica.flows[at].follower;
    let Some(append) = replica.raft.send_stored(follower, turn.bytes_max) else { return };
    replica.flows[at].sent(append, budgets);
    if has_unsent(replica, follower) {
        budgets.wait(turn.to, turn.group);
    }
}

/// Reports the bytes in flight at the beginning of a tick. Those of a silent follower are left out: its replica may be gone, and
/// the other groups on its node must go on.
pub(crate) fn report_in_flight(replica: &Replica, budgets: &mut AppendBudgets) {
    for flow in replica.flows.iter().filter(|flow| flow.bytes > 0 && replica.peers.is_active(flow.follower)) {
        budgets.sent(flow.to, flow.bytes);
    }
}

/// Keeps a flow for each follower to which Raft streams entries.
fn follow_progress(replica: &mut Replica, budgets: &mut AppendBudgets) {
    let tracker = replica.raft.state().prs();
    replica.flows.retain_mut(|flow| {
        let Some(progress) = tracker.get(flow.follower.get()) else { return false };
        flow.acknowledged(progress.matched, budgets);
        flow.forget_after(progress.next_idx - 1);
        is_streaming(progress)
    });
    for (follower, node, _) in replica.progress.members.all() {
        let is_new =
            follower != replica.spec.replica && replica.flows.iter().all(|flow| flow.follower != follower);
        if is_new && tracker.get(follower.get()).is_some_and(is_streaming) {
            let to = Destination { node, history: replica.spec.history };
            replica.flows.push(FollowerFlow { follower, to, appends: VecDeque::new(), bytes: 0 });
        }
    }
}

/// Counts the appends that Raft has made of new entries, or takes their entries back.
fn admit_appends(replica: &mut Replica, budgets: &mut AppendBudgets) {
    let mut messages = replica.raft.take_messages();
    let mut held_back = Vec::new();
    messages.retain_mut(|message| {
        if message.get_msg_type() != MessageType::MsgAppend || message.term != replica.raft.term().get() {
            return true;
        }
        let follower = ReplicaId::new(message.to);
        if held_back.contains(&follower) {
            // It continues the entries that were taken back, so the follower would reject it.
            return false;
        }
        let bytes = entry_bytes(message);
        let flow = replica.flows.iter_mut().find(|flow| flow.follower == follower);
        let is_small = bytes == 0 || flow.as_ref().map_or(0, |flow| flow.bytes) + bytes <= FREE_BYTES;
        match flow {
            Some(flow) if is_small || replica.peers.is_active(follower) && budgets.is_free(flow.to) => {
                flow.sent(message, budgets);
            }
            None if is_small => replica.raft.pause_probing(follower),
            _ => {
                message.entries.clear();
                replica.raft.take_back_after(follower, message.index);
                held_back.push(follower);
            }
        }
        true
    });
    replica.raft.return_messages(messages);
}

/// Whether a follower that answers lacks entries that are not in flight.
fn has_unsent(replica: &Replica, follower: ReplicaId) -> bool {
    let raft = replica.raft.state();
    let lacks =
        |progress: &Progress| is_streaming(progress) && progress.next_idx <= raft.raft_log.last_index();
    replica.raft.is_leader()
        && raft.prs().get(follower.get()).is_some_and(lacks)
        && replica.peers.is_active(follower)
}

fn is_streaming(progress: &Progress) -> bool {
    progress.state == ProgressState::Replicate
}

fn entry_bytes(append: &Message) -> u64 {
    append.entries.iter().map(|entry| entry.data.len() as u64).sum()
}
