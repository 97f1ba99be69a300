//! The state that the clients of a role may keep in the memory of the nodes.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Memory of one level of a filter in the index of subscriptions, about.
const LEVEL_BYTES: usize = 256;

/// Limits on what clients may store. An omitted quota is unlimited. If several roles set a quota, the lowest applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Quotas {
    /// Sessions of a user, connected or not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sessions: Option<u64>,
    /// Bytes of the subscriptions of a session. Each filter counts as its length plus 256 bytes per level.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subscription_bytes: Option<u64>,
    /// Bytes of the will of a session: topic, properties and payload.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub will_bytes: Option<u64>,
    /// Retained messages of a user, up to 100,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retained_messages: Option<u64>,
    /// Bytes of the retained messages of a user: topics, properties and payloads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retained_bytes: Option<u64>,
    /// Delayed messages of a user that wait, up to 100,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delayed_messages: Option<u64>,
    /// Bytes of the delayed messages of a user that wait: topics, properties and payloads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delayed_bytes: Option<u64>,
}

impl Quotas {
    /// Retained or delayed messages of a user with any quota for them, at most. A node reads their list at once.
    pub const RETAINED_MESSAGES_MAX: u64 = 100_000;

    /// Whether nothing is limited.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether retained messages are limited.
    pub fn limits_retained(&self) -> bool {
        self.retained_messages.or(self.retained_bytes).is_some()
    }

    /// Whether delayed messages are limited.
    pub fn limits_delayed(&self) -> bool {
        self.delayed_messages.or(self.delayed_bytes).is_some()
    }

    /// The lower of each limit.
    pub(crate) fn and(self, other: Self) -> Self {
        let lower = |of: fn(Self) -> Option<u64>| [self, other].into_iter().filter_map(of).min();
        Self {
            sessions: lower(|quotas| quotas.sessions),
            subscription_bytes: lower(|quotas| quotas.subscription_bytes),
            will_bytes: lower(|quotas| quotas.will_bytes),
            retained_messages: lower(|quotas| quotas.retained_messages),
            retained_bytes: lower(|quotas| quotas.retained_bytes),
            delayed_messages: lower(|quotas| quotas.delayed_messages),
            delayed_bytes: lower(|quotas| quotas.delayed_bytes),
        }
    }
}

/// The bytes with which a filter counts for [`Quotas::subscription_bytes`].
pub fn subscription_bytes(filter: &str) -> u64 {
    (filter.len() + LEVEL_BYTES * filter.split('/').count()) as u64
}
