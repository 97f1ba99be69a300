//! The flags of `holdfast start`.

use std::path::PathBuf;

use clap::Args;
use holdfast_node_config::Sources;

/// Flags of `start`. Each overrides the same setting in the environment and in the settings file.
#[derive(Debug, Default, Args)]
pub struct StartArgs {
    /// TOML file with settings
    #[arg(long, value_name = "FILE", env = "HOLDFAST_CONFIG")]
    pub config: Option<PathBuf>,
    /// Number of this node [default: assigned when the node joins]
    #[arg(long, value_name = "N")]
    pub node_id: Option<String>,
    /// Data directory [default: holdfast-data]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
    /// Cluster addresses of the nodes that bootstrap the cluster [default: none, a single node]
    #[arg(long, value_name = "HOST:PORT,...")]
    pub seeds: Option<String>,
    /// File with the key that admits nodes to the cluster; `holdfast cert key` creates it [default: none]
    #[arg(long, value_name = "FILE")]
    pub link_key_file: Option<String>,
    /// MQTT over TCP. In every ADDR, a port alone means 127.0.0.1:PORT [default: 127.0.0.1:1883]
    #[arg(long, value_name = "ADDR,...")]
    pub mqtt: Option<String>,
    /// MQTT over TLS [default: off]
    #[arg(long, value_name = "ADDR,...")]
    pub mqtts: Option<String>,
    /// MQTT over WebSocket [default: off]
    #[arg(long, value_name = "ADDR,...")]
    pub ws: Option<String>,
    /// MQTT over secure WebSocket [default: off]
    #[arg(long, value_name = "ADDR,...")]
    pub wss: Option<String>,
    /// Kafka consumers [default: off]
    #[arg(long, value_name = "ADDR,...")]
    pub kafka: Option<String>,
    /// Kafka consumers over TLS [default: off]
    #[arg(long, value_name = "ADDR,...")]
    pub kafkas: Option<String>,
    /// Where Kafka consumers reach this node [default: the address of the listener]
    #[arg(long, value_name = "HOST[:PORT]")]
    pub kafka_advertise: Option<String>,
    /// Certificate files for TLS, in PEM format [default: none]
    #[arg(long, value_name = "FILE,...")]
    pub tls_cert: Option<String>,
    /// Private keys of the certificates, in the same order [default: none]
    #[arg(long, value_name = "FILE,...")]
    pub tls_key: Option<String>,
    /// Console, admin API, metrics and health checks [default: 127.0.0.1:8083]
    #[arg(long, value_name = "ADDR")]
    pub http: Option<String>,
    /// Connections between the nodes, UDP; all interfaces with a link key and remote seeds [default: 127.0.0.1:7883]
    #[arg(long, value_name = "ADDR")]
    pub cluster: Option<String>,
    /// Number of nodes that the cluster will grow to; used only at bootstrap [default: the number of seeds]
    #[arg(long, value_name = "N")]
    pub nodes_expected: Option<String>,
    /// Partitions of the message log at bootstrap; the default is higher above 8 nodes [default: 16]
    #[arg(long, value_name = "N")]
    pub partitions: Option<String>,
    /// Replicas of all data, at most one per node, fixed at bootstrap [default: 3]
    #[arg(long, value_name = "N")]
    pub replicas: Option<String>,
    /// Accept clients without credentials, also from other machines [default: only from this machine]
    #[arg(long)]
    pub allow_anonymous: bool,
}

impl StartArgs {
    /// Flags, environment and file as sources of a `Config`.
    pub fn sources(&self) -> Sources {
        let given = [
            ("--node-id", &self.node_id),
            ("--data-dir", &self.data_dir),
            ("--seeds", &self.seeds),
            ("--link-key-file", &self.link_key_file),
            ("--mqtt", &self.mqtt),
            ("--mqtts", &self.mqtts),
            ("--ws", &self.ws),
            ("--wss", &self.wss),
            ("--kafka", &self.kafka),
            ("--kafkas", &self.kafkas),
            ("--kafka-advertise", &self.kafka_advertise),
            ("--tls-cert", &self.tls_cert),
            ("--tls-key", &self.tls_key),
            ("--http", &self.http),
            ("--cluster", &self.cluster),
            ("--nodes-expected", &self.nodes_expected),
            ("--partitions", &self.partitions),
            ("--replicas", &self.replicas),
        ];
        let mut flags: Vec<(&'static str, String)> =
            given.into_iter().filter_map(|(flag, text)| Some((flag, text.clone()?))).collect();
        if self.allow_anonymous {
            flags.push(("--allow-anonymous", "true".into()));
        }
        Sources { flags, environment: Vec::new(), file: self.config.clone() }.with_environment()
    }
}
