//! Keeps retention from deleting messages between the copy of the sessions and that of the partitions.
//!
//! A copied session still needs the messages that the living one reads meanwhile. The hold ends by itself, so a command
//! that is killed or stuck fills no disk.
//!
//! A renewal is also a sign of life: a node that gets one waits for a stream that the command is too busy to read.

use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::thread::Scope;
use std::time::{Duration, Instant};

use holdfast_node_cli::client::{ApiClient, CallError};
use serde_json::Value;

use super::error::BackupError;

const HOLD_PATH: &str = "/api/v1/backup/hold";
/// Interval between two renewals.
const RENEW_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which the leaders keep one hold with any settings: their shortest `subscribe_time_max`.
const HOLD_MIN: Duration = Duration::from_secs(5);
/// Time without progress after which the hold is not renewed.
const IDLE_MAX: Duration = Duration::from_secs(300);
/// Requests for one renewal. A request fails while a partition elects its leader.
const ATTEMPTS_MAX: usize = 3;

const HARD_LIMIT: &str = "retention.hard_bytes deleted the oldest messages during the backup; a restored session that had not received them \
 lacks them";

/// A hold on the logs of all partitions.
struct LogHold<'a> {
    apis: &'a [ApiClient],
    /// Start of the last renewal that succeeded.
    renewed_at: Instant,
    /// Starts of the logs at that time.
    first_offsets: Value,
    warning: Option<&'static str>,
}

/// Runs `copy` while the logs are held. `progress` counts what it has copied. Returns its result, and a warning for the
/// operator.
///
/// # Errors
/// [`BackupError`] of `copy`, or if the hold is refused, or has lapsed while a log was cut.
pub(super) fn with_logs_held<T>(
    apis: &[ApiClient],
    progress: impl Fn() -> u64 + Send,
    copy: impl FnOnce() -> Result<T, BackupError>,
) -> Result<(T, Option<&'static str>), BackupError> {
    let renewed_at = Instant::now();
    let first_offsets = request_hold(apis)?;
    let mut hold = LogHold { apis, renewed_at, first_offsets, warning: None };
    let copied = std::thread::scope(|scope| {
        let (copying, ended) = mpsc::channel();
        let others = apis[1..].iter().map(|api| start_signs_of_life(scope, api)).collect();
        let renewals = scope.spawn(|| hold.renew_until(ended, progress, others));
        let copied = copy()?;
        drop(copying);
        renewals.join().expect("it does not panic").map(|()| copied)
    })?;
    let was_held_to_the_end = hold.renewed_at.elapsed() < HOLD_MIN;
    // Shows whether a log was cut. A node that stops just now spoils no complete copy.
    match hold.renew() {
        Err(error) if !was_held_to_the_end => Err(error),
        _ => Ok((copied, hold.warning)),
    }
}

impl LogHold<'_> {
    fn renew_until(
        &mut self,
        ended: Receiver<()>,
        progress: impl Fn() -> u64,
        others: Vec<SyncSender<()>>,
    ) -> Result<(), BackupError> {
        let mut copied = progress();
        let mut progressed_at = Instant::now();
        while ended.recv_timeout(RENEW_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            if std::mem::replace(&mut copied, progress()) != copied {
                progressed_at = Instant::now();
            }
            if progressed_at.elapsed() >= IDLE_MAX {
                continue;
            }
            for other in &others {
                // Its last request may still be open.
                let _ = other.try_send(());
            }
            // After a request that fails, the next one shows whether that has done harm.
            if matches!(self.renew(), Err(BackupError::HoldLapsed)) {
                return Err(BackupError::HoldLapsed);
            }
        }
        Ok(())
    }

    fn renew(&mut self) -> Result<(), BackupError> {
        let began = Instant::now();
        let first_offsets = request_hold(self.apis)?;
        if first_offsets != self.first_offsets {
            if self.renewed_at.elapsed() > HOLD_MIN {
                return Err(BackupError::HoldLapsed);
            }
            self.warning = Some(HARD_LIMIT);
        }
        self.renewed_at = began;
        self.first_offsets = first_offsets;
        Ok(())
    }
}

/// Sends a node of `--other-http` a renewal for each message. It has a thread of its own, so that a silent node delays no other.
fn start_signs_of_life<'scope>(scope: &'scope Scope<'scope, '_>, api: &'scope ApiClient) -> SyncSender<()> {
    let (sender, due) = mpsc::sync_channel(0);
    // The hold itself does not depend on these requests.
    scope.spawn(move || due.iter().for_each(|()| drop(api.renew(HOLD_PATH))));
    sender
}

/// Asks the nodes in turn until one holds the logs. Returns their first offsets.
fn request_hold(apis: &[ApiClient]) -> Result<Value, CallError> {
    let request = |attempt: usize| apis[attempt % apis.len()].renew(HOLD_PATH);
    let began = Instant::now();
    let retry = |answer: Result<Value, CallError>, attempt: usize| {
        // A silent node is not waited for twice, because the command cannot end meanwhile.
        let was_silent = matches!(answer, Err(CallError::Unreachable { .. })) && began.elapsed() > HOLD_MIN;
        if was_silent && attempt >= apis.len() {
            return answer;
        }
        answer.or_else(|_| request(attempt))
    };
    let answer = (1..ATTEMPTS_MAX.max(apis.len())).fold(request(0), retry)?;
    Ok(answer["first_offsets"].clone())
}
