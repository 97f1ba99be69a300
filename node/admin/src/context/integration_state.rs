//! State of the HTTP server for integrations: their files, and connections for trials.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use holdfast_node_integration::assignment::StartRun;
use holdfast_node_runner::outbound::Outbound;
use tokio::sync::Notify;
use tokio::sync::mpsc::UnboundedSender;

/// State of the HTTP server for integrations.
#[derive(Debug, Default)]
pub struct IntegrationSetup {
    /// `integrations.dir`.
    pub dir: Option<PathBuf>,
    /// HTTP and cluster address of this node.
    pub addresses: Vec<SocketAddr>,
    /// Opens connections to targets, from when the store is open.
    pub outbound: OnceLock<Outbound>,
    /// Notified when the files are to be read at once.
    pub reload: Notify,
    /// The files as they were read last. `None`: they were not read.
    pub files: Mutex<Option<FileDigests>>,
    /// Nodes whose files differed from the rows at the last check.
    pub differing: Mutex<Vec<u64>>,
    /// Whether the first check has ended.
    pub checked: AtomicBool,
    /// Held during a retry of dead letters, so that the next one counts only what is left.
    pub retry_turn: tokio::sync::Mutex<()>,
    /// Set until all integrations of a restored backup are paused.
    pub paused_start: Mutex<Option<PausedStart>>,
}

impl IntegrationSetup {
    /// Locks the field of this name.
    pub fn paused_start(&self) -> MutexGuard<'_, Option<PausedStart>> {
        self.paused_start.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A start at which no integration may run before all are paused.
#[derive(Clone, Debug)]
pub struct PausedStart {
    /// The file that asks for this.
    pub marker: PathBuf,
    /// The integration thread, of which the hub does not know yet.
    pub thread: UnboundedSender<StartRun>,
}

/// Digest of the settings in each file, by the name of the integration. `None`: the file is invalid.
pub type FileDigests = BTreeMap<String, Option<u64>>;
