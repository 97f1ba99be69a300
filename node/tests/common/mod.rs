//! A `holdfast` process in its own directory, and clients that send hand-written bytes.
//!
//! This module does not use the crates under test, so that it cannot repeat their errors.

pub(crate) mod client;
pub(crate) mod cluster;
pub(crate) mod sequence;
pub(crate) mod wire;

use std::cell::{Cell, RefCell};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use client::Client;
use nix::sys::signal::Signal;
use nix::unistd::Pid;

/// Maximum time to wait for an expected event. The machine may be busy with other tests.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);
/// Workers of a node whose settings file names no number.
const WORKERS: &str = "2";
const LOOPBACK: &str = "127.0.0.1:0";

/// Directory of a node, with its data and its settings file.
pub(crate) struct Home {
    dir: tempfile::TempDir,
    fault: RefCell<Option<String>>,
    files_max: Cell<Option<u32>>,
    log: Cell<&'static str>,
    variables: RefCell<Vec<(&'static str, String)>>,
}

impl Home {
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        let (fault, files_max, variables) = (RefCell::default(), Cell::default(), RefCell::default());
        Self { dir, fault, files_max, log: Cell::new("info"), variables }
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    pub(crate) fn file(&self) -> PathBuf {
        self.dir.path().join("holdfast.toml")
    }

    /// Sets the settings file for all later starts.
    pub(crate) fn configure(&self, text: &str) {
        std::fs::write(self.file(), text).expect("written");
    }

    /// Injects a fault into all later starts.
    pub(crate) fn set_fault(&self, fault: &str) {
        *self.fault.borrow_mut() = Some(fault.to_owned());
    }

    /// Sets the log level for all later starts.
    pub(crate) fn log(&self, level: &'static str) {
        self.log.set(level);
    }

    /// Sets a variable of the environment for all later starts.
    pub(crate) fn set_variable(&self, name: &'static str, value: impl Into<String>) {
        self.variables.borrow_mut().push((name, value.into()));
    }

    /// Limits the open files of all later starts. The node cannot raise this limit.
    pub(crate) fn limit_files(&self, files_max: u32) {
        self.files_max.set(Some(files_max));
    }

    /// The program, with its limit of open files.
    fn program(&self) -> Command {
        let program = env!("CARGO_BIN_EXE_holdfast");
        let Some(files_max) = self.files_max.get() else { return Command::new(program) };
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(format!("ulimit -n {files_max} && exec \"$0\" \"$@\"")).arg(program);
        shell
    }

    /// The command `start` with `args`, and defaults for all flags that they do not contain.
    fn command(&self, args: &[&str]) -> Command {
        let mut command = self.program();
        let test_modes = ["HOLDFAST_IGNORE_LOCAL_REPLICAS", "HOLDFAST_HOUSEKEEPING_SPEED"];
        let is_setting = |name: &str| name.starts_with("HOLDFAST_") && !test_modes.contains(&name);
        for (name, _) in std::env::vars().filter(|(name, _)| is_setting(name)) {
            command.env_remove(name);
        }
        if let Some(fault) = &*self.fault.borrow() {
            command.env("HOLDFAST_FAULT", fault);
        }
        // By default a node takes a worker for each core, and each worker needs memory and files.
        let settings = std::fs::read(self.file()).unwrap_or_default();
        if !String::from_utf8_lossy(&settings).lines().any(|line| line.starts_with("workers")) {
            command.env("HOLDFAST_WORKERS", WORKERS);
        }
        // The nodes of a cluster generate their link key there.
        command.env("XDG_DATA_HOME", env!("CARGO_TARGET_TMPDIR"));
        command.envs(self.variables.borrow().iter().map(|(name, value)| (name, value)));
        command.env("HOLDFAST_LOG", self.log.get()).arg("start").args(args);
        for flag in ["--mqtt", "--http", "--cluster"] {
            if !args.contains(&flag) {
                command.args([flag, LOOPBACK]);
            }
        }
        if !args.contains(&"--data-dir") {
            command.arg("--data-dir").arg(self.data());
        }
        if self.file().exists() {
            command.arg("--config").arg(self.file());
        }
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        command
    }

