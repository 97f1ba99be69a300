//! Where a message comes from, and what its publisher may do.

use holdfast_node_access::{PacketFlags, SecurityContext};
use holdfast_node_base::message::Record;
use holdfast_node_base::topic::{bridge_state, sparkplug};

/// The ways into the log. All checks apply to each, except those that it names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entrance {
    /// A PUBLISH. The codec has checked the limits of its topic and its packet.
    Connection,
    /// A will at CONNECT, a message that a bridge gets, or the test of a client's message.
    Client,
    /// The admin API, also its requests to devices. `mqtt.payload_bytes_max` is only for clients. It may delete the retained
    /// messages that the broker keeps for others.
    Api,
    /// An output of a republish integration.
    Republish,
    /// The reply of an HTTP integration. `mqtt.payload_bytes_max` does not apply.
    Reply,
    /// A will or a delayed message that is due. It has passed the limits on its arrival, but permissions may have changed.
    Due,
}

impl Entrance {
    #[inline]
    pub(crate) fn limits_payload(self) -> bool {
        !matches!(self, Self::Api | Self::Reply)
    }
}

/// The rules of a publisher.
#[derive(Debug)]
pub enum Permission<'a> {
    /// It has none, so it may publish everything.
    Any,
    /// These.
    Of(&'a SecurityContext),
    /// Those of a connection, which remember the last topic.
    Cached(&'a mut SecurityContext),
}

impl<'a> From<Option<&'a SecurityContext>> for Permission<'a> {
    fn from(context: Option<&'a SecurityContext>) -> Self {
        context.map_or(Self::Any, Self::Of)
    }
}

impl Permission<'_> {
    #[inline]
    pub(crate) fn allows(self, record: &Record<'_>) -> bool {
        let flags = PacketFlags { qos: record.qos.get(), retain: record.retain };
        match self {
            Self::Any => true,
            Self::Of(context) => context.allows_message(record.topic, flags),
            Self::Cached(context) => context.allows_message_cached(record.topic, flags),
        }
    }
}

/// The entrance and the publisher of a message.
#[derive(Debug)]
pub struct Origin<'a> {
    /// The entrance.
    pub entrance: Entrance,
    /// The rules of the publisher.
    pub permission: Permission<'a>,
    /// Whether the topic is the publisher's own state as a bridge, the one reserved topic that a client may write.
    pub is_own_state: bool,
}

impl<'a> Origin<'a> {
    /// A publisher that has no state as a bridge.
    pub fn new(entrance: Entrance, permission: impl Into<Permission<'a>>) -> Self {
        Self { entrance, permission: permission.into(), is_own_state: false }
    }

    /// Whether it may publish a message although the topic is reserved.
    pub(crate) fn may_use_reserved(&self, record: &Record<'_>) -> bool {
        let is_deletion = record.retain && record.payload.is_empty();
        let is_deletable = record.topic.starts_with(sparkplug::CERTIFICATES)
            || bridge_state::client_id(record.topic).is_some();
        self.is_own_state || self.entrance == Entrance::Api && is_deletion && is_deletable
    }
}
