//! Delays after failures of a bridge, and messages that may be the cause of failures.
//!
//! A failure is unclear if the target refuses a message with a general code, closes the connection after it, or does
//! not answer it. Other topics then go first. After `attempts_max` failures the message is a dead letter, if the target
//! has taken another one since the failure before. Without that proof only a few are, so an outage does not empty the
//! queue into the dead letters.

use std::collections::HashMap;
use std::time::Duration;

use holdfast_node_integration::failure::Failure;
use holdfast_node_integration::row::MessagePosition;
use holdfast_node_integration::settings::ScheduleSettings;

/// Messages that are given up without delay while the target takes none.
const UNPROVEN_MAX: u32 = 3;

/// Time between further ones.
const GIVE_UP_INTERVAL: Duration = Duration::from_secs(3_600);

/// State of a bridge that outlives its connections.
#[derive(Debug)]
pub(super) struct Retries {
    settings: ScheduleSettings,
    /// Failures since the last success.
    failures: u32,
    /// Number of repeated messages that are sent one at a time: a connection has failed during their repetition.
    pub(super) isolated: usize,
    suspects: HashMap<MessagePosition, Suspect>,
    /// Most attempts of a suspect, by topic. Further suspects of the topic continue from there.
    topics: HashMap<String, u32>,
    /// Messages that the target has acknowledged.
    acknowledged: u64,
    /// Messages that were given up since the last of them, and the time of the last one.
    unproven: u32,
    given_up_at: Duration,
}

/// A message with unclear failures.
#[derive(Debug)]
struct Suspect {
    attempts: u32,
    /// Value of [`Retries::acknowledged`] at its last failure.
    acknowledged: u64,
    /// Its last failure, if it is given up.
    final_failure: Option<Failure>,
}

impl Retries {
    pub(super) fn new(settings: ScheduleSettings) -> Self {
        let (suspects, topics) = Default::default();
        Self {
            settings,
            failures: 0,
            isolated: 0,
            suspects,
            topics,
            acknowledged: 0,
            unproven: 0,
            given_up_at: Duration::ZERO,
        }
    }

    /// Counts a failure. Returns the time of the next attempt.
    pub(super) fn next_attempt(&mut self, now: Duration) -> Duration {
        self.failures = self.failures.saturating_add(1);
        now + self.settings.retry_delay(self.failures, now.subsec_nanos().into())
    }

    /// The next delay is the shortest one.
    pub(super) fn reset_delay(&mut self) {
        self.failures = 0;
    }

    /// The target has acknowledged a message.
    pub(super) fn delivered(&mut self, position: MessagePosition) {
        (self.failures, self.unproven) = (0, 0);
        self.acknowledged += 1;
        self.forget(position);
        if !self.has_suspects() && !self.topics.is_empty() {
            self.topics.clear();
        }
    }

    /// A message is finished.
    pub(super) fn forget(&mut self, position: MessagePosition) {
        if self.has_suspects() {
            self.suspects.remove(&position);
        }
    }

    pub(super) fn has_suspects(&self) -> bool {
        !self.suspects.is_empty()
    }

    pub(super) fn is_suspect(&self, position: MessagePosition) -> bool {
        self.has_suspects() && self.suspects.contains_key(&position)
    }

    /// Counts an unclear failure of a message.
    pub(super) fn failed(
        &mut self,
        position: MessagePosition,
        topic: &str,
        failure: &Failure,
        now: Duration,
    ) {
        let (acknowledged, most) = (self.acknowledged, self.topics.entry(topic.to_owned()).or_default());
        let new = Suspect { attempts: most.saturating_sub(1), acknowledged, final_failure: None };
        let suspect = self.suspects.entry(position).or_insert(new);
        suspect.attempts += 1;
        *most = suspect.attempts.max(*most);
        let took_another = std::mem::replace(&mut suspect.acknowledged, acknowledged) < acknowledged;
        let may_give_up =
            took_another || self.unproven < UNPROVEN_MAX || now >= self.given_up_at + GIVE_UP_INTERVAL;
        if may_give_up && suspect.attempts >= self.settings.attempts_max {
            suspect.final_failure = Some(failure.clone());
            (self.unproven, self.given_up_at) = (self.unproven + 1, now);
            self.failures = 0;
        }
    }

    /// The last failure and the attempts of a message, if it is given up.
    pub(super) fn given_up(&self, position: MessagePosition) -> Option<(Failure, u32)> {
        let suspect = self.suspects.get(&position)?;
        Some((suspect.final_failure.clone()?, suspect.attempts))
    }

    /// Topics of a lower rank are sent first. One failure changes no rank: any connection may break.
    pub(super) fn rank(&self, topic: &str) -> u32 {
        self.topics.get(topic).map_or(0, |attempts| attempts - 1)
    }
}
