//! The processes of a run. Nodes are counted from 0.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{self, Child, ChildStdin, ChildStdout, Stdio};
use std::time::Duration;

use holdfast_node_cli::client::ApiArgs;
use serde_json::Value;
use tempfile::TempDir;

use super::command::{Command, Status};
use crate::broker::free_port;

/// The founders, and one more node that may join them.
pub(super) struct Nodes {
    pub(super) founders: usize,
    running: BTreeMap<usize, Process>,
    /// Addresses of the cluster link and of HTTP.
    addresses: Vec<(String, String)>,
    directory: TempDir,
}

struct Process {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended by itself.
        drop(self.child.kill().and_then(|()| self.child.wait()));
    }
}

impl Nodes {
    pub(super) fn new(founders: usize, parent: Option<&Path>) -> io::Result<Self> {
        let directory = TempDir::with_prefix_in("holdfast-fleet-", parent.unwrap_or(&std::env::temp_dir()))?;
        let address = || free_port().map(|port| format!("127.0.0.1:{port}"));
        let addresses = (0..=founders).map(|_| Ok((address()?, address()?))).collect::<io::Result<_>>()?;
        Ok(Self { founders, running: BTreeMap::new(), addresses, directory })
    }

    /// Ends the processes and keeps their files.
    pub(super) fn keep(self) -> PathBuf {
        self.directory.keep()
    }

    fn path(&self, node: usize, extension: &str) -> PathBuf {
        self.directory.path().join(format!("{}.{extension}", node + 1))
    }

    pub(super) fn start(&mut self, node: usize) -> io::Result<()> {
        let seeds: Vec<_> = self.addresses[..self.founders].iter().map(|(cluster, _)| &**cluster).collect();
        let mut command = process::Command::new(std::env::current_exe()?);
        command.arg("fleet-node").env("HOLDFAST_DATA_DIR", self.path(node, "data"));
        command.envs([
            ("HOLDFAST_LISTENERS_CLUSTER", &*self.addresses[node].0),
            ("HOLDFAST_LISTENERS_HTTP", &self.addresses[node].1),
            ("HOLDFAST_LISTENERS_MQTT", "127.0.0.1:0"),
            ("HOLDFAST_ALLOW_ANONYMOUS", "true"),
        ]);
        command.envs((self.founders > 1).then(|| ("HOLDFAST_CLUSTER_SEEDS", seeds.join(","))));
        command.envs((node < self.founders).then(|| ("HOLDFAST_NODE_ID", (node + 1).to_string())));
        let log = File::options().create(true).append(true).open(self.path(node, "log"))?;
        let mut child =
            crate::children::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log))?;
        let (input, output) = child.stdin.take().zip(child.stdout.take()).expect("both are pipes");
        self.running.insert(node, Process { child, input, output: BufReader::new(output) });
        Ok(())
    }

    pub(super) fn kill(&mut self, node: usize) {
        self.running.remove(&node);
    }

    pub(super) fn running(&self) -> Vec<usize> {
        self.running.keys().copied().collect()
    }

    pub(super) fn send(&mut self, node: usize, command: &Command) -> io::Result<Status> {
        let (process, mut line) = (self.running.get_mut(&node).expect("the node was started"), String::new());
        let read = writeln!(process.input, "{}", serde_json::to_string(command)?)
            .and_then(|()| process.output.read_line(&mut line));
        match read.and_then(|_| Ok(serde_json::from_str(&line)?)) {
            Ok(Status { fault: Some(fault), .. }) => {
                Err(io::Error::other(format!("node {}: {fault}", node + 1)))
            }
            Ok(status) => Ok(status),
            Err(_) => Err(io::Error::other(format!("node {} has ended", node + 1))),
        }
    }

    /// Sends a command to all running nodes, and merges their answers.
    pub(super) fn send_all(&mut self, command: &Command) -> io::Result<Status> {
        let mut all = Status::default();
        for node in self.running() {
            let one = self.send(node, command)?;
            all.ready += one.ready;
            all.retries += one.retries;
            all.closed += one.closed;
            all.acked += one.acked;
            all.received += one.received;
            all.hub_micros = all.hub_micros.max(one.hub_micros);
            all.worker_micros = all.worker_micros.max(one.worker_micros);
            all.numbers.resize(all.numbers.len().max(one.numbers.len()), 0);
            all.numbers.iter_mut().zip(one.numbers).for_each(|(bits, more)| *bits |= more);
        }
        Ok(all)
    }

    /// The CPU time of each process so far, by its id.
    pub(super) fn cpu_seconds(&self) -> BTreeMap<u32, f64> {
        let pids = self.running.values().map(|process| process.child.id());
        pids.filter_map(|pid| Some((pid, holdfast_chaos_load::process::usage(&[pid]).ok()?.cpu_seconds)))
            .collect()
    }

    /// Resident bytes of the largest process.
    pub(super) fn memory(&self) -> u64 {
        let usages = self
            .running
            .values()
            .filter_map(|process| holdfast_chaos_load::process::usage(&[process.child.id()]).ok());
        usages.map(|usage| usage.rss_bytes).max().unwrap_or(0)
    }

    pub(super) fn api(&self, node: usize) -> ApiArgs {
        ApiArgs {
            http: self.addresses[node].1.clone(),
            data_dir: Some(self.path(node, "data")),
            ..ApiArgs::default()
        }
    }

    /// Sends a request such as `GET /readyz`, which has to succeed.
    pub(super) fn request(&self, node: usize, line: &str) -> io::Result<Value> {
        match crate::http::request(&self.api(node), line, Duration::from_secs(20))? {
            (200..300, body) => Ok(serde_json::from_str(&body).unwrap_or_default()),
            (status, body) => Err(io::Error::other(format!("{line} gives {status}: {body}"))),
        }
    }

    /// All that a node has logged.
    pub(super) fn log(&self, node: usize) -> io::Result<String> {
        fs::read_to_string(self.path(node, "log"))
    }
}
