//! Tells the cluster that a backup runs, and how it has ended. The cluster counts an attempt that falls silent as failed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use holdfast_cluster::Identity;
use holdfast_node_api::backup::BackupResult;
use holdfast_node_cli::client::{ApiClient, CallError};
use serde_json::json;

use super::error::BackupError;
use super::interrupt::{self, REPORT_GRACE};

/// Interval between two renewals. The lease of an attempt lasts 30 seconds.
const RENEW_INTERVAL: Duration = Duration::from_secs(5);
/// Time for which a backup waits for its first renewal. It is made also if no node takes that.
const BEGIN_MAX: Duration = Duration::from_secs(1);
/// Time without progress after which a backup counts as failed, as on a pipe that nobody reads. A store may take minutes for its last step.
const IDLE_MAX: Duration = Duration::from_secs(900);
/// Time limits of the request that records a complete backup, and a failed one. The lease reports a failure anyway.
const SUCCESS_REPORT_MAX: Duration = Duration::from_secs(25);
const FAILURE_REPORT_MAX: Duration = Duration::from_secs(10);

/// A backup that the cluster knows to be running.
pub(super) struct Attempt {
    apis: Arc<[ApiClient]>,
    id: String,
    /// The renewals end when this is dropped.
    _running: Sender<()>,
}

impl Attempt {
    /// `progress` rises as long as the backup does anything.
    pub(super) fn begin(apis: Arc<[ApiClient]>, progress: Arc<AtomicU64>) -> Self {
        let id = Identity::new_uuid();
        let (running, ended) = mpsc::channel();
        let (begun, begins) = mpsc::channel();
        let lease = Lease { apis: Arc::clone(&apis), path: format!("/api/v1/backup/attempts/{id}") };
        // Nobody joins the thread, which may be waiting for a silent node. The cluster ignores a late renewal.
        let renewals = std::thread::Builder::new().spawn(move || {
            lease.renew();
            // The backup may have begun without waiting.
            let _ = begun.send(());
            lease.renew_until(&ended, &progress);
        });
        if renewals.is_ok() {
            let _ = begins.recv_timeout(BEGIN_MAX);
        }
        Self { apis, id, _running: running }
    }

    /// Reports the end to the first node that takes it.
    pub(super) fn end(self, result: &BackupResult) -> Result<(), BackupError> {
        let path = format!("/api/v1/backup/result?attempt={}", self.id);
        let total_max = if result.error.is_some() { FAILURE_REPORT_MAX } else { SUCCESS_REPORT_MAX };
        let body = json!(result);
        let apis = Arc::clone(&self.apis);
        interrupt::abandonable(REPORT_GRACE, move || {
            Ok(at_any_node(&apis, |api| api.post_within(&path, &body, total_max).map(drop))?)
        })
    }
}

struct Lease {
    apis: Arc<[ApiClient]>,
    path: String,
}

impl Lease {
    fn renew(&self) {
        // No backup fails for want of a lease.
        let _ = at_any_node(&self.apis, |api| api.renew(&self.path).map(drop));
    }

    fn renew_until(&self, ended: &Receiver<()>, progress: &AtomicU64) {
        let mut last = LastProgress { count: progress.load(Ordering::Relaxed), at: Instant::now() };
        while ended.recv_timeout(RENEW_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            if last.update(progress.load(Ordering::Relaxed), Instant::now()) < IDLE_MAX {
                self.renew();
            }
        }
    }
}

/// When the count of a backup's progress has last risen.
struct LastProgress {
    count: u64,
    at: Instant,
}

impl LastProgress {
    /// Takes the present count, and returns the time without progress.
    fn update(&mut self, count: u64, now: Instant) -> Duration {
        if count != self.count {
            *self = Self { count, at: now };
        }
        now - self.at
    }
}

/// Tries the nodes in turn. The error is that of the first.
fn at_any_node(
    apis: &[ApiClient],
    request: impl Fn(&ApiClient) -> Result<(), CallError>,
) -> Result<(), CallError> {
    request(&apis[0])
        .or_else(|error| if apis[1..].iter().any(|api| request(api).is_ok()) { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_backup_without_progress_for_fifteen_minutes_is_not_renewed() {
        let began = Instant::now();
        let mut last = LastProgress { count: 0, at: began };
        // The minute, the count of the progress, and whether the attempt is renewed.
        for (minute, count, is_renewed) in
            [(14, 0, true), (20, 1, true), (34, 1, true), (35, 1, false), (90, 2, true)]
        {
            let idle = last.update(count, began + Duration::from_secs(60 * minute));
            assert_eq!(idle < IDLE_MAX, is_renewed, "minute {minute}");
        }
    }
}
