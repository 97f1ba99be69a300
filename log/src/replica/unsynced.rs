//! Output of one replica that waits for writes of the log.
//!
//! | output | waits for |
//! | --- | --- |
//! | applying, and any message | the write with the term and the vote, or with the commit index of a change of members |
//! | a leader's messages, heartbeat responses, requests for a read index | nothing else: they promise only a term |
//! | all other messages | all earlier writes of the replica: even the response to an empty append acknowledges entries |

use std::collections::VecDeque;

use raft::eraftpb::{Message, MessageType};

use crate::id::Index;
use crate::write_queue::WriteNumber;

/// The unfinished writes of one replica, and the committed entries behind them.
#[derive(Default)]
pub(super) struct Unsynced {
    /// Oldest first.
    writes: VecDeque<AwaitedWrite>,
    /// The last entry that Raft has handed out as committed.
    pub(super) committed: Index,
    /// The last change of members whose commit index this leader has put into a write.
    pub(super) written_change: Index,
    /// Whether the commit index on disk is below the one with which the replica has started.
    pub(super) stale_commit: bool,
}

/// The part of one replica in a write.
pub(super) struct AwaitedWrite {
    number: WriteNumber,
    /// Raft's number of the last `Ready` that is done with it.
    pub(super) ready: u64,
    /// Whether all output waits for it.
    blocks_all: bool,
    pub(super) messages: Vec<Message>,
}

impl Unsynced {
    pub(super) fn new(stale_commit: bool) -> Self {
        Self { stale_commit, ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Whether nothing may be sent or applied.
    pub(super) fn is_blocked(&self) -> bool {
        self.writes.iter().any(|write| write.blocks_all)
    }

    /// The replica has added changes to this write.
    pub(super) fn add_write(&mut self, number: WriteNumber, blocks_all: bool) {
        match self.writes.back_mut() {
            Some(last) if last.number == number => last.blocks_all |= blocks_all,
            _ => self.writes.push_back(AwaitedWrite { number, ready: 0, blocks_all, messages: Vec::new() }),
        }
    }

    /// Lets a `Ready` join the newest write, and takes those of its messages that have to wait.
    pub(super) fn hold(&mut self, ready: u64, messages: &mut Vec<Message>, is_leader: bool) {
        let Some(last) = self.writes.back_mut() else { return };
        last.ready = ready;
        last.messages.extend(messages.extract_if(.., |message| !is_leader && !promises_only_term(message)));
        if let Some(blocking) = self.writes.iter_mut().rfind(|write| write.blocks_all) {
            blocking.messages.append(messages);
        }
    }

    /// Takes the oldest write if it is on disk.
    pub(super) fn pop_synced(&mut self, synced: WriteNumber) -> Option<AwaitedWrite> {
        self.writes.pop_front_if(|write| write.number <= synced)
    }
}

fn promises_only_term(message: &Message) -> bool {
    matches!(message.get_msg_type(), MessageType::MsgHeartbeatResponse | MessageType::MsgReadIndex)
}
