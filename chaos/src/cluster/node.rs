//! One node of a cluster, or a free slot in which a node may join.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use holdfast_chaos_net::client;
use holdfast_chaos_net::endpoint::Endpoint;
use holdfast_node_cli::client::ApiArgs;

use super::hook::HookedNode;
use super::process::{Process, STOPS_SERVING};
use super::shim::NodeFaults;
use super::view::View;
use crate::http;

/// Timeout of one HTTP request to a node, which may be frozen.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

/// A node, or a free slot for one.
pub struct Node {
    mqtt: Endpoint,
    api: Option<ApiArgs>,
    control: Control,
    /// Number of the node in the cluster, if known.
    id: Mutex<Option<u64>>,
    /// Whether the node is a member of the cluster; false for a free slot.
    member: AtomicBool,
    /// Whether the node has begun to join and does not serve yet.
    joining: AtomicBool,
}

enum Control {
    Process(Process),
    Hooks(HookedNode),
}

impl Node {
    /// A local process. With an id it founds the cluster under this number; without one it is a free slot.
    pub(super) fn from_process((mqtt, api): (Endpoint, ApiArgs), process: Process, id: Option<u64>) -> Node {
        let (api, member) = (Some(api), AtomicBool::new(id.is_some()));
        Node {
            mqtt,
            api,
            control: Control::Process(process),
            id: Mutex::new(id),
            member,
            joining: AtomicBool::new(false),
        }
    }

    /// A node that runs elsewhere.
    pub(super) fn from_hooks(
        (mqtt, api): (Endpoint, Option<ApiArgs>),
        hooked: HookedNode,
        id: Option<u64>,
    ) -> Node {
        let member = AtomicBool::new(true);
        Node {
            mqtt,
            api,
            control: Control::Hooks(hooked),
            id: Mutex::new(id),
            member,
            joining: AtomicBool::new(false),
        }
    }

    fn lock_id(&self) -> MutexGuard<'_, Option<u64>> {
        self.id.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Number of the node in the cluster, if known.
    pub fn id(&self) -> Option<u64> {
        *self.lock_id()
    }

    /// Whether the node is a member of the cluster.
    pub(crate) fn is_member(&self) -> bool {
        self.member.load(Ordering::SeqCst)
    }

    /// Makes this slot a member that joins with an empty directory. Faults may hit it from now on. It is not started.
    ///
    /// # Errors
    /// [`io::Error`] if the node is no local process, or its directory cannot be moved. The caller ends the fault.
    pub(crate) fn prepare_join(&self) -> io::Result<()> {
        self.process()?.reset()?;
        *self.lock_id() = None;
        self.joining.store(true, Ordering::SeqCst);
        self.member.store(true, Ordering::SeqCst);
        Ok(())
    }

