//! A node that is a local process.

use std::fs::{self, OpenOptions};
use std::io;
use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::{self, Signal};
use nix::unistd::Pid;

use super::shim::{NodeFaults, Shim};

/// Lines of the log that are shown when a node ends by itself.
const LOG_TAIL_LINES: usize = 20;

/// End of the log of a node whose port another process had taken.
const PORT_IN_USE: &str = "Address already in use (os error 98)";

/// Words of the line that a node logs when its lease ends, or when it is fenced.
pub(crate) const STOPS_SERVING: &str = "this node stops serving";

/// Words of the line that a node logs at the level debug when it has indexed a segment of a partition.
pub(crate) const INDEXED: &str = "indexed a segment";

/// Name of the copy of a data directory, beside it.
const COPY: &str = "copy";

/// Listen addresses of a node.
pub(super) struct Ports {
    pub(super) mqtt: SocketAddr,
    pub(super) http: SocketAddr,
    pub(super) cluster: SocketAddr,
}

impl Ports {
    pub(super) fn new() -> io::Result<Ports> {
        Ok(Ports {
            mqtt: super::free_address()?,
            http: super::free_address()?,
            cluster: super::free_address()?,
        })
    }
}

/// Command line, environment and state of the process.
pub(super) struct Process {
    binary: PathBuf,
    home: PathBuf,
    data: PathBuf,
    arguments: Vec<String>,
    environment: Vec<(String, PathBuf)>,
    faults: Option<NodeFaults>,
    state: Mutex<State>,
    /// Held while the process stops. Its last answers must not count as those of the next start.
    stopping: Mutex<()>,
}

/// `child` is set from a start until the process is stopped or its end is noticed.
#[derive(Default)]
struct State {
    child: Option<Child>,
    /// Number that the node gets at its start (`--node-id`).
    id: Option<u64>,
    /// Its `--seeds`, if it has peers.
    seeds: Option<String>,
    /// Its `cluster.advertise`, behind a proxy.
    advertised: Option<SocketAddr>,
    exit_expected: bool,
    /// Whether the node leaves the cluster, or has left it.
    left_cluster: bool,
    starts: u32,
    /// Number of earlier nodes of this slot that have left the cluster.
    previous: u32,
}

impl Process {
    /// Prepares a process without a listener for MQTT.
    pub(super) fn new(binary: &Path, home: PathBuf, ports: Ports, shim: Option<&Shim>) -> io::Result<Self> {
        fs::create_dir_all(&home)?;
        let data = home.join("data");
        let mut environment = Vec::new();
        let mut faults = None;
        if let Some(shim) = shim {
            let node_faults = NodeFaults::new(home.join("faults"))?;
            environment
                .extend(shim.environment(&node_faults, &data).map(|(name, path)| (name.to_owned(), path)));
            faults = Some(node_faults);
        }
        let words = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
        let (http, cluster) = (ports.http.to_string(), ports.cluster.to_string());
        let mut arguments = words(&["start", "--http", &http, "--cluster", &cluster]);
        arguments.extend(["--data-dir".to_owned(), data.display().to_string()]);
        let state = Mutex::default();
        Ok(Process {
            binary: binary.to_owned(),
            home,
            data,
            arguments,
            environment,
            faults,
            state,
            stopping: Mutex::default(),
        })
    }

    pub(super) fn add_arguments(&mut self, words: &[String]) {
        self.arguments.extend_from_slice(words);
    }

    /// Sets the number that the node gets at its start.
    pub(super) fn set_id(&self, id: Option<u64>) {
        self.state().id = id;
    }

    /// Sets the seeds and the advertised address for later starts.
    pub(super) fn set_addresses(&self, seeds: &[SocketAddr], advertised: Option<SocketAddr>) {
        let seeds: Vec<String> = seeds.iter().map(SocketAddr::to_string).collect();
        let mut state = self.state();
        state.seeds = (seeds.len() > 1).then(|| seeds.join(","));
        state.advertised = advertised;
    }

