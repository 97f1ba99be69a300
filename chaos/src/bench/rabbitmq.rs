//! RabbitMQ with quorum queues, as a peer that syncs and replicates each message before it acknowledges it.
//!
//! The nodes have a home, a cookie and a port mapper (`epmd`) of their own, and listen only on loopback. So they never meet
//! another RabbitMQ of this machine.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use holdfast_chaos_load::{Figures, LoadArgs, Workload as LoadKind, process};
use serde::Deserialize;
use tempfile::TempDir;

use super::BenchArgs;
use super::table::{Setup, Workload};
use crate::broker::{Broker, Instance, Launcher, free_port};
use crate::children;
use crate::wait::wait_for;

/// Nodes that start side by side on two busy cores can take a minute.
const START_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Each durable session is a Raft group of its own, so a larger fleet is left out.
const SESSIONS_MAX: usize = 2_000;
/// Members of a quorum queue with default settings.
const REPLICAS: usize = 3;
/// For each Erlang process, also those that RabbitMQ starts. Otherwise it would listen on all interfaces, and start a port mapper
/// that outlives the benchmark.
const ERLANG_FLAGS: &str = "-start_epmd false -kernel inet_dist_use_interface {127,0,0,1}";
/// With the default prefetch of 10, subscribers fall behind the publishers.
const SETTINGS: &str = "\
listeners.tcp = none
mqtt.durable_queue_type = quorum
mqtt.prefetch = 1000
log.file = false
log.console = true
log.console.level = warning
cluster_formation.peer_discovery_backend = classic_config
";

/// Whether RabbitMQ does the same work as Holdfast. It gives quorum queues only to durable sessions, and has no QoS 2.
pub(super) fn is_comparable(workload: &Workload, load: &LoadArgs) -> bool {
    let are_durable_pairs = load.workload == LoadKind::P2p && load.durable && load.qos == 1;
    let is_small = load.publishers.is_none_or(|pairs| pairs <= SESSIONS_MAX);
    workload.setup == Setup::Default && are_durable_pairs && is_small && load.ack_delay == 0
}

/// Runs a workload on new nodes. Fails unless RabbitMQ then lists only quorum queues, with all their replicas.
pub(super) fn measure(
    args: &BenchArgs,
    workload: &Workload,
    server: &Path,
    nodes: u16,
) -> io::Result<Figures> {
    // The nodes inherit the limit.
    process::raise_open_files();
    let home = Home::create(server, args.dir.as_deref())?;
    let _mapper = home.start_port_mapper()?;
    let mut started = Vec::new();
    for number in 1..=nodes {
        started.push(home.start_node(number, nodes)?);
    }
    for node in &mut started {
        node.broker.wait_until_ready(&node.instance, START_TIMEOUT)?;
    }
    let load = LoadArgs {
        also: started[1..].iter().map(|node| node.instance.address()).collect(),
        pid: started.iter().map(|node| node.broker.pid()).collect(),
        keeps_sessions: true,
        ..args.load(workload, started[0].instance.address())
    };
    let mut figures = load.measure()?;
    let queues = count_quorum_queues(&home.list_queues()?, usize::from(nodes).min(REPLICAS))?;
    figures.set("quorum_queues", queues);
    Ok(figures)
}

/// The version that the installation of this `rabbitmq-server` names.
pub(super) fn version(server: &Path) -> io::Result<String> {
    let home = Home::create(server, None)?;
    // Each command of rabbitmqctl needs it.
    let _mapper = home.start_port_mapper()?;
    Ok(home.control(&["version"])?.trim().to_owned())
}

/// A program with its log and ports. The process ends before its directory is removed.
struct Process {
    broker: Broker,
    instance: Instance,
}

/// What the nodes and the command-line tools of one cluster share. It is removed when this is dropped.
struct Home {
    directory: TempDir,
    /// The folder of RabbitMQ's programs.
    programs: PathBuf,
    mapper_port: u16,
}