    pub(crate) fn start(&self) -> Node {
        self.start_with(&[])
    }

    /// Starts a node, and waits until it serves.
    pub(crate) fn start_with(&self, args: &[&str]) -> Node {
        let mut node = self.spawn(args);
        node.wait_ready();
        node
    }

    /// Starts a node that must fail, and returns its exit code and output.
    pub(crate) fn fails(&self, args: &[&str]) -> (i32, String) {
        let mut node = self.spawn(args);
        let status = node.exit();
        (status.code().expect("it was not killed"), node.trace.text())
    }

    pub(crate) fn spawn(&self, args: &[&str]) -> Node {
        let mut child = self.command(args).spawn().expect("the program");
        let stderr = child.stderr.take().expect("piped");
        let trace = Arc::new(Trace::default());
        let lines = Arc::clone(&trace);
        std::thread::spawn(move || {
            for line in BufReader::new(stderr).lines().map_while(Result::ok) {
                lines.push(line);
            }
            lines.end();
        });
        let nowhere = LOOPBACK.parse().expect("an address");
        let named = args.iter().skip_while(|arg| **arg != "--data-dir").nth(1);
        let data = named.map_or_else(|| self.data(), PathBuf::from);
        Node { child, trace, data, mqtt: nowhere, http: nowhere }
    }
}

/// Standard error output of a node.
#[derive(Default)]
pub(crate) struct Trace {
    lines: Mutex<(Vec<String>, bool)>,
    more: Condvar,
}

impl Trace {
    fn push(&self, line: String) {
        self.lines.lock().expect("nobody panics with it").0.push(line);
        self.more.notify_all();
    }

    fn end(&self) {
        self.lines.lock().expect("nobody panics with it").1 = true;
        self.more.notify_all();
    }

    pub(crate) fn text(&self) -> String {
        self.lines.lock().expect("nobody panics with it").0.join("\n")
    }

    /// Waits for a line that `is` accepts. `None`: the process has ended without one.
    pub(crate) fn wait(&self, is: impl Fn(&str) -> bool) -> Option<String> {
        let until = Instant::now() + PATIENCE;
        let mut lines = self.lines.lock().expect("nobody panics with it");
        loop {
            if let Some(line) = lines.0.iter().find(|line| is(line)) {
                return Some(line.clone());
            }
            let left = until.saturating_duration_since(Instant::now());
            if lines.1 || left.is_zero() {
                return None;
            }
            lines = self.more.wait_timeout(lines, left).expect("nobody panics with it").0;
        }
    }

    fn wait_end(&self) {
        let lines = self.lines.lock().expect("nobody panics with it");
        drop(self.more.wait_timeout_while(lines, PATIENCE, |lines| !lines.1));
    }
}

/// A running process; killed when it is dropped.
pub(crate) struct Node {
    child: Child,
    pub(crate) trace: Arc<Trace>,
    data: PathBuf,
    pub(crate) mqtt: SocketAddr,
    pub(crate) http: SocketAddr,
}

impl Node {
    /// Waits until the node serves, and reads its addresses from the log.
    pub(crate) fn wait_ready(&mut self) {
        let ready = self.trace.wait(|line| line.contains(" ready "));
        let line = ready.unwrap_or_else(|| panic!("it did not start: {}", self.trace.text()));
        let address = |key: &str| -> SocketAddr {
            let word = line.split_whitespace().find_map(|word| word.strip_prefix(key));
            word.and_then(|word| word.parse().ok()).unwrap_or_else(|| panic!("no {key} in {line}"))
        };
        (self.mqtt, self.http) = (address("mqtt="), address("http="));
    }

