//! Messages of a leader that Raft's guarantees exclude, unless some node has run from an old copy of its disk. Raft
//! would panic at them, or take two different logs for the same.

use raft::eraftpb::{Message, MessageType};

use crate::fault::Fault;
use crate::id::{Index, Term};

/// What a replica compares with the messages of a leader.
#[derive(Clone, Copy)]
pub(super) struct LogSummary {
    pub(super) term: Term,
    pub(super) last: Index,
    pub(super) applied: Index,
    pub(super) applied_term: Term,
}

impl LogSummary {
    /// The fault that a message proves, if any.
    pub(super) fn contradiction(self, message: &Message) -> Option<Fault> {
        // A deposed leader may have any uncommitted entries.
        if message.term < self.term.get() {
            return None;
        }
        match message.get_msg_type() {
            // A heartbeat commits only what this replica has acknowledged.
            MessageType::MsgHeartbeat if message.commit > self.last.get() => {
                Some(Fault::ForgottenEntries { acknowledged: Index::new(message.commit), last: self.last })
            }
            MessageType::MsgAppend if self.conflicts_with(message) => {
                Some(Fault::Diverged { committed: self.applied })
            }
            _ => None,
        }
    }

    /// A leader has every committed entry, and terms never fall along a log (Raft thesis 3.6).
    fn conflicts_with(self, append: &Message) -> bool {
        let is_too_new = |index, term| index <= self.applied.get() && term > self.applied_term.get();
        let is_too_old = |index, term| index >= self.applied.get() && term < self.applied_term.get();
        let mut entries = append.entries.iter();
        // The entry before the append may be unreadable, and its term only a lower bound.
        is_too_new(append.index, append.log_term)
            || entries.any(|entry| is_too_new(entry.index, entry.term) || is_too_old(entry.index, entry.term))
    }
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::Entry;

    use super::*;

    const LOG: LogSummary = LogSummary {
        term: Term::new(5),
        last: Index::new(12),
        applied: Index::new(10),
        applied_term: Term::new(4),
    };

    fn message(kind: MessageType, term: u64) -> Message {
        let mut message = Message { term, ..Message::default() };
        message.set_msg_type(kind);
        message
    }

    #[test]
    fn a_heartbeat_beyond_the_log_shows_forgotten_entries() {
        let fault = |commit| LOG.contradiction(&Message { commit, ..message(MessageType::MsgHeartbeat, 5) });
        assert_eq!(fault(12), None);
        assert_eq!(fault(13), Some(Fault::ForgottenEntries { acknowledged: Index::new(13), last: LOG.last }));
    }

    #[test]
    fn only_a_current_leader_that_contradicts_an_applied_entry_shows_a_divergence() {
        let diverges = |leader_term, index, term| {
            let mut append = message(MessageType::MsgAppend, leader_term);
            append.set_entries(vec![Entry { index, term, ..Entry::default() }].into());
            LOG.contradiction(&append).is_some()
        };
        assert!(!diverges(6, 9, 3) && !diverges(6, 10, 4) && !diverges(6, 11, 6));
        assert!(diverges(6, 10, 6) && diverges(6, 7, 5) && diverges(6, 11, 3));
        assert!(!diverges(3, 11, 3));
    }
}
