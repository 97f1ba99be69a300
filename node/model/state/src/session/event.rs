//! The events `connected` and `disconnected`, as tasks of the outbox.
//!
//! The operations say whether events are wanted, so all replicas decide alike. No operation of the connection ends a
//! session whose node is lost or that an operator removes: there the CONNECT has decided.

use super::op::{Attach, Detach};
use super::record::Core;

/// The start or end of a connection.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ConnectionEvent {
    /// Group time, ms since 1970.
    #[prost(uint64, tag = "1")]
    pub stamp: u64,
    /// Owner epoch of the connection.
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    /// Node of the connection.
    #[prost(uint64, tag = "3")]
    pub node: u64,
    /// Address of the client.
    #[prost(string, tag = "4")]
    pub peer: String,
    /// Verified user name.
    #[prost(string, optional, tag = "5")]
    pub user: Option<String>,
    /// Values of the CONNECT; `None`: the connection has ended.
    #[prost(message, optional, tag = "6")]
    pub connected: Option<Connected>,
    /// Reason why the connection has ended.
    #[prost(string, tag = "7")]
    pub reason: String,
}

/// Values of a CONNECT and its CONNACK.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message, serde::Serialize)]
pub struct Connected {
    /// Protocol level: 3, 4 or 5.
    #[prost(uint32, tag = "1")]
    pub version: u32,
    /// Clean Start.
    #[prost(bool, tag = "2")]
    pub clean_start: bool,
    /// Session Present.
    #[prost(bool, tag = "3")]
    pub session_present: bool,
    /// Keep Alive, seconds.
    #[prost(uint32, tag = "4")]
    pub keep_alive: u32,
}

/// Reason of a connection whose session another one has taken over.
pub const TAKEN_OVER: &str = "taken_over";

/// Reason of a connection that an operator has ended.
pub const BY_OPERATOR: &str = "admin";

/// Reason of a connection whose node has lost its lease, or was started again.
pub const NODE_LOST: &str = "node_lost";

/// Each function returns `None` if the event is not wanted, or if `core` has no owner.
impl ConnectionEvent {
    /// The start of the connection that owns `core` by this CONNECT.
    pub(super) fn attached(core: &Core, op: &Attach, session_present: bool) -> Option<Self> {
        op.events.as_ref().filter(|wanted| wanted.connected)?;
        let Attach { level: version, clean_start, keep_alive, .. } = *op;
        let connected = Some(Connected { version, clean_start, session_present, keep_alive });
        Some(Self { connected, ..Self::new(core.since, core, "")? })
    }

    /// The end of a connection that its node reports.
    pub(super) fn detached(stamp: u64, core: &Core, op: &Detach) -> Option<Self> {
        let wanted = op.event.as_ref()?;
        let event = Self::new(stamp, core, &wanted.reason)?;
        Some(Self { user: wanted.user.clone().or(event.user), ..event })
    }

    /// The end of a connection by the CONNECT of another one.
    pub(super) fn taken_over(stamp: u64, core: &Core, op: &Attach) -> Option<Self> {
        op.events.iter().chain(&core.events).find(|wanted| wanted.disconnected)?;
        Self::new(stamp, core, TAKEN_OVER)
    }

    /// The end of a connection for another reason.
    pub(super) fn ended(stamp: u64, core: &Core, reason: &str) -> Option<Self> {
        core.events.as_ref().filter(|wanted| wanted.disconnected)?;
        Self::new(stamp, core, reason)
    }

    fn new(stamp: u64, core: &Core, reason: &str) -> Option<Self> {
        Some(Self {
            stamp,
            epoch: core.epoch,
            node: core.owner?.node,
            peer: core.peer.clone(),
            user: core.events.as_ref().and_then(|wanted| wanted.user.clone()),
            connected: None,
            reason: reason.to_owned(),
        })
    }
}
