//! The settings of a bridge beyond its login and its mappings: outages, its state, and what it asks of a target.

use holdfast_codec::{Limits, topic_name_valid};
use holdfast_node_base::characters::has_disallowed;
use holdfast_node_base::topic::{bridge_state, is_reserved};
use serde::Deserialize;

use crate::connection::server::Server;
use crate::connection::tls::TlsProtocol;
use crate::failure::InvalidSetting;

/// Checked values. docs/guides/integration-mqtt.md describes the fields.
#[derive(Clone, Debug)]
pub struct BridgeOptions {
    /// Servers that are tried when the first one fails.
    pub fallback_servers: Vec<Server>,
    /// Whether the bridge stays with a fallback server when the first one returns.
    pub round_robin: bool,
    /// Whether a CONNECT before 5.0 has the bridge bit. `None`: if the target shows no trouble with it.
    pub try_private: Option<bool>,
    /// Whether each connection begins a new session at the target.
    pub clean_start: bool,
    /// Whether messages from before a connection are skipped.
    pub drops_backlog: bool,
    /// The same only for those that would cross at QoS 0.
    pub drops_qos0_backlog: bool,
    /// Whether the retained messages cross again at each connection.
    pub resends_retained: bool,
    /// Whether messages to the target may have the RETAIN flag.
    pub sends_retain: bool,
    /// Largest packet to the target. Unit: bytes.
    pub packet_bytes_max: u32,
    /// Where the bridge publishes its state.
    pub notifications: Notifications,
    /// The topic of its state. It is valid unless notifications are off.
    pub notification_topic: String,
    /// Versions and ALPN.
    pub tls: TlsProtocol,
}

/// The brokers that learn whether a bridge is connected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Notifications {
    /// None.
    #[default]
    Off,
    /// This cluster.
    Local,
    /// This cluster and the target.
    Both,
}

impl Notifications {
    /// The topic of the state: the one that is named, or else that of the client id.
    pub(super) fn topic(self, named: Option<&str>, client_id: &str) -> Result<String, InvalidSetting> {
        let topic = named.map_or_else(|| bridge_state::topic(client_id), str::to_owned);
        let is_valid = topic_name_valid(&topic, &Limits::default()) && !has_disallowed(&topic);
        let is_free = !is_reserved(&topic) || bridge_state::client_id(&topic).is_some();
        let reason = match self {
            Self::Off if named.is_some() => "needs `notifications`",
            Self::Off => return Ok(topic),
            _ if !is_valid => "expected a topic without wildcards and control characters",
            _ if !is_free => "of the reserved topics only `$SYS/broker/connection/ID/state` can be used",
            _ => return Ok(topic),
        };
        Err(InvalidSetting::new("notification_topic", reason))
    }
}
