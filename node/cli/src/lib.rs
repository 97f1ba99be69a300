//! Command line of `holdfast`: commands, flags and their help texts.
//!
//! clap checks only the syntax, and exits with code 2 if it is wrong. Values are passed as texts to `config`, which
//! reports all mistakes of all sources together.

use std::path::PathBuf;

use clap::{Parser, Subcommand};
use holdfast_node_api::node_names::NodeRef;
use holdfast_node_config::{self as config};

use client::ApiArgs;
use commands::accounts::{AdminCommand, TokenCommand};
use commands::integrations::IntegrationCommand;
use commands::messages::{ClientsArgs, MessagesArgs, PublishArgs, TopicsArgs, TraceArgs};
use commands::request::RequestArgs;
use documents::Shell;

pub use access::{AccessCommand, BlockCommand, RoleCommand, UserCommand};
pub use api_args::{DATA_DIR_VARIABLE, DATA_DIRS};
pub use import::{ImportCommand, MosquittoArgs};
pub use placement::{MovesAction, PlacementCommand};
pub use recovery::{BackupArgs, RecoverArgs};
pub use recovery::{BackupCommand, RestoreArgs, SetAsideArgs};
pub use start_args::StartArgs;
pub use suggestions::with_suggestion;

pub mod dispatch;
pub mod output;
mod access;
mod cert_texts;
mod documents;
mod import;
mod placement;
mod recovery;
mod start_args;
mod suggestions;
pub mod help;
pub mod passwd;
pub mod commands;
pub mod client;
mod api_args;
pub mod context;
mod address;
mod local_key;
mod local_tls;
pub mod tls_transport;
mod silence;
mod harm;
mod warning;
mod call_error;
mod times;

/// Arguments of `holdfast`.
#[derive(Debug, Parser)]
#[command(
    name = "holdfast",
    about = "An MQTT broker that stores messages on disk before it acknowledges them",
    version
)]
pub struct Cli {
    /// The command.
    #[command(subcommand)]
    pub command: Command,
    /// Print JSON with the fields of the API; a stream prints one value per line
    #[arg(long, global = true, display_order = 900)]
    pub json: bool,
}

