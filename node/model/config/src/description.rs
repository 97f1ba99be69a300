//! Settings and listeners of a node, as the admin API shows them. Nodes send them to each other as JSON.
//!
//! No setting is a secret: keys and passwords are in files, and the settings name only the files.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::key::Key;
use crate::layers::Layers;
use crate::mistake::Origin;

/// Settings and listeners of a running node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeDescription {
    /// All settings, in the order of their keys.
    pub settings: Vec<Setting>,
    /// Listeners for MQTT clients.
    pub listeners: Vec<ListenerDescription>,
    /// Name or address under which the other nodes reach this one; `None` for a single node.
    pub host: Option<String>,
    /// URL of its HTTP port; `None` if it listens on all addresses and has no name.
    pub http_url: Option<String>,
    /// Whether `tls.ca` is set.
    pub ca: bool,
}

/// A listener for MQTT clients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ListenerDescription {
    /// Name in the settings.
    pub name: String,
    /// `mqtt`, `mqtts`, `ws` or `wss`.
    #[schema(pattern = "^(mqtt|mqtts|ws|wss)$")]
    pub kind: String,
    /// The bound address.
    #[schema(value_type = String)]
    pub address: SocketAddr,
    /// Its port.
    pub port: u16,
    /// The file of a Unix socket. Address and port have no meaning then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub socket: Option<String>,
    /// Path of a WebSocket.
    #[schema(required)]
    pub path: Option<String>,
    /// `none`, `optional` or `required`.
    #[schema(pattern = "^(none|optional|required)$")]
    pub client_certificate: String,
    /// Whether only load balancers may connect.
    pub proxy: bool,
    /// The first DNS name in its certificate when the node started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_name: Option<String>,
    /// Whether a CA of `holdfast cert` has issued that certificate, so that clients need its `ca.pem`.
    #[serde(default)]
    pub own_ca: bool,
}

/// One setting of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setting {
    /// Dotted name.
    pub key: String,
    /// The value as in the environment. Equal values have equal texts. `None`: unset.
    pub value: Option<String>,
    /// Kind of its source.
    pub source: Source,
    /// File and line, variable or flag.
    pub origin: Option<String>,
}

/// Kind of the source of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    /// The default value.
    Default,
    /// The settings file.
    File,
    /// A variable of the environment.
    Environment,
    /// A flag of the command line.
    Flag,
    /// A limit that the cluster stores. It overrides all other sources.
    Cluster,
}

/// All settings, in the order of their keys.
pub(crate) fn settings(layers: &Layers) -> Vec<Setting> {
    // `Key::named` leaves out the patterns for the settings of listeners.
    let settings = layers.values.iter().filter_map(|(key, (value, origin))| {
        let source = match origin {
            Origin::Default => Source::Default,
            Origin::File(..) => Source::File,
            Origin::Environment(_) => Source::Environment,
            Origin::Flag(_) => Source::Flag,
        };
        let origin = (source != Source::Default).then(|| origin.to_string());
        Some(Setting { key: key.clone(), value: value.text(Key::named(key)?.kind), source, origin })
    });
    let mut settings: Vec<Setting> = settings.collect();
    settings.sort_unstable_by(|one, other| one.key.cmp(&other.key));
    settings
}
