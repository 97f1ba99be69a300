//! Status of an integration on one node: counts, errors and gaps. Runner, worker and hub write it, the admin API reads it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_base::metrics::{IntegrationMetrics, IntegrationState, MessageResult, RequestOutcome};
use holdfast_node_base::offsets::messages_between;
use serde::{Deserialize, Serialize};

use crate::condition_errors::ConditionErrors;
use crate::failure::{Failure, FailureKind};
use crate::row::MessagePosition;

/// Different errors that a status keeps.
pub const ERRORS_MAX: usize = 20;
/// Gaps that a status keeps.
pub const GAPS_MAX: usize = 64;
/// Time between two log lines about failures of one integration, at least. Unit: ms.
const LOG_INTERVAL: u64 = 10_000;
/// Time after a refused write for which an integration counts as waiting for room. It tries each second.
const NO_ROOM_MS: u64 = 3_000;

/// Status of an integration on one node. Times are in ms since 1970.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Status {
    /// Whether retention keeps only the messages that it matches, and not the whole log behind its cursor.
    #[serde(default)]
    pub holds_only_matches: bool,
    /// The reason why messages wait.
    pub waiting: Option<Waiting>,
    /// Messages that this node has finished since its start.
    pub messages: BTreeMap<MessageResult, u64>,
    /// The last different errors, the newest last.
    pub errors: Vec<RecentError>,
    /// The last gaps, the newest last.
    pub gaps: Vec<Gap>,
    /// `None`: this node does not lead the session group.
    pub progress: Option<Progress>,
    /// Time at which the log last had no room for an output, a reply or a dead letter.
    #[serde(default)]
    pub no_room_at: Option<u64>,
    /// The messages for which `when` has no result.
    #[serde(default)]
    pub condition_errors: ConditionErrors,
    /// Dead letters since the last delivery.
    #[serde(default)]
    dead_letters_in_a_row: u64,
    #[serde(skip)]
    logged_at: u64,
}

impl Status {
    /// Whether it waits for room in the log at the group time `now`, ms.
    pub fn lacks_room(&self, now: u64) -> bool {
        self.no_room_at.is_some_and(|at| now.saturating_sub(at) < NO_ROOM_MS)
    }

    /// The last error, if ten messages or more in a row have become dead letters, the last within an hour.
    pub fn refusal_of_all(&self, now: u64) -> Option<String> {
        let count = Some(self.dead_letters_in_a_row).filter(|count| *count >= 10)?;
        let last = self.errors.last().filter(|error| now.saturating_sub(error.last) < 3_600_000)?;
        Some(format!("the last {count} messages are dead letters: {}", last.error))
    }
}

/// A failure that holds messages back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiting {
    /// Whether an operator has to act.
    pub is_misconfigured: bool,
    /// A sentence for the operator.
    pub reason: String,
    /// Time of the next attempt; `None`: there is none.
    pub next_attempt: Option<u64>,
}

/// Figures that the leader of the session group knows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Progress {
    /// The state.
    pub state: IntegrationState,
    /// Epoch of the runner; `None`: it does not run.
    pub epoch: Option<u64>,
    /// Distance of the cursor from the end of the log.
    pub lag: IntegrationLag,
    /// Delivered messages a second.
    pub rate: u64,
    /// The oldest unfinished message.
    pub oldest: Option<MessagePosition>,
    /// The same over the last ten seconds.
    #[serde(default)]
    pub mean_rate: f64,
}

/// Distance of a committed cursor from the end of the log.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct IntegrationLag {
    /// Messages in progress, plus all messages after the cursor, whether or not they match.
    pub messages: u64,
    /// Approximate size of the log from the oldest of these messages on, in bytes.
    pub bytes: u64,
    /// Approximate age of the oldest of these messages.
    pub seconds: u64,
}

/// An error and its repetitions.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RecentError {
    /// A sentence for the operator.
    pub error: String,
    /// The status or error code of the target.
    pub status: Option<u16>,
    /// The beginning of the last answer. It may repeat a payload.
    pub body: Option<String>,
    /// Number of repetitions.
    pub count: u64,
    /// Time of the first one.
    pub first: u64,
    /// Time of the last one.
    pub last: u64,
    /// See [`Failure::identity`].
    #[serde(skip)]
    pub identity: String,
}

/// Offsets that retention has removed before the integration read them.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Gap {
    /// Number of the partition.
    pub partition: u16,
    /// The first offset.
    pub from: u64,
    /// The offset behind the last one.
    pub to: u64,
    /// Time at which the gap was noticed.
    pub time: u64,
}

