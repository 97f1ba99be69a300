//! The messages of failed batches that the target has already. They are not sent again.

use foldhash::HashSet;
use holdfast_node_integration::batch::{Message, MessageId};

/// Twice the largest window. Only messages that the scheduler has given up can exceed it.
const ARRIVED_MAX: usize = 2 << 16;

/// Messages that have arrived, and that the scheduler takes for unfinished.
#[derive(Debug, Default)]
pub(crate) struct ArrivedMessages(HashSet<MessageId>);

impl ArrivedMessages {
    pub(crate) fn contains(&self, id: MessageId) -> bool {
        self.0.contains(&id)
    }

    pub(crate) fn add(&mut self, ids: impl IntoIterator<Item = MessageId>) {
        if self.0.len() > ARRIVED_MAX {
            // This may repeat a message, and loses none.
            self.0.clear();
        }
        self.0.extend(ids);
    }

    /// Forgets the messages of a batch that has succeeded.
    pub(crate) fn finish(&mut self, messages: &[Message<'_>]) {
        if !self.0.is_empty() {
            for message in messages {
                self.0.remove(&message.id);
            }
        }
    }
}
