//! The input of a simulated thread.

use std::sync::Arc;

use holdfast_node_channel::Mailbox;

pub(super) struct Inbox<T> {
    pub(super) mailbox: Arc<Mailbox<T>>,
    /// The items of its next turn.
    pub(super) taken: Vec<T>,
}

impl<T> Inbox<T> {
    pub(super) fn new(mailbox: Arc<Mailbox<T>>) -> Self {
        Self { mailbox, taken: Vec::new() }
    }

    pub(super) fn fill(&mut self) {
        let mut fresh = Vec::new();
        self.mailbox.take(&mut fresh);
        self.taken.append(&mut fresh);
    }
}
