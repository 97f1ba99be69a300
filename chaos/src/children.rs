//! Ends the nodes and brokers that this program has started, when a signal ends the program.

use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Mutex;
use std::time::Duration;
use std::{fs, io, thread};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::wait::wait_until;

/// Time in which the killed processes of a cgroup have ended.
const EXIT_WAIT: Duration = Duration::from_secs(5);

/// The cgroups that this program has made for its children.
static CGROUPS: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());
/// Locked while a child starts, and for good after a signal.
static STARTING: Mutex<()> = Mutex::new(());

/// Starts a child, unless the program is ending.
pub(crate) fn spawn(command: &mut Command) -> io::Result<Child> {
    let _starting = STARTING.lock();
    command.spawn()
}

/// Makes a cgroup that a signal removes too.
pub(crate) fn create_cgroup(path: &Path) -> io::Result<()> {
    let _starting = STARTING.lock();
    fs::create_dir(path)?;
    CGROUPS.lock().expect("no holder of this lock panics").push(path.to_owned());
    Ok(())
}

/// Removes a cgroup whose processes have been killed, or warns.
pub(crate) fn remove_cgroup(path: &Path) {
    if !wait_until(EXIT_WAIT, || fs::remove_dir(path).is_ok() || !path.exists()) {
        eprintln!("cannot remove the cgroup {}", path.display());
    }
}

/// Starts the thread that kills all children at SIGTERM, SIGINT or SIGHUP, and then ends the program by that signal. A signal
/// that is ignored, as under `nohup`, stays so.
pub fn kill_at_signal() -> io::Result<()> {
    let ignored =
        status_field("self", "SigIgn:").and_then(|mask| u64::from_str_radix(&mask, 16).ok()).unwrap_or(0);
    let mut signals = Signals::new(
        [SIGTERM, SIGINT, SIGHUP].into_iter().filter(|signal| ignored >> (signal - 1) & 1 == 0),
    )?;
    let run = move || {
        let Some(signal) = signals.forever().next() else { return };
        let _starting = STARTING.lock();
        for child in children() {
            // It may have ended by itself.
            let _ = kill(child, Signal::SIGKILL);
        }
        CGROUPS.lock().expect("no holder of this lock panics").iter().for_each(|path| remove_cgroup(path));
        drop(signal_hook::low_level::emulate_default_handler(signal));
    };
    thread::Builder::new().name("signals".to_owned()).spawn(run).map(drop)
}

fn children() -> Vec<Pid> {
    let parent = Some(std::process::id().to_string());
    let names = fs::read_dir("/proc")
        .into_iter()
        .flatten()
        .filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    names
        .filter(|name| status_field(name, "PPid:") == parent)
        .filter_map(|name| name.parse().ok().map(Pid::from_raw))
        .collect()
}

fn status_field(process: &str, name: &str) -> Option<String> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    status.lines().find_map(|line| Some(line.strip_prefix(name)?.trim().to_owned()))
}