    /// The header line with the key of the node's operator.
    pub(crate) fn operator_header(&self) -> String {
        let key = std::fs::read_to_string(self.data.join("operator.key")).expect("the node has written it");
        format!("Authorization: Bearer {}\r\n", key.trim())
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// A new connection without CONNECT.
    pub(crate) fn open(&self, version: u8) -> Client {
        Client::open(self.mqtt, version)
    }

    /// A connected client whose session ends with its connection.
    pub(crate) fn clean(&self, version: u8, id: &str) -> Client {
        let mut client = self.open(version);
        let (_, reason) = client.connect(wire::Connect::clean(id));
        assert_eq!(reason, 0, "{id} is refused: {}", self.trace.text());
        client
    }

    /// A connected client with a durable session, and whether it was there before.
    pub(crate) fn durable(&self, version: u8, id: &str) -> (Client, bool) {
        let mut client = self.open(version);
        let (present, reason) = client.connect(wire::Connect::durable(id));
        assert_eq!(reason, 0, "{id} is refused: {}", self.trace.text());
        (client, present)
    }

    /// Sends a signal to the process, without an external command, which a minimal machine may not have.
    pub(crate) fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.pid().try_into().expect("a process id"));
        nix::sys::signal::kill(pid, signal).expect("it runs");
    }

