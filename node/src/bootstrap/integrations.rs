//! Start and stop of the integration thread.

use std::io::{Error, ErrorKind};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use holdfast_node_admin::{IntegrationSetup, PausedStart, message_limits};
use holdfast_node_channel::Request;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::integration::IntegrationQuery;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_config::Config;
use holdfast_node_integration::connection::addresses::AddressRules;
use holdfast_node_integration::sealing::{KEY_BYTES_MIN, SealingKey};
use holdfast_node_runner::outbound::Outbound;
use holdfast_node_runner::{RunnerContext, run_thread};
use tokio::sync::{mpsc, watch};

use super::NodeError;
use super::access::AccessFileError;
use super::threads::{Failed, NodeChannels, named};
use crate::recover::PAUSE_MARKER;

/// Time for which the listeners wait for the integrations of the files.
const FILES_MAX: Duration = Duration::from_secs(5);

/// The state of the HTTP server for integrations. `own` are the HTTP and cluster address of this node.
pub(super) fn setup(config: &Config, own: impl Iterator<Item = SocketAddr>) -> Arc<IntegrationSetup> {
    let dir = config.integrations.dir.clone();
    Arc::new(IntegrationSetup { dir, addresses: own.collect(), ..IntegrationSetup::default() })
}

/// The address rules and secrets with which the integrations of a node connect.
///
/// # Errors
/// [`AccessFileError`] if `access.key_file` cannot be used.
pub fn outbound(config: &Config, shared: &Arc<SharedState>) -> Result<Outbound, AccessFileError> {
    let own = config.integrations.clone();
    let rules = AddressRules { allowed: own.targets_allowed, denied: own.targets_denied };
    let key = config.access.key_file.as_deref().map(read_key).transpose()?;
    Ok(Outbound::new(rules, Arc::clone(shared))
        .with_sealing_key(key)
        .with_message_limits(message_limits(config))
        .with_secrets_dir(config.access.secrets_dir.is_some()))
}

/// The integration thread.
pub(super) struct IntegrationThread {
    setup: Arc<IntegrationSetup>,
    stopping: watch::Sender<bool>,
    thread: JoinHandle<()>,
}

impl IntegrationThread {
    /// Starts the thread, and tells the hub of it.
    ///
    /// # Errors
    /// [`NodeError`] if `access.key_file` cannot be used or the thread cannot be started. The caller ends the process.
    pub(super) fn start(
        config: &Config,
        setup: Arc<IntegrationSetup>,
        channels: &NodeChannels,
        shared: &Arc<SharedState>,
        failed: &Failed,
    ) -> Result<Self, NodeError> {
        let outbound = outbound(config, shared)?;
        outbound.set_own_addresses(setup.addresses.clone());
        setup.outbound.get_or_init(|| outbound.clone());
        let (stopping, (sender, starts)) = (watch::Sender::new(false), mpsc::unbounded_channel());
        let context = RunnerContext {
            hub: Arc::clone(&channels.inbox),
            workers: channels.workers.clone(),
            clock: Arc::clone(&channels.clock),
            outbound,
            stopping: stopping.subscribe(),
        };
        let failed = Arc::clone(failed);
        let thread = named("integration", move || {
            run_thread(context, starts).unwrap_or_else(|error| failed(NodeError::Thread(error)));
        })?;
        let marker = config.data_dir.join(PAUSE_MARKER);
        if marker.exists() {
            *setup.paused_start() = Some(PausedStart { marker, thread: sender });
        } else {
            channels
                .inbox
                .send_one(Request::Query(Query::Integration(IntegrationQuery::ThreadStarted(sender))));
        }
        Ok(Self { setup, stopping, thread })
    }

    /// Reads `integrations.dir` at once.
    pub(super) fn check_files(&self) {
        self.setup.reload.notify_one();
    }

    /// Reads `integrations.dir` for the first time and waits for it, so that a new integration gets the first message.
    /// A restored backup also waits until its integrations are paused.
    pub(super) fn load_files(&self) {
        self.check_files();
        let end = Instant::now() + FILES_MAX;
        let awaits_files = || self.setup.dir.is_some() && !self.setup.checked.load(Ordering::Acquire);
        while (awaits_files() || self.setup.paused_start().is_some()) && Instant::now() < end {
            std::thread::park_timeout(Duration::from_millis(5));
        }
    }

    /// Ends all runs, and returns the thread, which ends within a second. Workers and hub must run until then: they commit the last windows.
    pub(super) fn finish(self) -> JoinHandle<()> {
        self.stopping.send_replace(true);
        self.thread
    }
}

pub(super) fn read_key(path: &Path) -> Result<SealingKey, AccessFileError> {
    let short =
        || Error::new(ErrorKind::InvalidData, format!("the key must have at least {KEY_BYTES_MIN} bytes"));
    let key = std::fs::read(path).and_then(|content| SealingKey::new(&content).ok_or_else(short));
    key.map_err(|source| AccessFileError::Read { path: path.to_owned(), source })
}
