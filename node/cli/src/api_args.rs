//! The flags that say which node a command asks, with which token, and whether its change is confirmed.

use std::path::PathBuf;

use clap::Args;
use holdfast_node_api::secret::OPERATOR_KEY_FILE;
use holdfast_node_base::text;

use crate::address::{is_local, loopback_addresses};
use crate::call_error::CallError;
use crate::context::Contexts;
use crate::local_key;

/// Variable of the environment with an API token.
const TOKEN_VARIABLE: &str = "HOLDFAST_TOKEN";

/// Variable of the environment with the data directory of a node.
pub const DATA_DIR_VARIABLE: &str = "HOLDFAST_DATA_DIR";

/// Data directories of a node that was started without `--data-dir`, and of the one of the Debian package.
pub const DATA_DIRS: [&str; 2] = ["holdfast-data", "/var/lib/holdfast"];

const DEFAULT_ADDRESS: &str = "127.0.0.1:8083";
const HEADING: &str = "Connection";

/// Arguments of commands that use the API of a running node.
#[derive(Clone, Debug, Default, Args)]
pub struct ApiArgs {
    /// Nodes as HOST:PORT, https://HOST:PORT, or a PORT on loopback; the first that is ready is used [default: HOLDFAST_URL,
    /// else the current context, else 127.0.0.1:8083]
    #[arg(long, value_name = "ADDR,...", default_value = "", hide_default_value = true, global = true, help_heading = HEADING)]
    pub http: String,
    /// CA certificate that verifies the node [default: the system's trusted CAs]
    #[arg(long, value_name = "FILE", global = true, help_heading = HEADING)]
    pub ca: Option<PathBuf>,
    /// The node's own certificate; uses TLS, and accepts only a server that has it, under any host name
    #[arg(long, value_name = "FILE", global = true, conflicts_with = "ca", help_heading = HEADING)]
    pub node_cert: Option<PathBuf>,
    /// File with an API token [default: the token in the variable HOLDFAST_TOKEN, else the key of the data directory]
    #[arg(long, value_name = "FILE", global = true, help_heading = HEADING)]
    pub token_file: Option<PathBuf>,
    /// Data directory of a node on this machine; its operator.key is used if there is no token [default: that of the
    /// node on loopback, else the directory in the variable HOLDFAST_DATA_DIR, else holdfast-data or /var/lib/holdfast]
    #[arg(long, value_name = "DIR", global = true, help_heading = HEADING)]
    pub data_dir: Option<PathBuf>,
    /// Use this context; see `holdfast context`
    #[arg(long, value_name = "NAME", global = true, help_heading = HEADING)]
    pub context: Option<String>,
    /// Confirm a change that gives up messages or widens permissions as a side effect, and ask no question
    #[arg(long, global = true, display_order = 899)]
    pub yes: bool,
}

impl ApiArgs {
    /// Fills in the address: from `--context`, HOLDFAST_URL, the current context, or the default, in this order.
    pub(crate) fn resolved(&self) -> Result<Self, CallError> {
        let url = std::env::var("HOLDFAST_URL").ok().filter(|url| !url.is_empty());
        let context = match &self.context {
            Some(name) => Some(Contexts::load()?.named(name)?.clone()),
            None if self.http.is_empty() && url.is_none() => Contexts::load()?.current()?,
            None => None,
        };
        let mut args = self.clone();
        if args.http.is_empty() {
            args.http = context
                .as_ref()
                .map(|context| context.http.clone())
                .or(url)
                .unwrap_or_else(|| DEFAULT_ADDRESS.to_owned());
        }
        if let Some(context) = context {
            (args.ca, args.token_file) = (args.ca.or(context.ca), args.token_file.or(context.token_file));
        }
        Ok(args)
    }

    /// The arguments for a command about one node: that of `--http`, or else the one on this machine.
    ///
    /// # Errors
    /// [`CallError`] if they may mean several.
    pub(crate) fn of_one_node(&self) -> Result<Self, CallError> {
        if self.http.contains(',') || self.http.is_empty() && self.context.is_some() {
            return Err(CallError::Unknown("this command is about one node: name it with --http".to_owned()));
        }
        Ok(Self {
            http: if self.http.is_empty() { DEFAULT_ADDRESS.to_owned() } else { self.http.clone() },
            ..self.clone()
        })
    }
}

/// The token: from a file, from the environment, or the key of a node on this machine.
pub(crate) fn token(args: &ApiArgs, address: &str) -> Result<Option<String>, CallError> {
    let read = |path: PathBuf| match text::read(&path) {
        Ok(text) => Ok(Some(text.trim().to_owned())),
        Err(source) => Err(CallError::File { path, source }),
    };
    if let Some(path) = &args.token_file {
        return read(path.clone());
    }
    if let Some(token) = std::env::var(TOKEN_VARIABLE).ok().filter(|token| !token.is_empty()) {
        return Ok(Some(token));
    }
    match &args.data_dir {
        Some(dir) => read(dir.join(OPERATOR_KEY_FILE)),
        // The key of this machine is not for others. If it is not there, the node may need none.
        None if is_local(address) => {
            let named = std::env::var_os(DATA_DIR_VARIABLE).map(PathBuf::from);
            let dirs = named.map_or_else(|| DATA_DIRS.map(PathBuf::from).to_vec(), |named| vec![named]);
            Ok(local_key::find(&loopback_addresses(address), &dirs))
        }
        None => Ok(None),
    }
}
