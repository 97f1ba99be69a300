//! Actions of clients that rules allow or deny.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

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

/// Actions of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ActionsName {
    /// PUBLISH.
    Publish,
    /// SUBSCRIBE and the delivery of messages.
    Subscribe,
    /// Both.
    Both,
}

impl From<ActionsName> for Actions {
    fn from(name: ActionsName) -> Self {
        match name {
            ActionsName::Publish => Self::Only(Action::Publish),
            ActionsName::Subscribe => Self::Only(Action::Subscribe),
            ActionsName::Both => Self::Both,
        }
    }
}