/// Commands of `holdfast`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Runs a node until it gets SIGTERM or SIGINT
    #[command(after_help = config::describe_keys())]
    Start(Box<StartArgs>),
    /// Checks a configuration file; reports every mistake with its file, line and key
    CheckConfig {
        /// The TOML file
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
    },
    /// Lists what this version will refuse in a running cluster of the release before; exits with code 1 if it finds anything
    CheckUpgrade {
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Shows the health of the cluster, its nodes, clients, message rates and disks
    Status {
        /// Print only the findings. Exit code 0: all is well, 1: a warning, 2: a fault, 3: no response
        #[arg(long)]
        check: bool,
        /// List each partition with its leader, Raft term and commit index; piped output always has these rows
        #[arg(long, conflicts_with = "check")]
        partitions: bool,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Checks whether the node serves MQTT; if not, prints the reasons and exits with code 1
    Ready {
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Lists stored messages: QoS 1, QoS 2 and retained
    Messages {
        /// Which ones
        #[command(flatten)]
        args: MessagesArgs,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Prepares a node for a stop: it transfers its leaderships, and reports "not ready" until it restarts
    HandOver {
        /// Hand over even if groups would lose their majority without this node
        #[arg(long)]
        force: bool,
        /// Maximum time to wait for completion
        #[arg(long, value_name = "TIME", value_parser = times::seconds, default_value = "20s")]
        wait: u64,
        /// The node that is going to stop
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Shows whether a client received the last message on a topic, and if not, why
    Trace {
        /// Client and message
        #[command(flatten)]
        args: TraceArgs,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Lists clients and sessions
    Clients {
        /// Which ones
        #[command(flatten)]
        args: ClientsArgs,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Lists topics with their rates, level by level
    Topics {
        /// Which ones
        #[command(flatten)]
        args: TopicsArgs,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Publishes a message, and returns when it is stored
    Publish {
        /// The message
        #[command(flatten)]
        args: PublishArgs,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Publishes a request to a device, and prints its answer
    Request {
        /// The request
        #[command(flatten)]
        args: RequestArgs,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Drains a node: its clients and leaderships move to other nodes, and its replicas too if those have room
    Drain {
        /// Number or host of the node
        #[arg(value_name = "NODE")]
        node: NodeRef,
        /// Make the node a full member again
        #[arg(long)]
        undo: bool,
        /// First disconnect the clients at this rate per second; the node refuses new ones meanwhile
        #[arg(long, value_name = "N", conflicts_with = "undo")]
        #[arg(value_parser = clap::value_parser!(u64).range(1..=commands::rebalance::RATE_MAX))]
        rate: Option<u64>,
        /// Maximum time to wait for completion
        #[arg(long, value_name = "TIME", value_parser = times::seconds, default_value = "5m")]
        wait: u64,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Replaces a dead node, announces maintenance, or pauses the moves of replicas.
    #[command(flatten)]
    Placement(PlacementCommand),
    /// Removes a node permanently; it must be drained or dead
    Remove {
        /// Number or host of the node
        #[arg(value_name = "NODE")]
        node: NodeRef,
        /// Remove it even if it is alive, still has votes, or is needed for a majority
        #[arg(long)]
        force: bool,
        /// Maximum time to wait for completion
        #[arg(long, value_name = "TIME", value_parser = times::seconds, default_value = "5m")]
        wait: u64,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Recovers from the permanent loss of a majority; prints what the data directory of a stopped node holds, and changes it
    /// only with --i-accept-data-loss. With --lists the remaining nodes continue together. Without --lists this node continues
    /// alone
    Recover(RecoverArgs),
    /// Sets the data of a stopped node aside, so that it starts as a new node; the data moves to a folder of its data
    /// directory, and nothing is deleted
    SetAside(SetAsideArgs),
    /// Converts a stopped cluster of storage layout 1 into one node; the others then join it. A single node converts itself
    /// when it starts
    Convert {
        /// The data directory that gets all data
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        /// Data directories of the other nodes, or copies of them. All directories together must be a majority. These are not
        /// changed
        #[arg(long, value_name = "DIR,...", value_delimiter = ',')]
        other_dir: Vec<PathBuf>,
    },
    /// Backs up a running cluster to a directory, to standard output or to S3
    Backup(BackupArgs),
    /// Makes a data directory from a backup; a node starts a new cluster with it
    Restore(RestoreArgs),
    /// Prints roles, providers, rules, limits, integrations and all other stored resources as one file
    Export {
        /// Include the users, with the hashes of their passwords
        #[arg(long)]
        users: bool,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Makes the stored resources match a file; checks everything before it changes anything
    Apply {
        /// The input
        #[command(flatten)]
        args: commands::apply::ApplyArgs,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Accepts a finding for a while, so that it fails no check and fires no alert
    Mute {
        /// The finding
        #[command(flatten)]
        args: commands::mute::MuteArgs,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Adds a user to a password file, or changes its password; prints the password if it was generated
    Passwd {
        /// Password file (`access.password_file`); created if it does not exist
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Name of the user
        #[arg(value_name = "NAME")]
        name: String,
        /// Read the password from standard input instead of generating one
        #[arg(long, conflicts_with = "remove")]
        password_stdin: bool,
        /// Remove the user
        #[arg(long)]
        remove: bool,
    },
    /// Creates, lists and removes administrators of the cluster
    Admin {
        /// The command.
        #[command(subcommand)]
        command: AdminCommand,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Creates, lists and removes API tokens, with which programs use the admin API
    Token {
        /// The command.
        #[command(subcommand)]
        command: TokenCommand,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Creates the key or certificates for the cluster link, and certificates for MQTT over TLS
    Cert {
        /// The command.
        #[command(subcommand)]
        command: CertCommand,
    },
    /// Manages the MQTT users that the cluster stores
    User {
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
        /// The command.
        #[command(subcommand)]
        command: UserCommand,
    },
    /// Manages roles, the topic permissions (ACL) of users
    Role {
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
        /// The command.
        #[command(subcommand)]
        command: RoleCommand,
    },
    /// Blocks and unblocks clients
    Block {
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
        /// The command.
        #[command(subcommand)]
        command: BlockCommand,
    },
    /// Tests permissions, and imports users from other brokers
    Access {
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
        /// The command.
        #[command(subcommand)]
        command: AccessCommand,
    },
    /// Migrates from mosquitto, EMQX or TBMQ; never grants a permission that the source did not grant
    Import {
        /// The broker.
        #[command(subcommand)]
        command: ImportCommand,
        /// Check and report everything, and write nothing
        #[arg(long, global = true)]
        dry_run: bool,
    },
    /// Manages integrations; they send messages to databases, HTTP servers, Kafka and other brokers
    Integration {
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
        /// The command.
        #[command(subcommand)]
        command: IntegrationCommand,
    },
    /// Commands for one client, subscriptions, providers and the like.
    #[command(flatten)]
    Resource(commands::resources::ResourceCommand),
    /// Prints messages as they arrive, including QoS 0
    Subscribe {
        /// Which ones
        #[command(flatten)]
        args: commands::subscribe::SubscribeArgs,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Saves the addresses and the token file of a cluster under a name
    Context {
        /// The command.
        #[command(subcommand)]
        command: context::ContextCommand,
    },
    /// Prints a shell completion script
    Completions {
        /// The shell
        #[arg(value_name = "SHELL")]
        shell: Shell,
    },
    /// Writes the manual pages
    Man {
        /// Directory for the files
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
    },
    /// Prints version, commit, compiler and storage format
    Version,
}

/// Commands for certificates.
#[derive(Debug, Subcommand)]
pub enum CertCommand {
    /// Creates the link key, which admits nodes to a cluster; overwrites nothing
    Key {
        /// File for the key
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
    },
    /// Creates a private certificate authority (CA) and certificates for the nodes 1 to N; overwrites nothing
    New {
        /// Directory for the files
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// Number of nodes; spare certificates are useful for nodes that join later
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
        nodes: u16,
        /// Succeed without a change if the directory has them
        #[arg(long)]
        if_missing: bool,
    },
    /// Creates the certificate of one node, and its CA if there is none; overwrites nothing
    Node {
        /// Number of the node
        #[arg(value_parser = clap::value_parser!(u32).range(1..))]
        number: u32,
        /// Directory of the CA: ca.pem and ca.key
        #[arg(long, value_name = "DIR")]
        authority: PathBuf,
        /// Directory for the files of the node
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// Succeed without a change if the directory has them
        #[arg(long)]
        if_missing: bool,
    },
    /// Creates a server certificate for MQTT over TLS, and a CA unless it finds or is given one; overwrites nothing
    Server {
        /// Directory for the files
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// Directory of an existing CA to sign with: ca.pem and ca.key [default: the CA in --out, created if there is none]
        #[arg(long, value_name = "DIR")]
        authority: Option<PathBuf>,
        /// Names and addresses under which clients reach the node
        #[arg(
            long,
            value_name = "HOST,...",
            value_delimiter = ',',
            default_value = "localhost,127.0.0.1,::1"
        )]
        hosts: Vec<String>,
        /// Succeed without a change if the directory has one
        #[arg(long)]
        if_missing: bool,
    },
    /// Creates a certificate for an MQTT client, signed by the same CA; overwrites nothing
    Client {
        /// Directory for the files
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// Directory of an existing CA to sign with: ca.pem and ca.key [default: the CA in --out, created if there is none]
        #[arg(long, value_name = "DIR")]
        authority: Option<PathBuf>,
        /// Name of the client, in the certificate and in the names of the files
        #[arg(long, value_name = "NAME", value_parser = client_name)]
        name: String,
    },
}

/// Checks that a name can be part of a file name.
fn client_name(text: &str) -> Result<String, &'static str> {
    let good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    let fits =
        !text.is_empty() && text.len() <= 64 && !text.starts_with(['.', '-']) && text.chars().all(good);
    // These are files of the authority and of the server.
    if fits && !["ca", "server"].contains(&text) {
        Ok(text.to_owned())
    } else {
        Err("expected letters, digits, `.`, `-` and `_`, at most 64, and neither `ca` nor `server`")
    }
}

/// Output of `holdfast version`. `storage_format` is the version of the layout on disk, `feature_level` the highest
/// level that this version knows.
pub fn version_text(version: &str, storage_format: u32, feature_level: u32) -> String {
    let compiler =
        option_env!("HOLDFAST_RUSTC").unwrap_or(concat!(env!("CARGO_PKG_RUST_VERSION"), " or newer"));
    format!(
        "holdfast {version}\nrustc {compiler}\nstorage format {storage_format}\nfeature level {feature_level}"
    )
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;
    use holdfast_node_config::{Config, KEYS};

    use super::*;

    fn start_help() -> String {
        let mut command = Cli::command();
        let start = command.find_subcommand_mut("start").expect("there is a start");
        start.render_long_help().to_string()
    }

    #[test]
    fn the_command_line_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn help_of_start_shows_every_default() {
        let help = start_help();
        for key in KEYS {
            assert!(help.contains(key.name) && help.contains(key.default), "{}", key.name);
        }
        let with_default = KEYS.iter().filter(|key| key.flag.is_some() && !key.default.is_empty());
        for key in with_default {
            assert!(help.contains(&format!("[default: {}]", key.default)), "{}", key.name);
        }
    }

    #[test]
    fn every_flag_is_a_setting_and_every_flag_of_a_setting_exists() {
        let command = Cli::command();
        let start = command.find_subcommand("start").expect("there is a start");
        let flags: Vec<String> =
            start.get_arguments().filter_map(|arg| Some(format!("--{}", arg.get_long()?))).collect();
        for flag in flags.iter().filter(|flag| !["--config", "--help", "--version"].contains(&flag.as_str()))
        {
            assert!(KEYS.iter().any(|key| key.flag == Some(flag)), "{flag}");
        }
        for flag in KEYS.iter().filter_map(|key| key.flag) {
            assert!(flags.iter().any(|known| known == flag), "{flag}");
        }
    }

    #[test]
    fn flags_reach_the_configuration() {
        let line =
            "holdfast start --mqtt 127.0.0.1:0 --partitions 4 --node-id 7 --data-dir /d --allow-anonymous";
        let cli = Cli::try_parse_from(line.split(' ')).expect("a good command line");
        let Command::Start(start) = cli.command else { panic!("the command is start") };
        let sources = config::Sources { environment: Vec::new(), ..start.sources() };
        let config = Config::load(&sources).expect("good settings");
        assert_eq!((config.listeners.mqtt[0].address.port(), config.partitions), (0, 4));
        assert_eq!((config.node_id.map(u64::from), config.data_dir), (Some(7), "/d".into()));
    }

    #[test]
    fn an_unknown_flag_exits_with_code_two() {
        let error = Cli::try_parse_from(["holdfast", "start", "--partition", "4"]).expect_err("no such flag");
        assert_eq!(error.exit_code(), 2);
    }

    #[test]
    fn version_names_the_storage_format() {
        let text = version_text(env!("CARGO_PKG_VERSION"), 3, 7);
        assert!(
            text.starts_with("holdfast 0.") && text.ends_with("storage format 3\nfeature level 7"),
            "{text}"
        );
    }
}
