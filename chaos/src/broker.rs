//! A broker process on a fixed directory and port: start, stop, kill.

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use holdfast_chaos_net::client;
use holdfast_chaos_net::transport::Transport;
use holdfast_cluster::link::cert;
use holdfast_node_api::secret::OPERATOR_KEY_FILE;
use holdfast_node_cli::client::ApiArgs;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// Range of the ports that are used. It is below the kernel's range for outgoing connections: a client that connects to
/// a port of that range while the broker is down can be connected to itself.
const PORTS: std::ops::Range<u16> = 20_000..32_000;

/// Program that is started as the broker.
#[derive(Clone, Debug)]
pub enum Launcher {
    /// The `holdfast` binary at this path.
    Holdfast(PathBuf),
    /// The `mosquitto` binary at this path, without persistence and without queue limits.
    Mosquitto(PathBuf),
    /// A program and its arguments; `{port}` and `{dir}` are replaced.
    Command(Vec<String>),
}

/// Directory and ports of one broker. They stay the same over all its starts.
#[derive(Debug)]
pub struct Instance {
    directory: tempfile::TempDir,
    mqtt: u16,
    http: u16,
    cluster: u16,
    /// Rules for topics, in the format of mosquitto.
    acl: Option<PathBuf>,
    /// Users, in the format of mosquitto.
    passwords: Option<PathBuf>,
    /// A listener for TLS or WebSocket beside the plain one, and its port.
    listener: Option<(Transport, u16)>,
    /// Names and values of variables of the environment.
    variables: Vec<(String, String)>,
}

/// A running broker process, which is killed when this is dropped.
#[derive(Debug)]
pub struct Broker {
    child: Child,
}

/// Absolute path of the `holdfast` binary: `named` if given, else the one beside this program, else the first on the
/// PATH.
///
/// # Errors
/// [`io::Error`] that names the searched directory, if there is no such file. The caller prints it and exits with 1.
pub fn find_holdfast(named: Option<&Path>) -> io::Result<PathBuf> {
    if let Some(path) = named {
        // A name without a slash would be searched on the PATH.
        return fs::canonicalize(path)
            .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())));
    }
    let own = std::env::current_exe()?;
    let beside = own.parent().unwrap_or(Path::new("/"));
    search_holdfast(beside, &std::env::var_os("PATH").unwrap_or_default())
}

fn search_holdfast(beside: &Path, path: &OsStr) -> io::Result<PathBuf> {
    let is_program = |file: &PathBuf| {
        fs::metadata(file).is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o111 != 0)
    };
    let folders = std::iter::once(beside.to_owned()).chain(std::env::split_paths(path));
    let found = folders.map(|folder| folder.join("holdfast")).find(is_program);
    let missing = || {
        let text = format!("no holdfast binary in {} or on the PATH; use --holdfast PATH", beside.display());
        io::Error::new(io::ErrorKind::NotFound, text)
    };
    fs::canonicalize(found.ok_or_else(missing)?)
}

impl Instance {
    /// Creates a directory below `parent` (default: the system's temporary directory) and chooses free ports.
    pub fn new(parent: Option<&Path>) -> io::Result<Instance> {
        let mut builder = tempfile::Builder::new();
        builder.prefix("holdfast-chaos-");
        let directory = match parent {
            Some(parent) => builder.tempdir_in(parent)?,
            None => builder.tempdir()?,
        };
        let [mqtt, http, cluster] = [free_port()?, free_port()?, free_port()?];
        Ok(Instance {
            directory,
            mqtt,
            http,
            cluster,
            acl: None,
            passwords: None,
            listener: None,
            variables: Vec::new(),
        })
    }

    /// Sets a variable of the environment for all later starts.
    pub fn set_variable(&mut self, name: &str, value: &str) {
        self.variables.push((name.to_owned(), value.to_owned()));
    }

    /// Gives rules for topics to all later starts of `holdfast` and mosquitto. Clients need no user name.
    ///
    /// # Errors
    /// [`io::Error`] if the file cannot be written. The caller reports it.
    pub(crate) fn set_acl(&mut self, acl: &str) -> io::Result<()> {
        let path = self.directory.path().join("acl");
        fs::write(&path, acl)?;
        self.acl = Some(path);
        Ok(())
    }

    /// Gives users to all later starts of `holdfast` and mosquitto. Clients without a user name may still connect.
    pub(crate) fn set_passwords(&mut self, passwords: &str) -> io::Result<()> {
        let path = self.directory.path().join("passwords");
        fs::write(&path, passwords)?;
        self.passwords = Some(path);
        Ok(())
    }

    /// Lets all later starts of `holdfast` and mosquitto listen for this transport too, and returns the address.
    ///
    /// # Errors
    /// [`io::Error`] if there is no free port, or certificates cannot be written. The caller reports it.
    pub fn add_listener(&mut self, transport: Transport) -> io::Result<SocketAddr> {
        if transport == Transport::Tcp {
            return Ok(self.address());
        }
        if transport == Transport::Tls {
            let hosts = [Ipv4Addr::LOCALHOST.to_string()];
            cert::write_server_files(&self.certificates(), &hosts).map_err(io::Error::other)?;
        }
        let port = free_port()?;
        self.listener = Some((transport, port));
        Ok((Ipv4Addr::LOCALHOST, port).into())
    }

