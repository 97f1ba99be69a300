//! The poison check. It tells a message that makes the target fail from a target that fails.
//!
//! Successes of other keys prove nothing, because a failure may hit a whole key or URL. So a check sends the suspect once
//! more, and right after its failure the next message of its key. If the target takes that one, the suspect is a dead
//! letter. Otherwise both wait in their order. This file decides when a check is due.

use std::time::Duration;

use holdfast_node_integration::failure::Failure;
use holdfast_node_integration::settings::{DeadLetterAction, ScheduleSettings};

/// Messages that one check can give up. They follow each other in their key.
const GIVEN_UP_MAX: u32 = 3;
/// A suspect must fail this many times as often as messages that arrived in the end.
const TRANSIENT_FACTOR: u32 = 8;
/// Limit of [`PoisonChecks::transient_failures`], so that a long outage does not put off checks for days.
const TRANSIENT_MAX: u32 = 32;

/// The evidence against one message.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Suspicion {
    /// Failures in a row that the message may have caused.
    pub(super) failures: u32,
    /// Checks in which the target took no message.
    checks: u32,
}

impl Suspicion {
    /// Counts a failed request that had only this message.
    pub(super) fn count(&mut self, failure: &Failure) {
        *self = if failure.may_be_poison {
            Self { failures: self.failures.saturating_add(1), ..*self }
        } else {
            Self::default()
        };
    }

    /// Number of later messages that the next check may send.
    pub(super) fn successors_max(self) -> usize {
        (self.checks + 1).min(GIVEN_UP_MAX) as usize
    }

    /// Whether the message is a suspect, and its next check sends a message that no earlier one has sent.
    pub(super) fn has_new_check(self) -> bool {
        self.failures > 0 && self.checks < GIVEN_UP_MAX
    }
}

/// Keeps checks rare and one at a time: a target that recovers during a check makes a healthy message a dead letter.
#[derive(Debug, Default)]
pub(super) struct PoisonChecks {
    is_running: bool,
    /// Checks in a row in which the target took no message.
    failures: u32,
    not_before: Duration,
    /// Most failures of a message that arrived in the end. Each success at the first attempt lowers it by one.
    transient_failures: u32,
}

impl PoisonChecks {
    /// Begins a check of a message if one is due. Each failed check doubles the failures that the message needs.
    pub(super) fn try_begin(
        &mut self,
        suspicion: Suspicion,
        settings: &ScheduleSettings,
        now: Duration,
    ) -> bool {
        // With `stop` no message may pass a dead letter.
        if self.is_running || now < self.not_before || settings.dead_letter == DeadLetterAction::Stop {
            return false;
        }
        let first = settings.attempts_max.max(2).max(TRANSIENT_FACTOR * self.transient_failures);
        self.is_running =
            suspicion.failures >= first.saturating_mul(2u32.saturating_pow(suspicion.checks)) - 1;
        self.is_running
    }

    /// The target has taken a message. `ends_check`: the running check has sent it.
    pub(super) fn succeeded(&mut self, suspicion: Suspicion, ends_check: bool) {
        self.transient_failures = match suspicion.failures {
            0 => self.transient_failures.saturating_sub(1),
            failures => self.transient_failures.max(failures.min(TRANSIENT_MAX)),
        };
        if ends_check {
            (self.is_running, self.failures) = (false, 0);
        }
    }

    /// The target has taken no message of the running check.
    pub(super) fn failed(&mut self, suspicion: &mut Suspicion, settings: &ScheduleSettings, now: Duration) {
        suspicion.checks += 1;
        (self.is_running, self.failures) = (false, self.failures.saturating_add(1));
        self.not_before = now + settings.retry_delay(self.failures, self.failures.into());
    }
}
