//! Arguments of `holdfast backup` and `holdfast recover`.

use std::path::PathBuf;

use clap::Args;

use crate::admin::ApiArgs;

/// Arguments of `holdfast backup`.
#[derive(Debug, Args)]
pub struct BackupArgs {
    /// New directory for the copy
    #[arg(long, value_name = "DIR")]
    pub out: PathBuf,
    /// HTTP addresses of further nodes, for the groups that the node of --http does not have
    #[arg(long, value_name = "ADDR,...", value_delimiter = ',')]
    pub other_http: Vec<String>,
    /// The node whose data is copied
    #[command(flatten)]
    pub api: ApiArgs,
}

/// Arguments of `holdfast recover`.
#[derive(Debug, Args)]
pub struct RecoverArgs {
    /// The data directory of the stopped node
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,
    /// Directories of other stopped nodes; each group continues from its best replica among all
    #[arg(long, value_name = "DIR,...", value_delimiter = ',')]
    pub other_dir: Vec<PathBuf>,
    /// New directory for the best replicas
    #[arg(long, value_name = "DIR", requires_all = ["other_dir", "i_accept_data_loss"])]
    pub out: Option<PathBuf>,
    /// Continue with this directory alone, or with the one of --out: all data that it does not have is lost, and the
    /// directories of the other nodes can no longer be used
    #[arg(long)]
    pub i_accept_data_loss: bool,
}