/// Records the status and the metrics of one integration on this node. It outlives the runs.
#[derive(Debug)]
pub struct StatusRecorder {
    name: String,
    status: Mutex<Status>,
    /// Partition and offset of the unfinished dead letters that it reads, and will not deliver.
    passed_letters: Mutex<BTreeSet<(u16, u64)>>,
    /// Its series.
    pub metrics: IntegrationMetrics,
}

impl StatusRecorder {
    /// An empty status.
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            status: Mutex::default(),
            passed_letters: Mutex::default(),
            metrics: IntegrationMetrics::new(name),
        }
    }

    /// The status. The caller must not wait while it holds the guard.
    pub fn lock(&self) -> MutexGuard<'_, Status> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a message will be finished without a delivery. If it is a dead letter, it then stays owed.
    pub fn pass_over(&self, message: &LoggedMessage) {
        if message.record().dead_letter_source().is_some() {
            let mut passed = self.passed_letters.lock().unwrap_or_else(PoisonError::into_inner);
            passed.insert((message.partition.get(), message.offset));
        }
    }

    /// Whether [`StatusRecorder::pass_over`] was called for the dead letter that is finished now.
    pub fn take_passed_over(&self, partition: u16, offset: u64) -> bool {
        self.passed_letters.lock().unwrap_or_else(PoisonError::into_inner).remove(&(partition, offset))
    }

    /// Counts finished messages.
    pub fn count(&self, result: MessageResult, messages: u64) {
        let mut own = self.lock();
        *own.messages.entry(result).or_default() += messages;
        match result {
            MessageResult::DeadLetter => own.dead_letters_in_a_row += messages,
            MessageResult::Delivered if messages > 0 => own.dead_letters_in_a_row = 0,
            _ => {}
        }
        self.metrics.messages(result, messages);
    }

    /// Notes that `when` was evaluated for a message, with or without an error. `now` is in ms since 1970.
    pub fn condition(&self, error: Option<&Failure>, now: u64) {
        self.lock().condition_errors.record(error, now);
        self.metrics.when_errors(error.is_some().into());
    }

    /// Counts a request that has ended after `time`.
    pub fn request(&self, failure: Option<FailureKind>, time: Duration) {
        let outcome = match failure {
            None => RequestOutcome::Success,
            Some(FailureKind::Unavailable) => RequestOutcome::Unavailable,
            Some(FailureKind::Misconfigured) => RequestOutcome::Misconfigured,
            Some(FailureKind::Refused) => RequestOutcome::Refused,
            Some(FailureKind::Unclear) => RequestOutcome::Unclear,
        };
        self.metrics.request(outcome, time);
    }

    /// Adds a failure to the last errors, and logs at most one in ten seconds. `now` is in ms since 1970.
    pub fn failure(&self, failure: &Failure, now: u64) {
        let mut own = self.lock();
        let Failure { reason: error, status, body, .. } = failure.clone();
        let identity = failure.identity().to_owned();
        let same = own.errors.iter().position(|old| old.identity == identity && old.status == status);
        let old = same.map(|at| own.errors.remove(at));
        let (count, first) = old.map_or((1, now), |old| (old.count + 1, old.first));
        if own.errors.len() == ERRORS_MAX {
            own.errors.remove(0);
        }
        own.errors.push(RecentError { error, status, body, count, first, last: now, identity });
        if now.abs_diff(own.logged_at) >= LOG_INTERVAL {
            own.logged_at = now;
            drop(own);
            tracing::warn!(integration = self.name, status, count, "{failure}");
        }
    }

    /// Counts all messages of a gap as lost. Nobody knows any more which of them matched.
    pub fn gap(&self, gap: Gap) {
        self.lost(gap, messages_between(gap.partition, gap.from, gap.to));
    }

    /// Counts messages that retention has removed within a gap. A gap right behind another one extends it.
    pub fn lost(&self, gap: Gap, messages: u64) {
        self.count(MessageResult::Lost, messages);
        let gaps = &mut self.lock().gaps;
        let touches = |old: &&mut Gap| old.partition == gap.partition && old.to == gap.from;
        if let Some(old) = gaps.iter_mut().find(touches) {
            old.to = gap.to;
            return;
        }
        if gaps.len() == GAPS_MAX {
            gaps.remove(0);
        }
        gaps.push(gap);
    }
}
