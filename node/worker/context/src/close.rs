//! Reasons for which a connection ends.

use holdfast_codec::{ReasonCode, Violation};
use holdfast_node_channel::Departure;

/// Reason why a connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Close {
    /// The client sent DISCONNECT.
    ByClient {
        /// Whether its will is discarded: Reason Code 0x00.
        discard_will: bool,
        /// Session Expiry Interval of the DISCONNECT.
        expiry: Option<u32>,
    },
    /// The client closed the socket, or the socket broke.
    Lost,
    /// The broker closes the connection. A client of MQTT 5.0 is told the reason.
    ByBroker(ReasonCode),
    /// An operator has blocked the client.
    Blocked {
        /// Whether its will is discarded.
        discard_will: bool,
    },
}

impl Close {
    /// What it means for a member of a shared subscription. A client that restarts may take over its own session.
    pub fn departure(self) -> Departure {
        match self {
            Self::ByClient { .. }
            | Self::Lost
            | Self::ByBroker(ReasonCode::KeepAliveTimeout | ReasonCode::SessionTakenOver) => {
                Departure::Disconnected
            }
            Self::ByBroker(_) | Self::Blocked { .. } => Departure::Released,
        }
    }

    /// Whether the client has lost the permission to be connected, so that it may never return.
    pub fn is_denial(self) -> bool {
        matches!(
            self,
            Self::Blocked { .. } | Self::ByBroker(ReasonCode::NotAuthorized | ReasonCode::MaximumConnectTime)
        )
    }

    /// The Reason Code of the DISCONNECT that the broker sends; `None`: it sends none.
    pub fn reason(self) -> Option<ReasonCode> {
        match self {
            Self::ByClient { .. } | Self::Lost => None,
            Self::ByBroker(reason) => Some(reason),
            Self::Blocked { .. } => Some(ReasonCode::AdministrativeAction),
        }
    }
}

impl From<Violation> for Close {
    fn from(violation: Violation) -> Self {
        Self::ByBroker(violation.reason())
    }
}