    pub(super) fn set_variable(&mut self, name: &str, value: &str) {
        self.environment.push((name.to_owned(), value.into()));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn start(&self) -> io::Result<()> {
        let _stopped = self.stopping.lock();
        let mut state = self.state();
        if state.left_cluster {
            return Ok(());
        }
        if let Some(child) = &mut state.child {
            if child.try_wait()?.is_none() {
                return Ok(());
            }
            // A start was requested although the process has ended, so the caller knows of its end.
            state.child = None;
        }
        let log = OpenOptions::new().create(true).append(true).open(self.log_path())?;
        let mut command = Command::new(&self.binary);
        command
            .args(&self.arguments)
            .args(state.id.iter().flat_map(|id| ["--node-id".to_owned(), id.to_string()]))
            .args(state.seeds.iter().flat_map(|seeds| ["--seeds", seeds.as_str()]))
            .envs(state.advertised.map(|address| ("HOLDFAST_CLUSTER_ADVERTISE", address.to_string())))
            .envs(self.environment.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        let child = crate::children::spawn(&mut command)
            .map_err(|e| io::Error::new(e.kind(), format!("{}: {e}", self.binary.display())))?;
        state.child = Some(child);
        state.starts += 1;
        Ok(())
    }

    pub(super) fn kill(&self) -> io::Result<()> {
        if let Some(mut child) = self.state().child.take() {
            child.kill()?;
            child.wait()?;
        }
        Ok(())
    }

    pub(super) fn stop(&self, timeout: Duration) -> io::Result<()> {
        let _stopping = self.stopping.lock();
        // The lock of the state is released while the caller waits for the process to end.
        let Some(mut child) = self.state().child.take() else { return Ok(()) };
        // Another fault may have started the process just now.
        let is_starting = lacks_sigterm_handler(&child);
        send_signal(&mut child, Signal::SIGTERM)?;
        // A frozen process does not handle SIGTERM.
        send_signal(&mut child, Signal::SIGCONT)?;
        let (deadline, mut may_fail) = (Instant::now() + timeout, false);
        while Instant::now() < deadline {
            // A node whose write has failed may end only after that fault is over.
            may_fail |= self.state().exit_expected;
            if let Some(status) = child.try_wait()? {
                let is_expected = may_fail
                    || self.state().left_cluster
                    || (is_starting && status.signal() == Some(Signal::SIGTERM as i32));
                return if is_expected { Ok(()) } else { check_status(status) };
            }
            thread::sleep(Duration::from_millis(10));
        }
        child.kill()?;
        child.wait()?;
        Err(io::Error::other(format!("the process did not stop within {timeout:?} and was killed")))
    }

    pub(super) fn pause(&self) -> io::Result<()> {
        self.signal(Signal::SIGSTOP)
    }

    pub(super) fn resume(&self) -> io::Result<()> {
        self.signal(Signal::SIGCONT)
    }

    fn signal(&self, which: Signal) -> io::Result<()> {
        self.state().child.as_mut().map_or(Ok(()), |child| send_signal(child, which))
    }

    pub(super) fn is_up(&self) -> bool {
        self.state().child.is_some()
    }

    pub(super) fn pid(&self) -> Option<u32> {
        self.state().child.as_ref().map(Child::id)
    }

    pub(super) fn expect_exit(&self, exit_expected: bool) {
        self.state().exit_expected = exit_expected;
    }

    pub(super) fn unexpected_exit(&self) -> Option<String> {
        let mut state = self.state();
        let status = state.child.as_mut()?.try_wait().ok()??;
        if state.exit_expected || state.left_cluster {
            return None;
        }
        state.child = None;
        drop(state);
        // Other processes on this machine choose free ports too, and may take that of a node that is down.
        if self.log_tail().ends_with(PORT_IN_USE) && self.start().is_ok() {
            return None;
        }
        Some(status.to_string())
    }

    pub(super) fn begin_leave(&self) {
        self.state().left_cluster = true;
    }

    /// Kills the process and moves its data away, so that a new node without data and number can start.
    pub(super) fn reset(&self) -> io::Result<()> {
        self.kill()?;
        let mut state = self.state();
        if self.data.exists() {
            state.previous += 1;
            fs::rename(&self.data, self.previous(state.previous))?;
        }
        (state.id, state.left_cluster) = (None, false);
        Ok(())
    }

    /// Makes a copy of a backup the data directory. The node has the number that the backup names.
    pub(super) fn restore(&self, backup: &Path) -> io::Result<()> {
        self.reset()?;
        check_status(Command::new("cp").arg("-a").arg(backup).arg(&self.data).status()?)
    }

    /// Copies the data directory of the stopped process, for [`Process::run_on_copy`].
    pub(super) fn copy_data(&self) -> io::Result<()> {
        check_status(Command::new("cp").arg("-a").arg(&self.data).arg(self.home.join(COPY)).status()?)
    }

    /// Runs the stopped process on the copy, which is deleted afterwards. Returns its exit code, if it exits in time.
    pub(super) fn run_on_copy(&self, timeout: Duration) -> io::Result<Option<i32>> {
        let current = self.home.join("current");
        fs::rename(&self.data, &current)?;
        fs::rename(self.home.join(COPY), &self.data)?;
        self.expect_exit(true);
        self.start()?;
        let status = || self.state().child.as_mut()?.try_wait().ok()?;
        crate::wait::wait_until(timeout, || status().is_some());
        let code = status().and_then(|status| status.code());
        self.kill()?;
        self.expect_exit(false);
        fs::remove_dir_all(&self.data)?;
        fs::rename(current, &self.data)?;
        Ok(code)
    }

    fn previous(&self, number: u32) -> PathBuf {
        self.home.join(format!("previous-{number}"))
    }

    pub(super) fn faults(&self) -> Option<&NodeFaults> {
        self.faults.as_ref()
    }

    pub(super) fn starts(&self) -> u32 {
        self.state().starts
    }

    pub(super) fn binary(&self) -> &Path {
        &self.binary
    }

    /// Data directory of the node that runs, or will run, in this slot.
    pub(super) fn data(&self) -> &Path {
        &self.data
    }

    /// Data directories of this slot, including those of nodes that have left.
    pub(super) fn data_directories(&self) -> Vec<PathBuf> {
        let previous = (1..=self.state().previous).map(|number| self.previous(number));
        previous.chain(self.data.exists().then(|| self.data.clone())).collect()
    }

    fn log_path(&self) -> PathBuf {
        self.home.join("node.log")
    }

    pub(super) fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.log_path()).unwrap_or_default()).into_owned()
    }

    pub(super) fn log_tail(&self) -> String {
        let text = self.log();
        // A storm asks for these lines, and they would hide all others.
        let lines: Vec<&str> = text.lines().filter(|line| !line.contains(INDEXED)).collect();
        lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // This fails only if the process has ended already, as intended.
        self.kill().ok();
    }
}

