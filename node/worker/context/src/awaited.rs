//! What a request of a worker waits for. The answer carries it back as a tag, which no other thread interprets.

/// Low bits of a tag that hold the field of its variant.
const VALUE_BITS: u32 = 56;

/// The purpose of a request to the hub or to a reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the comment of each variant covers its one field")]
pub enum Awaited {
    /// A step of a CONNECT or of an authentication. The connection knows which.
    Connect,
    /// The commit of the intents of QoS 2 messages from a client.
    Intents,
    /// The commit of the next PUBRELs from a client.
    Release { count: usize },
    /// The barrier or a commit of a SUBSCRIBE or UNSUBSCRIBE.
    Request { number: u64 },
    /// The barrier of a resumed session.
    Restore,
    /// A commit of the window of a session.
    Window { commit: u64 },
    /// The commit of a membership of a resumed session.
    Rejoin { subscription: usize },
    /// The commit of the subscriptions of a bridge at its target.
    BridgeTarget,
    /// A page of the backlog of a session.
    Backlog,
    /// A page that other sessions wait for too.
    SharedRead { number: u64 },
    /// Entries with messages that are sent again.
    Resends,
    /// A retained message that is sent again, and is no longer in the log.
    RetainedResend { packet_id: u16 },
    /// Entries with messages that a dispatcher has assigned to a session.
    Assigned,
    /// A page of retained or earlier messages for a new subscription.
    ReplayPage { number: u64 },
    /// A page of the backlog of a shared subscription.
    ShareBacklog { share: u64 },
    /// Entries with messages of a shared subscription that are free again.
    ShareFree { share: u64 },
    /// The page of a backlog that a session will need next.
    ReadAhead { number: u64 },
    /// The commit of the last window of a member that was closed for its permissions.
    LastWindow,
}

impl Awaited {
    /// The number that the request carries.
    #[inline]
    pub fn tag(self) -> u64 {
        let (kind, value): (u64, u64) = match self {
            Self::Connect => (0, 0),
            Self::Intents => (1, 0),
            Self::Release { count } => (2, count as u64),
            Self::Request { number } => (3, number),
            Self::Restore => (4, 0),
            Self::Window { commit } => (5, commit),
            Self::Rejoin { subscription } => (6, subscription as u64),
            Self::BridgeTarget => (7, 0),
            Self::Backlog => (8, 0),
            Self::SharedRead { number } => (9, number),
            Self::Resends => (10, 0),
            Self::RetainedResend { packet_id } => (11, packet_id.into()),
            Self::Assigned => (12, 0),
            Self::ReplayPage { number } => (13, number),
            Self::ShareBacklog { share } => (14, share),
            Self::ShareFree { share } => (15, share),
            Self::ReadAhead { number } => (16, number),
            Self::LastWindow => (17, 0),
        };
        kind << VALUE_BITS | value
    }

    /// Reverses [`Awaited::tag`]. `None`: no request has this tag.
    pub fn from_tag(tag: u64) -> Option<Self> {
        let value = tag & ((1 << VALUE_BITS) - 1);
        Some(match tag >> VALUE_BITS {
            0 => Self::Connect,
            1 => Self::Intents,
            2 => Self::Release { count: value as usize },
            3 => Self::Request { number: value },
            4 => Self::Restore,
            5 => Self::Window { commit: value },
            6 => Self::Rejoin { subscription: value as usize },
            7 => Self::BridgeTarget,
            8 => Self::Backlog,
            9 => Self::SharedRead { number: value },
            10 => Self::Resends,
            11 => Self::RetainedResend { packet_id: value as u16 },
            12 => Self::Assigned,
            13 => Self::ReplayPage { number: value },
            14 => Self::ShareBacklog { share: value },
            15 => Self::ShareFree { share: value },
            16 => Self::ReadAhead { number: value },
            17 => Self::LastWindow,
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_purpose_comes_back_from_its_tag() {
        let all: Vec<_> =
            (0..256).filter_map(|kind| Awaited::from_tag(kind << VALUE_BITS | 65_535)).collect();
        assert_eq!(all.len(), 18);
        for awaited in all {
            assert_eq!(Awaited::from_tag(awaited.tag()), Some(awaited));
        }
    }
}
