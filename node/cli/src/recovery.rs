//! Arguments of `holdfast backup`, `holdfast restore`, `holdfast recover` and `holdfast set-aside`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use holdfast_node_api::node_names::NodeRef;
use holdfast_node_base::units;

use crate::client::ApiArgs;

/// Arguments of `holdfast backup`.
#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true, args_conflicts_with_subcommands = true)]
pub struct BackupArgs {
    /// A new directory; - for an archive on standard output; or s3://BUCKET/KEY, which gets a dated name if it ends with /
    // The default is for the subcommands, which have no such flag. It does not satisfy `required`.
    #[arg(long, value_name = "DIR|-|URL", required = true, default_value = "-", hide_default_value = true)]
    pub out: PathBuf,
    /// The command, if it is not the backup itself.
    #[command(subcommand)]
    pub command: Option<BackupCommand>,
    /// HTTP addresses of more nodes, which send their groups directly and not through the node of --http
    #[arg(long, value_name = "ADDR,...", value_delimiter = ',')]
    pub other_http: Vec<String>,
    /// Size of the parts of an upload to S3, from 5MiB to 5GiB. One part is held in memory [default: 5MiB to 256MiB, by the size of the
    /// cluster's data]
    #[arg(long, value_name = "SIZE", value_parser = part_bytes)]
    pub part_size: Option<usize>,
    /// The node whose data is copied
    #[command(flatten)]
    pub api: ApiArgs,
}

/// Reads a size that S3 allows for a part.
fn part_bytes(text: &str) -> Result<usize, &'static str> {
    let bytes = units::size(text).filter(|bytes| (5 << 20..=5 << 30).contains(bytes));
    bytes.and_then(|bytes| bytes.try_into().ok()).ok_or("expected a size from 5MiB to 5GiB, such as 64MiB")
}

/// Commands for backups that exist.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Lists the backups in a directory, or the objects in a folder of a bucket; the newest is last
    List {
        /// A directory, or s3://BUCKET/FOLDER/
        folder: PathBuf,
    },
    /// Reads a whole backup, and fails if it is cut or damaged
    Verify {
        /// A directory, an archive, - for standard input, or s3://BUCKET/KEY
        from: PathBuf,
    },
}

/// Arguments of `holdfast restore`.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// The backup: a directory, an archive, - for standard input, or s3://BUCKET/KEY
    pub from: PathBuf,
    /// The new data directory; it must be empty or missing, or have only data that was set aside [default: that of --config]
    #[arg(long, value_name = "DIR", required_unless_present = "config")]
    pub data_dir: Option<PathBuf>,
    /// TOML file with the settings of the node; they are checked before anything is restored
    #[arg(long, value_name = "FILE", conflicts_with = "data_dir")]
    pub config: Option<PathBuf>,
    /// Accepted for the scripts of earlier releases; every restore pauses the integrations
    #[arg(long, hide = true)]
    pub pause_integrations: bool,
}

/// Arguments of `holdfast recover`.
#[derive(Debug, Args)]
pub struct RecoverArgs {
    /// The data directory of the stopped node
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,
    /// Write the list of the directory's replicas to this file, for --lists
    #[arg(long, value_name = "FILE", conflicts_with_all = ["lists", "other_dir", "i_accept_data_loss"])]
    pub write_list: Option<PathBuf>,
    /// The lists of all remaining nodes; only the groups that have lost their majority are recovered, in place
    #[arg(long, value_name = "FILE,...", value_delimiter = ',', conflicts_with = "other_dir")]
    pub lists: Vec<PathBuf>,
    /// Numbers or hosts of the nodes that are lost for good. Leave it out after a restore of all nodes from snapshots: then every group
    /// is recovered
    #[arg(long, value_name = "NODE,...", value_delimiter = ',', requires = "lists", value_parser = lost_node)]
    pub lost: Vec<NodeRef>,
    /// Directories of other stopped nodes; each group continues from its best replica among all
    #[arg(long, value_name = "DIR,...", value_delimiter = ',')]
    pub other_dir: Vec<PathBuf>,
    /// New directory for the best replicas
    #[arg(long, value_name = "DIR", requires_all = ["other_dir", "i_accept_data_loss"])]
    pub out: Option<PathBuf>,
    /// Continue with the nodes of --lists, with the directory of --out, or else with this one alone: all data that they do not
    /// have is lost, and the directories of the other nodes can no longer be used
    #[arg(long)]
    pub i_accept_data_loss: bool,
}

fn lost_node(text: &str) -> Result<NodeRef, &'static str> {
    match text.parse()? {
        NodeRef::Number(number) if !(1..=u64::from(u32::MAX)).contains(&number) => {
            Err("no node has this number")
        }
        node => Ok(node),
    }
}

/// Arguments of `holdfast set-aside`.
#[derive(Debug, Args)]
pub struct SetAsideArgs {
    /// The data directory of the stopped node [default: the directory in the variable HOLDFAST_DATA_DIR, else that of --config,
    /// else holdfast-data or /var/lib/holdfast]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// TOML file with the settings of the node
    #[arg(long, value_name = "FILE", env = "HOLDFAST_CONFIG")]
    pub config: Option<PathBuf>,
}
