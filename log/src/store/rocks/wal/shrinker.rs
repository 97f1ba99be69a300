//! Frees the space of deleted write-ahead logs in steps.
//!
//! A file system that discards freed blocks holds up all syncs while it deletes a large file. So this thread keeps each file
//! open, which makes RocksDB's deletion cheap, and then shortens it.
//!
//! Invariant: a file that still has a name is never changed.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Time between two looks at the folder. A file that comes and goes in between is deleted at once.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);
const STEP_BYTES: u64 = 2 << 20;
/// A pause takes so many times as long as the step before it.
const PAUSE_STEPS: u32 = 3;

/// The thread. It ends when this is dropped.
pub(in crate::store::rocks) struct WalShrinker {
    stop: Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl WalShrinker {
    pub(in crate::store::rocks) fn start(folder: PathBuf) -> io::Result<Self> {
        let (stop, stopped) = mpsc::channel();
        let thread = std::thread::Builder::new()
            .name("wal-shrinker".to_owned())
            .spawn(move || run(&folder, &stopped))?;
        Ok(Self { stop, thread: Some(thread) })
    }
}

impl Drop for WalShrinker {
    fn drop(&mut self) {
        // Both fail only if the thread has ended already.
        let _ = (self.stop.send(()), self.thread.take().map(JoinHandle::join));
    }
}

fn run(folder: &Path, stopped: &Receiver<()>) {
    let (mut files, mut pause) = (OpenFiles::default(), LOOK_INTERVAL);
    while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
        let start = Instant::now();
        pause = if files.shorten_deleted() {
            (PAUSE_STEPS * start.elapsed()).min(LOOK_INTERVAL)
        } else {
            // Only now, so deleted files cannot pile up.
            files.open_new(folder);
            LOOK_INTERVAL
        };
    }
}

/// After any error a file is left to the file system.
#[derive(Default)]
struct OpenFiles(BTreeMap<PathBuf, File>);

impl OpenFiles {
    fn open_new(&mut self, folder: &Path) {
        for path in super::files(folder, 0).unwrap_or_default() {
            if !self.0.contains_key(&path)
                && let Ok(file) = File::options().write(true).open(&path)
            {
                self.0.insert(path, file);
            }
        }
    }

    /// Does one step, if a file is deleted.
    fn shorten_deleted(&mut self) -> bool {
        let Some((path, file)) = self.0.iter().find(|(path, _)| !path.exists()) else { return false };
        let nameless = file.metadata().ok().filter(|metadata| metadata.nlink() == 0);
        let rest = nameless.and_then(|metadata| metadata.len().checked_sub(STEP_BYTES));
        if rest.is_none_or(|rest| file.set_len(rest).is_err()) {
            self.0.remove(&path.clone());
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_log_without_any_name_is_shortened_and_then_closed() {
        let (folder, mut files, bytes) =
            (tempfile::tempdir().unwrap(), OpenFiles::default(), 2 * STEP_BYTES + 1);
        let path = |name| folder.path().join(name);
        let made = ["1.log", "2.log", "10.log", "0.blob"].map(|name| File::create(path(name)).unwrap());
        made.iter().for_each(|file| file.set_len(bytes).unwrap());
        files.open_new(folder.path());
        assert!(!files.shorten_deleted());
        std::fs::hard_link(path("1.log"), path("copy")).unwrap();
        ["1.log", "2.log", "0.blob"].into_iter().for_each(|name| std::fs::remove_file(path(name)).unwrap());
        assert_eq!((0..).take_while(|_| files.shorten_deleted()).count(), 4);
        assert_eq!(made.map(|file| file.metadata().unwrap().len()), [bytes, 1, bytes, bytes]);
        assert_eq!(Vec::from_iter(files.0.into_keys()), [path("10.log")]);
    }
}
