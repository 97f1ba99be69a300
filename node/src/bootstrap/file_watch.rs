//! The thread `files`. It finds the files with which this node would not start again, reloads the CAs of the system
//! and keeps the ballast.
//!
//! Invariant: nothing waits for it, not even a stop. It may hang in a file, and the watchdog then reports it as stuck.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;

use holdfast_node_api::answer::StartFault;
use holdfast_node_base::housekeeping;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::thread_progress::{Progress, ThreadKind};
use holdfast_node_config::Config;
use holdfast_node_hub::OpenedHub;
use holdfast_node_integration::connection::system_ca;

use super::NodeError;
use super::ballast::Ballast;
use super::next_start::NextStart;
use super::threads::named;

/// Interval between two checks of the files.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Checks between two reads of the CAs of the system. They are hundreds of files, and seldom change.
const CHECKS_PER_CA_LOAD: u64 = 6;

/// The thread runs while this exists.
pub(super) struct FileWatch(Sender<()>);

impl FileWatch {
    /// Starts the thread. Call it before the threads that connect to targets and services start.
    ///
    /// # Errors
    /// [`NodeError::Thread`] if the thread cannot be started. The caller ends the process.
    pub(super) fn start(config: &Config, opened: &OpenedHub) -> Result<Self, NodeError> {
        system_ca::load();
        let shared = Arc::clone(&opened.shared);
        let next_start = NextStart::new(config, opened.hub.node(), !shared.is_single_node());
        let progress = shared.threads.watch(ThreadKind::Files);
        // A pipe gives its content only once, and only its writer knows what the next start gets.
        let has_pipe = next_start.paths().iter().any(|path| is_pipe(path));
        let check = (!has_pipe).then_some(StartCheck { next_start, passed: None, shared });
        let (wake, woken) = mpsc::channel();
        let ballast = Ballast::new(config);
        named("files", move || run(check, &ballast, &woken, &progress))?;
        Ok(Self(wake))
    }

    /// Checks the files at once.
    pub(super) fn check_now(&self) {
        // The thread ends only after this value.
        let _ = self.0.send(());
    }
}

fn run(mut check: Option<StartCheck>, ballast: &Ballast, woken: &Receiver<()>, progress: &Progress) {
    for round in 1_u64.. {
        let is_requested = match progress.idle(|| woken.recv_timeout(housekeeping::period(CHECK_INTERVAL))) {
            Ok(()) => true,
            Err(RecvTimeoutError::Timeout) => false,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        if let Some(check) = &mut check {
            check.run();
        }
        ballast.grow();
        if is_requested || round.is_multiple_of(CHECKS_PER_CA_LOAD) {
            system_ca::load();
        }
    }
}

/// Reads the files as a start would, but only after a change: a large password file takes seconds.
struct StartCheck {
    next_start: NextStart,
    /// The versions of the files at the last check, if that has found no fault.
    passed: Option<Vec<(PathBuf, Option<Version>)>>,
    shared: Arc<SharedState>,
}

impl StartCheck {
    fn run(&mut self) {
        // Taken before the files are read, so that one that changes in between is checked again.
        let paths = self.next_start.paths().into_iter();
        let versions = Some(paths.map(|path| (path.clone(), Version::of(&path))).collect());
        if versions == self.passed {
            return;
        }
        let faults = self.next_start.faults();
        self.passed = versions.filter(|_| faults.is_empty());
        let known = self.shared.start_faults();
        for StartFault { cause, .. } in faults.iter().filter(|fault| !known.contains(fault)) {
            tracing::warn!("this node could not start again: {cause}");
        }
        self.shared.set_start_faults(faults);
    }
}

/// Differs after each change of the content or the permissions of a file.
#[derive(PartialEq, Eq)]
struct Version {
    inode: u64,
    mode: u32,
    owner: (u32, u32),
    /// Size, and time of the last change in seconds and nanoseconds. `None` for a folder, which unrelated files change too.
    content: Option<(u64, i64, i64)>,
}

impl Version {
    fn of(path: &Path) -> Option<Self> {
        let file = fs::metadata(path).ok()?;
        let content = file.is_file().then(|| (file.size(), file.ctime(), file.ctime_nsec()));
        Some(Self { inode: file.ino(), mode: file.mode(), owner: (file.uid(), file.gid()), content })
    }
}

fn is_pipe(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|file| file.file_type().is_fifo())
}
