//! A cluster under test: processes on this machine behind a proxy, or nodes that run elsewhere.
//!
//! Nodes are counted from 0 in code, and from 1 in all messages.

mod leaders;
mod node;
mod process;
mod security;
mod hook;
mod view;
mod shim;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use holdfast_node_cli::client::ApiArgs;
use tempfile::TempDir;

pub use hook::Hooks;
pub(crate) use leaders::{Terms, wait_for_preferred_leaders};
pub use node::Node;
pub use shim::NodeFaults;
pub use view::{Member, Moves, Partition, Replica, View};

use self::hook::HookedNode;
use self::node::REQUEST_TIMEOUT;
pub(crate) use self::process::{INDEXED, STOPS_SERVING, send_signal};
use holdfast_chaos_net::endpoint::Endpoint;
use holdfast_chaos_net::proxy::Proxy;
use holdfast_chaos_net::seed::Seed;

use self::process::{Ports, Process};
use self::security::Security;
use self::shim::Shim;
use crate::broker::free_port;

/// Nodes of a cluster, and the proxy between them.
pub struct Cluster {
    nodes: Vec<Node>,
    /// Number of nodes that found the cluster. The nodes after them may join it.
    founders: usize,
    proxy: Option<Proxy>,
    /// Reason why clock and disk faults cannot be injected.
    no_injection: Option<String>,
    directory: Option<TempDir>,
}

/// Settings of a cluster of local processes.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    /// Path of the `holdfast` binary.
    pub binary: PathBuf,
    /// Number of nodes that found the cluster.
    pub nodes: usize,
    /// Number of further nodes that may join it.
    pub spares: usize,
    /// Parent of the directory of all nodes; default: the system's temporary directory.
    pub directory: Option<PathBuf>,
    /// Additional environment variables of each node, for example settings.
    pub environment: Vec<(String, String)>,
    /// Whether the links between nodes go through a proxy.
    pub proxied: bool,
    /// Whether clients and requests need TLS, a user and a token, and rules decide about topics.
    pub secured: bool,
}

impl ClusterConfig {
    /// Settings of this many nodes, without a proxy, in the system's temporary directory.
    pub fn new(binary: PathBuf, nodes: usize) -> ClusterConfig {
        let (directory, environment) = (None, Vec::new());
        ClusterConfig { binary, nodes, spares: 0, directory, environment, proxied: false, secured: false }
    }
}

impl Cluster {
    /// Prepares a cluster of local processes. None is started.
    ///
    /// # Errors
    /// [`io::Error`] if directories, ports or the proxy cannot be created on this machine. The caller reports it.
    pub fn local(config: &ClusterConfig, seed: &mut Seed) -> io::Result<Cluster> {
        let mut builder = tempfile::Builder::new();
        builder.prefix("holdfast-storm-");
        let directory = match &config.directory {
            Some(parent) => builder.tempdir_in(parent)?,
            None => builder.tempdir()?,
        };
        let shim = Shim::build(directory.path());
        let count = config.nodes + config.spares;
        let ports = (0..count).map(|_| Ports::new()).collect::<io::Result<Vec<_>>>()?;
        let bound: Vec<SocketAddr> = ports.iter().map(|ports| ports.cluster).collect();
        let proxy = (config.proxied && config.nodes > 1).then(|| Proxy::start(&bound, seed)).transpose()?;
        let advertised = proxy.as_ref().map_or(bound.as_slice(), Proxy::fronts).to_vec();
        let security = config.secured.then(|| Security::create(directory.path())).transpose()?;
        let mut nodes = Vec::new();
        for (index, ports) in ports.into_iter().enumerate() {
            let (mqtt, http) = (ports.mqtt, ports.http);
            let home = directory.path().join(format!("node-{}", index + 1));
            let mut process = Process::new(&config.binary, home, ports, shim.as_ref().ok())?;
            // The nodes generate their link key there.
            process
                .set_variable("XDG_DATA_HOME", &std::path::absolute(directory.path())?.display().to_string());
            process.set_addresses(&advertised[..config.nodes], proxy.as_ref().map(|_| advertised[index]));
            let listeners = match &security {
                Some(security) => security.apply(&mut process, mqtt, http),
                None => {
                    process.add_arguments(&["--mqtt".to_owned(), mqtt.to_string()]);
                    (mqtt.into(), local_api(http.to_string(), &process))
                }
            };
            // A node that joins gets its number from the cluster.
            let id = (index < config.nodes).then_some(index as u64 + 1);
            process.set_id(id);
            config.environment.iter().for_each(|(name, value)| process.set_variable(name, value));
            nodes.push(Node::from_process(listeners, process, id));
        }
        let no_injection = shim.err().map(|error| format!("the fault library does not compile: {error}"));
        Ok(Cluster { nodes, founders: config.nodes, proxy, no_injection, directory: Some(directory) })
    }