/// Sends a signal, unless the process has ended: its process id may belong to another process by now.
pub(crate) fn send_signal(child: &mut Child, which: Signal) -> io::Result<()> {
    if child.try_wait()?.is_some() {
        return Ok(());
    }
    // A process id of the kernel fits an i32.
    signal::kill(Pid::from_raw(child.id() as i32), which).map_err(io::Error::from)
}

/// Whether SIGTERM would end the process at once. The kernel lists the signals with a handler as bits of `SigCgt`.
fn lacks_sigterm_handler(child: &Child) -> bool {
    let status = fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap_or_default();
    let caught =
        status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigCgt:")?.trim(), 16).ok());
    caught.is_some_and(|caught| caught & (1 << (Signal::SIGTERM as u32 - 1)) == 0)
}

fn check_status(status: ExitStatus) -> io::Result<()> {
    match (status.success(), status.signal()) {
        (true, _) => Ok(()),
        (false, Some(signal)) => Err(io::Error::other(format!("the process was ended by signal {signal}"))),
        (false, None) => Err(io::Error::other(format!("the process ended with {status}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process(script: &str) -> (tempfile::TempDir, Process) {
        let directory = tempfile::tempdir().unwrap();
        let program = directory.path().join("program");
        fs::write(&program, format!("#!/bin/sh\n{script}\n")).unwrap();
        fs::set_permissions(&program, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
        let home = directory.path().join("home");
        let process = Process::new(&program, home, Ports::new().unwrap(), None).unwrap();
        (directory, process)
    }

    /// Waits until the process has ended and was reaped.
    fn wait_for_exit(process: &Process) {
        while process.state().child.as_mut().unwrap().try_wait().unwrap().is_none() {
            thread::yield_now();
        }
    }

    #[test]
    fn stopping_a_process_before_it_handles_sigterm_is_no_error() {
        let (_directory, process) = process("exec sleep 60");
        process.start().unwrap();
        process.stop(Duration::from_secs(10)).unwrap();
    }

    #[test]
    fn stopping_a_process_that_ended_as_expected_is_no_error() {
        let (_directory, process) = process("exit 1");
        process.expect_exit(true);
        process.start().unwrap();
        wait_for_exit(&process);
        assert_eq!(process.unexpected_exit(), None);
        process.pause().unwrap();
        process.stop(Duration::from_secs(10)).unwrap();
        process.expect_exit(false);
        process.start().unwrap();
        wait_for_exit(&process);
        assert!(process.stop(Duration::from_secs(10)).is_err(), "this exit was not expected");
    }

    #[test]
    fn a_node_that_left_is_not_started_again_and_a_blank_one_replaces_it() {
        let (_directory, process) = process("mkdir \"$7\"; echo \"$*\" >>\"$7/words\"");
        process.set_id(Some(7));
        process.start().unwrap();
        wait_for_exit(&process);
        process.begin_leave();
        process.kill().unwrap();
        process.start().unwrap();
        assert!(!process.is_up() && process.starts() == 1);
        process.reset().unwrap();
        process.start().unwrap();
        wait_for_exit(&process);
        let words = |data: &PathBuf| fs::read_to_string(data.join("words")).unwrap();
        let words: Vec<String> = process.data_directories().iter().map(words).collect();
        assert!(
            words.len() == 2 && words[0].contains("--node-id 7") && !words[1].contains("--node-id"),
            "{words:?}"
        );
    }
}
