//! What waits to be sent to a session. A session that keeps up has none of it, and no memory for it.

use std::collections::VecDeque;

use holdfast_node_channel::Assign;

use super::{Lag, RetainedReplay};

/// Messages to a session that wait for room, for a read, or for earlier ones.
#[derive(Debug, Default)]
pub struct Waiting {
    /// Partitions in which the session lags behind its worker's tail.
    pub lags: Vec<Lag>,
    /// Numbers of the flights whose PUBLISH waits for the window: those of a resumed session, and further copies of a message.
    pub resend: VecDeque<u64>,
    /// Retained messages that new subscriptions have still to get.
    pub retained_replays: VecDeque<RetainedReplay>,
    /// The same for SUBSCRIBEs that are not answered, with their numbers. SUBACK comes first.
    pub replays_after_suback: Vec<(u64, RetainedReplay)>,
    /// Messages of shared subscriptions that wait for room.
    pub assigned: VecDeque<Box<Assign>>,
    /// Whether live messages no longer wait for the retained ones, because those took too long.
    pub is_overtaken: bool,
    /// Whether QoS 0 messages wait for earlier stored ones.
    pub holds_qos0: bool,
}

impl Waiting {
    pub(super) const NOTHING: &Self = &Self {
        lags: Vec::new(),
        resend: VecDeque::new(),
        retained_replays: VecDeque::new(),
        replays_after_suback: Vec::new(),
        assigned: VecDeque::new(),
        is_overtaken: false,
        holds_qos0: false,
    };

    /// Whether messages would go on if the session had room.
    #[inline]
    pub(super) fn has_messages(&self) -> bool {
        self.holds_qos0
            || !(self.lags.is_empty()
                && self.retained_replays.is_empty()
                && self.assigned.is_empty()
                && self.resend.is_empty())
    }

    /// Whether it is the same as [`Waiting::NOTHING`].
    pub(super) fn is_empty(&self) -> bool {
        !self.has_messages() && self.replays_after_suback.is_empty() && !self.is_overtaken
    }

    /// The replays of answered and of unanswered SUBSCRIBEs.
    pub(super) fn replays_mut(&mut self) -> impl Iterator<Item = &mut RetainedReplay> {
        let unanswered = self.replays_after_suback.iter_mut().map(|(_, replay)| replay);
        self.retained_replays.iter_mut().chain(unanswered)
    }
}
