//! Kinds of lifecycle events, and their topics.

use holdfast_codec::{Property, RawProperties};
use serde::{Deserialize, Serialize};

use crate::characters::is_disallowed;
use crate::message::Record;

/// Topic Filter that matches all lifecycle events.
pub const EVENTS_FILTER: &str = "$events/client/+";

/// Name of the User Property that has the kind of an event.
pub const EVENT_PROPERTY: &str = "event";

const TOPIC_PREFIX: &str = "$events/client/";

/// Bytes of a topic after which the rest of a client id is left out. A Topic Name has at most 4,096.
const TOPIC_BYTES_MAX: usize = 4_000;

/// Kind of a lifecycle event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    /// A connection owns a session.
    Connected,
    /// A connection no longer owns its session.
    Disconnected,
    /// A SUBSCRIBE was answered.
    Subscribed,
    /// An UNSUBSCRIBE was answered.
    Unsubscribed,
    /// A client was refused for its credentials, or because it is blocked.
    AuthenticationFailed,
    /// A client may not publish to a topic, or not subscribe to a filter.
    AuthorizationFailed,
    /// Messages to or from a client were dropped.
    MessageDropped,
}

impl EventKind {
    /// All kinds, in the order of their declaration.
    pub const ALL: [Self; 7] = [
        Self::Connected,
        Self::Disconnected,
        Self::Subscribed,
        Self::Unsubscribed,
        Self::AuthenticationFailed,
        Self::AuthorizationFailed,
        Self::MessageDropped,
    ];

    /// Name in settings and in events.
    pub fn name(self) -> &'static str {
        match self {
            Self::Connected => "connected",
            Self::Disconnected => "disconnected",
            Self::Subscribed => "subscribed",
            Self::Unsubscribed => "unsubscribed",
            Self::AuthenticationFailed => "authentication_failed",
            Self::AuthorizationFailed => "authorization_failed",
            Self::MessageDropped => "message_dropped",
        }
    }

    /// The kind with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// The kind of a record; `None`: it is no lifecycle event. No client can publish to the topics of events.
    pub fn of_record(record: &Record<'_>) -> Option<Self> {
        record.topic.strip_prefix(TOPIC_PREFIX)?;
        RawProperties::new(record.properties).iter().find_map(|property| match property {
            Property::UserProperty(EVENT_PROPERTY, name) => Self::named(name),
            _ => None,
        })
    }
}

/// A set of kinds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventKinds(u8);

impl EventKinds {
    /// Whether the set has this kind.
    #[inline]
    pub fn contains(self, kind: EventKind) -> bool {
        self.0 & 1 << kind as u8 != 0
    }

    /// Whether the set has no kind.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The union of both.
    pub fn or(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl FromIterator<EventKind> for EventKinds {
    fn from_iter<I: IntoIterator<Item = EventKind>>(kinds: I) -> Self {
        Self(kinds.into_iter().fold(0, |set, kind| set | 1 << kind as u8))
    }
}

/// Topic of the events of a client. The id is one level: `/ + # %` are percent-encoded, and so are the characters for
/// which a receiver may close its connection (MQTT 5.0, 1.5.4).
pub fn event_topic(client_id: &str) -> String {
    let mut topic = String::with_capacity(TOPIC_PREFIX.len() + client_id.len());
    topic.push_str(TOPIC_PREFIX);
    for character in client_id.chars() {
        if topic.len() >= TOPIC_BYTES_MAX {
            break;
        }
        if matches!(character, '/' | '+' | '#' | '%') || is_disallowed(character) {
            topic.extend(character.encode_utf8(&mut [0; 4]).bytes().map(|byte| format!("%{byte:02X}")));
        } else {
            topic.push(character);
        }
    }
    topic
}

#[cfg(test)]
mod tests {
    use holdfast_codec::{Limits, topic_name_valid};

    use super::*;

    #[test]
    fn any_client_id_is_one_level_of_a_valid_topic() {
        assert_eq!(event_topic("a/+#%\n\u{ffff}\u{e4}"), "$events/client/a%2F%2B%23%25%0A%EF%BF%BF\u{e4}");
        assert!(topic_name_valid(&event_topic(&"/".repeat(65_535)), &Limits::default()));
    }
}
