//! Tells a target that refuses all messages from a device that sends bad ones.
//!
//! An error is shared if it has hit two publishers since the last success. Messages with a shared error wait, and are no
//! dead letters, until the target takes any message.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_integration::batch::MessageId;
use holdfast_node_integration::dead_letter::TOPIC_PREFIX;
use holdfast_node_integration::failure::Failure;
use holdfast_node_integration::kafka::records::INVALID_TOPIC;
use holdfast_node_integration::settings::{DeadLetterAction, ScheduleSettings, WINDOW_BYTES_MAX};

/// Different errors that are remembered. Further ones are never shared.
const ERRORS_MAX: usize = 1_024;

#[derive(Debug, PartialEq)]
enum Publishers {
    One(u64),
    Several,
}

/// The refusals since the last success.
#[derive(Debug, Default)]
pub(crate) struct RefusalStreak {
    /// By [`Failure::identity`].
    errors: BTreeMap<String, Publishers>,
    /// Rounds of probes that were scheduled.
    pub(crate) rounds: u32,
    /// Time of the next round; `None`: no message has waited.
    pub(crate) probe_at: Option<Duration>,
}

impl RefusalStreak {
    pub(crate) fn count(&mut self, failure: &Failure, publisher: Option<u64>) {
        // The target has taken a message whose reply is refused.
        let is_taken = matches!(failure.status, Some(200..300));
        // This reason stands for many names, each chosen by its message.
        let is_own_fault = failure.reason == INVALID_TOPIC;
        let Some(publisher) = publisher.filter(|_| !is_taken && !is_own_fault) else { return };
        if let Some(known) = self.errors.get_mut(failure.identity()) {
            if *known != Publishers::One(publisher) {
                *known = Publishers::Several;
            }
        } else if self.errors.len() < ERRORS_MAX {
            self.errors.insert(failure.identity().to_owned(), Publishers::One(publisher));
        }
    }

    pub(crate) fn is_shared(&self, failure: &Failure) -> bool {
        self.errors.get(failure.identity()) == Some(&Publishers::Several)
    }

    pub(crate) fn schedule_round(&mut self, settings: &ScheduleSettings, now: Duration) {
        self.rounds = self.rounds.saturating_add(1);
        self.probe_at = Some(now + settings.retry_delay(self.rounds, self.rounds.into()));
    }

    /// Whether a round gives up one message of a full window. Otherwise a good message behind it could never come in.
    pub(crate) fn makes_room(&self, settings: &ScheduleSettings) -> bool {
        self.rounds > settings.attempts_max
    }

    /// The reason for the status. `None` before the first round, so that two bad messages in busy traffic raise no alarm.
    pub(crate) fn finding(&self, failure: &Failure) -> Option<Failure> {
        (self.rounds > 1 && self.is_shared(failure)).then(|| {
            Failure::misconfigured(format!(
                "messages of several publishers fail in the same way, and wait until one succeeds: {failure}"
            ))
        })
    }
}

/// The publisher for which a refusal counts. `None`: the message never waits, because the settings ask for no dead letters,
/// or because it is one already. `position` is its place in the window.
pub(crate) fn counted_publisher(
    message: &LoggedMessage,
    position: MessageId,
    settings: &ScheduleSettings,
) -> Option<u64> {
    let is_retry = position != MessageId { partition: message.partition.get(), offset: message.offset };
    let record = message.record();
    let is_dead_letter = is_retry || record.topic.starts_with(TOPIC_PREFIX);
    (settings.dead_letter == DeadLetterAction::Publish && !is_dead_letter).then_some(record.publisher)
}

/// Whether messages of these sizes fill a window. The worker may count some more bytes for them.
pub(crate) fn fills_window(sizes: impl Iterator<Item = usize> + Clone, window: usize) -> bool {
    sizes.clone().count() >= window || sizes.sum::<usize>() >= WINDOW_BYTES_MAX / 4 * 3
}