    /// Certificate of the authority of a TLS listener.
    pub fn authority(&self) -> PathBuf {
        self.certificates().join("ca.pem")
    }

    /// Folder with the files of a TLS listener.
    pub(crate) fn certificates(&self) -> PathBuf {
        self.directory.path().join("certificates")
    }

    /// Access to the HTTP listener of `holdfast`.
    pub(crate) fn api(&self) -> ApiArgs {
        let data = self.directory.path().join("data");
        // Versions before administrators have no key.
        let data_dir = data.join(OPERATOR_KEY_FILE).exists().then_some(data);
        ApiArgs { http: format!("127.0.0.1:{}", self.http), data_dir, ..ApiArgs::default() }
    }

    /// Address of the MQTT listener.
    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.mqtt).into()
    }

    /// Last 20 lines of the broker's log.
    pub fn log_tail(&self) -> String {
        let log = fs::read(self.log_path()).unwrap_or_default();
        let text = String::from_utf8_lossy(&log[log.len().saturating_sub(4000)..]).into_owned();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(20)..].join("\n")
    }

    /// Keeps the directory, with the broker's data and log, and returns its path.
    pub fn keep(self) -> PathBuf {
        self.directory.keep()
    }

    fn log_path(&self) -> PathBuf {
        self.directory.path().join("broker.log")
    }
}

impl Launcher {
    /// Program and arguments that start this broker in `instance`.
    fn command_line(&self, instance: &Instance) -> io::Result<Vec<String>> {
        let data = instance.directory.path().join("data");
        let data = data.display();
        let at = |port: u16| format!("127.0.0.1:{port}");
        Ok(match self {
            Launcher::Holdfast(path) => {
                let mut words = vec![
                    path.display().to_string(),
                    "start".into(),
                    "--data-dir".into(),
                    data.to_string(),
                    "--mqtt".into(),
                    at(instance.mqtt),
                    "--http".into(),
                    at(instance.http),
                    "--cluster".into(),
                    at(instance.cluster),
                ];
                if let Some((transport, port)) = instance.listener {
                    let flag = if transport == Transport::Tls { "--mqtts" } else { "--ws" };
                    words.extend([flag.to_owned(), at(port)]);
                }
                words
            }
            Launcher::Mosquitto(path) => {
                let config = instance.directory.path().join("mosquitto.conf");
                let acl = instance.acl.as_ref().map(|acl| format!("acl_file {}\n", acl.display()));
                fs::write(&config, mosquitto_config(instance) + &acl.unwrap_or_default())?;
                vec![path.display().to_string(), "-c".into(), config.display().to_string()]
            }
            Launcher::Command(words) => words
                .iter()
                .map(|word| {
                    word.replace("{port}", &instance.mqtt.to_string()).replace("{dir}", &data.to_string())
                })
                .collect(),
        })
    }

    /// Starts the broker and returns at once, before it accepts clients.
    pub fn start(&self, instance: &Instance) -> io::Result<Broker> {
        let words = self.command_line(instance)?;
        let (program, arguments) = words.split_first().ok_or(io::ErrorKind::InvalidInput)?;
        let log: File = OpenOptions::new().create(true).append(true).open(instance.log_path())?;
        let mut command = Command::new(program);
        if let (Launcher::Holdfast(_), Some(acl)) = (self, &instance.acl) {
            command.env("HOLDFAST_ALLOW_ANONYMOUS", "true").env("HOLDFAST_ACCESS_ACL_FILE", acl);
        }
        if let (Launcher::Holdfast(_), Some(passwords)) = (self, &instance.passwords) {
            command.env("HOLDFAST_ALLOW_ANONYMOUS", "true").env("HOLDFAST_ACCESS_PASSWORD_FILE", passwords);
        }
        if let (Launcher::Holdfast(_), Some((Transport::Tls, _))) = (self, instance.listener) {
            let folder = instance.certificates();
            command.env("HOLDFAST_TLS_CERT", folder.join("server.pem"));
            command.env("HOLDFAST_TLS_KEY", folder.join("server.key"));
        }
        command
            .envs(instance.variables.iter().cloned())
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        let child = crate::children::spawn(&mut command)
            .map_err(|e| io::Error::new(e.kind(), format!("{program}: {e}")))?;
        Ok(Broker { child })
    }
}

