//! Commits of a session's cursor and window: which was sent last, and what it reserves.

use std::num::NonZeroU64;

use holdfast_node_state::session::record::Window;

/// State of the commits of one session.
#[derive(Debug, Default)]
pub struct WindowCommit {
    /// Number of the last commit that was sent.
    pub sent: u64,
    /// Number of PUBRECs that wait for the next commit. Each has a Packet Identifier of its own.
    pub pubrecs: u16,
    /// Whether something has changed since.
    pub changed: bool,
    /// Whether that can only be its place in partitions that have nothing for it, because it has no room. Such a commit may wait.
    pub is_stalled: bool,
    /// Whether a commit must leave at the end of this turn, because a packet waits for it.
    pub urgent: bool,
    /// Whether the session is in its worker's list of changed windows.
    pub listed: bool,
    /// Whether the last commit that was sent says that the session follows the tail.
    pub follows_tail: bool,
    /// Whether the subscriptions of a resumed session are not in place yet. Its positions are those of its record then.
    pub restoring: bool,
    /// The count up to which the last commit reserves Packet Identifiers, until that commit is done.
    pub reserving: Option<NonZeroU64>,
}

impl WindowCommit {
    /// Number of the next commit.
    pub fn next(&self) -> u64 {
        self.sent + 1
    }

    /// Counts a commit of `window` as sent. Returns its number.
    pub fn start(&mut self, window: &Window) -> u64 {
        self.sent += 1;
        self.pubrecs = 0;
        self.changed = false;
        self.is_stalled = false;
        self.urgent = false;
        self.follows_tail = window.follows_tail;
        self.reserving = NonZeroU64::new(window.reserved);
        self.sent
    }

    /// The commit with this number is done. Returns the count up to which Packet Identifiers are reserved, if this
    /// commit or an earlier one has reserved more.
    pub fn finish(&mut self, number: u64) -> Option<u64> {
        self.reserving.take_if(|_| self.sent <= number).map(NonZeroU64::get)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifiers_are_reserved_once_the_last_commit_that_was_sent_is_done() {
        let mut commit = WindowCommit { changed: true, urgent: true, ..WindowCommit::default() };
        let window = |reserved| Window { reserved, follows_tail: true, ..Window::default() };
        assert_eq!((commit.next(), commit.start(&window(10))), (1, 1));
        assert!(!commit.changed && !commit.urgent && commit.follows_tail);
        assert_eq!(commit.start(&window(20)), 2);
        assert_eq!(commit.finish(1), None, "the second commit reserves more and is not done");
        assert_eq!(commit.finish(2), Some(20));
        assert_eq!(commit.finish(2), None);
    }
}
