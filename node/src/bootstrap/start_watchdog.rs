//! The watchdog of a node that opens its data directory, and has no hub yet.
//!
//! A start may take any time: it converts, replays, or waits for other nodes. It is stalled only while it reads and writes
//! nothing, and one call does not return. Most calls are made inside RocksDB, so they are seen from outside:
//!
//! - The kernel has not woken the starting thread. That also finds a single file that hangs.
//! - A sync of the directory hangs on another thread. That also finds a call which wakes up only to try again.
//!
//! So the starting thread must wait for anything but the disk in short steps.
//!
//! Invariant: the thread that judges does not touch the disk. It counts its own ticks, so a pause of the machine is no stall.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;

use holdfast_node_admin::Stall;
use holdfast_node_base::metrics::set_stall;
use holdfast_node_config::Config;

use super::NodeError;
use super::threads::{Failed, named};

const TICK: Duration = Duration::from_millis(250);
/// Pause between two syncs of the directory. It has several ticks, so two slow syncs never look like one.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The threads run while this exists.
pub(super) struct StartWatchdog {
    pub(super) stall: Stall,
    _running: [Sender<()>; 2],
}

impl StartWatchdog {
    /// Watches the calling thread.
    pub(super) fn start(config: &Config, stall: &Stall, failed: &Failed) -> Result<Self, NodeError> {
        let is_syncing = Arc::new(AtomicBool::new(false));
        let probing = start_probe(config.data_dir.clone(), Arc::clone(&is_syncing))?;
        let starting_thread = fs::canonicalize("/proc/thread-self").ok();
        let timeout = config.storage.stall_timeout;
        let shown = stall.clone();
        let failed = Arc::clone(failed);
        let (watching, stopped) = mpsc::channel();
        named("start-watchdog", move || {
            let mut timer = StallTimer::default();
            while stopped.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
                let activity = starting_thread.as_deref().and_then(Activity::read);
                let stalled = timer.tick(activity, is_syncing.load(Ordering::Relaxed));
                shown.set(stalled);
                set_stall(stalled);
                if stalled >= timeout {
                    return failed(NodeError::Stalled(timeout));
                }
            }
        })?;
        Ok(Self { stall: stall.clone(), _running: [probing, watching] })
    }
}

/// Syncs the directory again and again, until the result is dropped. That changes no file.
fn start_probe(dir: PathBuf, is_syncing: Arc<AtomicBool>) -> Result<Sender<()>, NodeError> {
    let (running, stopped) = mpsc::channel();
    named("disk-probe", move || {
        while stopped.recv_timeout(PROBE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            is_syncing.store(true, Ordering::Relaxed);
            // An error is an answer too, and the start reports its own.
            let _ = File::open(&dir).and_then(|dir| dir.sync_all());
            is_syncing.store(false, Ordering::Relaxed);
        }
    })?;
    Ok(running)
}

/// What the kernel has counted for the start (proc(5)).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Activity {
    /// Bytes that the starting thread and the threads of RocksDB have read and written.
    bytes: u64,
    /// Number of the wait in which the starting thread is. `None`: it runs, or the kernel does not count.
    wait: Option<u64>,
}

impl Activity {
    /// `thread` is the folder of the starting thread in `/proc`. `None` if the system does not tell.
    fn read(thread: &Path) -> Option<Self> {
        let text = |thread: &Path, file: &str| fs::read_to_string(thread.join(file)).ok();
        let name = text(thread, "comm")?;
        // The threads with which RocksDB opens its files inherit the name of the caller.
        let takes_part = |other: &PathBuf| {
            text(other, "comm").is_some_and(|other| other == name || other.starts_with("rocksdb"))
        };
        let threads = fs::read_dir(thread.parent()?).ok()?.flatten().map(|entry| entry.path());
        let counts = threads.filter(takes_part).filter_map(|thread| {
            let io = text(&thread, "io")?;
            Some(number(&io, "rchar:")? + number(&io, "wchar:")?)
        });
        let bytes = counts.reduce(u64::wrapping_add)?;
        let status = text(thread, "status")?;
        let is_waiting = field(&status, "State:")?.starts_with(['S', 'D']);
        let wait = number(&status, "voluntary_ctxt_switches:").filter(|waits| is_waiting && *waits > 0);
        Some(Self { bytes, wait })
    }
}

fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name)).map(str::trim)
}

fn number(text: &str, name: &str) -> Option<u64> {
    field(text, name)?.parse().ok()
}

/// Measures how long one call has made no progress.
#[derive(Debug, Default)]
struct StallTimer {
    last: Option<Activity>,
    /// Time that the starting thread has spent in one wait.
    waiting: Duration,
    /// Time that the probe has spent in one sync.
    syncing: Duration,
}

impl StallTimer {
    /// Returns the length of the stall.
    fn tick(&mut self, activity: Option<Activity>, is_syncing: bool) -> Duration {
        let change = std::mem::replace(&mut self.last, activity).zip(activity);
        let has_progress = change.is_some_and(|(last, now)| last.bytes != now.bytes);
        let is_same_wait = change.is_some_and(|(last, now)| now.wait.is_some() && last.wait == now.wait);
        self.waiting = if is_same_wait && !has_progress { self.waiting + TICK } else { Duration::ZERO };
        self.syncing = if is_syncing && !has_progress { self.syncing + TICK } else { Duration::ZERO };
        self.waiting.max(self.syncing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stall_after_ten_ticks(is_syncing: bool, activity: impl Fn(u64) -> Option<Activity>) -> Duration {
        let mut timer = StallTimer::default();
        (0..10).map(|tick| timer.tick(activity(tick), is_syncing)).max().unwrap()
    }

    #[test]
    fn a_start_that_computes_polls_or_waits_for_a_busy_store_is_not_stalled() {
        assert!(stall_after_ten_ticks(false, |_| Some(Activity { bytes: 1, wait: None })).is_zero());
        assert!(stall_after_ten_ticks(false, |tick| Some(Activity { bytes: 1, wait: Some(tick) })).is_zero());
        assert!(stall_after_ten_ticks(true, |tick| Some(Activity { bytes: tick, wait: Some(1) })) <= TICK);
        assert!(stall_after_ten_ticks(false, |_| None).is_zero());
    }

    #[test]
    fn one_wait_or_one_sync_without_progress_is_a_stall() {
        assert_eq!(stall_after_ten_ticks(false, |_| Some(Activity { bytes: 1, wait: Some(1) })), 9 * TICK);
        assert_eq!(stall_after_ten_ticks(true, |_| None), 10 * TICK);
    }
}