impl Broker {
    /// Process id of the broker.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Waits until the broker accepts a client.
    ///
    /// # Errors
    /// [`io::Error`] with the end of the broker's log, if the process ends or accepts no client within `timeout`. The
    /// caller reports it and gives the broker up.
    pub fn wait_until_ready(&mut self, instance: &Instance, timeout: Duration) -> io::Result<()> {
        let deadline = Instant::now() + timeout;
        while Instant::now() < deadline {
            if let Some(status) = self.exited()? {
                return Err(self.exit_error(status, instance));
            }
            if client::accepts_connections(&instance.address().into(), Duration::from_millis(500)) {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        let log = instance.log_tail();
        Err(io::Error::other(format!(
            "the broker accepted no client within {timeout:?}; end of its log:\n{log}"
        )))
    }

    /// Exit status, if the process has ended.
    pub(crate) fn exited(&mut self) -> io::Result<Option<ExitStatus>> {
        self.child.try_wait()
    }

    /// Sends SIGKILL and waits until the process has ended.
    pub fn kill(mut self) -> io::Result<()> {
        self.child.kill()?;
        self.child.wait().map(drop)
    }

    /// Sends SIGTERM, then SIGKILL after `timeout`. Returns the exit status.
    pub fn stop(mut self, timeout: Duration) -> io::Result<ExitStatus> {
        // A process id of the kernel fits an i32.
        kill(Pid::from_raw(self.pid() as i32), Signal::SIGTERM).map_err(io::Error::from)?;
        let deadline = Instant::now() + timeout;
        while Instant::now() < deadline {
            if let Some(status) = self.exited()? {
                return Ok(status);
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        self.child.kill()?;
        self.child.wait()
    }

    fn exit_error(&self, status: ExitStatus, instance: &Instance) -> io::Error {
        io::Error::other(format!(
            "the broker ended by itself ({status}); end of its log:\n{}",
            instance.log_tail()
        ))
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        // Both fail only if the process has ended already, as intended.
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

fn mosquitto_config(instance: &Instance) -> String {
    // Started by root it would become a user who may read neither key nor passwords.
    let mut text = format!(
        "user root\nallow_anonymous true\npersistence false\nmax_queued_messages 0\nmax_inflight_messages 0\n\
         log_dest none\nlistener {} 127.0.0.1\n",
        instance.mqtt
    );
    if let Some(passwords) = &instance.passwords {
        text += &format!("password_file {}\n", passwords.display());
    }
    if let Some((transport, port)) = instance.listener {
        text += &format!("listener {port} 127.0.0.1\n");
        if transport == Transport::Tls {
            let folder = instance.certificates();
            let folder = folder.display();
            text += &format!("certfile {folder}/server.pem\nkeyfile {folder}/server.key\n");
        } else {
            text += "protocol websockets\n";
        }
    }
    text
}

/// A port that is free for TCP and UDP. Two calls in one process never try the same port, and different processes begin
/// at different ports.
pub(crate) fn free_port() -> io::Result<u16> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let span = u32::from(PORTS.end - PORTS.start);
    for _ in 0..span {
        let step =
            NEXT.fetch_add(1, Ordering::Relaxed).wrapping_add(std::process::id().wrapping_mul(1_009)) % span;
        let port = PORTS.start + step as u16;
        let address = (Ipv4Addr::LOCALHOST, port);
        if TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok() {
            return Ok(port);
        }
    }
    Err(io::ErrorKind::AddrInUse.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holdfast_is_searched_beside_this_program_and_then_on_the_path() {
        let program = |folder: &Path, mode| {
            let file = folder.join("holdfast");
            fs::write(&file, "").unwrap();
            fs::set_permissions(&file, fs::Permissions::from_mode(mode)).unwrap();
            fs::canonicalize(file).unwrap()
        };
        let (beside, first, second) =
            (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let path = std::env::join_paths([first.path(), second.path()]).unwrap();
        let found = || search_holdfast(beside.path(), &path);
        let error = found().unwrap_err().to_string();
        assert!(error.contains("--holdfast") && error.contains(beside.path().to_str().unwrap()), "{error}");
        program(first.path(), 0o644);
        let on_path = program(second.path(), 0o755);
        assert_eq!(found().unwrap(), on_path, "a file without execute permission is skipped");
        let next_to_it = program(beside.path(), 0o755);
        assert_eq!(found().unwrap(), next_to_it);
    }

    #[test]
    fn port_and_directory_are_filled_into_a_command() {
        let instance = Instance::new(None).unwrap();
        let words = Launcher::Command(vec!["b".into(), "--p={port}".into(), "{dir}/x".into()])
            .command_line(&instance);
        let words = words.unwrap();
        assert_eq!(words[1], format!("--p={}", instance.mqtt));
        assert!(words[2].ends_with("/data/x"));
    }

    #[test]
    fn an_early_exit_of_the_broker_is_an_error_with_the_end_of_its_log() {
        let instance = Instance::new(None).unwrap();
        let launcher = Launcher::Command(vec!["sh".into(), "-c".into(), "echo too early; exit 3".into()]);
        let mut broker = launcher.start(&instance).unwrap();
        let error = broker.wait_until_ready(&instance, Duration::from_secs(10)).unwrap_err().to_string();
        assert!(error.contains("too early") && error.contains("exit status: 3"), "{error}");
    }
}