    /// Connects to a cluster that is running. If `apis` is not empty, each node is asked for its number.
    ///
    /// # Errors
    /// [`io::Error`] if a node does not answer at its HTTP address. The caller reports it.
    pub fn external(targets: &[Endpoint], apis: &[ApiArgs], hooks: &Hooks) -> io::Result<Cluster> {
        let id = |api: &ApiArgs| Ok(View::fetch(api, REQUEST_TIMEOUT)?.node_id);
        let ids = apis.iter().map(id).collect::<io::Result<Vec<_>>>()?;
        let node = |(index, mqtt): (usize, &Endpoint)| {
            let listeners = (mqtt.clone(), apis.get(index).cloned());
            Node::from_hooks(listeners, HookedNode::new(hooks.clone(), index), ids.get(index).copied())
        };
        let nodes = targets.iter().enumerate().map(node).collect();
        let no_injection = Some("the nodes are not local processes".to_owned());
        Ok(Cluster { nodes, founders: targets.len(), proxy: None, no_injection, directory: None })
    }

    /// Number of nodes that founded the cluster.
    pub(crate) fn founders(&self) -> usize {
        self.founders
    }

    /// Index of the node with this number.
    pub fn index_of(&self, id: u64) -> Option<usize> {
        self.nodes.iter().position(|node| node.id() == Some(id))
    }

    /// Indexes of the current members.
    pub fn members(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].is_member()).collect()
    }

    /// All nodes, including those that may join.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// The proxy between the nodes, if the cluster has one.
    pub fn proxy(&self) -> Option<&Proxy> {
        self.proxy.as_ref()
    }

    /// Gives the local processes a variable, from their next start on.
    pub(crate) fn set_variable(&mut self, name: &str, value: &str) {
        self.nodes.iter_mut().for_each(|node| node.set_variable(name, value));
    }

    /// Gives these stopped nodes other addresses. Each node gets the new seeds with its next start.
    pub(crate) fn change_addresses(&self, moved: &[usize]) -> io::Result<()> {
        let addresses = self.proxy().ok_or(io::ErrorKind::Unsupported)?.change_fronts(moved);
        for (node, address) in self.nodes.iter().zip(&addresses) {
            node.process()?.set_addresses(&addresses[..self.founders], Some(*address));
        }
        Ok(())
    }

    /// Reason why clock and disk faults cannot be injected; `None` if they can.
    pub(crate) fn why_no_injection(&self) -> Option<&str> {
        self.no_injection.as_deref()
    }

    /// Directory of the cluster, if it consists of local processes.
    pub fn directory(&self) -> Option<&Path> {
        self.directory.as_ref().map(TempDir::path)
    }

    /// Keeps the directory with data and logs, and returns its path.
    pub fn keep(&mut self) -> Option<PathBuf> {
        self.directory.take().map(TempDir::keep)
    }

    /// Starts all members that are down, and waits until every member serves clients.
    ///
    /// # Errors
    /// [`io::Error`] that names the first node that ended or did not serve within `timeout`, with the end of its log.
    /// The caller reports it as a failure of the cluster.
    pub fn start_all(&self, timeout: Duration) -> io::Result<()> {
        let members = || self.nodes.iter().enumerate().filter(|(_, node)| node.is_member());
        for (_, node) in members() {
            node.start()?;
        }
        let deadline = Instant::now() + timeout;
        for (index, node) in members() {
            while node.is_up() && !node.is_serving() {
                if let Some(status) = node.unexpected_exit() {
                    let log = node.log_tail();
                    return Err(io::Error::other(format!(
                        "node {} ended by itself ({status}); end of its log:\n{log}",
                        index + 1
                    )));
                }
                if Instant::now() > deadline {
                    let (why, log) = (node.why_not_serving(), node.log_tail());
                    return Err(io::Error::other(format!(
                        "node {} did not serve within {timeout:?}: {why}; end of its log:\n{log}",
                        index + 1
                    )));
                }
                std::thread::sleep(Duration::from_millis(20));
            }
        }
        Ok(())
    }
}

/// Access to the API of a local process. The key in its data directory counts, whoever else is an administrator.
fn local_api(http: String, process: &Process) -> ApiArgs {
    ApiArgs { http, data_dir: Some(process.data().to_owned()), ..ApiArgs::default() }
}

fn free_address() -> io::Result<SocketAddr> {
    Ok((Ipv4Addr::LOCALHOST, free_port()?).into())
}
