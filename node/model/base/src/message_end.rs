//! The four ends of an acknowledged message, and the one place that decides between them.
//!
//! A position passes an owed message, and an entrance acknowledges a message that it does not publish, only with one of these values.

use crate::refused_3x::Refused3x;

/// What has become of an acknowledged message for one recipient.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum MessageEnd {
    /// The recipient has had its chance to take it.
    Delivered,
    /// It is kept for an operator. The position passes it only when the letter is stored.
    DeadLetter,
    /// It has expired, or has ended with its subscription.
    Lapsed,
    /// An operator has said yes to its loss, or has set a limit that takes it.
    GivenUp,
}

/// Why a recipient does not take a message that it is owed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// Its Message Expiry Interval has passed, or it is a retained message that was replaced.
    Expiry,
    /// The client has answered with a Reason Code of 0x80 or above.
    OwnRefusal,
    /// It exceeds the Maximum Packet Size of the client.
    PacketSize,
    /// The client has lost the permission.
    Permission,
    /// The session has ended.
    SessionEnd,
    /// A limit of retention has removed it.
    Retention,
}

/// Who is owed a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recipient {
    /// A session, by a subscription of its own.
    Session,
    /// A shared subscription. The obstacle is that of one member, and no other member may get the message.
    Share {
        /// Whether its Share Name has a policy.
        has_policy: bool,
    },
}

impl MessageEnd {
    /// The end of a message that meets an obstacle.
    pub const fn of(obstacle: Obstacle, recipient: Recipient) -> Self {
        use {Obstacle::*, Recipient::*};
        match (obstacle, recipient) {
            (Expiry, _) | (SessionEnd, Session) => Self::Lapsed,
            // [MQTT-4.8.2-6], [MQTT-3.1.2-25]
            (OwnRefusal, Session | Share { has_policy: false }) | (PacketSize, Session) => Self::Delivered,
            // To take a permission needs a yes, or an edit of the ACL file.
            (Permission, Session) | (Retention, _) => Self::GivenUp,
            (OwnRefusal | PacketSize | Permission | SessionEnd, Share { .. }) => Self::DeadLetter,
        }
    }

    /// The end of a refused message whose sender cannot be told so. `None`: it gets no acknowledgement.
    pub const fn of_refusal(setting: Refused3x) -> Option<Self> {
        match setting {
            Refused3x::Auto => Some(Self::DeadLetter),
            Refused3x::Acknowledge => Some(Self::GivenUp),
            Refused3x::Close => None,
        }
    }
}
