//! How shared subscriptions choose the member for a message.

use std::collections::BTreeMap;

/// The strategy of one shared subscription.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SharedStrategy {
    /// The next member with room.
    #[default]
    RoundRobin,
    /// By a hash of the topic.
    HashTopic,
    /// By a hash of the publisher's client id.
    HashClientId,
    /// A publisher stays with its first member until that one leaves.
    Sticky,
}

impl SharedStrategy {
    /// The names in settings.
    pub const NAMES: [&str; 4] = ["round_robin", "hash_topic", "hash_clientid", "sticky"];

    /// The strategy with this name, in any case.
    pub fn named(name: &str) -> Option<Self> {
        let at = Self::NAMES.iter().position(|known| known.eq_ignore_ascii_case(name))?;
        Some([Self::RoundRobin, Self::HashTopic, Self::HashClientId, Self::Sticky][at])
    }
}

/// The strategies of the shared subscriptions that a node dispatches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharedStrategies {
    /// That of a Share Name which is not listed.
    pub default: SharedStrategy,
    /// By Share Name.
    pub by_name: BTreeMap<String, SharedStrategy>,
}

impl SharedStrategies {
    /// The strategy of `$share/name/filter`.
    pub fn of(&self, share: &str) -> SharedStrategy {
        share.split('/').nth(1).and_then(|name| self.by_name.get(name)).copied().unwrap_or(self.default)
    }
}
