//! Arguments of `holdfast import`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use holdfast_node_import::emqx::EmqxArgs;
use holdfast_node_import::mosquitto::Root;

use crate::client::ApiArgs;

/// The broker that is imported.
#[derive(Debug, Subcommand)]
pub enum ImportCommand {
    /// Creates a node from a stopped mosquitto: listeners, users, rules, bridges, sessions and retained messages
    #[command(
        after_help = "Example:\n  holdfast import mosquitto /etc/mosquitto/mosquitto.conf --out node\n  holdfast start --config node/holdfast.toml"
    )]
    Mosquitto(MosquittoArgs),
    /// Stores users and rules of EMQX in a running cluster
    #[command(after_help = "Example:\n  holdfast import emqx --users users.csv --acl acl.conf")]
    Emqx {
        /// Its files and settings
        #[command(flatten)]
        args: Box<EmqxArgs>,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Stores credentials of TBMQ in a running cluster
    #[command(
        after_help = "Example:\n  psql thingsboard_mqtt_broker -c '\\copy mqtt_client_credentials to credentials.csv csv header'\n  holdfast import tbmq credentials.csv"
    )]
    Tbmq {
        /// The table mqtt_client_credentials as CSV, or the file of a bulk import
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Import credentials without a password: anybody can connect with their names
        #[arg(long)]
        allow_no_password: bool,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
}

/// Arguments of `holdfast import mosquitto`.
#[derive(Debug, Args)]
pub struct MosquittoArgs {
    /// mosquitto.conf
    #[arg(value_name = "CONF")]
    pub conf: PathBuf,
    /// Directory for the node: a new or empty one, or that of an earlier import whose node never started
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// Where the paths of a container are: DIR for all, or as /mosquitto/data=DIR; may be repeated
    #[arg(long, value_name = "[PATH=]DIR")]
    pub root: Vec<Root>,
    /// Skip what cannot be imported, even though clients may gain permissions or lose data
    #[arg(long)]
    pub allow_unsupported: bool,
}