impl Home {
    fn create(server: &Path, parent: Option<&Path>) -> io::Result<Self> {
        let parent = std::path::absolute(parent.map_or_else(std::env::temp_dir, Path::to_owned))?;
        let directory = tempfile::Builder::new().prefix("holdfast-rabbitmq-").tempdir_in(parent)?;
        // Whoever knows the cookie can run any code in a node.
        let mut secret = [0; 16];
        File::open("/dev/urandom")?.read_exact(&mut secret)?;
        let cookie = directory.path().join(".erlang.cookie");
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o400).open(cookie)?;
        write!(file, "{:032x}", u128::from_le_bytes(secret))?;
        fs::write(directory.path().join("plugins"), "[rabbitmq_mqtt].\n")?;
        let programs = std::path::absolute(server)?.with_file_name("");
        Ok(Self { directory, programs, mapper_port: free_port()? })
    }

    /// The words that start a program without the user's variables and settings. The program and its variables follow them.
    fn clean_environment(&self) -> Vec<String> {
        let home = self.directory.path().display();
        let path = std::env::var("PATH").unwrap_or_default();
        vec![
            "env".to_owned(),
            "-i".to_owned(),
            format!("PATH={}:{path}", self.programs.display()),
            format!("HOME={home}"),
            "LANG=C.UTF-8".to_owned(),
            format!("ERL_AFLAGS={ERLANG_FLAGS}"),
            format!("ERL_EPMD_PORT={}", self.mapper_port),
            format!("ERL_CRASH_DUMP={home}/erl_crash.dump"),
            format!("RABBITMQ_CONF_ENV_FILE={home}/absent.conf"),
            format!("RABBITMQ_ADVANCED_CONFIG_FILE={home}/absent.config"),
        ]
    }

    fn start(&self, instance: Instance, words: &[String]) -> io::Result<Process> {
        let broker = Launcher::Command([&self.clean_environment(), words].concat()).start(&instance)?;
        Ok(Process { broker, instance })
    }

    fn start_port_mapper(&self) -> io::Result<Process> {
        let instance = Instance::new(Some(self.directory.path()))?;
        let mut mapper = self.start(instance, &["epmd", "-address", "127.0.0.1"].map(str::to_owned))?;
        wait_for("epmd to listen", (START_TIMEOUT, POLL_INTERVAL), || match mapper.broker.exited()? {
            Some(status) => {
                Err(io::Error::other(format!("epmd ended ({status}): {}", mapper.instance.log_tail())))
            }
            None => Ok(TcpStream::connect(("127.0.0.1", self.mapper_port)).is_ok()),
        })?;
        Ok(mapper)
    }

    fn start_node(&self, number: u16, nodes: u16) -> io::Result<Process> {
        let instance = Instance::new(Some(self.directory.path()))?;
        let mut settings = format!("{SETTINGS}mqtt.listeners.tcp.1 = {}\n", instance.address());
        for peer in 1..=nodes {
            settings += &format!("cluster_formation.classic_config.nodes.{peer} = {}\n", node_name(peer));
        }
        let home = self.directory.path().display();
        let settings_path = format!("{home}/node-{number}.conf");
        fs::write(&settings_path, settings)?;
        let words = [
            format!("RABBITMQ_NODENAME={}", node_name(number)),
            format!("RABBITMQ_DIST_PORT={}", free_port()?),
            format!("RABBITMQ_CONFIG_FILE={settings_path}"),
            format!("RABBITMQ_ENABLED_PLUGINS_FILE={home}/plugins"),
            "RABBITMQ_MNESIA_BASE={dir}".to_owned(),
            "RABBITMQ_LOG_BASE={dir}".to_owned(),
            // The script then becomes the node, so the child is the process that is measured and killed.
            "RUNNING_UNDER_SYSTEMD=true".to_owned(),
            "rabbitmq-server".to_owned(),
        ];
        self.start(instance, &words)
    }

    fn list_queues(&self) -> io::Result<String> {
        self.control(&[
            "--node",
            &node_name(1),
            "list_queues",
            "--formatter",
            "json",
            "name",
            "type",
            "members",
        ])
    }

    /// Runs `rabbitmqctl`, and returns its output.
    fn control(&self, arguments: &[&str]) -> io::Result<String> {
        let words = self.clean_environment();
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).arg(self.programs.join("rabbitmqctl")).args(arguments);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let output = children::spawn(&mut command)?.wait_with_output()?;
        if !output.status.success() {
            let complaint = String::from_utf8_lossy(&output.stderr);
            return Err(io::Error::other(format!("rabbitmqctl failed: {}", complaint.trim())));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

fn node_name(number: u16) -> String {
    format!("bench{number}@localhost")
}

/// A row of `rabbitmqctl list_queues`.
#[derive(Deserialize)]
struct Queue {
    name: String,
    r#type: String,
    /// A list of nodes for a quorum queue, and an empty string for a classic one.
    members: serde_json::Value,
}

/// Fails if there is no queue, or one that is not a quorum queue on this many nodes.
fn count_quorum_queues(listing: &str, replicas: usize) -> io::Result<usize> {
    let queues: Vec<Queue> = serde_json::from_str(listing)?;
    for Queue { name, r#type, members } in &queues {
        let members = members.as_array().map_or(1, Vec::len);
        if r#type != "quorum" || members != replicas {
            return Err(io::Error::other(format!(
                "{name} is a {type} queue on {members} nodes, and not a quorum queue on {replicas}"
            )));
        }
    }
    if queues.is_empty() {
        return Err(io::Error::other("RabbitMQ lists no queue"));
    }
    Ok(queues.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_quorum_queues_with_all_their_replicas_are_accepted() {
        let replicated = r#"{"name": "a", "type": "quorum", "members": ["1", "2", "3"]}"#;
        let alone = r#"{"name": "b", "type": "quorum", "members": ["1"]}"#;
        let classic = r#"{"name": "c", "type": "classic", "members": ""}"#;
        let count = |queues: &[&str], replicas| {
            count_quorum_queues(&format!("[{}]", queues.join(",")), replicas).ok()
        };
        assert_eq!(count(&[replicated, replicated], 3), Some(2));
        assert_eq!(count(&[replicated, alone], 3), None);
        assert_eq!(count(&[alone, classic], 1), None);
        assert_eq!(count(&[], 1), None);
    }
}
