//! Actions of clients that rules allow or deny.

/// An action of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Publishes to a topic.
    Publish,
    /// Subscribes to a topic, and receives its messages.
    Subscribe,
}

/// Actions that a rule applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Actions {
    /// One action.
    Only(Action),
    /// Both.
    Both,
}

impl Actions {
    pub(crate) fn include(self, action: Action) -> bool {
        self == Self::Both || self == Self::Only(action)
    }
}