    /// The local process, or an error for a node that runs elsewhere.
    pub(super) fn process(&self) -> io::Result<&Process> {
        match &self.control {
            Control::Process(process) => Ok(process),
            Control::Hooks(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// Gives a local process a variable, from its next start on.
    pub(super) fn set_variable(&mut self, name: &str, value: &str) {
        if let Control::Process(process) = &mut self.control {
            process.set_variable(name, value);
        }
    }

    /// Lets the stopped node start from a backup.
    pub(crate) fn restore(&self, backup: &Path) -> io::Result<()> {
        self.process()?.restore(backup)
    }

    /// Copies the data directory of the stopped node.
    pub(crate) fn copy_data(&self) -> io::Result<()> {
        self.process()?.copy_data()
    }

    /// Runs the stopped node on that copy. Returns its exit code, if it exits in time.
    pub(crate) fn run_on_copy(&self, timeout: Duration) -> io::Result<Option<i32>> {
        let process = self.process()?;
        // The replicas of the copy are incomplete, so its views do not count.
        self.joining.store(true, Ordering::SeqCst);
        let code = process.run_on_copy(timeout);
        self.finish_join();
        code
    }

    /// The node serves: from now on its replicas are complete.
    pub(crate) fn finish_join(&self) {
        self.joining.store(false, Ordering::SeqCst);
    }

    /// Whether the replicas of the node may be incomplete.
    pub(crate) fn is_joining(&self) -> bool {
        self.joining.load(Ordering::SeqCst)
    }

    /// The node leaves the cluster permanently: its exit is expected, and it is not started again.
    pub(crate) fn begin_leave(&self) {
        self.member.store(false, Ordering::SeqCst);
        if let Control::Process(process) = &self.control {
            process.begin_leave();
        }
    }

    /// The MQTT listener that clients use.
    pub fn mqtt(&self) -> &Endpoint {
        &self.mqtt
    }

    /// The HTTP listener and the access to it, if known.
    pub fn api(&self) -> Option<&ApiArgs> {
        self.api.as_ref()
    }

    /// Starts the node, unless it is running or has left the cluster.
    pub fn start(&self) -> io::Result<()> {
        match &self.control {
            Control::Process(process) => process.start(),
            Control::Hooks(hooked) => hooked.start(),
        }
    }

    /// Kills the node. Does nothing if it is down.
    pub fn kill(&self) -> io::Result<()> {
        match &self.control {
            Control::Process(process) => process.kill(),
            Control::Hooks(hooked) => hooked.kill(),
        }
    }

    /// Stops the node gracefully and waits until it has ended.
    ///
    /// # Errors
    /// [`io::Error`] if it does not end within `timeout` and has to be killed, or ends with an exit code other than 0.
    /// The caller reports it as a failure of the node.
    pub fn stop(&self, timeout: Duration) -> io::Result<()> {
        match &self.control {
            Control::Process(process) => process.stop(timeout),
            Control::Hooks(hooked) => hooked.stop(),
        }
    }

    /// Freezes the node.
    pub(crate) fn pause(&self) -> io::Result<()> {
        match &self.control {
            Control::Process(process) => process.pause(),
            Control::Hooks(hooked) => hooked.pause(),
        }
    }

    /// Resumes the node if it is frozen.
    pub(crate) fn resume(&self) -> io::Result<()> {
        match &self.control {
            Control::Process(process) => process.resume(),
            Control::Hooks(hooked) => hooked.resume(),
        }
    }

    /// Whether the node was started and not stopped.
    pub(crate) fn is_up(&self) -> bool {
        match &self.control {
            Control::Process(process) => process.is_up(),
            Control::Hooks(hooked) => hooked.is_up(),
        }
    }

    /// Exit status, if the node has ended although it was neither stopped nor expected to end. It counts as down then.
    pub(crate) fn unexpected_exit(&self) -> Option<String> {
        match &self.control {
            Control::Process(process) => process.unexpected_exit(),
            Control::Hooks(_) => None,
        }
    }

    /// Sets whether the node may end by itself.
    pub(crate) fn expect_exit(&self, expected: bool) {
        if let Control::Process(process) = &self.control {
            process.expect_exit(expected);
        }
    }

    /// Injected clock and disk faults, if they are possible on this node.
    pub fn faults(&self) -> Option<&NodeFaults> {
        match &self.control {
            Control::Process(process) => process.faults(),
            Control::Hooks(_) => None,
        }
    }

    /// Process id of a local process.
    pub fn pid(&self) -> Option<u32> {
        match &self.control {
            Control::Process(process) => process.pid(),
            Control::Hooks(_) => None,
        }
    }

    /// Number of starts.
    pub(crate) fn starts(&self) -> u32 {
        match &self.control {
            Control::Process(process) => process.starts(),
            Control::Hooks(hooked) => hooked.starts(),
        }
    }

    /// Path of the binary of a local process.
    pub(crate) fn binary(&self) -> Option<&Path> {
        match &self.control {
            Control::Process(process) => Some(process.binary()),
            Control::Hooks(_) => None,
        }
    }

    /// Data directories of this slot, including those of nodes that have left; empty unless it is a local process.
    pub(crate) fn data_directories(&self) -> Vec<PathBuf> {
        match &self.control {
            Control::Process(process) => process.data_directories(),
            Control::Hooks(_) => Vec::new(),
        }
    }

    /// Whether the node can be killed, stopped and started.
    pub(crate) fn can_restart(&self) -> bool {
        match &self.control {
            Control::Process(_) => true,
            Control::Hooks(hooked) => hooked.can_restart(),
        }
    }

    /// Whether the node can be frozen and resumed.
    pub(crate) fn can_pause(&self) -> bool {
        match &self.control {
            Control::Process(_) => true,
            Control::Hooks(hooked) => hooked.can_pause(),
        }
    }

    /// Whether the node is ready by its own account, knows a leader of each group, and accepts a client.
    pub(crate) fn is_serving(&self) -> bool {
        let ready = |api| http::get(api, "/readyz", REQUEST_TIMEOUT).is_ok_and(|(status, _)| status == 200);
        self.api().is_none_or(ready)
            && !self.lacks_a_leader()
            && client::accepts_connections(&self.mqtt, REQUEST_TIMEOUT)
    }

    /// Whether the node reports a group without a leader. `/readyz` does not, as long as other groups work.
    fn lacks_a_leader(&self) -> bool {
        let view = self.api().and_then(|api| http::get(api, "/api/v1/cluster", REQUEST_TIMEOUT).ok());
        view.is_some_and(|(_, body)| body.contains(r#""leader":null"#))
    }

    /// Reason why the node does not serve, from `/readyz`.
    pub fn why_not_serving(&self) -> String {
        let Some(api) = self.api() else { return "it accepts no client".to_owned() };
        match http::get(api, "/readyz", REQUEST_TIMEOUT) {
            Ok((200, _)) if self.lacks_a_leader() => "a group has no leader".to_owned(),
            Ok((status, body)) => format!("/readyz returns {status} {}", body.trim()),
            Err(error) => format!("/readyz cannot be read: {error}"),
        }
    }

    /// Sends a request (method and path) to the HTTP API. Returns status and body.
    pub fn request(&self, what: &str, timeout: Duration) -> io::Result<(u16, String)> {
        http::request(self.api().ok_or(io::ErrorKind::Unsupported)?, what, timeout)
    }

    /// The log of a local process, over all its starts.
    pub(crate) fn log(&self) -> String {
        self.process().map(Process::log).unwrap_or_default()
    }

    /// End of the log of a local process.
    pub fn log_tail(&self) -> String {
        match &self.control {
            Control::Process(process) => process.log_tail(),
            Control::Hooks(_) => String::new(),
        }
    }

    /// Number of times that a local process has stopped serving, by its log. No metric counts them.
    pub(crate) fn lease_ends(&self) -> usize {
        self.log().matches(STOPS_SERVING).count()
    }

    /// State of the cluster as this node reports it.
    pub fn view(&self) -> io::Result<View> {
        let view = View::fetch(self.api().ok_or(io::ErrorKind::Unsupported)?, REQUEST_TIMEOUT)?;
        *self.lock_id() = Some(view.node_id);
        Ok(view)
    }
}
