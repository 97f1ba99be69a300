//! Ends the turn of a connection whose messages have cost the topic rules much work.
//!
//! Each message has a budget, but one read can hold hundreds of messages.

use holdfast_node_channel::ConnectionKey;
use holdfast_node_integration::topic_rules::MESSAGE_WORK_MAX;

use crate::worker::connection::connections::Connections;

/// The connections of one worker that wait for its next turn.
#[derive(Debug, Default)]
pub(crate) struct RulePauses {
    /// The last publisher of this turn. The packets of one connection are handled in a row.
    current: Option<ConnectionKey>,
    /// The work for its messages.
    work: usize,
    paused: Vec<ConnectionKey>,
    has_resumed: bool,
}

impl RulePauses {
    /// Counts the work for a message. Above the limit, the next PUBLISH of its connection waits.
    pub(super) fn count(&mut self, conns: &mut Connections, key: ConnectionKey, work: usize) {
        if self.current.replace(key) != Some(key) {
            self.work = 0;
        }
        self.work += work;
        if self.work >= MESSAGE_WORK_MAX
            && let Some(session) = conns.session(key)
        {
            session.client.awaits_turn = true;
            self.paused.push(key);
        }
    }

    /// Lets the paused connections continue.
    pub(crate) fn end_turn(&mut self, conns: &mut Connections) {
        self.current = None;
        self.has_resumed = !self.paused.is_empty();
        for key in self.paused.drain(..) {
            conns.resume_publisher(key);
        }
    }

    /// Whether the last turn has left input. The driver then polls the other sockets before it ends the next one.
    pub(crate) fn has_more(&self) -> bool {
        self.has_resumed
    }
}