    /// Waits until the process ends.
    pub(crate) fn exit(&mut self) -> ExitStatus {
        let until = Instant::now() + PATIENCE;
        loop {
            if let Some(status) = self.child.try_wait().expect("our child") {
                self.trace.wait_end();
                return status;
            }
            assert!(Instant::now() < until, "it does not end: {}", self.trace.text());
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    pub(crate) fn running(&mut self) -> bool {
        self.child.try_wait().expect("our child").is_none()
    }

    /// Stops it gracefully.
    pub(crate) fn stop(mut self) {
        self.signal(Signal::SIGTERM);
        let status = self.exit();
        assert_eq!(status.code(), Some(0), "{}", self.trace.text());
    }

    /// Kills the process.
    pub(crate) fn kill(mut self) {
        self.child.kill().expect("it runs");
        self.child.wait().expect("our child");
    }

    /// Memory in use. Unit: bytes.
    pub(crate) fn rss(&self) -> u64 {
        proc_number(&format!("/proc/{}/status", self.pid()), "VmRSS:") * 1024
    }

    /// Peak memory use. Unit: bytes.
    pub(crate) fn rss_peak(&self) -> u64 {
        proc_number(&format!("/proc/{}/status", self.pid()), "VmHWM:") * 1024
    }

    /// Processor time that the process has used.
    pub(crate) fn cpu_time(&self) -> Duration {
        let text = std::fs::read_to_string(format!("/proc/{}/stat", self.pid())).expect("a running process");
        // The process name may contain anything, but ends with the last bracket; user and system time are the 12th and
        // 13th fields after it.
        let (_, rest) = text.rsplit_once(") ").expect("the format of the kernel");
        let ticks = rest.split(' ').skip(11).take(2).map(|word| word.parse::<u64>().expect("a number"));
        // The kernel reports hundredths of a second.
        Duration::from_millis(ticks.sum::<u64>() * 10)
    }

    /// Bytes written to files by the process.
    pub(crate) fn bytes_written(&self) -> u64 {
        proc_number(&format!("/proc/{}/io", self.pid()), "wchar:")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn proc_number(path: &str, key: &str) -> u64 {
    let text = std::fs::read_to_string(path).expect("a running process");
    let line = text.lines().find_map(|line| line.strip_prefix(key)).expect("the format of the kernel");
    line.split_whitespace().next().and_then(|word| word.parse().ok()).expect("a number")
}

/// Tells the threads of a scope to end. A scope waits for them even after a panic, so a failed test would otherwise hang.
pub(crate) struct StopOnDrop<'a>(pub(crate) &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// Waits until `done` returns true.
pub(crate) fn eventually(what: &str, mut done: impl FnMut() -> bool) {
    let began = Instant::now();
    while !done() {
        let waited = began.elapsed();
        assert!(waited < PATIENCE, "never: {what}");
        // Each question costs the node milliseconds, so a long wait asks less often.
        std::thread::sleep((waited / 10).clamp(Duration::from_millis(20), Duration::from_millis(250)));
    }
}

/// Files in a directory whose names have this ending, largest first.
pub(crate) fn files(dir: &Path, ending: &str) -> Vec<PathBuf> {
    let mut found: Vec<(u64, PathBuf)> = std::fs::read_dir(dir)
        .expect("a folder")
        .filter_map(|file| Some((file.as_ref().ok()?.metadata().ok()?.len(), file.ok()?.path())))
        .filter(|(_, path)| path.file_name().is_some_and(|name| name.to_string_lossy().ends_with(ending)))
        .collect();
    found.sort();
    found.into_iter().rev().map(|(_, path)| path).collect()
}

/// Sends a GET request to the admin API, which must succeed. Returns the response.
pub(crate) fn get(node: &Node, path: &str) -> String {
    let text = ask(node, path);
    assert!(text.starts_with("HTTP/1.1 200"), "{text}");
    text
}

/// Value of a series of `/metrics`, with its labels; 0 if it is missing.
pub(crate) fn metric(node: &Node, series: &str) -> u64 {
    let page = get(node, "/metrics");
    let value = page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    value.and_then(|count| count.trim().parse().ok()).unwrap_or(0)
}

/// Sends a GET request to the admin API. Returns the response.
pub(crate) fn ask(node: &Node, path: &str) -> String {
    exchange(node, &format!("GET {path}"), "", "")
}

/// Sends a request with these header lines to the admin API, and returns the response. A node with access control and no
/// administrator gets the operator's key, unless the request has a credential of its own.
pub(crate) fn exchange(node: &Node, line: &str, headers: &str, body: &str) -> String {
    use std::io::{Read, Write};
    let send = |headers: &str| {
        let mut stream = std::net::TcpStream::connect(node.http).expect("it listens");
        let request = format!(
            "{line} HTTP/1.1\r\nHost: {}\r\nConnection: close\r\nContent-Type: application/json\r\n\
             {headers}Content-Length: {}\r\n\r\n{body}",
            node.http,
            body.len()
        );
        stream.write_all(request.as_bytes()).expect("open");
        let mut text = String::new();
        stream.read_to_string(&mut text).expect("an answer");
        text
    };
    let text = send(headers);
    let needs_key = text.starts_with("HTTP/1.1 401") && text.contains("no_administrator");
    if !needs_key || headers.contains("Authorization:") || headers.contains("Cookie:") {
        return text;
    }
    send(&format!("{headers}{}", node.operator_header()))
}

/// Sends a request with a JSON body to the admin API. Returns the status and the JSON of the response.
pub(crate) fn request(node: &Node, method: &str, path: &str, body: &str) -> (u16, serde_json::Value) {
    request_with(node, method, path, ("X-Test", "1"), body)
}

/// Like [`request`], with one more header.
pub(crate) fn request_with(
    node: &Node,
    method: &str,
    path: &str,
    header: (&str, &str),
    body: &str,
) -> (u16, serde_json::Value) {
    let text = exchange(node, &format!("{method} {path}"), &format!("{}: {}\r\n", header.0, header.1), body);
    let status = text.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
    let (_, body) = text.split_once("\r\n\r\n").expect("a head");
    (status, serde_json::from_str(body).unwrap_or_default())
}

/// Runs a command of the program. Returns its exit code and output.
pub(crate) fn holdfast(args: &[&str]) -> (i32, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_holdfast")).args(args).output().expect("it runs");
    let text = [output.stdout, output.stderr].concat();
    (output.status.code().expect("not killed"), String::from_utf8_lossy(&text).into_owned())
}

/// Bytes that the log cannot compress. Each seed gives other ones.
pub(crate) fn noise(seed: usize, bytes: usize) -> Vec<u8> {
    let word =
        |place: usize| BuildHasherDefault::<DefaultHasher>::new().hash_one((seed, place)).to_le_bytes();
    (0..bytes / 8).flat_map(word).collect()
}
